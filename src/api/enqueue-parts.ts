/** A server may carry out `enqueueMany` in parts: one for each owner, or one for the topics that an API key may use. */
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
 * Groups the tasks of a call, enqueues the groups in parallel, and returns the results in the order of the call. Each task keeps
 * its position, and so its sequence number.
 * @param groupOf gets the `topic` of a task, which is not validated yet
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
  await Promise.all(
    [...groups].map(async ([group, indexes]) => {
      const positions = indexes.map((index) => options.positions?.[index] ?? index);
      const part = indexes.map((index) => tasks[index]!);
      const answers = await enqueue(group, part, { ...options, positions });
      for (const [at, index] of indexes.entries()) results[index] = answers[at]!;
    }),
  );
  return results;
}
