/**
 * A cache miss names the rows that a decision needs and the cache lacks. A decision cannot `await`, so it throws the
 * miss. The engine rolls the decision back, loads the rows, and runs the decision again.
 */
import { commonPrefixOf } from '../../core/names.ts';
import type { KeyOf } from '../../storage/tables.ts';
import type { CachedTable } from './cache-entry.ts';
import { DecisionTooLargeError } from './decision-too-large.ts';
import type { Log } from './topic.ts';

/** Asks for rows of one table by their keys. */
export type KeysRequest = {
  readonly [T in CachedTable]: { readonly table: T; readonly keys: readonly KeyOf<T>[] };
}[CachedTable];

/** The key of a row, with a bound for the row's size. The loader reserves that much memory before the read. */
export type SizedKey<T extends 'content' | 'schedule'> = KeyOf<T> & { readonly bytes: number };

/** Asks for `limit` consecutive tasks of a log. The loader may read more to save reads, or fewer to save memory. */
export interface RangeRequest {
  readonly log: Log;
  readonly from: number;
  readonly limit: number;
}

/**
 * Asks for a topic. With `maySkip`, the decision fails instead of waiting if the topic is slow to load
 * (`loading/slow-loads.ts`). A background job can then go on with other topics.
 */
export interface TopicRequest {
  readonly topic: string;
  readonly maySkip?: boolean;
}

/** Waits until the store has written a large payload or result (see `writing/content-write-ahead.ts`). */
export interface WriteRequest {
  readonly written: Promise<unknown>;
  /** Whether this call has started the write. False: the call waits for the writes of earlier calls. */
  readonly isOwn: boolean;
}

/** What a decision waits for: rows by key, a range of tasks, a topic, or a write. */
export type LoadRequest = KeysRequest | RangeRequest | TopicRequest | WriteRequest;

/**
 * Thrown by a decision that needs uncached rows. It does not extend Error, because a stack trace costs more than the
 * decision.
 */
export class CacheMiss {
  readonly requests: readonly LoadRequest[];

  constructor(requests: readonly LoadRequest[]) {
    this.requests = requests;
  }

  get topic(): string {
    return topicOf(this.requests);
  }

  /** The requests for topics that are not resident. */
  get topicRequests(): readonly TopicRequest[] {
    return this.requests.filter((request) => 'topic' in request);
  }
}

/**
 * Returns the name under which a load waits for its turn, so that tenants get fair shares (Q10):
 * - With several `TopicRequest`s, the common prefix of their topics. Otherwise a load for several tenants would have to
 *   wait in the first tenant's queue.
 * - Else the name of the first topic or schedule that a request refers to.
 * - Else the empty string.
 */
export function topicOf(requests: readonly LoadRequest[]): string {
  const topics = requests.flatMap((request) => ('topic' in request ? request.topic : []));
  if (topics.length > 1) return topics.reduce((common, topic) => commonPrefixOf(common, topic));
  for (const request of requests) {
    if ('log' in request) return request.log.topic.name;
    const [key] = 'keys' in request ? request.keys : [request];
    if (key !== undefined && 'topic' in key) return key.topic;
    if ('table' in request && request.table === 'schedule') return (key as KeyOf<'schedule'>).name;
  }
  return '';
}

/**
 * Like `map`, but continues after a cache miss and throws all misses together. So one round of reads serves all items.
 */
export function forAll<I, R>(items: readonly I[], decide: (item: I, index: number) => R): R[] {
  const requests: LoadRequest[] = [];
  const results = items.map((item, index) => {
    try {
      return decide(item, index);
    } catch (error) {
      if (error instanceof CacheMiss) requests.push(...error.requests);
      // Rethrows an error only if no item has missed the cache yet. An item that missed may have left half-done
      // changes, which can make later items fail. A real error occurs again when the decision reruns.
      else if (requests.length === 0) throw error;
      // Stops collecting misses once the decision is too large, so that the work stays bounded (Q10).
      else if (error instanceof DecisionTooLargeError) throw new CacheMiss(requests);
      return undefined as never;
    }
  });
  if (requests.length > 0) throw new CacheMiss(requests);
  return results;
}
