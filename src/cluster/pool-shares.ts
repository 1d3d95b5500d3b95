/**
 * Divides one connection pool among API keys (Q10). A key may hold a fraction (`share`) of the connections that other
 * keys are not using, as with the budgets of the HTTP server. Its further calls wait in a separate queue, so they delay
 * no other key.
 */
import type { KeyShare } from '../api/queue.ts';
import { roomInShare } from '../core/quota.ts';

interface Holder {
  readonly share: number;
  connections: number;
  /** Each function lets one waiting call begin, the oldest first. */
  readonly waiting: Set<() => void>;
}

export class PoolShares {
  readonly #limit: number;
  /** The keys with running calls, by id. */
  readonly #holders = new Map<string, Holder>();
  #total = 0;

  /** @param limit the number of connections in the pool */
  constructor(limit: number) {
    this.#limit = limit;
  }

  /**
   * Runs a call once its key is within its share.
   * @param signal aborts the wait, but not the call
   * @throws the signal's reason; any error of the call
   */
  async run<T>({ id, share }: KeyShare, signal: AbortSignal, call: () => Promise<T>): Promise<T> {
    const holder = this.#holders.get(id) ?? { share, connections: 0, waiting: new Set() };
    this.#holders.set(id, holder);
    if (!this.#tryTake(holder)) await wait(holder, signal);
    try {
      return await call();
    } finally {
      holder.connections--;
      this.#total--;
      for (const one of this.#holders.values()) this.#serve(one);
      if (holder.connections === 0) this.#holders.delete(id);
    }
  }

  /**
   * Takes a connection if the key's share has room. A key's first connection is always allowed, so busy keys cannot
   * lock it out.
   */
  #tryTake(holder: Holder): boolean {
    const { share, connections } = holder;
    if (connections > 0 && roomInShare({ limit: this.#limit, share }, connections, this.#total) <= 0) return false;
    holder.connections++;
    this.#total++;
    return true;
  }

  #serve(holder: Holder): void {
    for (const begin of holder.waiting) {
      if (!this.#tryTake(holder)) return;
      holder.waiting.delete(begin);
      begin();
    }
  }
}

const wait = ({ waiting }: Holder, signal: AbortSignal): Promise<void> =>
  new Promise((begin, reject) => {
    signal.throwIfAborted();
    waiting.add(begin);
    signal.addEventListener('abort', () => waiting.delete(begin) && reject(signal.reason));
  });
