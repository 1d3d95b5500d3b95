/**
 * The completion scanner's walk through all checkpoints on Cassandra. It divides the token ring into as many equal
 * slices as there are shards. A slice is not a shard, though: tokens come from another hash, so each slice holds topics
 * of all shards.
 */
import { type CheckpointPage, type CheckpointWalk, wholeTopics } from '../checkpoint-walk.ts';
import { hasSameEntries } from '../indexes.ts';
import { type Store, StoreUnavailableError } from '../store.ts';
import { type CheckpointRow, type KeyOf, shardOfRow } from '../tables.ts';
import type { Keyspace } from './keyspace.ts';
import { placeOf, rowOf, SETTINGS_TIER } from './partition-layout.ts';
import type { RowBuffer } from './row-buffer.ts';
import type { ShardTable } from './shard-table.ts';
import { wideTableOf } from './wide-tables.ts';

type Key = KeyOf<'checkpoint'>;

interface OwningStore extends Pick<Store, 'read' | 'commit'> {
  readonly shardTable: Pick<ShardTable, 'watchOwnership'>;
}

export class TokenRangeWalk implements CheckpointWalk {
  readonly #keyspace: Keyspace;
  readonly #buffer: RowBuffer;
  readonly #store: OwningStore;

  constructor(keyspace: Keyspace, buffer: RowBuffer, store: OwningStore) {
    this.#keyspace = keyspace;
    this.#buffer = buffer;
    this.#store = store;
  }

  async page(slice: number, after: string | null, limit: number): Promise<CheckpointPage> {
    const found = await this.#keyspace.database.scan({
      table: wideTableOf('checkpoint'),
      slice: { index: slice, count: this.#keyspace.shards },
      after: after === null ? null : placeOf('checkpoint', { topic: after }),
      limit,
    });
    const { rows, next } = wholeTopics(
      found.map((row) => rowOf('checkpoint', row) as CheckpointRow),
      limit,
    );
    return { rows: rows.filter(({ tier }) => tier !== SETTINGS_TIER), next };
  }

  unindexed(logs: readonly Key[]): Promise<readonly CheckpointRow[]> {
    return this.#buffer.during('checkpoint', logs, async () => {
      const rows = (await this.#store.read('checkpoint', logs)).filter((row) => row !== null);
      const missing = await this.#keyspace.indexes.missing(rows.filter((row) => this.#isWritten(row)));
      return missing.filter((row) => this.#isWritten(row));
    });
  }

  /**
   * Whether the index tables should already have a checkpoint's entries. False while the row buffer holds an unwritten
   * change of those entries.
   */
  #isWritten(row: CheckpointRow): boolean {
    const entry = this.#buffer.entry('checkpoint', row);
    const states = entry === undefined ? [] : [entry.written, entry.durable, entry.latest];
    return states.every((state) => state !== null && hasSameEntries(state as CheckpointRow, row));
  }

  /**
   * Restores a log's index entries by committing its unchanged checkpoint again. The write goes through the journal, so
   * a fenced server cannot make it.
   */
  reindex(log: Key): Promise<void> {
    const shard = shardOfRow('checkpoint', log, this.#keyspace.shards);
    return this.#buffer.during('checkpoint', [log], async (pin) => {
      const isStillOwner = this.#store.shardTable.watchOwnership([shard]);
      const [stored] = await this.#store.read('checkpoint', [log]);
      const row = (this.#buffer.find('checkpoint', log) ?? stored) as CheckpointRow | null;
      // Fails unless this server owned the shard during the whole read. Another owner may have changed the checkpoint
      // meanwhile, and the commit below would then write index entries for an outdated `row`.
      if (!isStillOwner()) throw new StoreUnavailableError(`the topic ${log.topic} has had another owner`);
      if (row === null || pin.isBroken) return;
      const committed = this.#store.commit([{ table: 'checkpoint', before: row, after: { ...row } }], []);
      const entry = this.#buffer.entry('checkpoint', log);
      if (entry !== undefined) entry.isUnindexed = true;
      await committed;
    });
  }
}
