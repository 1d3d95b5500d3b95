/** Helpers for tests with topics that are not resident. */
import type { LeaseRequest, Queue } from '../../../src/api/queue.ts';
import type { EngineOptions } from '../../../src/engine/engine.ts';
import type { Server } from './server.ts';

export const MINUTE = 60_000;
export const NO_ROOM: Partial<EngineOptions> = { topicBytes: 0, spareTopics: 0 };

export const namesOf = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, index) => `${prefix}${String(index).padStart(4, '0')}`);

export async function fill(queue: Queue, topics: readonly string[], tasks = 1, more: object = {}): Promise<void> {
  const input = Array.from({ length: tasks }, (_, payload) => ({ payload, ...more }));
  await Promise.all(topics.map((topic) => queue.enqueue(topic, input)));
}

/** Leases and completes tasks. @returns their topics */
export async function work(queue: Queue, calls: number, request: LeaseRequest = {}): Promise<readonly string[]> {
  const topics: string[] = [];
  for (let call = 0; call < calls; call++) {
    const tasks = await queue.lease(request);
    if (tasks.length > 0) await queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
    topics.push(...tasks.map(({ topic }) => topic));
  }
  return topics;
}

export const restart = (server: Server, options = NO_ROOM): Promise<Queue> => server.restart(options);
