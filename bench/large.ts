/**
 * How long small tasks wait while large ones are stored, in the build in dist/:
 *
 *   npx tsx bench/large.ts STORE     for example sqlite:large.db. Use a new store, because the tasks stay there
 */
import { randomBytes } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { built } from './place.ts';
import { median } from './rounds.ts';

const MIB = 1024 * 1024;
const ROUNDS = 7;

const { openQueue } = await built<typeof import('../src/index.ts')>('index.js');
const queue = await openQueue({ store: process.argv[2] ?? 'sqlite:large.db', maxPayloadBytes: 16 * MIB });

/** Enqueues small tasks one after the other, until a large one is stored. @returns the longest wait of a small one */
async function longestWait(payload: Uint8Array): Promise<number> {
  let [isStored, longest] = [false, 0];
  const large = sleep(20).then(() => queue.enqueue('large', { payload }));
  void large.then(() => (isStored = true));
  while (!isStored) {
    const start = performance.now();
    await queue.enqueue('small', { payload: 1 });
    longest = Math.max(longest, performance.now() - start);
  }
  return longest;
}

for (const bytes of [1_024, MIB, 16 * MIB]) {
  const waits: number[] = [];
  while (waits.length < ROUNDS) waits.push(await longestWait(randomBytes(bytes)));
  console.log(
    `beside ${String(bytes / 1_024).padStart(5)} KiB, a small task waits up to ${median(waits).toFixed(1)} ms`,
  );
}
await queue.stop();
