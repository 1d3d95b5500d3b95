import type { AuditableStore } from '../storage/auditable-store.ts';
import { readSeal, StoreSealedError } from '../storage/seal.ts';
import type { Change } from '../storage/store.ts';
import type { SealRow } from '../storage/tables.ts';

/** After this many commits, a copy flushes Cassandra's journal to the tables. This bounds the rows in memory. */
const COMMITS_PER_FLUSH = 8;

/** Reads and changes the seal of one store (`storage/seal.ts`). */
export class Seal {
  readonly store: AuditableStore;
  /** Null: the store is not sealed. */
  row: SealRow | null = null;

  private constructor(store: AuditableStore) {
    this.store = store;
  }

  static async of(store: AuditableStore): Promise<Seal> {
    const seal = new Seal(store);
    await seal.#flush();
    return seal;
  }

  error(): StoreSealedError {
    return new StoreSealedError(this.store.description, this.row!);
  }

  /** Stores the seal of a new copy, replacing any existing seal. */
  async replace(after: SealRow): Promise<void> {
    const old: readonly Change[] = this.row === null ? [] : [{ table: 'seal', before: this.row, after: null }];
    await this.store.commit([...old, { table: 'seal', before: null, after }], []);
    await this.#flush();
  }

  async markMoved(): Promise<void> {
    await this.#update({ state: 'moved' }, []);
    await this.#flush();
  }

  /** Stores copied rows and the copy's new progress in one commit. */
  async advance(progress: string, changes: readonly Change[]): Promise<void> {
    await this.#update({ progress }, changes);
    if (this.row!.version % COMMITS_PER_FLUSH === 0 || this.store.isFull()) await this.#flush();
  }

  async remove(): Promise<void> {
    await this.store.commit([{ table: 'seal', before: this.row, after: null }], []);
    await this.#flush();
  }

  async #update(patch: Partial<SealRow>, changes: readonly Change[]): Promise<void> {
    const before = this.row!;
    const after = { ...before, ...patch, version: before.version + 1 };
    await this.store.commit([...changes, { table: 'seal', before, after }], []);
    this.row = after;
  }

  /**
   * Reloads the seal with a scan, which first flushes the journal to the tables. The flush is needed because a starting
   * server looks for the seal only in the table, not in journals.
   */
  async #flush(): Promise<void> {
    this.row = await readSeal(this.store);
  }
}
