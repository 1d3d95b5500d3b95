/**
 * A background job that releases the connections, long polls, memory and leases of revoked and expired API keys. It
 * polls, because another server or the CLI can also revoke a key.
 */

import type { Keyring } from '../../api/keys.ts';
import type { Queue } from '../../api/queue.ts';
import type { RouteContext } from '../app.ts';

const EVERY_MS = 1_000;
const LONGEST_BACKOFF_MS = 30_000;

export class Revocations {
  readonly #context: RouteContext;
  readonly #queue: Pick<Queue, 'endLeasesOfKeys'>;
  readonly #keys: Keyring;
  #timer: NodeJS.Timeout | undefined;

  constructor(context: RouteContext, queue: Pick<Queue, 'endLeasesOfKeys'>, keys: Keyring) {
    this.#context = context;
    this.#queue = queue;
    this.#keys = keys;
    this.#sweepAfter(EVERY_MS);
  }

  stop(): void {
    clearTimeout(this.#timer);
  }

  #sweepAfter(ms: number): void {
    const { isStopping, log } = this.#context;
    if (isStopping()) return;
    const failed = (error: unknown): void => {
      if (!isStopping()) log?.warn({ err: error }, 'failed to release the leases of revoked keys; will retry');
      this.#sweepAfter(Math.min(2 * ms, LONGEST_BACKOFF_MS));
    };
    this.#timer = setTimeout(() => this.#sweep().then(() => this.#sweepAfter(EVERY_MS), failed), ms).unref();
  }

  async #sweep(): Promise<void> {
    const { budgets, connections, presence, waits } = this.#context;
    const accounts = budgets.accounts.list();
    const ended = await this.#keys.ended();
    for (const account of accounts) {
      if (!ended.has(account.key!.id)) continue;
      waits.endAll(account);
      // Closes the key's connections only in the next sweep, so that the aborted long polls can send their answers
      // first.
      if (!account.hasEnded) {
        account.hasEnded = true;
        continue;
      }
      connections.closeAll(account);
      presence.cancelTimers(account);
      budgets.accounts.close(account);
    }
    if (ended.size > 0) await this.#queue.endLeasesOfKeys(ended);
  }
}
