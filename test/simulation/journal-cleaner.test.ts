import { expect, test } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { JOURNAL } from '../../src/storage/cassandra/wide-tables.ts';
import { inCluster } from './story.ts';
import { DAY_MS } from './world/deployment.ts';

test('a server whose clock is ahead closes the journal of a peer without shards only after its death', async () => {
  const scenario = { servers: 1, shards: 1, keyspaceFaults: ['database clock'] } as const;
  await inCluster(scenario, async ({ loop, servers, cassandra, data }) => {
    const openJournals = () => data.rowsOf(JOURNAL).flatMap(({ server, open }) => (open ? [server] : []));
    // Sets Cassandra's clock two days ahead, and back again. The server stays ahead, because its time never goes back.
    for (const errorMs of [2 * DAY_MS, 0]) {
      cassandra.clockErrors.fill(errorMs);
      await loop.sleep(20_000);
    }
    await servers.start(1);
    const before = openJournals();
    await loop.sleep(KNOBS.journalCleanerMs);
    expect(openJournals()).toEqual(before);

    servers.running[1]!.process.pause();
    await loop.sleep(2 * KNOBS.journalCleanerMs);
    expect(openJournals()).toHaveLength(1);
  });
});

test("a journal is deleted in the end, although the database's clock was ahead when its server left", async () => {
  const scenario = { servers: 1, shards: 1, keyspaceFaults: ['database clock'], timeScale: 1_000 } as const;
  await inCluster(scenario, async ({ loop, servers, cassandra, data }) => {
    const journals = () => new Set(data.rowsOf(JOURNAL).map(({ server }) => server));
    const aheadMs = 2 * KNOBS.journalCleanerMs;
    cassandra.clockErrors.fill(aheadMs);
    await servers.stop(servers.running[0]!, { isReplaced: false });
    cassandra.clockErrors.fill(0);
    await servers.start(1);
    await loop.sleep(2 * aheadMs);
    expect(journals().size).toBe(1);
  });
});
