/**
 * The table reader reads rows from the tables at a quorum. It drops the placeholders of deleted rows (`statements.ts`), and joins
 * the chunks of large content. It knows nothing of the row buffer, so its rows can be about a second old.
 */
import { StoreDamagedError } from '../store.ts';
import { type CheckpointRow, DELAYED_TIER, type KeyOf, snakeCase, type Table } from '../tables.ts';
import type { Cluster } from './client.ts';
import { numberOf, numberOrNull } from './client.ts';
import {
  type Cells,
  columnsOf,
  compareRows,
  hasParts,
  isContent,
  layoutOf,
  partitionName,
  placeOf,
  type Row,
  rowOf,
  type Value,
  valueIn,
} from './layout.ts';
import { batched } from './request-limits.ts';
import { type StatementsByTable, statementsIn } from './statements.ts';

/** The page size for reading tasks. Kept low, because each row can hold a 64 KiB chunk of large content. */
const PAGE_ROWS = 100;
/** The page size for scans of a whole table. */
const SCAN_ROWS = 250;
/** The maximum number of keys in one `IN` clause. */
const READ_KEYS = 100;
/** The maximum number of topics in one read of checkpoints. */
const READ_TOPICS = 40;
/** The smallest `LIMIT` of a range read. Chunks of large content count as rows, so less would often yield no whole task. */
const READ_ROWS = 10;
type CqlRow = Readonly<Record<string, unknown>>;

export class TableReader {
  readonly #cluster: Cluster;
  readonly #statements: StatementsByTable;
  readonly #readTopics: (topic: string) => Promise<readonly CqlRow[]>;

  constructor(cluster: Cluster) {
    const { keyspace } = cluster;
    this.#cluster = cluster;
    this.#statements = statementsIn(keyspace);
    const both = new Set([...Object.keys(columnsOf('checkpoint')), ...Object.keys(columnsOf('topic'))].map(snakeCase));
    const select = `SELECT ${[...both]} FROM ${keyspace}.checkpoint WHERE topic IN ? AND segment = 0`;
    this.#readTopics = batched(READ_TOPICS, (topics) => cluster.rows(select, [[...new Set(topics)]]));
  }

  /** Returns the rows that exist for these keys. The caller must pass them through `checkContent`. */
  async find(table: Table, keys: readonly object[]): Promise<readonly Row[]> {
    const { order, within } = layoutOf(table);
    const valuesOf = (key: object) => order.map((column) => (key as Cells)[column]!);
    if (isOfTopic(table)) {
      const found = await Promise.all(keys.map((key) => this.#ofTopic(placeOf(table, key))));
      return found
        .flatMap((rows, index) => rows.filter((row) => numberOf(row.tier) === valueIn(table, keys[index]!, 'tier')))
        .map((row) => rowOf(table, row));
    }
    const { find } = this.#statements[table];
    const places = new Map<string, object[]>();
    for (const key of keys) {
      // An `IN` over two columns would need the driver's tuple type. So each such key gets a read of its own.
      const name = `${partitionName(table, key)}/${(order.length > 1 ? order : within).map((column) => valueIn(table, key, column))}`;
      const known = places.get(name);
      if (known === undefined) places.set(name, [key]);
      else known.push(key);
    }
    const reads: Promise<readonly Row[]>[] = [];
    for (const some of places.values()) {
      const place = placeOf(table, some[0]!);
      for (let at = 0; at < some.length; at += READ_KEYS) {
        const values = some.slice(at, at + READ_KEYS).flatMap(valuesOf);
        const params = order.length > 1 ? [...place, ...values] : [...place, values];
        reads.push(this.#cluster.rows(find, params, { pageRows: PAGE_ROWS }).then((rows) => assemble(table, rows)));
      }
    }
    return (await Promise.all(reads)).flat();
  }

  /**
   * Reads one page of a partition, in clustering order.
   * @param place the key of any row in the partition
   * @param operator `>=` includes the row at `key`, and `>` begins after it
   * @param key null: from the beginning
   * @returns up to about `limit` rows, perhaps none. `last` is the last key that the page covers, or null at the end
   */
  async range(
    table: Table,
    place: object,
    operator: '>=' | '>',
    key: object | null,
    limit: number,
  ): Promise<{ readonly rows: readonly Row[]; readonly last: Row | null }> {
    const { order } = layoutOf(table);
    if (isOfTopic(table)) {
      const from = (key as KeyOf<'checkpoint'>).tier;
      const rows = (await this.#ofTopic(placeOf(table, place))).map((row) => rowOf(table, row) as CheckpointRow);
      return { rows: rows.filter(({ tier }) => tier > from || (tier === from && operator === '>=')), last: null };
    }
    const names = order.map(snakeCase);
    const start = key === null ? '' : ` AND (${names}) ${operator} (${names.map(() => '?')})`;
    const query = `${this.#statements[table].select}${start} LIMIT ?`;
    const values = key === null ? [] : order.map((column) => (key as Cells)[column]!);
    for (let count = Math.max(limit + 1, READ_ROWS); ; count *= 2) {
      const params = [...placeOf(table, place), ...values, count];
      const found = await this.#cluster.rows(query, params, { pageRows: PAGE_ROWS });
      if (found.length < count) return { rows: assemble(table, found), last: null };
      // Drops the last task, because the page may end between the chunks of its large content.
      const open = rowOf(table, found.at(-1)!);
      const end = found.findLastIndex((row) => compareRows(table, rowOf(table, row), open) !== 0);
      if (end >= 0) return { rows: assemble(table, found.slice(0, end + 1)), last: rowOf(table, found[end]!) };
    }
  }

  /** Reads at most `limit` rows after a key, across partitions, in token order. */
  async scan(table: Table, after: object | null, limit: number): Promise<readonly Row[]> {
    const rows: Row[] = [];
    for (let from = after; rows.length < limit; ) {
      const page = await this.#scanPage(table, from);
      for (const row of page) if (!isMarker(row)) rows.push(rowOf(table, row));
      if (page.length < SCAN_ROWS) break;
      from = rowOf(table, page.at(-1)!);
    }
    return rows.slice(0, limit);
  }

  async #scanPage(table: Table, after: object | null): Promise<readonly CqlRow[]> {
    const { partition, order } = layoutOf(table);
    const { all } = this.#statements[table];
    const found: CqlRow[] = [];
    if (after !== null && table !== 'topic') {
      const [columns, start] = table === 'checkpoint' ? [partition, ['tier']] : [partition, order];
      const names = start.map(snakeCase);
      const same = columns.map((column) => `${snakeCase(column)} = ?`).join(' AND ');
      const values = [...columns, ...start].map((column) => valueIn(table, after, column));
      const query = `${all} WHERE ${same} AND (${names}) > (${names.map(() => '?')}) LIMIT ?`;
      found.push(...(await this.#cluster.rows(query, [...values, SCAN_ROWS])));
    }
    if (found.length < SCAN_ROWS) {
      const columns = partition.map(snakeCase);
      const conditions = after === null ? [] : [`token(${columns}) > token(${columns.map(() => '?')})`];
      // Topics and checkpoints share one CQL table, and differ in their tier.
      if (isOfTopic(table)) conditions.push(table === 'topic' ? 'tier = -1' : 'tier >= 0');
      const where = conditions.length === 0 ? '' : ` WHERE ${conditions.join(' AND ')}`;
      const values = after === null ? [] : partition.map((column) => valueIn(table, after, column));
      const query = `${all}${where} LIMIT ? ALLOW FILTERING`;
      found.push(...(await this.#cluster.rows(query, [...values, SCAN_ROWS - found.length])));
    }
    return found;
  }

  /** Yields the topic and tier of each task, page by page. */
  async *placesOf(table: 'task' | 'delayed'): AsyncGenerator<readonly KeyOf<'checkpoint'>[]> {
    const columns = table === 'task' ? 'topic, tier' : 'topic';
    for (let after: string | null = null; ; ) {
      const query = `SELECT ${columns}, version FROM ${this.#cluster.keyspace}.${table}`;
      const page: { rows: readonly CqlRow[]; next: string | null } = await this.#cluster.page(query, after, SCAN_ROWS);
      yield page.rows
        .filter((row) => !isMarker(row))
        .map(({ topic, tier }) => ({
          topic: topic as string,
          tier: table === 'task' ? numberOf(tier) : DELAYED_TIER,
        }));
      if (page.next === null) return;
      after = page.next;
    }
  }

  /** Reads a topic's row and all its checkpoints. */
  async #ofTopic([topic]: readonly Value[]): Promise<readonly CqlRow[]> {
    return (await this.#readTopics(topic as string)).filter((row) => row.topic === topic && !isMarker(row));
  }
}

const isMarker = ({ version }: CqlRow): boolean => numberOrNull(version) === 0;

/**
 * Whether a table lies in the CQL table `checkpoint`. Its partitions have at most 13 rows, so reads fetch them whole.
 */
const isOfTopic = (table: Table): boolean => table === 'checkpoint' || table === 'topic';

const CONTENTS = Object.keys(columnsOf('task')).filter((column) => isContent('task', column));

/** Converts CQL rows to engine rows. It drops placeholders of deleted rows, and replaces each `@NAME` with its joined chunks. */
function assemble(table: Table, found: readonly CqlRow[]): readonly Row[] {
  if (!hasParts(table)) return found.flatMap((row) => (isMarker(row) ? [] : [rowOf(table, row)]));
  const parts = new Map<string, string>();
  for (const row of found) {
    const [name] = (row.part as string).split('/') as [string];
    if (name !== '') parts.set(name, (parts.get(name) ?? '') + (row.payload as string));
  }
  return found.flatMap((row) => {
    if (row.part !== '' || isMarker(row)) return [];
    const whole: Record<string, unknown> = { ...row };
    for (const column of CONTENTS) {
      const text = row[column] as string | null;
      if (text?.startsWith('@')) whole[column] = parts.get(text.slice(1)) ?? text;
    }
    return [rowOf(table, whole)];
  });
}

/**
 * Checks that a fetched row has all its large content. Call it only for rows that the row buffer does not replace: a concurrent
 * deletion can remove a task's content chunks between two pages.
 * @throws StoreDamagedError
 */
export function checkContent(table: Table, row: Row): Row {
  for (const column of hasParts(table) ? CONTENTS : []) {
    const { [column]: content, uid } = row as unknown as Cells;
    if (typeof content === 'string' && content.startsWith('@')) {
      throw new StoreDamagedError(`the ${column} of task ${uid} is missing`);
    }
  }
  return row;
}
