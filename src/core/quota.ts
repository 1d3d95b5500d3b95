/** Limits on tasks and leases: how many tasks can wait in a topic, and how much of a budget one API key may use. */
import { KEY_SHARE } from './bounds.ts';
import { QueueError } from './errors.ts';
import type { TopicSettings } from './settings.ts';

/** The count and size of a topic's ready and delayed tasks. */
export interface Waiting {
  readonly tasks: number;
  readonly bytes: number;
}

/** The error for a task that exceeds the quota. Null: there is room for it. */
export function refusalOf(settings: TopicSettings, { tasks, bytes }: Waiting, size: number): QueueError | null {
  const { maxWaiting, maxWaitingBytes } = settings;
  if (maxWaiting !== null && tasks >= maxWaiting) {
    return new QueueError(
      'topic-full',
      `${tasks} ${tasks === 1 ? 'task is' : 'tasks are'} waiting in the topic, and its quota is ${maxWaiting} (maxWaiting)`,
    );
  }
  if (maxWaitingBytes === null) return null;
  if (size > maxWaitingBytes) {
    const detail = `the task takes ${size} bytes, and the quota of the topic is ${maxWaitingBytes} (maxWaitingBytes)`;
    return new QueueError('payload-too-large', detail);
  }
  if (bytes + size <= maxWaitingBytes) return null;
  const detail = `${bytes} bytes are waiting in the topic, and its quota is ${maxWaitingBytes} (maxWaitingBytes): no room for ${size} more`;
  return new QueueError('topic-full', detail);
}

/**
 * Returns how much more of a budget an API key may use (Q10). A key may use the fraction `share` of the capacity that
 * other keys leave free.
 * @param own this key's usage
 * @param total the usage of all keys, including this one
 */
export const roomInShare = ({ limit, share }: { limit: number; share: number }, own: number, total: number): number =>
  Math.ceil((limit - (total - own)) * share) - own;

/**
 * The most usage that one API key's leases are counted with, in a budget of size `limit` (Q10). Their real usage can be
 * higher: the server may inherit leases from a peer, or the leased topics may grow. If all of it counted, that key
 * could leave no room for the others.
 */
export const mostCountedOf = (limit: number): number => Math.ceil(limit * KEY_SHARE.allTopics);

/**
 * Returns a lease call's prefetch count (`ahead`) after its `max` was lowered to `room`. Prefetched tasks are cut
 * first: if `max` drops from 10 to 7, an `ahead` of 4 becomes 1.
 */
export const aheadWithin = (room: number, max: number, ahead: number): number => Math.max(0, ahead - (max - room));

/** Whether a lease call asks only for tasks that the worker will keep in its buffer. */
export const isPrefetchOnly = ({ ahead = 0, max = 1 }: { readonly ahead?: number; readonly max?: number }): boolean =>
  ahead >= max;
