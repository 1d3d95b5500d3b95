import { onTestFinished } from 'vitest';
import { openQueue } from '../../src/index.ts';

/** Opens a queue in memory, with the real clock, until the current test ends. */
export async function memoryQueue() {
  const queue = await openQueue({ store: 'sqlite::memory:' });
  onTestFinished(() => queue.stop());
  return queue;
}
