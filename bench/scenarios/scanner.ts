/**
 * Measures the share of a core that the completion scanner takes at its default budget. The engine runs on one thread,
 * so the scanner costs at most this share of the throughput. Comparing the throughput with and without the scanner
 * would not work, because the noise is larger than the difference.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { BenchOptions } from '../options.ts';
import { openBuiltQueue } from '../support/build.ts';
import { fillTopics } from '../support/rates.ts';
import { atMost, type Row, valueRow } from '../support/report.ts';
import { median } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';

/** The wait before the first round, because the scanner begins ten seconds after the queue opens. */
const START_MS = 11_000;

export async function scanner(stores: Stores, { quick, rounds, progress }: BenchOptions): Promise<readonly Row[]> {
  const [topics, roundMs] = quick ? [1_000, 3_000] : [100_000, 10_000];
  const store = stores.fresh();
  progress(`scanner: filling ${topics} topics`);
  const producer = await openBuiltQueue(store);
  await fillTopics(producer, topics, (index) => `t/${index}`, 1);
  await producer.stop();

  // Reopens the queue, so that the topics are not in memory. The scanner then has the most to read.
  const queue = await openBuiltQueue(store);
  await sleep(START_MS);
  const shares: number[] = [];
  for (let round = 1; round <= rounds; round++) {
    progress(`scanner, round ${round}/${rounds}`);
    const before = process.cpuUsage();
    await sleep(roundMs);
    const { user, system } = process.cpuUsage(before);
    shares.push(((user + system) / 1000 / roundMs) * 100);
  }
  const { scannedRows } = queue.status();
  await queue.stop();
  if (scannedRows === 0) throw new Error('the scanner has read no row, so its cost was not measured');
  return [valueRow('scanner', 'processor time of an idle queue', median(shares), '% of a core', atMost(2))];
}
