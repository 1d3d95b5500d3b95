/** Lists all topics and tasks of a queue. */

import type { ListRequest, Queue, TaskInfo, TaskPage, TaskState, TopicSummary } from '../api/queue.ts';
import { PAGE_TASKS } from '../core/bounds.ts';
import { nullIf } from '../core/errors.ts';

export async function* allTopics(queue: Queue): AsyncGenerator<TopicSummary> {
  let page = await queue.topics({ limit: PAGE_TASKS });
  yield* page.topics;
  while (page.after !== undefined) {
    page = await queue.topics({ limit: PAGE_TASKS, after: page.after });
    yield* page.topics;
  }
}

export async function* allTasks(queue: Queue, topic: string, state: TaskState): AsyncGenerator<TaskInfo> {
  let page = await pageOf(queue, topic, { state, limit: PAGE_TASKS });
  yield* page.tasks;
  while (page.after !== undefined) {
    page = await pageOf(queue, topic, { state, limit: PAGE_TASKS, after: page.after });
    yield* page.tasks;
  }
}

/** Treats an unknown topic as empty, because a test may ask before the first enqueue. */
async function pageOf(queue: Queue, topic: string, request: ListRequest): Promise<TaskPage> {
  return (await queue.tasks(topic, request).catch(nullIf('topic-not-found'))) ?? { tasks: [] };
}

/** Lists the unsettled tasks of each topic: leased, then ready, then delayed ones. */
export async function unsettledOf(
  queue: Queue,
  topics: AsyncIterable<TopicSummary> | readonly { topic: string }[] = allTopics(queue),
): Promise<readonly TaskInfo[]> {
  const found: TaskInfo[] = [];
  for await (const { topic } of topics) {
    for (const state of ['leased', 'ready', 'delayed'] as const) {
      for await (const task of allTasks(queue, topic, state)) found.push(task);
    }
  }
  return found;
}
