/**
 * Processor time of a Cassandra node for a task's life: enqueue, lease, acknowledgement and deletion. It needs Linux.
 *
 *   npx tsx bench/node-time.ts [OTHER]     of the build in dist/, and in turns with the build of another checkout
 */
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Queue } from '../src/index.ts';
import { startCluster } from '../test/support/cassandra/node.ts';
import { tasksOf } from './payload.ts';
import { inRounds, median, ratioOf, together } from './rounds.ts';

const GROUP = 200;
const CALLERS = 4;
const ROUNDS = 3;
/** Shorter than users may set it, so that tasks are deleted within a round, but only after the tables have them. */
const RETENTION_MS = 2_000;

interface Shape {
  readonly tasks: number;
  enqueueGroup(queue: Queue): Promise<unknown>;
}

let topics = 0;
const SHAPES: Readonly<Record<string, Shape>> = {
  'one topic': { tasks: 30_000, enqueueGroup: (queue) => queue.enqueue('t', tasksOf(GROUP)) },
  'a topic for each task': {
    tasks: 4_000,
    enqueueGroup: (queue) => Promise.all(tasksOf(GROUP).map((task) => queue.enqueue(`t/${topics++}`, task))),
  },
};

/** In microseconds. It leaves out the compiler, which is idle in a node that has run for some time. */
function processorTime(pid: number): number {
  const ticksOf = (path: string, name: RegExp): number => {
    const [head, rest] = readFileSync(path, 'utf8').split(') ') as [string, string];
    const fields = rest.split(' ');
    return name.test(head) ? Number(fields[11]) + Number(fields[12]) : 0;
  };
  const threads = readdirSync(`/proc/${pid}/task`).map((thread) => `/proc/${pid}/task/${thread}/stat`);
  const compiling = threads.reduce((sum, path) => sum + ticksOf(path, /\(C[12] Compiler/), 0);
  return (ticksOf(`/proc/${pid}/stat`, /./) - compiling) * 10_000;
}

async function measure(checkout: string, store: string, pid: number, { tasks, enqueueGroup }: Shape): Promise<number> {
  const { DEFAULT_SETTINGS } = await import(join(checkout, 'dist/core/settings.js'));
  DEFAULT_SETTINGS.retentionMs = RETENTION_MS;
  const queue: Queue = await (await import(join(checkout, 'dist/index.js'))).openQueue({ store });
  const before = processorTime(pid);
  let groups = tasks / GROUP;
  await together(CALLERS, async () => {
    while (groups-- > 0) {
      await enqueueGroup(queue);
      for (let left = GROUP; left > 0; ) {
        const leased = await queue.lease({ max: left, waitMs: 1_000 });
        left -= leased.length;
        await queue.settle({ ack: leased.map(({ leaseId }) => ({ leaseId })) });
      }
    }
  });
  await sleep(1.5 * RETENTION_MS);
  // A queue that stops writes its last rows to the tables.
  await queue.stop();
  return (processorTime(pid) - before) / tasks;
}

const checkouts = [join(import.meta.dirname, '..'), ...process.argv.slice(2, 3)].map((path) => resolve(path));
const folder = mkdtempSync(join(tmpdir(), 'ebbmark-node-time-'));
const { nodes, options } = await startCluster(folder, 1, { heapMb: 1024 });
try {
  const storeOf = (index: number) =>
    `cassandra://${options[0]!.address}:${options[0]!.cqlPort}/bench${index}?replication=1`;
  for (const [name, shape] of Object.entries(SHAPES)) {
    const series = checkouts.map((path, index) => [path, () => measure(path, storeOf(index), nodes[0]!.pid, shape)]);
    const [here, other] = (await inRounds<number>(Object.fromEntries(series), ROUNDS, console.error)).values();
    const beside = other ? `, there ${median(other).toFixed(0)}: ${ratioOf(here!, other).toFixed(2)} of it` : '';
    console.log(`${name.padEnd(24)}${median(here!).toFixed(0).padStart(6)} µs a task${beside}`);
  }
} finally {
  await nodes[0]!.stop();
  rmSync(folder, { recursive: true });
}
