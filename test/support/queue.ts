import { expect, onTestFinished } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import type { LeasedTask, LeaseRequest, Queue, SettleRequest, TaskInput } from '../../src/api/queue.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { SqliteStore } from '../../src/storage/sqlite/store.ts';
import { type ManualEnvironment, manualEnvironment } from './manual-environment.ts';
import { times } from './times.ts';

export interface TestQueue {
  readonly queue: Queue;
  readonly env: ManualEnvironment;
  /** Leases tasks, after the timers that are due have run. */
  lease(request?: LeaseRequest): Promise<readonly LeasedTask[]>;
  /** Stops the queue and starts another one on the same store, `downMs` later. */
  restart(downMs?: number): Promise<Queue>;
}

/**
 * Starts a queue on a real SQLite store, with a manual clock. After the test, it audits the store as a crash would
 * leave it, and stops the queue.
 */
export async function testQueue(
  options: {
    readonly segmentSize?: number;
    readonly path?: string;
    readonly maxBytes?: number;
    readonly hasRemoteWorkers?: boolean;
  } = {},
): Promise<TestQueue> {
  const { path = ':memory:', hasRemoteWorkers = false, ...settings } = options;
  const env = manualEnvironment();
  let store: SqliteStore;
  const start = () => {
    store = new SqliteStore(path, { now: env.now, ...settings });
    return EngineQueue.start(
      store,
      { ...env, hasRemoteWorkers, soon: (call) => setImmediate(call), scanner: false },
      silentLogger,
    );
  };
  let queue = await start();
  onTestFinished(async () => {
    const isOpen = (await queue.readiness()).ready;
    const rules = isOpen ? (await auditStore(store)).rules : [];
    await queue.stop();
    expect(rules, 'what an audit finds in the store').toEqual([]);
  });
  return {
    get queue() {
      return queue as Queue;
    },
    env,
    lease: (request) => queue.lease(request),
    async restart(downMs = 0) {
      await queue.stop();
      if (downMs > 0) await env.advance(downMs);
      queue = await start();
      return queue as Queue;
    },
  };
}

/** Returns the items that settle these tasks. */
export const leasesOf = (tasks: readonly { readonly leaseId: string }[]) => tasks.map(({ leaseId }) => ({ leaseId }));

export const ackAll = (queue: Pick<Queue, 'settle'>, tasks: readonly LeasedTask[]) =>
  queue.settle({ ack: leasesOf(tasks) });

type Report<Kind extends 'nack' | 'release'> = Omit<NonNullable<SettleRequest[Kind]>[number], 'leaseId'>;

export const nackAll = (queue: Pick<Queue, 'settle'>, tasks: readonly LeasedTask[], report: Report<'nack'> = {}) =>
  queue.settle({ nack: tasks.map(({ leaseId }) => ({ leaseId, ...report })) });

export const releaseAll = (queue: Pick<Queue, 'settle'>, tasks: readonly LeasedTask[], report?: Report<'release'>) =>
  queue.settle({ release: tasks.map(({ leaseId }) => ({ leaseId, ...report })) });

/** Leases one task and completes it. @throws if no task is ready */
export const ackNext = async (queue: Queue, request?: LeaseRequest) =>
  ackAll(queue, [(await queue.lease(request))[0]!]);

/** Leases one task and fails it. @throws if no task is ready */
export const nackNext = async (queue: Queue, report?: Report<'nack'>, request?: LeaseRequest) =>
  nackAll(queue, [(await queue.lease(request))[0]!], report);

export async function addDeadLetters(queue: Queue, topic: string, count: number, reason = 'broken'): Promise<void> {
  await queue.enqueue(topic, tasksOf(count));
  await nackAll(queue, await queue.lease({ topics: [topic], max: count }), { dead: true, reason });
}

/** Returns `count` tasks with the payloads 0, 1, 2, …, unless `fields` has a payload. */
export const tasksOf = (count: number, fields: Partial<TaskInput> = {}): TaskInput[] =>
  times(count, (payload) => ({ payload, ...fields }));

export const withPayloads = (payloads: readonly TaskInput['payload'][]) => payloads.map((payload) => ({ payload }));

export const payloadsOf = (tasks: readonly { readonly payload: unknown }[]) => tasks.map(({ payload }) => payload);
