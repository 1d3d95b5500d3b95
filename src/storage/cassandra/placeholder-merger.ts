/**
 * The placeholder merger replaces a run of placeholders (`table-writer.ts`) with one range tombstone. It serves the
 * tables that are read as lists, such as `schedule`. Without it, each listing would scan all rows that were deleted in
 * the last ten days. With it, only the first listing does.
 *
 * The range tombstone must not delete a row that the read has missed. So it gets the timestamp up to which the tables
 * were complete when the read began. Only the owner of shard 0 knows that timestamp.
 *
 * The first and the last placeholder of a run stay. So each tombstone still lies next to a live row, and the limit of a
 * read still bounds its tombstones.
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
   * @returns a function that takes consecutive placeholders which that read has found, and merges them in the
   *   background. It does nothing during another merge, because the next listing finds the placeholders again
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
