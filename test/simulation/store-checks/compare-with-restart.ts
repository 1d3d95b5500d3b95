/**
 * Asks a server what it knows, and a fresh one that starts on a copy of its tables. Both have to say the same: else memory
 * and the tables differ, and a crash would show it.
 */

import { silentLogger } from '../../../src/api/logger.ts';
import type { Queue, TaskInfo } from '../../../src/api/queue.ts';
import { QueueError } from '../../../src/core/errors.ts';
import { EngineQueue } from '../../../src/engine/queue.ts';
import { MemoryStore, type MemoryTables } from '../../../src/storage/memory.ts';
import type { ServerProcess } from '../world/server-process.ts';

/** @returns in what they differ, in words; empty: in nothing */
export async function compareWithRestart(
  queue: EngineQueue,
  { environment }: ServerProcess,
  copy: MemoryTables,
  segmentSize: number,
  topics: readonly string[],
): Promise<readonly string[]> {
  const now = environment.now();
  // Time stands still for it: it says what it finds, and changes nothing.
  const frozen = { ...environment, now: () => now, timer: () => () => {}, soon: queueMicrotask };
  const fresh = await EngineQueue.start(new MemoryStore(copy, () => now, segmentSize), frozen, silentLogger);
  const [said, found] = [await askAll(queue, topics), await askAll(fresh, topics)];
  return Object.keys(said).flatMap((question) => {
    const [memory, tables] = [JSON.stringify(said[question]), JSON.stringify(found[question])];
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
      // Segments that were deleted above the completion cursor are not written down.
      return priorities.map(({ segments: _, ...cursors }) => cursors);
    });
    for (const [id, task] of await tasksOf(queue, topic)) answers[`task ${id}`] = task;
  }
  return answers;
}

/** Another task may own the id of a dead letter by now. */
function codeOf(error: unknown): string {
  if (error instanceof QueueError) return error.code;
  throw error;
}

async function tasksOf(queue: Queue, topic: string): Promise<readonly (readonly [string, TaskInfo | string])[]> {
  const { tasks } = await queue.tasks(topic, { limit: 1_000 }).catch(() => ({ tasks: [] }));
  // What memory has of it may be newer than what a page reads.
  return Promise.all(tasks.map(async ({ id }) => [id, await queue.task(topic, id).catch(codeOf)] as const));
}
