import { LRUCache } from 'lru-cache';
import { TIERS } from '../core/bounds.ts';
import type { CheckedLease } from './validate.ts';

/** How long a worker counts as recent after it got a task or asked for one. */
const SEEN_MS = 60_000;
const TOPICS = 256;
const WORKERS_PER_TOPIC = 256;
/** The maximum number of remembered selectors. A selector is a topic or a prefix that a lease call has named. */
const SELECTORS = 10_000;
/** The pseudo-tier under which `#askedAt` records lease calls without a priority filter. */
const ANY_TIER = TIERS;

/** Whether a lease call that filters for this tier counts. */
export type TierFilter = (tier: number) => boolean;

/** Tracks recent workers in bounded caches: the workers of each topic, and the topics and prefixes of lease calls. */
export class RecentWorkers {
  /**
   * For each topic, when each worker last got a task. The inner maps are plain Maps, which are ten times faster to
   * create than LRUCaches.
   */
  readonly #topics = new LRUCache<string, Map<string, number>>({ max: TOPICS });
  /** When a call last named each selector, by tier. The cache uses `maxSize`, because `max` would preallocate it. */
  readonly #askedAt = new LRUCache<string, number[]>({ maxSize: SELECTORS, sizeCalculation: () => 1 });
  /** The lengths of the prefixes that lease calls have named. `hasAsked` looks up only prefixes of these lengths. */
  readonly #lengths = new Set<number>();

  noteRequest({ names, prefixes, tiers }: Pick<CheckedLease, 'names' | 'prefixes' | 'tiers'>, now: number): void {
    for (const { length } of prefixes) this.#lengths.add(length);
    for (const selector of [...(names ?? []), ...prefixes.map((prefix) => `${prefix}*`)]) {
      const times = this.#askedAt.get(selector) ?? Array(ANY_TIER + 1);
      for (const tier of tiers ?? [ANY_TIER]) times[tier] = now;
      this.#askedAt.set(selector, times);
    }
  }

  /**
   * Whether a lease call asked for the topic in the last minute. A call with a priority filter counts only if one of
   * its tiers passes `isUseful`.
   */
  hasAsked(topic: string, isUseful: TierFilter, now: number): boolean {
    const isRecent = (selector: string) =>
      this.#askedAt.peek(selector)?.some((at, tier) => now - at < SEEN_MS && (tier === ANY_TIER || isUseful(tier)));
    if (isRecent(topic)) return true;
    for (const end of this.#lengths) if (end <= topic.length && isRecent(`${topic.slice(0, end)}*`)) return true;
    return false;
  }

  noteLease(worker: string, topic: string, now: number): void {
    let workers = this.#topics.get(topic);
    if (workers === undefined) {
      workers = new Map();
      this.#topics.set(topic, workers);
    }
    workers.delete(worker);
    workers.set(worker, now);
    if (workers.size > WORKERS_PER_TOPIC) workers.delete(workers.keys().next().value!);
  }

  /** The workers that got a task of the topic within the last minute. */
  recent(topic: string, now: number): ReadonlySet<string> {
    const found = new Set<string>();
    for (const [worker, at] of this.#topics.peek(topic) ?? []) if (now - at < SEEN_MS) found.add(worker);
    return found;
  }
}
