/**
 * A seal is a row that keeps servers from starting on the source or the target of a copy (`copy/copy.ts`). Otherwise
 * both stores could hand out the same tasks, or an incomplete target could serve some of them.
 */
import { shellWord } from '../core/shell-word.ts';
import type { SealRow } from './tables.ts';

/** The store takes part in a copy, or its queue has moved to another store. */
export class StoreSealedError extends Error {
  override readonly name = 'StoreSealedError';

  /** @param store the store's description */
  constructor(store: string, { state, peer }: SealRow) {
    const unseal = `Or use it anyway:  ebbmark unseal --store ${shellWord(store)}`;
    const messages = {
      moved: `${store} was moved to ${peer}. Use that store.\n${unseal}`,
      source: `${store} is being copied to ${peer}. Repeat that ebbmark copy to finish it; a backup needs --keep again.\n${unseal}`,
      target: `${store} is an incomplete copy of ${peer}. Repeat that ebbmark copy to finish it, or delete this store.`,
    };
    super(messages[state]);
  }
}

/** Anything that can read the table `seal`: a store, or the `TableReader` of a keyspace. */
export interface SealReader {
  scan(table: 'seal', after: null, limit: number): Promise<readonly object[]>;
}

/** Reads the seal of a store. Null: the store is not sealed. */
export async function readSeal(tables: SealReader): Promise<SealRow | null> {
  const [seal = null] = await tables.scan('seal', null, 1);
  return seal as SealRow | null;
}

/** Throws StoreSealedError if `ebbmark copy` has sealed the store. @param store the store's description */
export async function assertUnsealed(store: string, tables: SealReader): Promise<void> {
  const seal = await readSeal(tables);
  if (seal !== null) throw new StoreSealedError(store, seal);
}

/**
 * Refuses the source or the target of an unfinished copy. Neither is a whole queue that can be used by itself.
 * @param store the store's description
 * @throws StoreSealedError
 */
export function assertNotCopying(store: string, seal: SealRow | null): void {
  if (seal !== null && seal.state !== 'moved') throw new StoreSealedError(store, seal);
}
