import { FIRING_WINDOW_MS } from './bounds.ts';
import { isFiringId } from './schedule.ts';
import type { TopicSettings } from './settings.ts';

/** Keys of the table `message`. It finds a task by its message id, or by its uid after it has moved. */
export const uidKey = (uid: string): string => `u${uid}`;
export const messageIdKey = (messageId: string): string => `m${messageId}`;

/**
 * How long a message id stays taken after its task was settled. Null: for ever. Ids that Ebbmark makes itself, for
 * schedules and outboxes, stay taken for at least a day. Otherwise a repeated run or publish could create a second
 * task.
 */
export const dedupWindowOf = (messageId: string, { dedupWindowMs }: TopicSettings): number | null =>
  dedupWindowMs === null || !(isFiringId(messageId) || messageId.startsWith('outbox:'))
    ? dedupWindowMs
    : Math.max(dedupWindowMs, FIRING_WINDOW_MS);

const FROM_KEY = 'idempotency-key:';

/**
 * The message id of a task without one, if its call has an idempotency key. A retry of the call finds the task by it.
 */
export const messageIdFromKey = (key: string, index: number): string => `${FROM_KEY}${key}:${index}`;
export const isFromKey = (messageId: string): boolean => messageId.startsWith(FROM_KEY);

/** Undoes `messageIdFromKey`. Null: the message id comes from no key. */
export function keyIn(messageId: string): { readonly key: string; readonly index: number } | null {
  const parts = isFromKey(messageId) ? /^(.*):(\d{1,3})$/.exec(messageId.slice(FROM_KEY.length)) : null;
  return parts && { key: parts[1]!, index: Number(parts[2]) };
}

/**
 * The bucket of a key, the same on every server. It uses the hash FNV-1a (http://www.isthe.com/chongo/tech/comp/fnv/).
 */
export function bucketOf(key: string, buckets: number): number {
  return buckets === 1 ? 0 : fnv1a(key) % buckets;
}

/** The shard of a topic. */
export function shardOf(topic: string, shards: number): number {
  return shards === 1 ? 0 : fnv1a(topic) % shards;
}

function fnv1a(text: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return hash >>> 0;
}
