/**
 * The table writer sends the writes of journal records to the tables, at a quorum and without conditions. Each write carries the
 * time of its commit, so repeating or reordering writes does no harm.
 */

import { SEGMENT_SIZE } from '../../core/bounds.ts';
import { piecesOf } from '../pieces.ts';
import type { TrimmedRange } from '../store.ts';
import { expires, snakeCase, type Table } from '../tables.ts';
import type { ActiveLogs } from './active-logs.ts';
import type { Cluster, Statement } from './client.ts';
import { type Cells, columnsOf, computedOf, layoutOf, partitionName, placeOf, valueIn } from './layout.ts';
import type { Write } from './record.ts';
import { atMost, batched } from './request-limits.ts';
import { EXPIRY_SLACK_S, MIN_TTL_S, type StatementsByTable, statementsIn, valueColumns } from './statements.ts';

/** The limits of one batch. A single row may exceed them. */
const WRITE_ROWS = 100;
const WRITE_BYTES = 512 * 1024;
/** The limits of a batch that spans partitions. Cassandra logs a warning above them. */
const SHARED = { bytes: 5 * 1024, partitions: 10 };
/** The maximum number of concurrent batches. */
const MAX_BATCHES = 32;
/** The length of one chunk of large content. With 512 KiB, a result page had 50 MB, and a small node failed to read it. */
const PIECE_CHARACTERS = 64 * 1024;
/** The latest expiry that Cassandra can store in its compatible format, in seconds since 1970. */
const LAST_EXPIRY_S = 2 ** 31 - 2;

/** Any write except to the index of active logs. */
type RowWrite = Exclude<Write, { kind: 'pointer' }>;

export class TableWriter {
  readonly #cluster: Cluster;
  readonly #active: ActiveLogs;
  readonly #now: () => number;
  readonly #statements: StatementsByTable;
  readonly #trim: string;
  readonly #limited = atMost(MAX_BATCHES);
  readonly #writeShared: (writes: readonly RowWrite[], bytes: number) => Promise<void>;

  /** @param now the database's clock, in milliseconds since 1970 */
  constructor(cluster: Cluster, active: ActiveLogs, now: () => number) {
    this.#cluster = cluster;
    this.#active = active;
    this.#now = now;
    this.#writeShared = batched(SHARED.bytes, (partitions) => this.#writeBatch(partitions.flat()));
    this.#statements = statementsIn(cluster.keyspace);
    this.#trim = `DELETE FROM ${cluster.keyspace}.task USING TIMESTAMP ? WHERE topic = ? AND segment = ? AND tier = ? AND id >= ? AND id < ?`;
  }

  /** Writes rows of one partition, and the index entries of its checkpoints. */
  async write(writes: readonly Write[]): Promise<void> {
    const pointers = writes.filter((write) => write.kind === 'pointer').map((write) => this.#active.write(write));
    await Promise.all([this.#writeRows(writes.filter((write) => write.kind !== 'pointer')), ...pointers]);
  }

  async #writeRows(writes: readonly RowWrite[]): Promise<void> {
    let [batch, bytes]: [RowWrite[], number] = [[], 0];
    for (const write of writes) {
      const size = bytesOf(write);
      if (batch.length === WRITE_ROWS || (bytes + size > WRITE_BYTES && bytes > 0)) {
        await this.#writeBatch(batch);
        [batch, bytes] = [[], 0];
      }
      batch.push(write);
      bytes += size;
    }
    // Small batches of several partitions share a request. A batch above `SHARED.bytes` goes alone.
    if (batch.length > 0) await this.#writeShared(batch, Math.max(bytes, SHARED.bytes / SHARED.partitions));
  }

  #writeBatch(writes: readonly RowWrite[]): Promise<void> {
    return this.#limited(() => this.#cluster.write(writes.flatMap((write) => this.#statementsOf(write))));
  }

  /**
   * Writes one large value in chunks. Reads ignore them until the task's row refers to `name`.
   * @param key the key of the task
   */
  async writePart(table: Table, key: Cells, name: string, content: string, time: number): Promise<void> {
    const { order } = layoutOf(table);
    const place = [...placeOf(table, key), ...order.map((column) => key[column]!)];
    const query = this.#partStatement(table);
    const pieces = [...piecesOf(content, PIECE_CHARACTERS)].map((piece, index): Statement => {
      return { query, params: [...place, `${name}/${String(index).padStart(4, '0')}`, piece, time] };
    });
    while (pieces.length > 0) await this.#cluster.write(pieces.splice(0, WRITE_BYTES / PIECE_CHARACTERS));
  }

  #partStatement(table: Table): string {
    const { name, partition, within, order } = layoutOf(table);
    const columns = [...partition, ...within, ...order].map(snakeCase);
    const values = columns.map(() => '?');
    return `INSERT INTO ${this.#cluster.keyspace}.${name} (${columns}, part, payload) VALUES (${values}, ?, ?) USING TIMESTAMP ?`;
  }

  /** Writes rows of any number of partitions. */
  async writeAll(writes: readonly Write[]): Promise<void> {
    const partitions = new Map<string, Write[]>();
    for (const write of writes) {
      const name =
        write.kind === 'trimmed' ? partitionName('task', idOf(write.range)) : partitionName(write.table, write.cells);
      const known = partitions.get(name);
      if (known === undefined) partitions.set(name, [write]);
      else known.push(write);
    }
    await Promise.all([...partitions.values()].map((some) => this.write(some)));
  }

  #statementsOf(write: RowWrite): readonly Statement[] {
    const { time } = write;
    if (write.kind === 'trimmed') {
      const { topic, tier, from, to } = write.range;
      const log = [topic, Math.floor(from / SEGMENT_SIZE), tier];
      return [
        { query: this.#trim, params: [time, ...log, from, to] },
        // A live placeholder row at id -1 counts towards `LIMIT`, which bounds the tombstones that a full table scan reads.
        { query: this.#statements.task.mark, params: [time, ...log, -1] },
      ];
    }
    const { table, cells } = write;
    const statements = this.#statements[table];
    if (write.kind === 'row' && !expires(table)) {
      const computed = computedOf(table).map((column) => valueIn(table, cells, column));
      const params = Object.keys(columnsOf(table)).map((column) => cells[column]);
      return [{ query: statements.insert, params: [...computed, ...params, time] }];
    }
    const key = [...placeOf(table, cells), ...layoutOf(table).order.map((column) => cells[column]!)];
    if (write.kind === 'gone') {
      return [
        { query: statements.delete, params: [time, ...key] },
        // The placeholder row is 1 µs newer than the deletion. Commits are 2 µs apart, so a later write still replaces it.
        { query: statements.mark, params: [write.time + 1, ...key] },
      ];
    }
    const ttl = this.#secondsUntil(cells.keepUntil as number | null | undefined);
    const values = valueColumns(table).map((column) => cells[column]);
    return [{ query: statements.insert, params: [time, ttl, ...values, ...key] }];
  }

  /** The TTL in seconds for a row that must stay until `at`. 0: the row never expires. */
  #secondsUntil(at: number | null | undefined): number {
    if (at == null || at / 1_000 + EXPIRY_SLACK_S > LAST_EXPIRY_S) return 0;
    return Math.max(MIN_TTL_S, Math.ceil((at - this.#now()) / 1_000) + EXPIRY_SLACK_S);
  }
}

const idOf = ({ topic, tier, from }: TrimmedRange): Cells => ({ topic, tier, id: from });

/** An upper bound for the size that Cassandra counts for a write. Each cell also stores a timestamp and an expiry. */
function bytesOf(write: RowWrite): number {
  if (write.kind === 'trimmed') return 256;
  let bytes = 32;
  for (const value of Object.values(write.cells))
    bytes += 24 + (typeof value === 'string' ? Buffer.byteLength(value) : 8);
  // A deletion stores its key three times: in both bounds of the tombstone, and in the placeholder row.
  return write.kind === 'gone' ? 3 * bytes : bytes;
}
