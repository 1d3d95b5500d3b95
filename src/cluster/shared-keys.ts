/**
 * The store of API keys in a cluster. A server reads the keys from the owner of shard 0, and from the tables if that
 * owner is slow. A revocation succeeds only when the tables have it. So a server that is cut off from its peers still
 * learns of each revocation.
 */

import { pause, within } from '../api/environment.ts';
import type { KeyStore } from '../api/keys.ts';
import { QueueError } from '../core/errors.ts';
import { KEYS_VERSION, keysIn } from '../engine/commands/api-keys.ts';
import { toQueueError } from '../engine/store-errors.ts';
import type { Membership } from './membership.ts';
import type { Router } from './router.ts';

/**
 * How long a read waits for the owner of shard 0 before it falls back to the tables. Two such reads must fit into the
 * two seconds that the keyring allows for a refresh.
 */
const OWNER_MS = 400;
/** The time-out for a revocation to reach the tables. The write-behind usually needs about a second. */
const WRITTEN_MS = 15_000;
const POLL_MS = 100;

export function sharedKeys(self: Membership, router: Router): KeyStore {
  const { env } = self;
  const storedVersion = async (): Promise<number> => {
    const [row] = await self.joined.keyspace.reader.find('apiKey', [KEYS_VERSION]);
    return (row as { readonly version: number } | undefined)?.version ?? 0;
  };
  const read = async <T>(fromOwner: Promise<T> | null, fromTables: () => Promise<T>): Promise<T> => {
    const answer = fromOwner?.catch(() => null);
    const found = answer === undefined ? null : await within(env, OWNER_MS, answer, null);
    return found ?? fromTables().catch((error: unknown) => Promise.reject(toQueueError(error)));
  };
  const untilWritten = async (version: number): Promise<void> => {
    const deadline = env.monotonic() + WRITTEN_MS;
    while ((await storedVersion().catch(() => 0)) < version) {
      if (env.monotonic() >= deadline || self.isStopped) throw new QueueError('outcome-unknown');
      await pause(env, POLL_MS);
    }
  };
  return {
    readKeysVersion: async () => read(router.once(0, 'readKeysVersion', []), storedVersion),
    readKeys: async () =>
      read(router.once(0, 'readKeys', []), async () => ({
        version: await storedVersion(),
        keys: await keysIn(self.joined.store),
      })),
    changeKeys: async (change) => {
      const isChanged = await router.of(null, 'changeKeys', [change]);
      if (isChanged && change.put.revokedAt !== null) await untilWritten(change.expect + 1);
      return isChanged;
    },
  };
}
