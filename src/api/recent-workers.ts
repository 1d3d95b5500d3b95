import { LRUCache } from 'lru-cache';
import { minimalPrefixes } from '../core/api-key.ts';
import type { CheckedLease } from './validate.ts';

/** How long a worker counts as recent after it got a task or asked for one. */
const SEEN_MS = 60_000;
const TOPICS = 256;
const WORKERS_PER_TOPIC = 256;
/**
 * The maximum number of remembered selectors (topics or prefixes): `all` for leases of any priority, `tier` for leases
 * of one priority.
 */
const SELECTORS = { all: 10_000, tier: 1_000 };

/** The topics and prefixes that lease calls have named recently. */
class Selectors {
  /** When a call last named each. The cache uses `maxSize`, because `max` would preallocate it. */
  readonly #asked: LRUCache<string, number>;
  /** The lengths of all prefixes so far. `matches` tries only these. */
  readonly #lengths = new Set<number>();

  constructor(maxSize: number) {
    this.#asked = new LRUCache({ maxSize, sizeCalculation: () => 1 });
  }

  note({ names, prefixes }: Pick<CheckedLease, 'names' | 'prefixes'>, now: number): void {
    for (const name of names ?? []) this.#asked.set(name, now);
    for (const prefix of prefixes) {
      this.#asked.set(`${prefix}*`, now);
      this.#lengths.add(prefix.length);
    }
  }

  matches(topic: string, now: number): boolean {
    const isRecent = (selector: string): boolean => now - (this.#asked.peek(selector) ?? 0) < SEEN_MS;
    if (isRecent(topic)) return true;
    for (const end of this.#lengths) if (end <= topic.length && isRecent(`${topic.slice(0, end)}*`)) return true;
    return false;
  }

  /** Returns a faster `matches` for checking many topics. The caller must pass the topics in ascending order. */
  inOrder(now: number): (topic: string) => boolean {
    const recent = [...this.#asked].flatMap(([selector, at]) => (now - at < SEEN_MS ? [selector] : []));
    const names = new Set(recent);
    const prefixes = minimalPrefixes(recent.filter((one) => one.endsWith('*')).map((one) => one.slice(0, -1)));
    let next = 0;
    return (topic) => {
      while (next < prefixes.length && prefixes[next]! < topic && !topic.startsWith(prefixes[next]!)) next++;
      return names.has(topic) || (next < prefixes.length && topic.startsWith(prefixes[next]!));
    };
  }
}

/** Whether to count workers that lease only from this tier. */
export type TierFilter = (tier: number) => boolean;

/** Tracks recent workers in bounded caches: the workers of each topic, and the topics and prefixes of lease calls. */
export class RecentWorkers {
  /**
   * For each topic, when each worker last got a task. The inner maps are plain Maps, which are ten times faster to
   * create than LRUCaches.
   */
  readonly #topics = new LRUCache<string, Map<string, number>>({ max: TOPICS });
  /** The selectors of the calls for each tier. The key null stands for calls that take all tiers. */
  readonly #selectors = new Map<number | null, Selectors>();

  noteRequest(request: Pick<CheckedLease, 'names' | 'prefixes' | 'tiers'>, now: number): void {
    for (const tier of request.tiers ?? [null]) {
      if (!this.#selectors.has(tier))
        this.#selectors.set(tier, new Selectors(SELECTORS[tier === null ? 'all' : 'tier']));
      this.#selectors.get(tier)!.note(request, now);
    }
  }

  /** Whether a worker has asked for the topic within a minute, for all tiers or for a useful one. */
  hasAsked(topic: string, isUseful: TierFilter, now: number): boolean {
    return [...this.#selectors].some(([tier, asked]) => (tier === null || isUseful(tier)) && asked.matches(topic, now));
  }

  /** Returns a faster `hasAsked` for checking many topics. The caller must pass the topics in ascending order. */
  inOrder(now: number): (topic: string, isUseful: TierFilter) => boolean {
    const matchers = [...this.#selectors].map(([tier, asked]) => ({ tier, matches: asked.inOrder(now) }));
    return (topic, isUseful) =>
      matchers.some(({ tier, matches }) => matches(topic) && (tier === null || isUseful(tier)));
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
