/** A wrong number in the checkpoint of a busy log is harmless, is repaired, or quarantines its topic. */
import { expect, test } from 'vitest';
import { auditStore } from '../../src/audit/audit.ts';
import { DEAD_TIER } from '../../src/core/bounds.ts';
import { INTEGER_COLUMNS } from '../../src/engine/state/invariants.ts';
import { DELAYED_TIER, TABLES } from '../../src/storage/tables.ts';
import { withPayloads } from '../support/queue.ts';
import { NO_ROOM } from './support/parking.ts';
import { started } from './support/server.ts';

const COLUMNS = Object.entries(TABLES.checkpoint.columns)
  .filter(([name, [type]]) => type.startsWith('integer') && !['tier', 'version'].includes(name))
  .map(([name]) => name);
const CASES = [5, DEAD_TIER, DELAYED_TIER].flatMap((tier) => COLUMNS.map((column) => ({ tier, column })));
const UNFINISHED = ['delayed', 'leased', 'ready', 'ready too', 'retry'];

/** A stopped server. Its topic `p/a` has a task in each state, and `p/b` has three ready ones. */
async function filled() {
  const { server, queue } = await started();
  await queue.configure('p/*', { retentionMs: 300_000 });
  const payloads = ['done', 'leased', 'dead', 'retry', 'ready', 'cancelled', 'ready too'];
  const enqueued = await queue.enqueue('p/a', withPayloads(payloads));
  await queue.enqueue('p/a', { payload: 'delayed', delayMs: 20_000 });
  const [done, , dead, retry] = (await queue.lease({ max: 4 })).map(({ leaseId }) => ({ leaseId }));
  await queue.settle({
    ack: [done!],
    nack: [
      { ...dead!, dead: true },
      { ...retry!, delayMs: 5_000 },
    ],
  });
  await queue.cancel('p/a', (enqueued[5] as { id: string }).id);
  await queue.enqueue('p/b', [{ payload: 1 }, { payload: 2 }, { payload: 3 }]);
  await queue.stop();
  return server;
}

test.each(CASES)('a wrong $column in tier $tier', async ({ tier, column }) => {
  for (const [error, memory] of [1, -1, 2, -2, 2 ** 40].flatMap((error) =>
    [{}, NO_ROOM].map((m) => [error, m] as const),
  )) {
    const server = await filled();
    server.damage('checkpoint', { topic: 'p/a', tier }, (row) => ({ [column]: Reflect.get(row, column) + error }));

    const queue = await server.start({ ...memory, scanner: { intervalMs: 30_000 } });
    const startedAt = server.clock.now;
    const delivered: Record<string, unknown[]> = { 'p/a': [], 'p/b': [] };
    for (let round = 0; round < 20; round++) {
      for (const { topic, payload, leaseId } of await queue.lease({ topics: ['p/*'] })) {
        delivered[topic]!.push(payload);
        await queue.settle({ ack: [{ leaseId }] });
      }
      await server.pass(25_000);
    }
    const what = `off by ${error}, ${memory === NO_ROOM ? 'evicted' : 'resident'}`;
    expect.soft(delivered['p/b'], what).toEqual([1, 2, 3]);
    expect.soft((await queue.cursors('p/b')).scanner.lastPass?.finishedAt, what).toBeGreaterThan(startedAt);
    const isQuarantined = (await queue.why('p/a')).blockers.some(({ code }) => code === 'damaged');
    const rows = [...(await server.store.scan('task', null, 100)), ...(await server.store.scan('delayed', null, 100))];
    const kept = rows
      .filter(({ status }) => status === 'ready' || status === 'leased')
      .map(({ payload }) => JSON.parse(payload as string));
    expect.soft(kept, what).toContain('dead');
    const found = [...delivered['p/a']!, ...(isQuarantined ? kept.filter((payload) => payload !== 'dead') : [])];
    expect.soft([...new Set(found)].sort(), what).toEqual(UNFINISHED);
    await queue.stop();
  }
});

const NULLABLE = CASES.filter(({ column }) => INTEGER_COLUMNS.some((name) => name === column));

test.each(NULLABLE)('a null $column in tier $tier quarantines its topic until a repair', async ({ tier, column }) => {
  const server = await filled();
  server.damage('checkpoint', { topic: 'p/a', tier }, () => ({ [column]: null }));
  await expect((await server.start()).lease({ topics: ['p/a'] })).rejects.toMatchObject({ code: 'topic-damaged' });
  await server.queue.stop();

  await auditStore(server.openStore({}), { repair: true });
  expect((await auditStore(server.openStore({}), { repair: false })).rules).toEqual([]);
  const queue = await server.start();
  await server.pass(60_000);
  await server.pass(60_000);
  const tasks = await queue.lease({ topics: ['p/a'], max: 10 });
  expect(tasks.map(({ payload }) => payload).sort()).toEqual(UNFINISHED);
});
