/**
 * Tests Q10 with heavy loads that are not attacks. A server with a 512 MB heap must finish each load without long
 * stalls.
 */
import type { TopicTask } from '../../src/api/queue.ts';
import { BATCH_ENTRIES } from '../../src/core/bounds.ts';
import type { BenchOptions } from '../options.ts';
import { cloneTopics } from '../support/cloned-store.ts';
import { PAYLOAD } from '../support/payload.ts';
import { atMost, type Row, valueRow } from '../support/report.ts';
import { type Server, withServer } from '../support/small-server.ts';
import type { Stores } from '../support/stores.ts';

const LONGEST_STALL_MS = 250;
/** The number of concurrent calls. Each call carries up to `BATCH_ENTRIES` tasks. */
const CALLERS = 4;

interface Load {
  readonly tasks: number;
  /**
   * Builds the task with the given index. Null: nothing is enqueued. Instead, the store is prefilled with one delayed
   * task per topic, all due at the same time.
   */
  readonly taskOf: ((index: number) => Omit<TopicTask, 'payload'>) | null;
}

const LOADS: Readonly<Record<string, Load>> = {
  'topics that are due together': { tasks: 300_000, taskOf: null },
  'polite crawl, 100 pages a host': { tasks: 1_200_000, taskOf: (at) => ({ topic: `polite/${Math.floor(at / 100)}` }) },
  'new topics in random order': { tasks: 1_000_000, taskOf: () => ({ topic: `new/${Math.random()}` }) },
  'a time to live of a week': {
    tasks: 2_000_000,
    taskOf: (at) => ({ topic: `ttl/${Math.floor(at / 10_000)}`, ttlMs: 7 * 86_400_000 }),
  },
  'metadata of 8 KB': {
    tasks: 50_000,
    taskOf: (at) => ({ topic: `metadata/${at % 500}`, metadata: { m: 'x'.repeat(8_000) } }),
  },
};

export async function stalls(stores: Stores, { quick, progress }: BenchOptions): Promise<readonly Row[]> {
  const rows: Row[] = [];
  for (const [name, load] of Object.entries(LOADS)) {
    const [store, tasks] = [stores.fresh(), quick ? load.tasks / 50 : load.tasks];
    const title = `${name}, ${tasks.toLocaleString('en')} tasks`;
    if (load.taskOf === null) await cloneTopics(store, tasks, { delayMs: 1_000 }, progress);
    progress(title);
    const { longestStallMs, residentMb } = await withServer(store, (server) => run(server, { ...load, tasks }));
    progress(`${title}: longest stall ${Math.round(longestStallMs)} ms`);
    rows.push(
      valueRow('stalls', `${title}: longest stall`, longestStallMs, 'ms', atMost(LONGEST_STALL_MS)),
      valueRow('stalls', `${title}: memory at the end`, residentMb, 'MB'),
    );
  }
  return rows;
}

/** Enqueues all tasks, and then completes them. */
async function run(server: Server, { tasks, taskOf }: Load) {
  await server.queue.configure('polite/*', { maxInFlight: 1, cooldownMs: 1_000 });
  if (taskOf !== null) {
    await inBatches(tasks, (from, length) =>
      server.queue.enqueueMany(Array.from({ length }, (_, at) => ({ ...taskOf(from + at), payload: PAYLOAD }))),
    );
  }
  await inBatches(tasks, async (_from, length) => {
    for (let left = length; left > 0;) left -= (await server.work({ max: left })).length;
  });
  return server.report();
}

async function inBatches(count: number, call: (from: number, length: number) => Promise<unknown>): Promise<void> {
  let next = 0;
  const caller = async (): Promise<void> => {
    for (let from = next; from < count; from = next) {
      next += BATCH_ENTRIES;
      await call(from, Math.min(BATCH_ENTRIES, count - from));
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, caller));
}
