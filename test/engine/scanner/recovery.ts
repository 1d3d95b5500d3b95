/** Mutants that lose a timer, a wake-up or an index entry. The completion scanner must recover from each, on any store. */
import { expect, onTestFinished, vi } from 'vitest';
import type { Queue } from '../../../src/api/queue.ts';
import { auditAt } from '../../../src/audit/run.ts';
import { NO_REPAIRS, type Repairs } from '../../../src/engine/scanner-protocol.ts';
import { LeaseWaiters } from '../../../src/engine/scheduling/lease-waiters.ts';
import { ReadyTopics } from '../../../src/engine/scheduling/ready-topics.ts';
import { TimerQueue } from '../../../src/engine/scheduling/timer-queue.ts';
import { openQueue } from '../../../src/index.ts';
import type { Store } from '../../../src/storage/store.ts';
import { setKnobs } from '../../simulation/world/knobs.ts';

const PATIENT = { timeout: 120_000, interval: 100 };
const WAIT_MS = 60_000;

export async function scanningQueue(store: string): Promise<Queue> {
  const queue = await openQueue({ store, scanner: { intervalMs: 100, rowsPerSecond: 100_000 } });
  onTestFinished(() => queue.stop());
  return queue;
}

const expectRepairs = (queue: Queue, topic: string, repairs: Partial<Repairs>) =>
  vi.waitFor(async () => {
    const { scanner } = await queue.cursors(topic);
    expect(scanner.repairs).toEqual({ ...NO_REPAIRS, ...repairs });
    expect(scanner.lastPass!.startedAt).toBeGreaterThan(scanner.lastRepairAt!);
  }, PATIENT);

/** Makes a method do nothing for the topics below a prefix. @returns undoes the mutation */
function skipFor<T extends object>(prefix: string, prototype: T, method: keyof T): () => void {
  const original = prototype[method] as (...args: unknown[]) => void;
  prototype[method] = function (this: T, key: string | number | { readonly name: string }, ...rest: unknown[]) {
    if (!(typeof key === 'object' ? key.name : String(key)).startsWith(prefix)) original.call(this, key, ...rest);
  } as T[keyof T];
  const restore = (): void => {
    prototype[method] = original as T[keyof T];
  };
  onTestFinished(restore);
  return restore;
}

/**
 * @param copies the number of topics for each fault. In a cluster, some of them are then scanned by a server that does not own
 * them
 */
export async function recoversTimersAndWakeUps(queue: Queue, copies: number): Promise<void> {
  const topicsOf = (prefix: string): string[] => Array.from({ length: copies }, (_, index) => `${prefix}/${index}`);
  const leaseEach = (prefix: string, leaseMs = 600_000) =>
    Promise.all(topicsOf(prefix).map((topic) => queue.lease({ topics: [topic], waitMs: WAIT_MS, leaseMs })));
  const restores = [
    skipFor('timer/', TimerQueue.prototype, 'set'),
    skipFor('sleeper/', LeaseWaiters.prototype, 'offer'),
    skipFor('unready/', ReadyTopics.prototype, 'add'),
  ];
  // A peer's next long poll would find the task too. It must not come before the scanner.
  setKnobs({ peerPollMs: WAIT_MS });
  onTestFinished(() => setKnobs());
  const addWaiter = vi.spyOn(LeaseWaiters.prototype, 'add');
  onTestFinished(() => addWaiter.mockRestore());
  const sleepers = leaseEach('sleeper');
  const awaited = () => new Set(addWaiter.mock.calls.flatMap(([{ request }]) => request.names ?? []));
  await vi.waitFor(() => expect(awaited().size).toBe(copies), PATIENT);
  const enqueueEach = (prefix: string, task: object = {}) =>
    Promise.all(topicsOf(prefix).map((topic) => queue.enqueue(topic, { payload: 1, ...task })));
  await Promise.all([
    enqueueEach('timer/lease').then(() => leaseEach('timer/lease', 500)),
    enqueueEach('timer/delay', { delayMs: 500 }),
    enqueueEach('timer/expiry', { ttlMs: 500 }),
    enqueueEach('sleeper'),
    enqueueEach('unready'),
  ]);
  for (const restore of restores) restore();

  const [woken, retried, promoted] = await Promise.all([sleepers, leaseEach('timer/lease'), leaseEach('timer/delay')]);
  expect([woken, retried, promoted].map((calls) => calls.flat().length)).toEqual([copies, copies, copies]);
  expect(retried.flat().map(({ attempt }) => attempt)).toEqual(Array(copies).fill(2));
  await expectRepairs(queue, 'sleeper/0', { stalledTasks: copies, timers: 2 * copies, wakeUps: 2 * copies });
  expect((await queue.topic('timer/expiry/*')).counts.ready).toBe(0);
  expect((await leaseEach('unready')).flat()).toHaveLength(copies);
}

interface DamagedStore {
  readonly address: string;
  open(): Promise<Store>;
  /** Runs `enqueue`, but suppresses the topic's entry in the index of active logs. */
  loseIndexEntry(topic: string, enqueue: () => Promise<void>): Promise<void>;
}

export async function recoversIndexAndCursor({ address, open, loseIndexEntry }: DamagedStore): Promise<void> {
  await loseIndexEntry('hidden', async () => {
    const queue = await openQueue({ store: address });
    await queue.enqueue('hidden', { payload: 'found' });
    await queue.enqueue('stuck', { payload: 1 });
    const [task] = await queue.lease({ topics: ['stuck'] });
    await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    await queue.stop();
  });
  const store = await open();
  const [before] = await store.read('checkpoint', [{ topic: 'stuck', tier: 5 }]);
  const after = { ...before!, completionCursor: 0, version: before!.version + 1 };
  await store.commit([{ table: 'checkpoint', before: before!, after }], []);
  await store.close();
  expect((await auditAt({ store: address }, {})).rules).toMatchObject([{ rule: 'unlisted-log' }]);

  const queue = await scanningQueue(address);
  expect(await queue.lease({ waitMs: WAIT_MS, leaseMs: 600_000 })).toMatchObject([{ payload: 'found' }]);
  await expectRepairs(queue, 'stuck', { indexEntries: 1, completionCursors: 1 });
  expect((await queue.cursors('stuck')).priorities).toMatchObject([{ completionCursor: 1 }]);
  expect(queue.status().repairs).toBe(2);
  await queue.stop();
  expect((await auditAt({ store: address }, {})).rules).toEqual([]);
}
