import { LRUCache } from 'lru-cache';
import { narrowPrefix } from '../../core/api-key.ts';
import { KNOBS } from '../../core/knobs.ts';
import { KeyedMutex } from '../util/keyed-mutex.ts';

/**
 * Caches a result for this multiple of its scan's duration. So a repeated query takes at most a tenth of the server's
 * time.
 */
const CACHE_FACTOR = 10;
/** After a scan slower than this, callers get the stale result while the next scan runs. */
const SLOW_MS = 50;
/** The maximum age of such a stale result. */
const STALE_MS = 60_000;

interface Entry {
  /** The prefixes of the caller's API key, by which `clearBelow` selects entries. Null: all topics. */
  readonly only: readonly string[] | null;
  /** The result of the last scan. Null: no scan has finished yet. */
  last: { readonly found: unknown; readonly at: number; readonly tookMs: number } | null;
  /** The running scan. */
  next: Promise<unknown> | null;
  /** The number of topics that the result holds. */
  topics: number;
}

/**
 * Caches the results of scans over very many topics. Callers with the same query share one scan. The scans of one
 * tenant run one after the other, so a tenant with many queries delays only its own answers.
 */
export class QueryCache {
  readonly #monotonic: () => number;
  readonly #entries = new LRUCache<string, Entry>({
    max: KNOBS.cachedResults,
    maxSize: KNOBS.cachedResultTopics,
    sizeCalculation: ({ topics }) => 1 + topics,
  });
  /** Runs each tenant's scans one at a time. */
  readonly #scans = new KeyedMutex();

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  /**
   * Returns a query's cached result, or scans for it.
   * @param only the prefixes of the caller's API key. Null: all topics. `clearBelow` drops the result if its argument
   * overlaps these prefixes. The default, an empty list, marks a result that all callers share and `clearBelow` keeps
   * @param countTopics counts the `Topic` objects that a result holds
   */
  async share<T>(
    query: string,
    scan: () => Promise<T>,
    only: readonly string[] | null = [],
    countTopics: (found: T) => number = () => 0,
  ): Promise<T> {
    const tenant = JSON.stringify(only);
    const key = `${tenant}${query}`;
    const entry = this.#entries.get(key) ?? { only, last: null, next: null, topics: 0 };
    this.#entries.set(key, entry);
    const { last } = entry;
    const age = last === null ? Number.POSITIVE_INFINITY : this.#monotonic() - last.at;
    if (last !== null && age < CACHE_FACTOR * last.tookMs) return last.found as T;
    entry.next ??= this.#scan(entry, tenant, async () => {
      const found = await scan();
      if (this.#entries.peek(key) !== entry) return found;
      // Adds the entry again, because `LRUCache` computes an entry's size only when it is added.
      this.#entries.delete(key);
      entry.topics = countTopics(found);
      this.#entries.set(key, entry);
      return found;
    });
    return (last !== null && last.tookMs > SLOW_MS && age < STALE_MS ? last.found : entry.next) as Promise<T>;
  }

  /** Drops the cached results of callers whose prefixes overlap `begin`. Other tenants keep their results (Q10). */
  clearBelow(begin: string): void {
    for (const [key, { only }] of [...this.#entries]) {
      if (only === null || narrowPrefix(only, begin).length > 0) this.#entries.delete(key);
    }
  }

  /** Drops all results, when this server's shards have changed. */
  clear(): void {
    this.#entries.clear();
  }

  #scan(entry: Entry, tenant: string, scan: () => Promise<unknown>): Promise<unknown> {
    return this.#scans.run(tenant, async () => {
      try {
        const startedAt = this.#monotonic();
        const found = await scan();
        const at = this.#monotonic();
        entry.last = { found, at, tookMs: at - startedAt };
        return found;
      } finally {
        entry.next = null;
      }
    });
  }
}
