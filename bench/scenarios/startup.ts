/** Measures the processor time and the heap that a queue needs to start with a waiting task in each of many topics. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import type { BenchOptions } from '../options.ts';
import { openBuiltQueue } from '../support/build.ts';
import { fillTopics } from '../support/rates.ts';
import { type Row, valueRow } from '../support/report.ts';
import type { Stores } from '../support/stores.ts';

function liveHeapBytes(): number {
  setFlagsFromString('--expose-gc');
  runInNewContext('gc')();
  return process.memoryUsage().heapUsed;
}

async function fill(store: string, topics: number): Promise<void> {
  const queue = await openBuiltQueue(store);
  await fillTopics(queue, topics, (index) => `tenant-${index}`);
  await queue.stop();
}

export async function startup(stores: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const topics = options.topics ?? 1_000_000;
  const store = stores.fresh();
  options.progress(`startup: filling ${topics} topics`);
  await fill(store, topics);
  const [heapBefore, cpuBefore] = [liveHeapBytes(), process.cpuUsage()];
  const queue = await openBuiltQueue(store);
  const { user, system } = process.cpuUsage(cpuBefore);
  const heapBytes = liveHeapBytes() - heapBefore;
  const leased = await queue.lease({ max: 1 });
  await queue.stop();
  if (leased.length === 0) throw new Error('failed to lease a task after the start');
  return [
    valueRow('startup', `processor time, ${topics} topics`, (user + system) / 1_000_000, 's'),
    valueRow('startup', 'heap', heapBytes / topics, 'bytes a topic'),
  ];
}
