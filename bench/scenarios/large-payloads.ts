/** Measures how long the enqueue of a large payload delays small enqueues into another topic. */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Queue } from '../../src/index.ts';
import type { BenchOptions } from '../options.ts';
import { built } from '../support/build.ts';
import { type Row, valueRow } from '../support/report.ts';
import { median, timed } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';

const MIB = 1024 * 1024;

/** Enqueues small tasks one by one until the large task is stored, and returns the slowest small call in ms. */
async function longestWait(queue: Queue, payload: Uint8Array): Promise<number> {
  let [isStored, longest] = [false, 0];
  const large = sleep(20).then(() => queue.enqueue('large', { payload }));
  void large.then(() => (isStored = true));
  while (!isStored) longest = Math.max(longest, await timed(() => queue.enqueue('small', { payload: 1 })));
  return longest;
}

export async function largePayloads(stores: Stores, { rounds }: BenchOptions): Promise<readonly Row[]> {
  const { openQueue } = await built<typeof import('../../src/index.ts')>('index.js');
  const queue = await openQueue({ store: stores.fresh(), maxPayloadBytes: 16 * MIB });
  const rows: Row[] = [];
  for (const bytes of [1_024, MIB, 16 * MIB]) {
    const waits: number[] = [];
    while (waits.length < rounds) waits.push(await longestWait(queue, randomBytes(bytes)));
    rows.push(valueRow('large-payloads', `slowest small enqueue beside ${bytes / 1_024} KiB`, median(waits), 'ms'));
  }
  await queue.stop();
  return rows;
}
