/** The API keys of a store, as the keyring reads and changes them. All of them lie in shard 0. */
import type { KeyRow } from '../core/api-key.ts';
import type { KeyStore, KeysChange, StoredKeys } from '../queue/keys.ts';
import { pagesOf } from '../storage/store.ts';
import type { Engine } from './engine.ts';
import { forCallers } from './errors.ts';

/** The row that counts the changes of all keys. */
const COUNT = { id: '' };

const toldToCallers = <T>(call: () => Promise<T>): Promise<T> =>
  call().catch((error: unknown) => Promise.reject(forCallers(error)));

export function apiKeys(engine: Engine): KeyStore {
  const { state, store } = engine;
  const readVersion = () => engine.execute(() => state.get('apiKey', COUNT)?.version ?? 0);
  return {
    readKeysVersion: () => toldToCallers(readVersion),
    readKeys: () =>
      toldToCallers(async (): Promise<StoredKeys> => {
        const version = await readVersion();
        const keys: KeyRow[] = [];
        for await (const page of pagesOf(store, 'apiKey')) {
          for (const { id, value } of page) if (id !== COUNT.id) keys.push(JSON.parse(value) as KeyRow);
        }
        return { version, keys };
      }),
    changeKeys: ({ expect, put, drop }: KeysChange) =>
      toldToCallers(() =>
        engine.execute(() => {
          const count = state.get('apiKey', COUNT);
          if ((count?.version ?? 0) !== expect) return false;
          state.put('apiKey', count, { ...COUNT, version: expect + 1, value: '' });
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
