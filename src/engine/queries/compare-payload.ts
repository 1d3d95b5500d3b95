/**
 * Compares the payload of an enqueue with that of the stored task with the same idempotency key. Equal payloads mean
 * that the publisher has repeated its call. Different payloads mean that it has reused the key for another task.
 * The sizes are compared first, so that a small call cannot make the server parse a large task (Q10).
 */
import { isDeepStrictEqual } from 'node:util';
import { encodePayload } from '../../api/validate.ts';
import { parseHistory } from '../../core/attempt-history.ts';
import { parsingBytes } from '../../core/json.ts';
import { checkTopic } from '../../core/names.ts';
import { contentBytes, type Task } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { decode, valueIn } from '../state/task-content.ts';
import { findByMessageId } from './get-task.ts';

/** @throws QueueError `task-not-found` */
export function comparePayload(engine: Engine, name: string, messageId: string, payload: unknown) {
  const { state, env } = engine;
  const differs = (task: Task): boolean => {
    if (mayBeReplaced(task)) return false;
    const sent = encodePayload(payload, '/payload', Number.POSITIVE_INFINITY);
    if (contentBytes(sent) !== contentBytes(task.payload)) return true;
    const stored = valueIn(state, task, 'payload');
    if (stored === sent) return false;
    // Compares the parsed values, because a retry may order its JSON fields differently.
    return parsingBytes(stored) !== parsingBytes(sent) || !isDeepStrictEqual(decode(stored), decode(sent));
  };
  return engine.execute(() => ({
    differs: differs(findByMessageId(state, state.topic(checkTopic(name)), messageId, env.now())),
  }));
}

/** Whether a worker may have replaced the task's original payload. A worker can do that with a nack or a release. */
const mayBeReplaced = ({ history }: Task): boolean =>
  parseHistory(history).some(({ outcome }) => ['nack', 'dead', 'timed-out', 'released'].includes(outcome));
