import { expect, onTestFinished, test } from 'vitest';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { connectTo } from '../cassandra/memory-keyspace.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { SOON, startQueue, startServers } from './support/servers.ts';

test("a revocation waits for the key's own row, if the tables get it later than the version of all keys", async () => {
  setKnobs({ batchRows: 1, writeBehindMs: 20 });
  const { servers, tables, failWrites } = await startServers(1);
  const { keys } = servers[0]!.queue;
  const { id } = await keys.createKey({ name: 'mailer', roles: ['consume'] });
  failWrites(3, (mutation) => mutation.kind === 'put' && mutation.cells.id === id);
  // The later call finds the key revoked already, as a retry after a lost answer does. It must wait too.
  const calls = [keys.revokeKey(id), keys.revokeKey(id)];
  const { revokedAt } = await Promise.race(calls);
  const row = tables.rowsOf(wideTableOf('apiKey')).find((row) => row.id === id);
  expect(JSON.parse(String(row?.value ?? null))).toMatchObject({ revokedAt });
  await Promise.all(calls);
});

test('a new key works at once on another server', async () => {
  const [first, second] = (await startServers(2)).servers;
  await second!.queue.keys.listKeys();
  const { id, key } = await first!.queue.keys.createKey({ name: 'mailer', roles: ['consume'] });
  expect(await second!.queue.keys.check(key)).toMatchObject({ id });
});

test("an embedded owner ends a revoked key's leases", async () => {
  const queue = await startQueue(connectTo(new MemoryDatabase(Date.now)));
  onTestFinished(() => queue.stop());
  await queue.listen('127.0.0.1', 0);
  const { id } = await queue.keys.createKey({ name: 'mailer', roles: ['consume'] });
  const { id: taskId } = await queue.enqueue('t', { payload: 1 });
  await queue.lease({ leaseMs: 600_000, key: { id, share: 0.5, limit: 100 } });
  await queue.keys.revokeKey(id);
  await expect
    .poll(async () => (await queue.task('t', taskId!)).leaseUntil ?? 0, SOON)
    .toBeLessThan(Date.now() + 60_000);
});
