/** Sends an enqueue to the owners of its topics. A retry carries `firstTriedAt`, so the owners can recognize it. */
import { enqueueInParts } from '../api/enqueue-parts.ts';
import type { EnqueueManyOptions, EnqueueOptions, EnqueueResult, TaskInput, TopicTask } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import { shardOf } from '../core/message-keys.ts';
import type { Router } from './router.ts';

export function enqueueAtOwner(router: Router, topic: string, task: TaskInput, given: EnqueueOptions) {
  let { firstTriedAt } = given;
  return router.untilOwned('enqueue', [topic, task, given], ({ store }, isRetry) => {
    firstTriedAt ??= store.now();
    const options = isRetry ? { ...given, firstTriedAt } : given;
    const answer = router.once(shardOf(String(topic), store.shards), 'enqueue', [topic, task, options]);
    return isRetry ? unlessRefused(answer) : answer;
  });
}

/**
 * Splits the tasks by the owners of their topics, and sends each owner its part.
 * @throws QueueError `outcome-unknown` if one of several parts fails, because the others may be stored. A part's
 *   `invalid-input` or `sequence-reused` passes unchanged
 */
export function enqueueAtOwners(
  router: Router,
  tasks: readonly TopicTask[],
  given: EnqueueManyOptions,
): Promise<readonly EnqueueResult[]> {
  let { firstTriedAt } = given;
  return router.untilOwned('enqueueMany', [tasks, given], ({ members, store }, isRetry) => {
    firstTriedAt ??= store.now();
    const options = isRetry ? { ...given, firstTriedAt } : given;
    const ownerOf = (topic: string): string => members.ownerOf(shardOf(topic, store.shards))?.name ?? 'nobody';
    const owners = new Set(Array.isArray(tasks) ? tasks.map((task) => ownerOf(String(task?.topic))) : []);
    const [owner = members.name] = owners;
    // With several owners, splits the tasks into one part for each owner, and calls `enqueueAtOwners` for each part.
    // Each part thus has its own retry loop. If a shard moves, the router retries only the part with that shard.
    const answer =
      owners.size <= 1
        ? router.named(owner, 'enqueueMany', [tasks, options])
        : enqueueInParts(tasks, options, ownerOf, (_owner, part, ofPart) =>
            enqueueAtOwners(router, part, ofPart).catch(unknownOutcome),
          );
    return isRetry ? unlessRefused(answer) : answer;
  });
}

/**
 * Checks the owner's answer to a retried enqueue, and throws if the owner refused to store or to replace a task. The
 * publisher would conclude from a refusal that nothing was stored, but an earlier try may have succeeded. Examples:
 * - The first try stores a task. The owner refuses the retry, because the store is now full.
 * - The first try replaces a task. The retry cannot replace the task again, because a worker has now leased it.
 * @throws QueueError `outcome-unknown`
 */
function unlessRefused<T extends EnqueueResult | readonly EnqueueResult[]>(answer: Promise<T> | null) {
  const check = (results: T): T => {
    const all = [results as EnqueueResult].flat();
    if (!all.some((result) => result.id === null || result.replaced === false)) return results;
    throw new QueueError('outcome-unknown', 'The owner may have stored a task that it then refused in a retry.');
  };
  return answer?.then(check) ?? null;
}

function unknownOutcome(error: unknown): never {
  if (error instanceof QueueError && (error.code === 'invalid-input' || error.code === 'sequence-reused')) throw error;
  const detail = 'A server has not confirmed its part of the tasks. A retry with the same `producer` is safe.';
  const isTooLarge = error instanceof QueueError && error.code === 'body-too-large';
  throw new QueueError('outcome-unknown', isTooLarge ? `${detail} Send it in smaller parts.` : detail, [], error);
}
