import type { QueueMethods } from '../types.ts';
import { classWith, QUEUE_OPERATIONS, type QueueOperation } from './index.ts';

/** The base class of every queue. It has the methods that derive from the table of operations. */
export const QueueBase = classWith<QueueMethods, QueueOperation>(QUEUE_OPERATIONS);
