/** A read of the store sees commits in flight. A server must not cache a change that Cassandra then refuses. */
import { afterEach, expect, test, vi } from 'vitest';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { inCluster } from './story.ts';
import type { EventLoop } from './world/event-loop.ts';
import { SimulatedConnection } from './world/keyspace/connection.ts';

afterEach(() => vi.restoreAllMocks());

/** Makes Cassandra refuse all commits for 11 s, from the first that contains `text`. Reads of pages take 20 ms. */
function refuseCommit(loop: EventLoop, text: string): void {
  const { readRange, writeIf } = SimulatedConnection.prototype;
  vi.spyOn(SimulatedConnection.prototype, 'readRange').mockImplementation(async function (
    this: SimulatedConnection,
    query,
  ) {
    await loop.sleep(20);
    return readRange.call(this, query);
  });
  let refusesUntil: number | undefined;
  vi.spyOn(SimulatedConnection.prototype, 'writeIf').mockImplementation(async function (
    this: SimulatedConnection,
    mutations,
  ) {
    if (JSON.stringify(mutations).includes(text)) refusesUntil ??= loop.now + 11_000;
    if (loop.now < (refusesUntil ?? 0)) throw new StoreUnavailableError('no quorum');
    return writeIf.call(this, mutations);
  });
}

test('a server that loads the keys during a refused revocation does not list the key as revoked', () =>
  inCluster({ servers: 1, shards: 2 }, async ({ queue, loop, servers }) => {
    const { id, key } = await queue.keys.createKey({ name: 'leaked', roles: ['produce'] });
    await servers.start(1);
    const { keys } = servers.running[1]!.queue;
    refuseCommit(loop, 'revokedAt');
    const revoking = queue.keys.revokeKey(id).catch(({ code }) => code);
    await loop.sleep(10);
    await keys.check(key);
    expect(await revoking).toBe('store-unavailable');
    await loop.sleep(60_000);
    expect(await queue.keys.check(key)).not.toBeNull();
    expect((await keys.listKeys()).keys).toMatchObject([{ id, revokedAt: null }]);
  }));
