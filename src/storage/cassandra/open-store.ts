/** Opens a store in a keyspace, for a single server or for one of several. */
import { KNOBS } from '../../core/knobs.ts';
import { pause } from '../../core/runtime.ts';
import { FencedError, StoreInUseError, StoreUnavailableError } from '../store.ts';
import { Journal } from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import { serversOf } from './shard-table.ts';
import { CassandraStore } from './store.ts';

const RETRY_MS = 500;
/** A server counts as running if its last heartbeat is more recent than this. */
const ALIVE_MS = 10_000;

/** Opens a store with a new journal and no shards. Several stores can share a keyspace. */
export async function joinKeyspace(keyspace: Keyspace, isTenantActive?: () => boolean): Promise<CassandraStore> {
  return new CassandraStore(keyspace, await Journal.open(keyspace, () => keyspace.clock.now()), isTenantActive);
}

/**
 * Opens a store and takes all shards, fencing their owners. Closing the store also closes the keyspace. If opening
 * fails, this function closes the keyspace.
 */
export async function takeKeyspace(keyspace: Keyspace): Promise<CassandraStore> {
  const { runtime } = keyspace;
  for (;;) {
    try {
      const store = await joinKeyspace(keyspace);
      store.onClose = keyspace.close;
      await store.shardTable.announce(null, runtime.token());
      await takeAll(store);
      return store;
    } catch (error) {
      // Retries after a random pause, because two servers that start together can close each other's journals.
      if (error instanceof FencedError) await pause(runtime, runtime.random() * RETRY_MS);
      else {
        await keyspace.close();
        throw error;
      }
    }
  }
}

/**
 * Like `takeKeyspace`, but fails if another process uses the keyspace. The returned store sends heartbeats until it is
 * closed, so other processes see that the keyspace is in use.
 * @throws StoreInUseError
 */
export async function takeIdleKeyspace(keyspace: Keyspace): Promise<CassandraStore> {
  try {
    const since = (keyspace.clock.now() - ALIVE_MS) * 1_000;
    const { servers, unreadable } = await serversOf(keyspace);
    if (unreadable.size > 0)
      throw new StoreUnavailableError(
        `${keyspace.database.name}: failed to read ${unreadable.size} journals of servers`,
      );
    const alive = servers.filter(({ revision }) => revision !== null && revision > since);
    if (alive.length > 0) {
      const names = alive.map(({ address }) => address ?? 'one without an address').join(', ');
      throw new StoreInUseError(`${keyspace.database.name} is in use by ${alive.length} servers: ${names}`);
    }
  } catch (error) {
    await keyspace.close();
    throw error;
  }
  const store = await takeKeyspace(keyspace);
  sendHeartbeats(store, keyspace);
  return store;
}

/**
 * Commits heartbeats until the store closes. A second `ebbmark audit` or `ebbmark copy` then sees that the keyspace is
 * in use, and does not fence this store.
 */
function sendHeartbeats(store: CassandraStore, { runtime, close }: Keyspace): void {
  const beat = (): void => {
    // Ignores a failure, because the next call to the store fails in the same way and reports it.
    store.commit([], []).catch(() => {});
    cancel = runtime.timer(KNOBS.heartbeatMs, beat);
  };
  let cancel = runtime.timer(KNOBS.heartbeatMs, beat);
  store.onClose = () => {
    cancel();
    return close();
  };
}

async function takeAll({ shardTable }: CassandraStore): Promise<void> {
  for (;;) {
    const all = (await shardTable.view()).shards;
    const others = all.filter(({ shard }) => !shardTable.owns(shard));
    if (others.length === 0) return;
    await shardTable.take(others.filter(({ owner }) => owner === others[0]!.owner));
  }
}
