/** Reads and changes the API keys of a store for the keyring. All keys are in shard 0. */

import type { KeyStore, KeysChange, StoredKeys } from '../../api/keys.ts';
import type { KeyRow } from '../../core/api-key.ts';
import { parseStored } from '../../core/json.ts';
import { pagesOf, type Store } from '../../storage/store.ts';
import type { Engine } from '../engine.ts';
import { toQueueError } from '../store-errors.ts';

/** The key of the row whose version counts all changes of API keys. */
export const KEYS_VERSION = { id: '' };

const withApiErrors = <T>(call: () => Promise<T>): Promise<T> =>
  call().catch((error: unknown) => Promise.reject(toQueueError(error)));

/**
 * Stands in for an API key whose row is damaged. No secret matches its hash, so it admits no caller.
 * Do not mark it as revoked: a loopback server without any valid key may start without authentication (`mustHaveNoKey`
 * in `serve.ts`).
 */
const DAMAGED_KEY: Omit<KeyRow, 'id'> = {
  ...{ name: 'damaged', description: 'The stored key is unreadable. Revoke it, and create a new one.' },
  ...{ roles: [], prefixes: null, rate: null, createdAt: 0, expiresAt: null, revokedAt: null, hash: '0'.repeat(64) },
};

function parseKey(id: string, value: string): KeyRow {
  const key = parseStored(value) as KeyRow | null;
  return key?.id === id && /^[0-9a-f]{64}$/.test(key.hash) && Array.isArray(key.roles) ? key : { ...DAMAGED_KEY, id };
}

export async function keysIn(
  store: Pick<Store, 'readPage' | 'shards'>,
  afterPage?: () => Promise<unknown>,
): Promise<readonly KeyRow[]> {
  const keys: KeyRow[] = [];
  for await (const page of pagesOf(store, 'apiKey')) {
    for (const { id, value } of page) if (id !== KEYS_VERSION.id) keys.push(parseKey(id, value));
    await afterPage?.();
  }
  return keys;
}

export function apiKeys(engine: Engine): KeyStore {
  const { state, store } = engine;
  const latestVersion = (): number => state.get('apiKey', KEYS_VERSION)?.version ?? 0;
  const readVersion = () => engine.execute(latestVersion);
  return {
    readKeysVersion: () => withApiErrors(readVersion),
    readKeys: () =>
      withApiErrors(async (): Promise<StoredKeys> => {
        const version = await readVersion();
        // If the keys have changed during the read, waits until that change is durable. Otherwise the keyring could
        // cache a change that is later rolled back.
        const confirm = () => engine.execute(latestVersion, (latest) => latest !== version);
        return { version, keys: await keysIn(store, confirm) };
      }),
    changeKeys: ({ expect, put, drop }: KeysChange) =>
      withApiErrors(() =>
        engine.execute(() => {
          const count = state.get('apiKey', KEYS_VERSION);
          if ((count?.version ?? 0) !== expect) return false;
          state.put('apiKey', count, { ...KEYS_VERSION, version: expect + 1, value: '' });
          const before = state.get('apiKey', put);
          state.put('apiKey', before, { id: put.id, version: (before?.version ?? 0) + 1, value: JSON.stringify(put) });
          for (const id of drop) {
            const row = state.get('apiKey', { id });
            if (row !== null) state.put('apiKey', row, null);
          }
          return true;
        }),
      ),
  };
}
