import { LRUCache } from 'lru-cache';
import { minimalPrefixes } from '../core/api-key.ts';
import type { CheckedLease } from './validate.ts';

/** A worker counts as present for this time after it got a task or asked for one, in milliseconds. */
const SEEN_MS = 60_000;
const TOPICS = 256;
const WORKERS_PER_TOPIC = 256;
const SELECTORS = 10_000;

/** Remembers which workers got tasks of which topics, and who asked for which topics. Only the latest are kept. */
export class Workers {
  /** Each map has the latest worker at its end. An LRUCache for each topic would take ten times as long to create. */
  readonly #topics = new LRUCache<string, Map<string, number>>({ max: TOPICS });

  /** When a worker last asked for a topic, or for a prefix that ends with `*`. With `max`, the cache would take all its room at once. */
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

  /** The same for very many topics. The caller asks for them in the order of their names. */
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
