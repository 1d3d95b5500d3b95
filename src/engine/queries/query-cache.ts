import { LRUCache } from 'lru-cache';
import { narrowPrefix } from '../../core/api-key.ts';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import { Topic } from '../state/topic.ts';
import { KeyedMutex } from '../util/keyed-mutex.ts';

/**
 * Caches a result for this multiple of its scan's duration. So a repeated query takes at most a tenth of the server's
 * time.
 */
const CACHE_FACTOR = 10;
/** If a query's last scan took longer than this, callers get its stale result instead of waiting for a new scan. */
const SLOW_MS = 50;
/** The maximum age of a stale result that callers may get while a new scan runs. */
const STALE_MS = 60_000;
/** The most tenants whose scans run at once. A scan holds a few megabytes outside the other budgets (Q10). */
const SCANNING_TENANTS = 4;
/** The estimated memory of each string, number or object in a result. A string's characters count extra. */
const VALUE_BYTES = 32;

interface Entry {
  /** The prefixes of the caller's API key, by which `clearBelow` selects entries. Null: all topics. */
  readonly only: readonly string[] | null;
  /** The result of the last scan. Null: no scan has finished yet. */
  last: { readonly found: unknown; readonly at: number; readonly tookMs: number } | null;
  /** The running scan. */
  next: Promise<unknown> | null;
  /** The estimated memory of the result, without the `Topic` objects that it refers to. */
  bytes: number;
}

/**
 * Caches the results of scans over very many topics. Callers with the same query share one scan. The scans of one
 * tenant run one after the other, so a tenant with many queries delays only its own answers.
 *
 * A cached result can keep evicted topics in the heap. So the cache drops all results when such topics take more than
 * `KNOBS.cachedResultBytes` (Q10).
 */
export class QueryCache {
  readonly #monotonic: () => number;
  readonly #entries = new LRUCache<string, Entry>({
    max: KNOBS.cachedResults,
    maxSize: KNOBS.cachedResultBytes,
    sizeCalculation: ({ bytes }) => 1 + bytes,
  });
  /** Runs each tenant's scans one at a time. */
  readonly #scans = new KeyedMutex();
  readonly #scanningTenants = new FairSemaphore(SCANNING_TENANTS);
  /** Every topic that a result has referred to since the last `clear`, even if that result is no longer cached. */
  #topics = new WeakSet<Topic>();
  /** The estimated memory of the evicted ones among `#topics`. */
  #evictedBytes = 0;

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  /**
   * Returns a query's cached result, or runs `scan` to compute it.
   * @param only the prefixes of the caller's API key. Null: the caller may see all topics. Empty (the default): the
   * result does not depend on the caller, so all callers share it and `clearBelow` never drops it
   */
  async share<T>(query: string, scan: () => Promise<T>, only: readonly string[] | null = []): Promise<T> {
    const tenant = JSON.stringify(only);
    const key = `${tenant}${query}`;
    const entry = this.#entries.get(key) ?? { only, last: null, next: null, bytes: 0 };
    this.#entries.set(key, entry);
    const { last } = entry;
    const age = last === null ? Number.POSITIVE_INFINITY : this.#monotonic() - last.at;
    if (last !== null && age < CACHE_FACTOR * last.tookMs) return last.found as T;
    entry.next ??= this.#scan(entry, tenant, async () => {
      const found = await (only?.length ? this.#scanningTenants.run(only[0]!, scan) : scan());
      // Skips the size accounting for an entry that was dropped meanwhile, and for the few results that all callers
      // share.
      if (this.#entries.peek(key) !== entry || only?.length === 0) return found;
      // Adds the entry again, because `LRUCache` computes an entry's size only when it is added.
      this.#entries.delete(key);
      const topics = new Set<Topic>();
      entry.bytes = bytesOf(found, topics);
      this.#entries.set(key, entry);
      for (const topic of topics) this.#topics.add(topic);
      for (const topic of topics) if (topic.group === null) this.onEvicted(topic);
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

  onEvicted(topic: Topic): void {
    if (!this.#topics.has(topic)) return;
    this.#evictedBytes += topic.estimatedBytes + topic.prefix.chainBytes;
    if (this.#evictedBytes > KNOBS.cachedResultBytes) this.clear();
  }

  /** Drops all results. */
  clear(): void {
    this.#entries.clear();
    this.#topics = new WeakSet();
    this.#evictedBytes = 0;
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

/** Estimates the memory of a result. Adds each `Topic` object in it to `topics`, instead of measuring that object. */
function bytesOf(value: unknown, topics: Set<Topic>): number {
  if (typeof value === 'string') return VALUE_BYTES + 2 * value.length;
  if (value instanceof Topic) topics.add(value);
  else if (typeof value === 'object' && value !== null)
    return Object.values(value).reduce((sum: number, part) => sum + bytesOf(part, topics), VALUE_BYTES);
  return VALUE_BYTES;
}
