import { systemTimers, within } from '../../api/environment.ts';
import type { QueueLogger } from '../../api/logger.ts';
import type { Queue, Readiness } from '../../api/queue.ts';

/** The time-out of a check. If the queue does not answer in time, the server is not ready. */
const ANSWER_MS = 2_000;
/** The interval of background checks. They log changes of readiness even if no probe calls the server. */
const EVERY_MS = 5_000;

/** Tells whether the server can serve, within a time limit, and logs each change once. */
export class ReadinessCheck {
  readonly #queue: Pick<Queue, 'readiness'>;
  readonly #log: QueueLogger | null;
  readonly #timer = setInterval(() => void this.check(), EVERY_MS).unref();
  #pending: Promise<Readiness> | null = null;
  /**
   * The last logged reasons for not being ready. Digits are removed, so that a changed number causes no new log line.
   */
  #logged = '';
  #isStopped = false;

  constructor(queue: Pick<Queue, 'readiness'>, log: QueueLogger | null) {
    this.#queue = queue;
    this.#log = log;
  }

  /** Checks whether the server is ready. Never rejects. Concurrent checks share one call to the queue. */
  check(): Promise<Readiness> {
    if (this.#isStopped) return Promise.resolve(notReady('the server is shutting down'));
    this.#pending ??= this.#checkQueue();
    return this.#pending;
  }

  stop(): void {
    this.#isStopped = true;
    clearInterval(this.#timer);
  }

  async #checkQueue(): Promise<Readiness> {
    const late = notReady(`the store did not answer within ${ANSWER_MS} ms`);
    const asked = this.#queue.readiness().catch((error: unknown) => notReady(`the check failed: ${error}`));
    const now = await within(systemTimers, ANSWER_MS, asked, late);
    this.#pending = null;
    const reasons = now.ready ? '' : `${now.reasons}.`.replace(/\d+/g, '');
    if (reasons === this.#logged || this.#isStopped) return now;
    this.#logged = reasons;
    if (now.ready) this.#log?.info({}, 'ready again');
    else this.#log?.warn({ reasons: now.reasons }, 'not ready');
    return now;
  }
}

const notReady = (reason: string): Readiness => ({ ready: false, reasons: [reason] });
