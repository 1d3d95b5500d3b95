/**
 * Processor time of a task's life, from enqueue to acknowledgement, in this process and on SQLite:
 *
 *   npx tsx bench/life.ts                       of the build in dist/
 *   npx tsx bench/life.ts --against OTHER       beside the build of another checkout, in turns
 *
 *   --rounds N   rounds of each (5)
 *   --tasks N    tasks of a round (40000)
 */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { parseArgs, promisify } from 'node:util';
import type { Queue } from '../src/index.ts';

interface Shape {
  readonly callers: number;
  /** Tasks of a call. */
  readonly batch: number;
  readonly leased: number;
  readonly topics: number;
}

const SHAPES: Readonly<Record<string, Shape>> = {
  'batches of 200, one topic': { callers: 8, batch: 200, leased: 200, topics: 1 },
  'one by one, one topic': { callers: 64, batch: 1, leased: 1, topics: 1 },
  'one by one, 2,000 topics': { callers: 64, batch: 10, leased: 1, topics: 2_000 },
};

const payload = { text: 'x'.repeat(180) };

async function live(queue: Queue, tasks: number, { callers, batch, leased, topics }: Shape): Promise<void> {
  let calls = 0;
  const enqueue = async (): Promise<void> => {
    while (calls * batch < tasks) {
      const topic = `t/${calls++ % topics}`;
      await queue.enqueue(
        topic,
        Array.from({ length: batch }, () => ({ payload })),
      );
    }
  };
  await Promise.all(Array.from({ length: callers }, enqueue));
  let left = tasks;
  const work = async (): Promise<void> => {
    while (left > 0) {
      const found = await queue.lease({ max: leased, waitMs: 20 });
      left -= found.length;
      if (found.length > 0) await queue.settle({ ack: found.map(({ leaseId }) => ({ leaseId })) });
    }
  };
  await Promise.all(Array.from({ length: callers }, work));
}

/** @returns microseconds a task */
async function measure(checkout: string, shape: Shape, tasks: number): Promise<number> {
  const { openQueue } = (await import(join(checkout, 'dist/index.js'))) as typeof import('../src/index.ts');
  const directory = mkdtempSync(join(tmpdir(), 'ebbmark-life-'));
  const queue = await openQueue({ store: `sqlite:${join(directory, 'queue.db')}` });
  try {
    // The first run warms up. After a shorter one, V8's compiler takes an eighth of the time.
    await live(queue, tasks, shape);
    const before = process.cpuUsage();
    await live(queue, tasks, shape);
    const { user, system } = process.cpuUsage(before);
    return (user + system) / tasks;
  } finally {
    await queue.stop();
    rmSync(directory, { recursive: true });
  }
}

const median = (values: readonly number[]): number => values.toSorted((a, b) => a - b)[Math.floor(values.length / 2)]!;

async function compare(checkouts: readonly string[], rounds: number, tasks: string): Promise<void> {
  for (const name of Object.keys(SHAPES)) {
    const found = checkouts.map((): number[] => []);
    for (let round = 0; round < rounds; round++) {
      for (const [index, checkout] of checkouts.entries()) {
        const args = [...process.execArgv, import.meta.filename, 'measure', checkout, name, tasks];
        found[index]!.push(Number((await promisify(execFile)(process.execPath, args)).stdout));
      }
    }
    const [here, other] = found.map(median) as [number, number?];
    const beside = other === undefined ? '' : `, there ${other.toFixed(1)}: ${(other / here).toFixed(2)} times as much`;
    console.log(`${name.padEnd(28)} ${here.toFixed(1).padStart(6)} µs a task${beside}`);
  }
}

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    against: { type: 'string' },
    rounds: { type: 'string', default: '5' },
    tasks: { type: 'string', default: '40000' },
  },
});
const [command, checkout, name, tasks] = positionals;
if (command === 'measure') console.log(await measure(checkout!, SHAPES[name!]!, Number(tasks)));
else {
  const here = resolve(import.meta.dirname, '..');
  const others = values.against === undefined ? [] : [resolve(values.against)];
  await compare([here, ...others], Number(values.rounds), values.tasks);
}
