/**
 * A deleted row leaves a *placeholder* row behind for ten days (`table-writer.ts`). Each listing of a table such as
 * `schedule` would have to read them all. So the placeholder merger replaces a run of placeholders with one range
 * tombstone. The run's first and last placeholder stay, so that a read's row limit also bounds its tombstones.
 *
 * The tombstone must not delete a new row that the listing has missed. So its timestamp is the time up to which the
 * tables had all changes before the listing. Only the owner of shard 0 knows that time, so only that server merges.
 */
import type { Paged } from '../store.ts';
import type { RowBuffer } from './row-buffer.ts';
import type { ShardTable } from './shard-table.ts';
import type { PlaceholderRun } from './table-reader.ts';
import type { TableWriter } from './table-writer.ts';
import type { WideColumnDatabase } from './wide-column.ts';

export class PlaceholderMerger {
  readonly #database: WideColumnDatabase;
  readonly #writer: TableWriter;
  readonly #buffer: RowBuffer;
  readonly #shardTable: ShardTable;
  #isMerging = false;

  constructor(database: WideColumnDatabase, writer: TableWriter, buffer: RowBuffer, shardTable: ShardTable) {
    this.#database = database;
    this.#writer = writer;
    this.#buffer = buffer;
    this.#shardTable = shardTable;
  }

  /**
   * Call this before a read of `table` begins.
   * @returns a function to call with a run of placeholders that the read has found. It merges the run in the
   *   background. If another merge is running, it skips the run, which the next listing will find again
   */
  beforeRead(table: Paged): (run: PlaceholderRun) => void {
    if (!this.#shardTable.owns(0)) return () => {};
    const time = this.#buffer.writtenUpTo(table, {});
    return (run) => void this.#merge(table, run, time);
  }

  async #merge(table: Paged, run: PlaceholderRun, time: number): Promise<void> {
    if (this.#isMerging || run.between === 0) return;
    this.#isMerging = true;
    try {
      await this.#writer.deleteBetween(table, run.first, run.last, time);
    } catch (error) {
      this.#database.warn({ err: error, table }, 'failed to merge the placeholders of deleted rows; will retry');
    }
    this.#isMerging = false;
  }
}
