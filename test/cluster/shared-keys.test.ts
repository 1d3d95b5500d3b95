import { expect, onTestFinished, test } from 'vitest';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { startServers } from './support/servers.ts';

test("a revocation waits for the key's own row, if the tables get it later than the version of all keys", async () => {
  setKnobs({ batchRows: 1, writeBehindMs: 20 });
  onTestFinished(() => setKnobs());
  const { servers, tables, failWrites } = await startServers(1);
  const { keys } = servers[0]!.queue;
  const { id } = await keys.createKey({ name: 'mailer', roles: ['consume'] });
  failWrites(3, (mutation) => mutation.kind === 'put' && mutation.cells.id === id);
  const { revokedAt } = await keys.revokeKey(id);
  const row = tables.rowsOf(wideTableOf('apiKey')).find((row) => row.id === id);
  expect(JSON.parse(String(row?.value ?? null))).toMatchObject({ revokedAt });
});
