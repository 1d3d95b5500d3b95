/**
 * Measures the share of a core that the completion scanner takes at its default budget. The engine runs on one thread,
 * so the scanner costs at most this share of the throughput. Comparing the throughput with and without the scanner
 * would not work, because the noise is larger than the difference.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Queue } from '../../src/index.ts';
import type { BenchOptions } from '../options.ts';
import { openBuiltQueue } from '../support/build.ts';
import { fillTopics } from '../support/rates.ts';
import { atMost, type Row, valueRow } from '../support/report.ts';
import type { Stores } from '../support/stores.ts';

/** The wait before the first round, because the scanner begins ten seconds after the queue opens. */
const START_MS = 11_000;

export async function scanner(stores: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const [topics, store] = [options.topics ?? (options.quick ? 1_000 : 100_000), stores.fresh()];
  options.progress(`scanner: filling ${topics} topics`);
  const producer = await openBuiltQueue(store);
  await fillTopics(producer, topics, (index) => `t/${index}`, 1);
  await producer.stop();

  const baseline = await measureIdle(await openBuiltQueue(store, { scanner: { rowsPerSecond: 1 } }), options);
  const { share, scannedRows } = await measureIdle(await openBuiltQueue(store), options);
  if (scannedRows === 0) throw new Error('the scanner has read no row, so its cost was not measured');
  return [
    valueRow('scanner', 'processor time of the scanner', share - baseline.share, '% of a core', atMost(2)),
    valueRow('scanner', 'processor time of an idle queue without it', baseline.share, '% of a core'),
  ];
}

/** Measures the percentage of a core that a queue takes without calls, and then stops the queue. */
async function measureIdle(queue: Queue, { quick, rounds, progress }: BenchOptions) {
  const roundMs = quick ? 3_000 : 60_000;
  // Waits until the number of resident topics stops growing. A queue preloads its topics if they fit into memory, and
  // that work must not count as the scanner's.
  for (let resident = -1; resident < queue.status().residentTopics; await sleep(START_MS))
    resident = queue.status().residentTopics;
  // Measures all rounds as one long period. The scanner works in bursts, and causes a full garbage collection every few
  // minutes. A short period would either miss these costs or overstate them.
  const [usage, startedAt] = [process.cpuUsage(), performance.now()];
  for (let round = 1; round <= rounds; round++) {
    progress(`scanner, round ${round}/${rounds}`);
    await sleep(roundMs);
  }
  const { user, system } = process.cpuUsage(usage);
  const share = (100 * (user + system)) / 1_000 / (performance.now() - startedAt);
  const { scannedRows } = queue.status();
  await queue.stop();
  return { share, scannedRows };
}
