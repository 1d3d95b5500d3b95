/**
 * How much processor time a start takes with very many topics that wait, and how much memory each of them takes:
 *
 *   npm run build && node --expose-gc --import tsx bench/waiting.ts [topics]
 */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { openBuiltQueue } from './place.ts';

const CALLS_AT_ONCE = 1_000;

const topics = Number(process.argv[2] ?? 1_000_000);
const directory = mkdtempSync(join(tmpdir(), 'ebbmark-waiting-'));
const store = `sqlite:${join(directory, 'queue.db')}`;

function usedBytes(): number {
  global.gc!();
  return process.memoryUsage().heapUsed;
}

async function fill(): Promise<void> {
  const queue = await openBuiltQueue(store);
  for (let from = 0; from < topics; from += CALLS_AT_ONCE) {
    const names = Array.from(
      { length: Math.min(CALLS_AT_ONCE, topics - from) },
      (_, index) => `tenant-${from + index}`,
    );
    await Promise.all(names.map((name) => queue.enqueue(name, { payload: name })));
  }
  await queue.stop();
}

try {
  await fill();
  const before = usedBytes();
  const usage = process.cpuUsage();
  const queue = await openBuiltQueue(store);
  const { user, system } = process.cpuUsage(usage);
  const seconds = (user + system) / 1_000_000;
  const bytes = (usedBytes() - before) / topics;
  const { length } = await queue.lease({ max: 1 });
  console.log(
    `${topics} topics: started with ${seconds.toFixed(1)} s of processor time, ${bytes.toFixed(0)} bytes a topic, ${length} task leased`,
  );
  await queue.stop();
} finally {
  rmSync(directory, { recursive: true });
}
