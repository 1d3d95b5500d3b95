/**
 * The table reader reads rows from the tables. It drops the placeholders of deleted rows (`table-writer.ts`), and joins
 * the chunks of large content. It knows nothing of the row buffer, so its rows can be about a second old.
 */
import { KNOBS } from '../../core/knobs.ts';
import { commonPrefixOf } from '../../core/names.ts';
import type { LogOfTasks } from '../auditable-store.ts';
import { PartitionUnavailableError, StoreDamagedError } from '../store.ts';
import {
  type CheckpointRow,
  DELAYED_TIER,
  isFragment,
  type KeyOf,
  LOST_CONTENT,
  type Table,
  type Task,
} from '../tables.ts';
import { batched } from './combine-requests.ts';
import {
  CONTENTS,
  compareRows,
  hasParts,
  layoutOf,
  orderOf,
  partitionName,
  partOf,
  placeOf,
  primaryKeyOf,
  type Row,
  rowOf,
  SETTINGS_TIER,
  valueIn,
} from './partition-layout.ts';
import type { ReadBreaker } from './read-breaker.ts';
import type { ReadScheduler } from './read-scheduler.ts';
import type { Cells, Connection, RowsQuery, WideColumnDatabase, WideTable } from './wide-column.ts';
import { wideTableOf } from './wide-tables.ts';

/** Two placeholders of one table, with only placeholders between them. */
export interface PlaceholderRun {
  readonly first: Row;
  readonly last: Row;
  /** The number of placeholders between the two. */
  readonly between: number;
}

export class TableReader {
  /** See `AuditableStore.tolerateLostContent`. */
  toleratesLostContent = false;
  readonly #database: WideColumnDatabase;
  readonly #breaker: ReadBreaker;
  readonly #reads: ReadScheduler;
  readonly #readTogether: (topic: string) => Promise<readonly Cells[]>;

  constructor({ database, runtime }: Connection, reads: ReadScheduler, breaker: ReadBreaker) {
    this.#database = database;
    this.#breaker = breaker;
    this.#reads = reads;
    this.#readTogether = batched(runtime, KNOBS.readTopics, (topics) => this.#readTopics(topics));
  }

  /** Returns the rows that exist for these keys. The caller must pass them through `checkContent`. */
  async find(table: Table, keys: readonly object[]): Promise<readonly Row[]> {
    if (isOfTopic(table)) {
      const found = await Promise.all(keys.map((key) => this.#ofTopic(key)));
      return found
        .flatMap((rows, index) => rows.filter(({ tier }) => tier === valueIn(table, keys[index]!, 'tier')))
        .map((row) => rowOf(table, row));
    }
    return (await Promise.all(readKeysOf(table, keys).map((key) => this.#readRows(table, key)))).flat();
  }

  /**
   * Reads rows by key, and then the chunks that those rows refer to. It does not read everything under a task's key,
   * because that can include any number of unused or deleted chunks (Q10).
   */
  async #readRows(table: Table, key: RowsQuery['key'], columns?: readonly string[]): Promise<readonly Row[]> {
    const query = { table: wideTableOf(table), key: { ...key, ...partOf(table) }, ...(columns && { columns }) };
    const read = () => this.#breaker.read({ ...query, pageRows: KNOBS.pageRows });
    const rows = await this.#reads.run(nameIn(key), read, Object.values(key).find(Array.isArray)?.length);
    if (!hasParts(table)) return assemble(table, rows);
    const chunks = rows.flatMap((row) =>
      CONTENTS.flatMap((column) =>
        isReference(row[column]) ? this.#readChunks(table, row, row[column].slice(1)) : [],
      ),
    );
    return assemble(table, [...rows, ...(await Promise.all(chunks)).flat()]);
  }

  /** Reads the chunks of one large value of a row, in order. It stops early if some are lost. */
  async #readChunks(table: Table, row: Cells, name: string): Promise<readonly Cells[]> {
    const query = { table: wideTableOf(table), key: primaryKeyOf(table, row), isInclusive: false };
    const chunks: Cells[] = [];
    for (let left = lengthIn(name); left > 0;) {
      const [from, limit] = [[chunks.at(-1)?.part ?? `${name}/`], Math.ceil(left / KNOBS.chunkCharacters)];
      const read = () => this.#breaker.readRange({ ...query, from, limit, pageRows: KNOBS.pageRows });
      const page = await this.#reads.run(nameIn(query.key), read, limit);
      const own = page.filter(({ part }) => (part as string).startsWith(`${name}/`));
      chunks.push(...own);
      if (own.length < limit) break;
      for (const { payload } of own) left -= (payload as string | null)?.length ?? 0;
    }
    return chunks;
  }

  /**
   * Checks that a fetched row has all its large content. Do not call it for a row that has a newer state in the row
   * buffer. The chunks of such an outdated row may have been deleted during the read, which is no damage.
   * @throws StoreDamagedError
   */
  checkContent(table: Table, row: Row): Row {
    if (!hasParts(table) || this.toleratesLostContent) return row;
    if (isFragment(row as Task)) throw new StoreDamagedError('a task has lost its first write, its uid or its status');
    const lost = CONTENTS.find((column) => (row as Task)[column] === LOST_CONTENT);
    if (lost !== undefined) throw new StoreDamagedError(`the ${lost} of task ${(row as Task).uid} is missing`);
    return row;
  }

  /**
   * Reads one page of a partition, in clustering order.
   * @param place the key of any row in the partition
   * @param operator `>=` includes the row at `key`, and `>` begins after it
   * @param key null: from the beginning
   * @param columns pass the table's `HEAD_COLUMNS` to read only the short columns. Default: all columns
   * @returns up to about `limit` rows, perhaps none. `last` is the last key that the page covers, or null at the end
   */
  async range(
    table: Table,
    place: object,
    operator: '>=' | '>',
    key: object | null,
    limit: number,
    columns?: readonly string[],
  ): Promise<{ readonly rows: readonly Row[]; readonly last: Row | null }> {
    const isInclusive = operator === '>=';
    if (isOfTopic(table)) {
      const from = (key as KeyOf<'checkpoint'>).tier;
      const rows = (await this.#ofTopic(place)).map((row) => rowOf(table, row) as CheckpointRow);
      return { rows: rows.filter(({ tier }) => tier > from || (tier === from && isInclusive)), last: null };
    }
    const from = key && Object.values(orderOf(table, key));
    const query = {
      table: wideTableOf(table),
      key: placeOf(table, place),
      from,
      isInclusive,
      ...(columns && { columns }),
    };
    const count = Math.max(limit + 1, KNOBS.leastReadRows);
    const pageRows = columns ? count : KNOBS.pageRows;
    const read = () => this.#breaker.readRange({ ...query, limit: count, pageRows });
    const found = await this.#reads.run(nameIn(query.key), read, count);
    if (found.length < count) return { rows: assemble(table, found), last: null };
    // Deleted chunks leave placeholder rows, and one task can have any number of them (Q10). If they fill more than
    // half of the page, the reader fetches the tasks by their ids instead, which skips those placeholders.
    const deletedChunks = table === 'task' ? found.filter((row) => isPlaceholder(row) && row.part !== '') : [];
    if (deletedChunks.length > count / 2) {
      const first = found.find(({ id }) => (id as number) >= 0)!;
      const ids = idsInSegment(first.id as number, Math.min(limit, KNOBS.readKeys));
      const rows = await this.#readRows(table, { ...query.key, id: ids }, columns);
      return { rows, last: rowOf(table, { ...first, id: ids.at(-1)! }) };
    }
    // Leaves the last row to the next page, because this page may end between the chunks of its large content.
    const end = found.findLastIndex((row) => compareRows(table, row, found.at(-1)!) !== 0);
    if (end >= 0) return { rows: assemble(table, found.slice(0, end + 1)), last: rowOf(table, found[end]!) };
    // The whole page holds only one row and its chunks, so the reader fetches that row by its key. Raising the page's
    // limit instead could also fetch any number of large rows that follow it (Q10).
    const last = rowOf(table, found[0]!);
    return { rows: await this.#readRows(table, primaryKeyOf(table, last), columns), last };
  }

  /**
   * Reads the run of placeholders that begins with `first`, in a table without chunks. It reads only keys and versions,
   * so its page can be much longer than a page of rows with payloads.
   * @returns null if no placeholder follows `first`
   */
  async placeholderRun(table: Table, first: Row): Promise<PlaceholderRun | null> {
    const [wide, key] = [wideTableOf(table), placeOf(table, first)];
    const range = { table: wide, key, from: Object.values(orderOf(table, first)), isInclusive: false };
    const page = { columns: [...wide.clustering, 'version'], limit: KNOBS.skippedRows, pageRows: KNOBS.skippedRows };
    const keys = await this.#reads.run(nameIn(key), () => this.#breaker.readRange({ ...range, ...page }));
    const firstLive = keys.findIndex((row) => !isPlaceholder(row));
    const between = (firstLive < 0 ? keys.length : firstLive) - 1;
    return between < 0 ? null : { first, last: rowOf(table, { ...key, ...keys[between] }), between };
  }

  /** Reads at most `limit` rows after a key, across partitions, in the database's order. */
  async scan(table: Table, after: object | null, limit: number): Promise<readonly Row[]> {
    const rows: Row[] = [];
    // Topics and checkpoints share one wide table, and differ in their tier.
    const isOwn = ({ tier }: Cells): boolean => !isOfTopic(table) || (tier === SETTINGS_TIER) === (table === 'topic');
    // Fetches at most `limit` rows per page, because rows can be large. Topics and checkpoints are always small.
    const pageRows = isOfTopic(table) ? KNOBS.scanRows : Math.min(limit, KNOBS.scanRows);
    for await (const page of this.#pages(wideTableOf(table), after && primaryKeyOf(table, after), pageRows)) {
      for (const row of page) if (isOwn(row) && !isPlaceholder(row)) rows.push(rowOf(table, row));
      if (rows.length >= limit) break;
    }
    return rows.slice(0, limit);
  }

  /** Yields the topic, tier and segment of each task, page by page. */
  async *placesOf(table: 'task' | 'delayed'): AsyncGenerator<readonly LogOfTasks[]> {
    const wide = wideTableOf(table);
    for await (const page of this.#pages(wide, null, KNOBS.scanRows, [
      ...wide.partition,
      ...wide.clustering,
      'version',
    ])) {
      yield page
        .filter((row) => !isPlaceholder(row) && row.version !== null)
        .map(({ topic, tier = DELAYED_TIER, segment }) => ({ topic, tier, segment }) as LogOfTasks);
    }
  }

  /** Yields all rows of a table after a primary key, page by page. */
  async *#pages(
    table: WideTable,
    after: Cells | null,
    limit: number,
    columns?: readonly string[],
  ): AsyncGenerator<readonly Cells[]> {
    const query = { table, limit, pageRows: limit, ...(columns && { columns }) };
    for (let last = after; ;) {
      const key = last && Object.fromEntries(table.partition.map((column) => [column, last![column]!]));
      const from = last && table.clustering.map((column) => last![column]!);
      let page = key === null ? [] : await this.#breaker.readRange({ ...query, key, from, isInclusive: false });
      if (page.length < limit) page = [...page, ...(await this.#database.scan({ ...query, after: key }))];
      yield page;
      if (page.length < limit) return;
      last = page.at(-1)!;
    }
  }

  /** Reads a topic's row and all its checkpoints. */
  async #ofTopic(key: object): Promise<readonly Cells[]> {
    const { topic } = key as KeyOf<'topic'>;
    const rows = await this.#readTogether(topic).catch((error: unknown) => {
      // Retries this topic alone, because the unavailable partition may belong to another topic of the request.
      if (error instanceof PartitionUnavailableError) return this.#readTopics([topic]);
      throw error;
    });
    return rows.filter((row) => row.topic === topic && !isPlaceholder(row));
  }

  #readTopics(topics: readonly string[]): Promise<readonly Cells[]> {
    const query = { table: wideTableOf('checkpoint'), key: { topic: [...new Set(topics)], segment: 0 } };
    // Schedules the read under the topics' common prefix, because it may serve several tenants. If it joined one
    // tenant's queue, that tenant's backlog would delay the others.
    return this.#reads.run(topics.reduce(commonPrefixOf), () => this.#breaker.read(query));
  }
}

/** Groups keys into reads. Keys that differ only in their last column share one. */
function readKeysOf(table: Table, keys: readonly object[]): readonly RowsQuery['key'][] {
  const { order, within } = layoutOf(table);
  if (order.length > 1) return keys.map((key) => primaryKeyOf(table, key));
  const column = order[0]!;
  const places = new Map<string, { readonly place: Cells; readonly values: Set<Cells[string]> }>();
  for (const key of keys) {
    const name = `${partitionName(table, key)}/${within.map((leading) => valueIn(table, key, leading))}`;
    if (!places.has(name)) places.set(name, { place: placeOf(table, key), values: new Set() });
    places.get(name)!.values.add((key as Cells)[column]!);
  }
  return [...places.values()].flatMap(({ place, values }) => {
    const [left, reads] = [[...values], [] as RowsQuery['key'][]];
    while (left.length > 0) reads.push({ ...place, [column]: left.splice(0, KNOBS.readKeys) });
    return reads;
  });
}

/** Consecutive task ids: `count` of them, or as many as their segment has left. */
const idsInSegment = (first: number, count: number): readonly number[] =>
  Array.from({ length: Math.min(count, KNOBS.segmentSize - (first % KNOBS.segmentSize)) }, (_, index) => first + index);

/** The topic, prefix or name in a key, by which the read scheduler finds the tenant. Empty: the key has none. */
const nameIn = ({ topic, prefix, name }: RowsQuery['key']): string => String(topic ?? prefix ?? name ?? '');

const isPlaceholder = ({ version }: Cells): boolean => version === 0;

/**
 * Whether a table is `checkpoint` or `topic`. Cassandra stores both in its `checkpoint` table, in one partition per
 * topic. That partition has at most 13 rows, so a read fetches all of them.
 */
const isOfTopic = (table: Table): boolean => table === 'checkpoint' || table === 'topic';

/** Whether a cell holds `@NAME`, the name of some chunks, in place of its content. */
const isReference = (cell: unknown): cell is string => typeof cell === 'string' && cell.startsWith('@');

/**
 * Parses a value's length from the name of its chunks: 20002 for `payload/x7Kq.20002`. If the joined chunks are
 * shorter, a chunk is lost.
 */
const lengthIn = (name: string): number => Number(name.slice(name.lastIndexOf('.') + 1));

/** Converts cells to engine rows. Drops placeholders of deleted rows, and replaces each `@NAME` with its content. */
function assemble(table: Table, found: readonly Cells[]): readonly Row[] {
  if (!hasParts(table)) return found.flatMap((row) => (isPlaceholder(row) ? [] : [rowOf(table, row)]));
  const parts = new Map<string, string>();
  for (const row of found) {
    const name = (row.part as string).replace(/\/\d+$/, '');
    if (name !== '' && !isPlaceholder(row)) parts.set(name, (parts.get(name) ?? '') + (row.payload as string));
  }
  return found.flatMap((row) => {
    if (row.part !== '' || isPlaceholder(row)) return [];
    const whole = { ...row };
    // A null payload means that its cell is lost. An undefined payload was just not requested (`HEAD_COLUMNS`).
    if (row.payload === null) whole.payload = LOST_CONTENT;
    for (const column of CONTENTS) {
      const text = row[column];
      if (!isReference(text)) continue;
      const joined = parts.get(text.slice(1)) ?? '';
      whole[column] = joined.length === lengthIn(text) ? joined : LOST_CONTENT;
    }
    return [rowOf(table, whole)];
  });
}
