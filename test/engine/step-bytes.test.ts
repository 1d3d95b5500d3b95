/** On Cassandra, the row of a task includes its payload. So the engine must bound the bytes that it reads at once (Q10). */
import { expect, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import type { TaskInput } from '../../src/api/queue.ts';
import { EngineQueue } from '../../src/engine/queue.ts';
import { MemoryStore } from '../../src/storage/memory.ts';
import { Server } from './support/server.ts';

const MB = 1_000_000;
const payload = new Uint8Array(MB / 4);

/** Keeps payloads in their rows, and records how many bytes of them are being read at the same time. */
function inlineStore(server: Server) {
  const store = new MemoryStore(server.tables, server.clock.environment.now);
  const load = { bytes: 0, peakBytes: 0 };
  const metered =
    <A extends unknown[]>(read: (...args: A) => Promise<readonly (object | null)[]>) =>
    async (...args: A) => {
      const rows = await read(...args);
      const bytes = rows.reduce((sum, row) => sum + (row && 'payload' in row ? (row.payload as string).length : 0), 0);
      load.bytes += bytes;
      load.peakBytes = Math.max(load.peakBytes, load.bytes);
      for (let turn = 0; turn < 10; turn++) await null;
      load.bytes -= bytes;
      return rows;
    };
  const [read, readRange] = [metered(store.read.bind(store)), metered(store.readRange.bind(store))];
  return { store: Object.assign(store, { largeBytes: Number.POSITIVE_INFINITY, read, readRange }), load };
}

async function start(server: Server) {
  const { store, load } = inlineStore(server);
  const env = { ...server.clock.environment, soon: queueMicrotask, cacheBytes: MB };
  return { queue: await EngineQueue.start(store, env, silentLogger), load };
}

test.each<[string, number, number, Partial<TaskInput>, number]>([
  ['leases run out in one topic', 1, 100, {}, 5],
  ['leases run out in many topics', 40, 8, {}, 40],
  ['tasks expire', 1, 100, { ttlMs: 1_000 }, 5],
  ['delayed tasks are due', 1, 100, { delayMs: 1_000 }, 5],
])('reads stay small after a restart when %s', async (_case, topics, tasks, more, limitMb) => {
  const server = new Server();
  const first = await start(server);
  for (let topic = 0; topic < topics; topic++)
    await first.queue.enqueue(`t${topic}`, Array(tasks).fill({ payload, ...more }));
  if (more.ttlMs === undefined) while ((await first.queue.lease({ max: 100, leaseMs: 1_000 })).length > 0);
  await first.queue.stop();
  const { queue, load } = await start(server);
  const ready = more.ttlMs === undefined ? topics * tasks : 0;
  await server.pass(2_000);
  await expect.poll(() => server.pass(100).then(() => queue.status())).toMatchObject({ leased: 0, delayed: 0, ready });
  expect(load.peakBytes).toBeLessThan(limitMb * MB);
});

test('one call acknowledges many large tasks in several steps', async () => {
  const server = new Server();
  const first = await start(server);
  await first.queue.enqueue('a', Array(100).fill({ payload }));
  const ack = [];
  while (ack.length < 100) ack.push(...(await first.queue.lease({ max: 100 })).map(({ leaseId }) => ({ leaseId })));
  await first.queue.stop();
  const { queue, load } = await start(server);
  expect((await queue.settle({ ack })).ack).toEqual(ack.map((item) => ({ ...item, ok: true })));
  expect(load.peakBytes).toBeLessThan(5 * MB);
});
