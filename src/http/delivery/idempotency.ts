import { setImmediate } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import type { TaskInput, TaskPayload } from '../../api/queue.ts';
import { QueueError, show } from '../../core/errors.ts';
import { messageIdFromKey } from '../../core/message.ts';
import type { TopicQueue } from '../auth/scoped-queue.ts';

/** Tasks that are looked up together. */
const TOGETHER = 50;

/**
 * Refuses a call whose Idempotency-Key belongs to a call with other payloads. Without this, the caller would get the tasks
 * of that call, and the new payloads would be lost.
 *
 * A new key costs one look-up. Tasks that were deleted after their retention are not compared.
 *
 * @throws QueueError `idempotency-key-reused`; nothing is enqueued then
 */
export async function checkRepetition(
  queue: TopicQueue,
  topic: string,
  key: string,
  tasks: readonly TaskInput[],
): Promise<void> {
  // A task with a message id of its own does not depend on the key.
  const keyed = tasks.flatMap(({ messageId, payload }, index) => (messageId === undefined ? [{ index, payload }] : []));
  const differs = async ({ index, payload }: (typeof keyed)[number]): Promise<boolean | null> => {
    const stored = await payloadOf(queue, topic, messageIdFromKey(key, index));
    return stored === undefined ? null : !isSame(stored, payload);
  };
  const [first, ...others] = keyed;
  if (first === undefined) return;
  const answer = await differs(first);
  // No task has this key yet, so this is no repetition.
  if (answer === null) return;
  if (answer) throw reused(key, first.index);
  for (let at = 0; at < others.length; at += TOGETHER) {
    const some = others.slice(at, at + TOGETHER);
    const answers = await Promise.all(some.map(differs));
    const different = some[answers.indexOf(true)];
    if (different !== undefined) throw reused(key, different.index);
    // An embedded store answers without letting other calls in.
    await setImmediate();
  }
}

const reused = (key: string, index: number): QueueError =>
  new QueueError(
    'idempotency-key-reused',
    `The Idempotency-Key ${show(key)} belongs to an earlier call with other payloads (/tasks/${index} differs); for example: make a new UUID for each new call, and repeat it only to retry that call`,
  );

/** @returns undefined if there is no such task */
async function payloadOf(queue: TopicQueue, topic: string, messageId: string): Promise<TaskPayload | undefined> {
  try {
    return (await queue.taskByMessageId(topic, messageId)).payload;
  } catch (error) {
    if (error instanceof QueueError && (error.code === 'task-not-found' || error.code === 'topic-not-found')) return;
    throw error;
  }
}

function isSame(stored: TaskPayload, sent: TaskPayload): boolean {
  if (stored instanceof Uint8Array || sent instanceof Uint8Array) {
    return stored instanceof Uint8Array && sent instanceof Uint8Array && Buffer.compare(stored, sent) === 0;
  }
  // As it would be stored: JSON.stringify writes -0 as 0. The order of fields may differ between tries.
  return isDeepStrictEqual(stored, JSON.parse(JSON.stringify(sent)));
}
