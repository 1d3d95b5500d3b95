/**
 * Compares a running server with a fresh server that starts on a copy of its tables. If their answers differ, memory
 * and tables disagree, and a crash would change what clients see.
 */

import { silentLogger } from '../../../src/api/logger.ts';
import type { Queue, TaskInfo, TaskPage } from '../../../src/api/queue.ts';
import { QueueError } from '../../../src/core/errors.ts';
import { EngineQueue } from '../../../src/engine/engine-queue.ts';
import { MemoryStore, type MemoryTables } from '../../../src/storage/memory.ts';
import type { ServerProcess } from '../world/server-process.ts';

/** Returns a description of each difference. */
export async function compareWithRestart(
  queue: EngineQueue,
  { environment }: ServerProcess,
  copy: MemoryTables,
  segmentSize: number,
  topics: readonly string[],
): Promise<readonly string[]> {
  const now = environment.now();
  // Freeze the fresh server's clock and timers, so that it changes nothing.
  const frozen = { ...environment, now: () => now, timer: () => () => {}, soon: queueMicrotask };
  const fresh = await EngineQueue.start(
    new MemoryStore(copy, () => now, segmentSize),
    { ...frozen, scanner: false },
    silentLogger,
  );
  const [running, restarted] = [await askAll(queue, topics), await askAll(fresh, topics)];
  return Object.keys({ ...running, ...restarted }).flatMap((question) => {
    const [memory, tables] = [running, restarted].map((answers) => JSON.stringify(answers[question] ?? 'absent'));
    if (memory === tables) return [];
    const at = Math.max(0, [...memory!].findIndex((letter, index) => letter !== tables![index]) - 60);
    return [
      `memory: ${question} is …${memory!.slice(at, at + 160)}…, and after a start …${tables!.slice(at, at + 160)}…`,
    ];
  });
}

async function askAll(queue: EngineQueue, topics: readonly string[]): Promise<Readonly<Record<string, unknown>>> {
  const { ready, delayed, leased, dead } = queue.status();
  const answers: Record<string, unknown> = {
    status: { ready, delayed, leased, dead },
    'all topics': await queue.topic('*'),
  };
  for (const topic of topics) {
    const ask = async (question: string, ask: () => Promise<unknown>): Promise<void> => {
      answers[`${question} of ${topic}`] = await ask().catch(codeOf);
    };
    await ask('topic', () => queue.topic(topic));
    await ask('cursors', async () => {
      const { priorities } = await queue.cursors(topic);
      // Omits `segments`, which may differ after a restart. Checkpoints do not record deletions above the completion
      // cursor, so the fresh server does not know of them.
      return priorities.map(({ segments: _, ...cursors }) => cursors);
    });
    for (const [id, task] of await tasksOf(queue, topic)) answers[`task ${id}`] = task;
  }
  return answers;
}

/**
 * Returns the code of a `QueueError`, so that the two servers' errors can be compared. Rethrows any other error. Even a
 * correct server can fail to look up a listed task, because a newer task may have reused its message id.
 */
function codeOf(error: unknown): string {
  if (error instanceof QueueError) return error.code;
  throw error;
}

async function tasksOf(queue: Queue, topic: string): Promise<readonly (readonly [string, TaskInfo | string])[]> {
  const tasks: TaskInfo[] = [];
  // Reads all pages, because the two servers may end a page at different tasks.
  for (let after: string | undefined = ''; after !== undefined;) {
    const page: TaskPage = await queue
      .tasks(topic, { limit: 1_000, ...(after && { after }) })
      .catch((error: unknown) => (codeOf(error) === 'topic-not-found' ? { tasks: [] } : Promise.reject(error)));
    tasks.push(...page.tasks);
    after = page.after;
  }
  // Look up each task by id as well: that call reads the cache, whereas the listing reads the store.
  const lookUp = (id: string) => queue.task(topic, id).catch(codeOf);
  const answers = new Map(await Promise.all(tasks.map(async ({ id }) => [id, await lookUp(id)] as const)));
  // Repeats each lookup that got `busy`, one at a time. The concurrent lookups above can overload a server with tiny
  // budgets, but a single lookup must succeed.
  for (const [id, answer] of answers) if (answer === 'busy') answers.set(id, await lookUp(id));
  return [...answers];
}
