/**
 * Divides one connection pool among API keys (Q10). A key may hold a fraction (`share`) of the connections that other
 * keys are not using. The HTTP server divides its budgets by the same rule. Calls beyond that share wait in the key's
 * own queue, so they delay no other key.
 */
import type { KeyShare } from '../api/queue.ts';
import { roomInShare } from '../core/quota.ts';

interface KeyUsage {
  readonly share: number;
  connections: number;
  /** Each function lets one waiting call begin, the oldest first. */
  readonly waiting: Set<() => void>;
}

export class PoolShares {
  readonly #limit: number;
  /** The keys with running calls, by id. */
  readonly #usages = new Map<string, KeyUsage>();
  #total = 0;

  /** @param limit the number of connections in the pool */
  constructor(limit: number) {
    this.#limit = limit;
  }

  /**
   * Waits until the API key's share of the pool has room for another connection, then runs the call.
   * @param signal aborts the wait, but not the call
   * @throws the signal's reason; any error of the call
   */
  async run<T>({ id, share }: KeyShare, signal: AbortSignal, call: () => Promise<T>): Promise<T> {
    const usage = this.#usages.getOrInsertComputed(id, () => ({ share, connections: 0, waiting: new Set() }));
    if (!this.#tryTake(usage)) await wait(usage, signal);
    try {
      return await call();
    } finally {
      usage.connections--;
      this.#total--;
      for (const one of this.#usages.values()) this.#serve(one);
      if (usage.connections === 0) this.#usages.delete(id);
    }
  }

  /**
   * Takes a connection if the key's share has room. A key's first connection is always allowed, so busy keys cannot
   * lock it out.
   */
  #tryTake(usage: KeyUsage): boolean {
    const { share, connections } = usage;
    if (connections > 0 && roomInShare({ limit: this.#limit, share }, connections, this.#total) <= 0) return false;
    usage.connections++;
    this.#total++;
    return true;
  }

  #serve(usage: KeyUsage): void {
    for (const begin of usage.waiting) {
      if (!this.#tryTake(usage)) return;
      usage.waiting.delete(begin);
      begin();
    }
  }
}

const wait = ({ waiting }: KeyUsage, signal: AbortSignal): Promise<void> =>
  new Promise((begin, reject) => {
    signal.throwIfAborted();
    waiting.add(begin);
    signal.addEventListener('abort', () => waiting.delete(begin) && reject(signal.reason));
  });
