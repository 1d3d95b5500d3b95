/** Parsed JSON can be 20 times larger than its text. So the engine bounds what it parses at once (Q10). */
import { expect, test } from 'vitest';
import { ANSWER_BYTES } from '../../src/core/bounds.ts';
import type { EngineQueue } from '../../src/engine/engine-queue.ts';
import { started } from './support/server.ts';

/** The heap that V8 takes for an empty object in an array. */
const OBJECT_BYTES = 64;
const objects = (count: number) => Array(count).fill({});
const LARGE = 'x'.repeat(600_000);

test.each(['payload', 'progress'] as const)('an answer counts the parsed size of each %s', async (field) => {
  const { queue } = await started();
  const value = objects(1_000);
  await queue.enqueue('t', Array(100).fill({ payload: field === 'payload' ? value : 1 }));
  if (field === 'progress') {
    const release = (await queue.lease({ max: 100 })).map(({ leaseId }) => ({ leaseId }));
    await queue.settle({ progress: release.map((lease) => ({ ...lease, position: value })), release });
  }
  for (const tasks of [(await queue.tasks('t')).tasks, await queue.lease({ max: 100 })]) {
    expect(tasks[0]![field]).toEqual(value);
    expect(tasks.length * value.length * OBJECT_BYTES).toBeLessThan(ANSWER_BYTES);
  }
});

test.each<[string, (queue: EngineQueue, id: string) => Promise<unknown>]>([
  ['reads', (queue, id) => queue.task('evil/t', id)],
  ['cancels', (queue, id) => queue.cancel('evil/t', id)],
  ['reschedules', (queue, id) => queue.reschedule('evil/t', id, { priority: 9 })],
  ['leases', (queue) => queue.lease({ topics: ['evil/t'] })],
])('%s of large tasks run a few at a time, and take turns with another tenant', async (_calls, call) => {
  const { queue } = await started({ soon: setImmediate });
  const tasks = await queue.enqueue('evil/t', Array(20).fill({ payload: LARGE }));
  const { id } = await queue.enqueue('good/t', { payload: LARGE });
  let answered = 0;
  const calls = tasks.map((task) => call(queue, task.id!).then(() => answered++));
  await Promise.race(calls);
  await queue.task('good/t', id!);
  expect(answered).toBeLessThan(10);
  await Promise.all(calls);
});
