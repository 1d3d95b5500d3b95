/**
 * The store of API keys in a cluster. A server reads the keys from the owner of shard 0, or from the tables if that
 * owner is slow. A server that is cut off from that owner sees only the tables. So a revocation reports success only
 * after it is written to the tables.
 *
 * A revocation changes two rows: the key's own row, and the row `KEYS_VERSION`. The two can reach the tables at
 * different times, so the revocation waits for both.
 *
 * Keys read from the tables are marked `isProvisional`, which makes the next refresh read them again.
 */

import { within } from '../api/environment.ts';
import type { KeyStore, StoredKeys } from '../api/keys.ts';
import { KEYS_VERSION, keysIn } from '../engine/commands/api-keys.ts';
import { toQueueError } from '../engine/store-errors.ts';
import type { Membership } from './membership.ts';
import type { Router } from './router.ts';
import { untilWritten, writtenVersion } from './until-written.ts';

/**
 * How long a read waits for the owner of shard 0 before it falls back to the tables. A refresh of the keyring can make
 * two reads, `readKeysVersion` and then `readKeys`. Both must fit into the two seconds that a call waits for a refresh
 * (`STORE_TIMEOUT_MS` in `api/keys.ts`).
 */
const OWNER_MS = 400;
/** The minimum version of a revoked key's row: the creation writes version 1, and the revocation adds 1. */
const REVOKED_VERSION = 2;

export function sharedKeys(self: Membership, router: Router): KeyStore {
  const { env } = self;
  const storedVersion = () => writtenVersion(self, 'apiKey', KEYS_VERSION);
  const storedKeys = async (): Promise<StoredKeys> => ({
    version: await storedVersion(),
    keys: await keysIn(self.joined.store),
    isProvisional: true,
  });
  const read = async <T>(fromOwner: Promise<T> | null, fromTables: () => Promise<T>): Promise<T> => {
    const answer = fromOwner?.catch(() => null);
    const found = answer === undefined ? null : await within(env, OWNER_MS, answer, null);
    return found ?? fromTables().catch((error: unknown) => Promise.reject(toQueueError(error)));
  };
  return {
    readKeysVersion: async () => read(router.once(0, 'readKeysVersion', []), storedVersion),
    readKeys: async (isLatest) =>
      isLatest ? router.of(null, 'readKeys', []) : read(router.once(0, 'readKeys', []), storedKeys),
    changeKeys: async (change) => {
      const isChanged = await router.of(null, 'changeKeys', [change]);
      if (!isChanged) return false;
      // Makes all peers reload the keys, so that a new key works everywhere at once. A peer that misses this call finds
      // the key at its next refresh.
      const { servers, name } = self.joined.members;
      await Promise.all(servers.map((peer) => peer.name === name || router.tryCall(peer, 'reloadKeys', [])));
      if (change.put.revokedAt === null) return true;
      await Promise.all([
        untilWritten(self, 'apiKey', KEYS_VERSION, change.expect + 1),
        untilWritten(self, 'apiKey', { id: change.put.id }, REVOKED_VERSION),
      ]);
      return true;
    },
  };
}
