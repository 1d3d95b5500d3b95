import { LRUCache } from 'lru-cache';

/** A result is used again for ten times as long as the look took. So looks take at most a tenth of the time. */
const SHARE_FACTOR = 10;
/** If a look takes longer than this, callers get the last result, and the next look goes on in the background. */
const SLOW_MS = 50;
/** But they never get a result that is older than this. */
const STALE_MS = 60_000;
const SHARED = 64;

interface Shared {
  /** The result of the last look. Null: there was none yet. */
  last: { readonly found: unknown; readonly at: number; readonly tookMs: number } | null;
  /** The look that is under way. */
  next: Promise<unknown> | null;
}

/** Shares looks at very many topics. One look runs at a time, and callers with the same question share its result. */
export class Looks {
  readonly #monotonic: () => number;
  readonly #shared = new LRUCache<string, Shared>({ max: SHARED });
  #queue: Promise<unknown> = Promise.resolve();

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  async share<T>(what: string, look: () => Promise<T>): Promise<T> {
    const shared = this.#shared.get(what) ?? { last: null, next: null };
    this.#shared.set(what, shared);
    const { last } = shared;
    const age = last === null ? Number.POSITIVE_INFINITY : this.#monotonic() - last.at;
    if (last !== null && age < SHARE_FACTOR * last.tookMs) return last.found as T;
    shared.next ??= this.#look(shared, look);
    return (last !== null && last.tookMs > SLOW_MS && age < STALE_MS ? last.found : shared.next) as Promise<T>;
  }

  #look(shared: Shared, look: () => Promise<unknown>): Promise<unknown> {
    const next = this.#queue.then(async () => {
      try {
        const startedAt = this.#monotonic();
        const found = await look();
        const at = this.#monotonic();
        shared.last = { found, at, tookMs: at - startedAt };
        return found;
      } finally {
        shared.next = null;
      }
    });
    this.#queue = next.catch(() => {});
    return next;
  }
}
