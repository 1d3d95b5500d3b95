import { LRUCache } from 'lru-cache';
import { minimalPrefixes } from '../core/api-key.ts';
import type { CheckedLease } from './validate.ts';

/** How long a worker counts as recent after it got a task or asked for one. */
const SEEN_MS = 60_000;
const TOPICS = 256;
const WORKERS_PER_TOPIC = 256;
const SELECTORS = 10_000;

/** Tracks recent workers in bounded caches: the workers of each topic, and the topics and prefixes of lease calls. */
export class RecentWorkers {
  /**
   * For each topic, when each worker last got a task. The inner maps are plain Maps, which are ten times faster to
   * create than LRUCaches.
   */
  readonly #topics = new LRUCache<string, Map<string, number>>({ max: TOPICS });

  /** When a lease call last named each topic or prefix. The cache uses `maxSize`, because `max` would preallocate it. */
  readonly #asked = new LRUCache<string, number>({ maxSize: SELECTORS, sizeCalculation: () => 1 });

  noteRequest({ names, prefixes }: Pick<CheckedLease, 'names' | 'prefixes'>, now: number): void {
    for (const name of names ?? []) this.#asked.set(name, now);
    for (const prefix of prefixes) this.#asked.set(`${prefix}*`, now);
  }

  /** Whether a worker has asked for the topic within a minute. */
  hasAsked(topic: string, now: number): boolean {
    const isRecent = (selector: string): boolean => now - (this.#asked.peek(selector) ?? 0) < SEEN_MS;
    if (isRecent(topic)) return true;
    for (let end = 0; end <= topic.length; end++) if (isRecent(`${topic.slice(0, end)}*`)) return true;
    return false;
  }

  /** Returns a faster `hasAsked` for checking many topics. The caller must pass the topics in ascending order. */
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
