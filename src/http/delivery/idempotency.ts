import { setImmediate } from 'node:timers/promises';
import type { TaskInput } from '../../api/queue.ts';
import { nullIf, QueueError, show } from '../../core/errors.ts';
import { messageIdFromKey } from '../../core/message-keys.ts';
import type { TopicQueue } from '../auth/scoped-queue.ts';

/** The number of concurrent look-ups. */
const CONCURRENT_READS = 8;

/**
 * Refuses a call whose Idempotency-Key was used before with other payloads. Otherwise the queue would deduplicate the
 * call, and the new payloads would be lost.
 *
 * The check skips tasks that are past their retention, and tasks whose payload a worker may have replaced.
 *
 * @param mayBeNew if true, and the call's first task is not stored, the key counts as new without further look-ups
 * @returns whether the key is known
 * @throws QueueError `idempotency-key-reused`
 */
export async function checkRepetition(
  queue: TopicQueue,
  topic: string,
  key: string,
  tasks: readonly TaskInput[],
  mayBeNew = true,
): Promise<boolean> {
  // Checks only tasks without a message id, because only those are deduplicated by the Idempotency-Key.
  const keyed = tasks.flatMap(({ messageId, payload }, index) => (messageId === undefined ? [{ index, payload }] : []));
  const differs = async ({ index, payload }: (typeof keyed)[number]): Promise<boolean | null> => {
    const comparing = queue.comparePayload(topic, messageIdFromKey(key, index), { payload });
    return (await comparing.catch(nullIf('task-not-found', 'topic-not-found')))?.differs ?? null;
  };
  const [first, ...others] = keyed;
  if (first === undefined) return false;
  const answer = await differs(first);
  // The first task is not stored, so the key counts as new. That is a guess: an earlier call's first task may have been
  // refused, or be past its retention.
  if (answer === null && mayBeNew) return false;
  if (answer) throw reused(key, first.index);
  for (let at = 0; at < others.length; at += CONCURRENT_READS) {
    const some = others.slice(at, at + CONCURRENT_READS);
    const answers = await Promise.all(some.map(differs));
    const different = some[answers.indexOf(true)];
    if (different !== undefined) throw reused(key, different.index);
    // Lets other requests run. SQLite answers synchronously, so the awaits above never yield to the event loop.
    await setImmediate();
  }
  return true;
}

const reused = (key: string, index: number): QueueError =>
  new QueueError(
    'idempotency-key-reused',
    `The Idempotency-Key ${show(key)} belongs to an earlier call with other payloads (/tasks/${index} differs); for example: make a new UUID for each new call, and repeat it only to retry that call`,
  );
