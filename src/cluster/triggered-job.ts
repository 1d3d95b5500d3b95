/** Retries with back-off for the cluster's background work. */
import type { Environment } from '../api/environment.ts';
import { backoffMs } from '../core/backoff.ts';

/**
 * The back-off between retries. The maximum is low, because most retried work, such as a failover, blocks client calls.
 */
const BACKOFF = { backoffMs: 250, maxBackoffMs: 4_000 };

/** The delay before the next attempt. @param failures consecutive failures, at least 1 */
export const retryMs = (env: Pick<Environment, 'random'>, failures: number): number =>
  backoffMs(failures, BACKOFF, env.random());

/** A job that runs when it is triggered. It ignores triggers while it runs, and during the back-off after a failure. */
export class TriggeredJob {
  /** The current run, which never rejects. Null: the job is idle. */
  running: Promise<void> | null = null;
  readonly #env: Pick<Environment, 'monotonic' | 'random'>;
  readonly #run: () => Promise<void>;
  readonly #onError: (error: unknown) => void;
  #failures = 0;
  #notBefore = Number.NEGATIVE_INFINITY;

  constructor(
    env: Pick<Environment, 'monotonic' | 'random'>,
    run: () => Promise<void>,
    onError: (error: unknown) => void,
  ) {
    this.#env = env;
    this.#run = run;
    this.#onError = onError;
  }

  trigger(): void {
    if (this.running !== null || this.#env.monotonic() < this.#notBefore) return;
    this.running = this.#run().then(
      () => {
        this.running = null;
        this.#failures = 0;
      },
      (error: unknown) => {
        this.running = null;
        this.#notBefore = this.#env.monotonic() + retryMs(this.#env, ++this.#failures);
        this.#onError(error);
      },
    );
  }
}
