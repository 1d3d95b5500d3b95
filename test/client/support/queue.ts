/** Queues of both kinds for the client's tests, and clients of them that keep what went wrong. */

import { setImmediate } from 'node:timers/promises';
import { describe, onTestFinished, test } from 'vitest';
import {
  type AnyTopics,
  type Backend,
  Client,
  type ClientOptions,
  type ErrorContext,
  type Task,
  type Topics,
} from '../../../src/client/index.ts';
import type { Queue, TaskInfo } from '../../../src/index.ts';
import { eventually, serverForTest } from '../../http/support/server.ts';
import { memoryQueue } from '../../support/memory-queue.ts';

export const KINDS = ['over HTTP', 'in process'] as const;
export type Kind = (typeof KINDS)[number];

/** Creates a client that closes when the current test ends. */
export function clientFor<T extends Topics<T> = AnyTopics>(queue: string | Backend, options?: ClientOptions<T>) {
  const client = new Client<T>(queue, options);
  onTestFinished(() => client.close());
  return client;
}

/** Starts a queue and a client. `connect` creates more clients, and `told` has the background errors of all. */
export async function startWorld(kind: Kind = 'in process') {
  const told: (ErrorContext & { readonly error: unknown })[] = [];
  const server = kind === 'over HTTP' ? await serverForTest() : null;
  const queue: Queue = server?.queue ?? (await memoryQueue());
  const connect = <T extends Topics<T> = AnyTopics>(options?: ClientOptions<T>) =>
    clientFor<T>(server?.url ?? queue, { onError: (error, context) => told.push({ ...context, error }), ...options });
  return { queue, told, connect, client: connect<AnyTopics>() };
}

const withFixtures = (kind: Kind) =>
  test
    .extend('world', () => startWorld(kind))
    .extend('queue', ({ world }) => world.queue)
    .extend('told', ({ world }) => world.told)
    .extend('connect', ({ world }) => world.connect)
    .extend('client', ({ world }) => world.client)
    .extend('publisher', ({ client }) => client.publisher());

/** Vitest's `it`, with the parts of `startWorld` as fixtures. The queue is in this process. */
export const it = withFixtures('in process');

/** The same tests for a client over a socket, and for one that has the queue in its own process. */
export const onBoth = (name: string, tests: (test: typeof it) => void): void =>
  describe.each(KINDS)(`${name}, %s`, (kind) => tests(withFixtures(kind)));

/** A queue as clients call it, with some calls in the test's hand. */
export const tapped = (queue: Queue, calls: Partial<Backend>): Backend => ({
  enqueue: (topic, tasks, options) => queue.enqueue(topic, tasks, options),
  enqueueMany: (tasks, options) => queue.enqueueMany(tasks, options),
  lease: (request) => queue.lease(request),
  settle: (request) => queue.settle(request),
  watchLeases: (request) => queue.watchLeases(request),
  task: (topic, id, options) => queue.task(topic, id, options),
  ...calls,
});

/** Waits until a task is in a state. */
export async function untilState(queue: Queue, topic: string, id: string, state: TaskInfo['state']): Promise<TaskInfo> {
  await eventually(async () => (await queue.task(topic, id)).state === state);
  return queue.task(topic, id);
}

/** How a promise stands, without waiting for it. */
export async function stands(promise: Promise<unknown>): Promise<'pending' | 'resolved' | 'rejected'> {
  return Promise.race([promise.then(() => 'resolved' as const), setImmediate('pending' as const)]).catch(
    () => 'rejected',
  );
}

/** Starts a queue in this process, and a client for which the test replaces some calls of that queue. */
export async function startTapped(calls: (queue: Queue) => Partial<Backend>, options?: ClientOptions) {
  const queue: Queue = await memoryQueue();
  return { queue, client: clientFor(tapped(queue, calls(queue)), options) };
}

/** Returns a handler that runs until the test calls `finish` with its result. `begun` resolves with the first task. */
export function heldHandler() {
  const [begun, finished] = [Promise.withResolvers<Task>(), Promise.withResolvers<unknown>()];
  const handler = (task: Task) => {
    begun.resolve(task);
    return finished.promise;
  };
  return { handler, begun: begun.promise, finish: (result?: unknown) => finished.resolve(result) };
}
