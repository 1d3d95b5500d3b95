/**
 * A deleted row leaves a *placeholder* row behind for ten days (`table-writer.ts`). The placeholder merger replaces a
 * run of consecutive placeholders with one range tombstone. It serves the tables that are read as lists, such as
 * `schedule`. Without the merger, every listing would scan all placeholders. With it, only the first listing does.
 *
 * The run may contain a new row that the listing has missed, and the range tombstone must not delete that row. So
 * before the listing, the merger notes the timestamp up to which the tables have all changes. The tombstone gets that
 * timestamp. A missed row is newer, and so survives. Only the owner of shard 0 knows that timestamp, so only that
 * server merges.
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
