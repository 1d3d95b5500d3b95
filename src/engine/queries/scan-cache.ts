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

/**
 * Shares looks at very many topics. Callers with the same question share a result. One look runs at a time for each tenant,
 * so a tenant with many questions delays only its own answers.
 */
export class ScanCache {
  readonly #monotonic: () => number;
  readonly #shared = new LRUCache<string, Shared>({ max: SHARED });
  /** The last look of each tenant that has one under way. */
  readonly #queues = new Map<string, Promise<unknown>>();

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  /** @param only the prefixes of the tenant; null: the caller sees all topics */
  async share<T>(question: string, look: () => Promise<T>, only: readonly string[] | null = null): Promise<T> {
    const tenant = JSON.stringify(only);
    const what = `${tenant}${question}`;
    const shared = this.#shared.get(what) ?? { last: null, next: null };
    this.#shared.set(what, shared);
    const { last } = shared;
    const age = last === null ? Number.POSITIVE_INFINITY : this.#monotonic() - last.at;
    if (last !== null && age < SHARE_FACTOR * last.tookMs) return last.found as T;
    shared.next ??= this.#look(shared, look, tenant);
    return (last !== null && last.tookMs > SLOW_MS && age < STALE_MS ? last.found : shared.next) as Promise<T>;
  }

  #look(shared: Shared, look: () => Promise<unknown>, tenant: string): Promise<unknown> {
    const next = (this.#queues.get(tenant) ?? Promise.resolve()).then(async () => {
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
    const over: Promise<unknown> = next
      .catch(() => {})
      .then(() => this.#queues.get(tenant) === over && this.#queues.delete(tenant));
    this.#queues.set(tenant, over);
    return next;
  }
}
