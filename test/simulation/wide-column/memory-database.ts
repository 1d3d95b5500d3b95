/**
 * A synchronous wide-column database in memory. It follows Cassandra's rules for timestamps, expiry, grace periods,
 * pages, and the limits of tombstones and batches. `../world/keyspace/connection.ts` adds latency and faults.
 *
 * `test/slow/cassandra/differential.test.ts` compares it with a real node.
 */
import { graceOf } from '../../../src/storage/cassandra/cql/table-options.ts';
import type {
  Cells,
  ConditionalMutation,
  Mutation,
  RangeQuery,
  RowsQuery,
  ScanQuery,
  Value,
  WideTable,
} from '../../../src/storage/cassandra/wide-column.ts';
import { PartitionUnavailableError, StoreUnavailableError } from '../../../src/storage/store.ts';
import { compareKeys, compareValues, isLive, type Key, Partition, type StoredRow } from './partition.ts';

/** Cassandra's limits, with the defaults of `cassandra.yaml`. */
export const CASSANDRA_LIMITS = {
  /**
   * The most tombstones that one page may scan (`tombstone_failure_threshold`). It is a function, so that the simulator
   * can scale it with the page size.
   */
  tombstones: (_pageRows: number): number => 100_000,
  /** `batch_size_warn_threshold` and `batch_size_fail_threshold`. Both apply only to a batch of several partitions. */
  batchWarnBytes: 5 * 1024,
  batchFailBytes: 50 * 1024,
  /** `unlogged_batch_across_partitions_warn_threshold` */
  batchWarnPartitions: 10,
  /** `max_mutation_size` */
  mutationBytes: 16 * 1024 * 1024,
  /** The page size of a query that sets none. */
  pageRows: 500,
};

/** The maximum size of a key column's value. */
const KEY_BYTES = 65_535;
/** The latest expiry that Cassandra stores in its default format, in seconds since 1970. */
const LAST_EXPIRY_S = 2 ** 31 - 2;

/** Yields each full page, and returns the last page. Each page is read when the caller asks for it. */
export type Pages = Generator<readonly Cells[], readonly Cells[]>;

/** The pseudo-column that keeps a row alive although all its cells are null. */
const ROW_MARKER = '';

/** The rows of one partition whose clustering keys begin with `prefix`, starting at the key `from`. */
interface Slice {
  readonly key: Cells;
  readonly prefix: Key;
  readonly from: Key;
  readonly isInclusive: boolean;
}

export class MemoryDatabase {
  /** Whether the replicas of a token (the hash of a partition key) have a quorum. Without one, requests fail. */
  hasQuorum = (_token: number): boolean => true;
  /** The warnings and errors that a real node would have logged. */
  readonly warnings: string[] = [];
  readonly #now: () => number;
  readonly #limits: typeof CASSANDRA_LIMITS;
  readonly #tables = new Map<WideTable, Map<string, Partition>>();

  /** @param now the database's clock, in milliseconds since 1970 */
  constructor(now: () => number, limits = CASSANDRA_LIMITS) {
    this.#now = now;
    this.#limits = limits;
  }

  read(query: RowsQuery): Pages {
    const { table, key } = query;
    const listed = Object.keys(key).find((column) => Array.isArray(key[column]));
    const values = listed === undefined ? [] : (key[listed] as readonly Value[]).toSorted(compareValues);
    const keys = listed === undefined ? [key] : values.map((value) => ({ ...key, [listed]: value }));
    const slices = keys.map((one) => sliceOf(table, one as Cells));
    return this.#pages(query, slices, Number.POSITIVE_INFINITY);
  }

  readRange(query: RangeQuery): Pages {
    const { table, key, from, isInclusive, limit } = query;
    const all = sliceOf(table, key);
    return this.#pages(query, [from === null ? all : { ...all, from: [...all.prefix, ...from], isInclusive }], limit);
  }

  scan(query: ScanQuery): Pages {
    const { table, slice: { index, count } = { index: 0, count: 1 }, after, limit } = query;
    const start = after === null ? index / count : tokenOf(nameOf(table, after));
    const slices = [...this.#partitionsOf(table).values()]
      .filter(({ token }) => token > start && token <= (index + 1) / count)
      .sort((a, b) => a.token - b.token)
      .map(({ key }) => sliceOf(table, key));
    return this.#pages(query, slices, limit);
  }

  /**
   * Writes a batch, partition by partition.
   * @param isReached decides for each partition whether the write reaches it
   * @returns whether all partitions were written
   */
  write(mutations: readonly Mutation[], isReached = (): boolean => true): boolean {
    const partitions = mutations.map((mutation) => this.#partitionOf(mutation));
    const distinct = new Set(partitions);
    for (const mutation of mutations) this.#checkValues(mutation);
    this.#checkSize(mutations, new Set(partitions.map(({ token }) => token)).size);
    const reached = [...distinct].filter(({ token }) => this.hasQuorum(token) && isReached());
    for (const [index, mutation] of mutations.entries()) {
      if (reached.includes(partitions[index]!)) this.#apply(partitions[index]!, mutation, mutation.time);
    }
    return reached.length === distinct.size;
  }

  /** @returns whether the conditions held. @throws PartitionUnavailableError if the partition has no quorum */
  writeIf(mutations: readonly ConditionalMutation[]): boolean {
    const partition = this.#partitionOf(mutations[0]!);
    if (mutations.some((mutation) => this.#partitionOf(mutation) !== partition)) {
      throw new Error('a conditional write spans partitions');
    }
    this.#checkSize(mutations, 1);
    this.#checkQuorum(partition.token);
    const holds = (mutation: ConditionalMutation): boolean => {
      if (mutation.kind === 'delete' || mutation.expect === undefined) return true;
      const row = partition.find(prefixOf(mutation.table, mutation.cells));
      return Object.entries(mutation.expect).every(([column, value]) => this.#valueOf(row, column) === value);
    };
    if (!mutations.every(holds)) return false;
    partition.ballot = Math.max(Math.floor(this.#now() * 1_000), partition.ballot + 1);
    // Writes no `ROW_MARKER`, because a conditional put is a CQL UPDATE, which writes none in Cassandra either.
    // `#apply` adds the marker only if `ttlS` is undefined, so this passes `ttlS: 0` (no expiry) as the default.
    for (const mutation of mutations) this.#apply(partition, { ttlS: 0, ...mutation } as Mutation, partition.ballot);
    return true;
  }

  /** Purges all tombstones whose grace period has ended. An older write can then bring a deleted row back. */
  compact(): void {
    for (const [table, partitions] of this.#tables) {
      for (const partition of partitions.values()) partition.compact(this.#now(), this.#purgeBefore(table));
    }
  }

  /** All live rows of a table, without limits or faults. */
  rowsOf(table: WideTable): readonly Cells[] {
    const columns = table.columns.map(([name]) => name);
    return [...this.#partitionsOf(table).values()].flatMap((partition) =>
      partition.rows.filter((row) => this.#isLive(row)).map((row) => this.#cellsOf(table, partition, row, columns)),
    );
  }

  *#pages(query: Omit<RowsQuery, 'key'>, slices: readonly Slice[], limit: number): Pages {
    const { table, pageRows = this.#limits.pageRows, columns = table.columns.map(([name]) => name) } = query;
    let [page, left, tombstones] = [[] as Cells[], limit, 0];
    for (let slice of slices) {
      for (let isFull = true; isFull;) {
        const name = nameOf(table, slice.key);
        const partition = this.#partitionsOf(table).get(name);
        this.#checkQuorum(partition?.token ?? tokenOf(name));
        if (partition === undefined) break;
        const found = this.#readSlice(table, partition, slice, Math.min(left, pageRows - page.length));
        tombstones += found.tombstones;
        if (tombstones > this.#limits.tombstones(pageRows))
          this.#fail(`a read of ${table.name} scanned ${tombstones} tombstones`);
        for (const row of found.rows) page.push(this.#cellsOf(table, partition, row, columns));
        left -= found.rows.length;
        if (left === 0) return page;
        isFull = page.length === pageRows;
        if (!isFull) break;
        yield page;
        [page, tombstones, slice] = [[], 0, { ...slice, from: found.rows.at(-1)!.key, isInclusive: false }];
      }
    }
    return page;
  }

  /**
   * Reads at most `limit` live rows, and counts the tombstones on the way. Like Cassandra, it leaves out tombstones
   * whose grace period has ended.
   */
  #readSlice(table: WideTable, partition: Partition, { prefix, from, isInclusive }: Slice, limit: number) {
    const [now, purgeBefore] = [this.#now(), this.#purgeBefore(table)];
    const rows: StoredRow[] = [];
    let tombstones = 0;
    for (let at = partition.indexOf(from, isInclusive); at < partition.rows.length && rows.length < limit; at++) {
      const row = partition.rows[at]!;
      if (compareKeys(row.key, prefix) !== 0) break;
      let dead = 0;
      for (const cell of row.cells.values()) {
        if (isLive(cell, now)) continue;
        dead++;
        if (cell.writtenAt >= purgeBefore) tombstones++;
      }
      if (dead < row.cells.size) rows.push(row);
    }
    const end = rows.length === limit ? rows.at(-1)!.key : prefix;
    for (const { prefix: deleted, range, writtenAt } of partition.tombstones) {
      const start = range === undefined ? deleted : [...deleted, range.from];
      const isPassed = compareKeys(start, from) >= 0 && compareKeys(start, end) <= 0;
      // A row deletion counts as one tombstone, and a range deletion as two.
      if (isPassed && writtenAt >= purgeBefore) tombstones += deleted.length === table.clustering.length ? 1 : 2;
    }
    return { rows, tombstones };
  }

  #apply(partition: Partition, mutation: Mutation, time: number): void {
    const { table } = mutation;
    const writtenAt = this.#now();
    if (mutation.kind === 'delete') {
      partition.delete({ prefix: prefixOf(table, mutation.key), range: mutation.range, time, writtenAt });
      return;
    }
    const { cells, ttlS } = mutation;
    const values: Record<string, Value> = ttlS === undefined ? { [ROW_MARKER]: true } : {};
    for (const column in cells) {
      const isKey = table.partition.includes(column) || table.clustering.includes(column);
      if (!isKey) values[column] = asStored(cells[column]!);
    }
    // Cassandra keeps expiry times in whole seconds.
    const expiresAt = ttlS ? (Math.floor(writtenAt / 1_000) + ttlS) * 1_000 : Number.POSITIVE_INFINITY;
    partition.put(prefixOf(table, cells), values, { time, writtenAt, expiresAt });
  }

  #checkValues(mutation: Mutation): void {
    if (mutation.kind === 'delete') return;
    const { table, cells, ttlS = 0 } = mutation;
    if (!Number.isInteger(ttlS) || ttlS < 0 || (ttlS > 0 && this.#now() / 1_000 + ttlS > LAST_EXPIRY_S))
      this.#fail(`a row of ${table.name} has a time to live of ${ttlS} s`);
    if (nameOf(table, cells) === '') this.#fail(`a row of ${table.name} has an empty partition key`);
    for (const column of [...table.partition, ...table.clustering]) {
      const value = cells[column];
      if (typeof value === 'string' && Buffer.byteLength(value) > KEY_BYTES) this.#fail(`${column} is too long`);
    }
  }

  /** Enforces the size limits of a batch. `partitions` counts its partition keys; a key in two tables counts once. */
  #checkSize(mutations: readonly ConditionalMutation[], partitions: number): void {
    let bytes = 0;
    for (const mutation of mutations) {
      const cells = mutation.kind === 'put' ? mutation.cells : mutation.key;
      for (const column in cells)
        bytes += typeof cells[column] === 'string' ? Buffer.byteLength(cells[column]) + 8 : 16;
    }
    const { mutationBytes, batchFailBytes, batchWarnBytes, batchWarnPartitions } = this.#limits;
    const what = `a batch has ${bytes} bytes in ${partitions} partitions`;
    if (bytes > (partitions > 1 ? batchFailBytes : mutationBytes)) this.#fail(what);
    if ((partitions > 1 && bytes > batchWarnBytes) || partitions > batchWarnPartitions) this.warnings.push(what);
  }

  #checkQuorum(token: number): void {
    if (!this.hasQuorum(token)) throw new PartitionUnavailableError('the partition has no quorum');
  }

  #fail(reason: string): never {
    this.warnings.push(reason);
    throw new StoreUnavailableError(reason);
  }

  #isLive({ cells }: StoredRow): boolean {
    return [...cells.values()].some((cell) => isLive(cell, this.#now()));
  }

  #valueOf(row: StoredRow | undefined, column: string, now = this.#now()): Value {
    const cell = row?.cells.get(column);
    return cell !== undefined && isLive(cell, now) ? cell.value : null;
  }

  #cellsOf(table: WideTable, partition: Partition, row: StoredRow, columns: readonly string[]): Cells {
    const [cells, now] = [{} as Record<string, Value>, this.#now()];
    for (const column of columns) {
      const position = table.clustering.indexOf(column);
      if (position >= 0) cells[column] = row.key[position]!;
      else cells[column] = table.partition.includes(column) ? partition.key[column]! : this.#valueOf(row, column, now);
    }
    return cells;
  }

  #purgeBefore(table: WideTable): number {
    return this.#now() - graceOf(table.name) * 1_000;
  }

  #partitionsOf(table: WideTable): Map<string, Partition> {
    if (!this.#tables.has(table)) this.#tables.set(table, new Map());
    return this.#tables.get(table)!;
  }

  #partitionOf(mutation: ConditionalMutation): Partition {
    const { table } = mutation;
    const cells = mutation.kind === 'put' ? mutation.cells : mutation.key;
    const [partitions, name] = [this.#partitionsOf(table), nameOf(table, cells)];
    if (!partitions.has(name)) {
      const key = Object.fromEntries(table.partition.map((column) => [column, cells[column]!]));
      partitions.set(name, new Partition(key, tokenOf(name)));
    }
    return partitions.get(name)!;
  }
}

/** Reads all pages at once. */
export function allOf(pages: Pages): readonly Cells[] {
  const rows: Cells[] = [];
  for (;;) {
    const { value, done } = pages.next();
    rows.push(...value);
    if (done) return rows;
  }
}

/** Replaces each lone surrogate with U+FFFD, as storing the text in UTF-8 does. */
const asStored = (value: Value): Value =>
  typeof value === 'string' ? value.replace(/\p{Surrogate}/gu, '\ufffd') : value;

const nameOf = ({ partition }: WideTable, key: Cells): string => partition.map((column) => key[column]).join('\n');

/** The leading clustering columns of a key. */
const prefixOf = ({ clustering }: WideTable, key: Cells): Key =>
  clustering.filter((column) => column in key).map((column) => key[column]!);

function sliceOf(table: WideTable, key: Cells): Slice {
  const prefix = prefixOf(table, key);
  return { key, prefix, from: prefix, isInclusive: true };
}

/** The token of the partition that holds a row. */
export const tokenOfRow = (table: WideTable, row: Cells): number => tokenOf(nameOf(table, row));

/** Hashes a partition's name to a number above 0 and up to 1, by FNV-1a with a final mix. */
function tokenOf(name: string): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < name.length; at++) hash = Math.imul(hash ^ name.charCodeAt(at), 0x01000193);
  hash = Math.imul(hash ^ (hash >>> 15), 0x735a2d97);
  return (((hash ^ (hash >>> 15)) >>> 0) + 1) / 2 ** 32;
}
