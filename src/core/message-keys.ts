import { FIRING_WINDOW_MS } from './bounds.ts';
import { invalid } from './errors.ts';
import { isFiringId } from './schedule.ts';
import type { TopicSettings } from './settings.ts';

/** The table `message` finds tasks by two kinds of keys: by message id, and by uid for a task that has moved. */
export const uidKey = (uid: string): string => `u${uid}`;
export const messageIdKey = (messageId: string): string => `m${messageId}`;

/**
 * Returns the deduplication window: how long a message id stays taken after its task is settled. Null means for ever.
 * For tasks from schedules and the outbox, the window is at least a day, so that a repeated enqueue creates no second
 * task.
 */
export const dedupWindowOf = (messageId: string, { dedupWindowMs }: TopicSettings): number | null =>
  dedupWindowMs === null || !(isFiringId(messageId) || messageId.startsWith('outbox:'))
    ? dedupWindowMs
    : Math.max(dedupWindowMs, FIRING_WINDOW_MS);

/** The form of an idempotency key, as a regular expression and in words. */
export const IDEMPOTENCY_KEY = { pattern: /^[\x21-\x7e]{1,255}$/, rule: '1 to 255 visible ASCII characters' } as const;

/** @returns the key, or null if the call has none. @throws QueueError `invalid-input` */
export function checkIdempotencyKey(key: string | undefined): string | null {
  if (key === undefined) return null;
  if (typeof key === 'string' && IDEMPOTENCY_KEY.pattern.test(key)) return key;
  throw invalid('/idempotencyKey', key, IDEMPOTENCY_KEY.rule, '"6f1c1f0e-order-17"');
}

const FROM_KEY = 'idempotency-key:';

/**
 * Derives a message id from the idempotency key of a call and the index of the task. A retry of the call derives the
 * same id.
 */
export const messageIdFromKey = (key: string, index: number): string => `${FROM_KEY}${key}:${index}`;
export const isFromKey = (messageId: string): boolean => messageId.startsWith(FROM_KEY);

/** The inverse of `messageIdFromKey`. Returns null for any other message id. */
export function keyIn(messageId: string): { readonly key: string; readonly index: number } | null {
  const parts = isFromKey(messageId) ? /^(.*):(\d{1,3})$/.exec(messageId.slice(FROM_KEY.length)) : null;
  return parts && { key: parts[1]!, index: Number(parts[2]) };
}

/**
 * Maps a key to a bucket with the hash FNV-1a (http://www.isthe.com/chongo/tech/comp/fnv/), the same on every server.
 */
export function bucketOf(key: string, buckets: number): number {
  return buckets === 1 ? 0 : fnv1a(key) % buckets;
}

/** The shard of a topic. */
export function shardOf(topic: string, shards: number): number {
  return shards === 1 ? 0 : fnv1a(topic) % shards;
}

/** The 32-bit FNV-1a hash of a text's UTF-16 units. */
export function fnv1a(text: string): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193);
  return hash >>> 0;
}
