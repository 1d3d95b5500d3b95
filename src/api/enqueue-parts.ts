/**
 * Splits an `enqueueMany` call into parts: by the owner of each topic, or by whether the caller's API key may use the
 * topic.
 */
import { allFinished } from '../core/all-finished.ts';
import { ENQUEUE_TASKS } from '../core/bounds.ts';
import type { QueueError } from '../core/errors.ts';
import type { EnqueueManyOptions, EnqueueResult, TopicTask } from './queue.ts';
import { checkCount } from './validate.ts';

type Results = readonly EnqueueResult[];

export const refusal = ({ code, detail }: QueueError): EnqueueResult => ({
  id: null,
  deduplicated: false,
  code,
  detail,
});

/** Checks that the tasks of a call are a list of the allowed length. @throws QueueError `invalid-input` */
export const checkTaskList = (tasks: unknown): void =>
  checkCount(tasks, '/tasks', ENQUEUE_TASKS, '[{"topic": "mail/welcome", "payload": 1}]');

/**
 * Groups the tasks of a call, enqueues the groups in parallel, and returns the results in the order of the call. It
 * passes on each task's original position, from which the task's sequence number is derived.
 * @param groupOf returns the group for a task's `topic`, which is not validated yet
 */
export async function enqueueInParts<G>(
  tasks: readonly TopicTask[],
  options: EnqueueManyOptions,
  groupOf: (topic: string) => G,
  enqueue: (group: G, tasks: readonly TopicTask[], options: EnqueueManyOptions) => Promise<Results> | Results,
): Promise<Results> {
  checkTaskList(tasks);
  const groups = new Map<G, number[]>();
  for (const [index, task] of tasks.entries()) {
    const group = groupOf(String(task?.topic));
    const indexes = groups.get(group);
    if (indexes === undefined) groups.set(group, [index]);
    else indexes.push(index);
  }
  const results = new Array<EnqueueResult>(tasks.length);
  await allFinished(
    [...groups].map(async ([group, indexes]) => {
      const positions = indexes.map((index) => options.positions?.[index] ?? index);
      const part = indexes.map((index) => tasks[index]!);
      const answers = await enqueue(group, part, { ...options, positions });
      for (const [at, index] of indexes.entries()) results[index] = answers[at]!;
    }),
  );
  return results;
}
