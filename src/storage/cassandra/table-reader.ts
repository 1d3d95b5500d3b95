/**
 * The tables of a keyspace. Creates them, reads rows, and writes rows without conditions, at a quorum.
 *
 * A read fails in Cassandra if it meets 100,000 tombstones, and its `LIMIT` counts only live rows. So each deletion also
 * writes a marker: a live row with version 0. The marker expires when Cassandra may purge the tombstone, and reads do not
 * count such tombstones. So the limit of a read also bounds its tombstones. See docs/adr/0006-tombstones-and-pointers.md.
 */
import { SEGMENT_SIZE } from '../../core/bounds.ts';
import { piecesOf } from '../pieces.ts';
import { StoreDamagedError, type TrimmedRange } from '../store.ts';
import { type CheckpointRow, DELAYED_TIER, type KeyOf, snakeCase, type Table } from '../tables.ts';
import { ActiveLogs } from './active-logs.ts';
import type { Cluster, Statement } from './client.ts';
import { atMost } from './concurrency-limit.ts';
import {
  type Cells,
  columnsOf,
  compareRows,
  computedOf,
  hasParts,
  isContent,
  layoutOf,
  parameter,
  partitionName,
  placeOf,
  type Row,
  rowOf,
  STORED,
  type Value,
  valueIn,
} from './layout.ts';
import type { Write } from './record.ts';
import { batched } from './request-limits.ts';
import { GRACE_S } from './table-options.ts';
import { bigint, numberOf, numberOrNull } from './values.ts';

/** The most rows and bytes in one batch. A single row may be larger. */
const WRITE_ROWS = 100;
const WRITE_BYTES = 512 * 1024;
/** Cassandra warns about a batch over several partitions if it has more bytes, or more partitions. */
const SHARED = { bytes: 5 * 1024, partitions: 10 };
/** The most batches that are written at the same time. */
const AT_ONCE = 32;
/** Large content is cut into pieces of this length. With 512 KiB, a page had 50 MB, and a small node failed to read it. */
const PIECE_CHARACTERS = 64 * 1024;
/** Rows in one page of an answer. Each row has at most one piece. */
const PAGE_ROWS = 100;
/** Rows in one page when a whole table is read. */
const SCAN_ROWS = 250;
/** The most keys in one read. */
const READ_KEYS = 100;
/** The most topics in one read. */
const READ_TOPICS = 40;
/** The smallest limit of a range read. Large content has its own rows, so fewer could miss a task. */
const READ_ROWS = 10;
/** The latest expiry that Cassandra can store in its compatible format, in seconds since 1970. */
const LAST_EXPIRY_S = 2 ** 31 - 2;
/** Expired rows stay for this time, because clocks may differ. */
const EXPIRY_SLACK_S = 60;
/** A row that expires earlier after its write would be a tombstone for the rest of the grace period. */
const MIN_TTL_S = GRACE_S + EXPIRY_SLACK_S;

type CqlRow = Readonly<Record<string, unknown>>;

/** The writes to one partition of a table of the port. */
type RowWrite = Exclude<Write, { kind: 'pointer' }>;

interface Statements {
  readonly insert: string;
  readonly delete: string;
  readonly mark: string;
  readonly select: string;
  readonly find: string;
  readonly all: string;
}

export class Tables {
  readonly active: ActiveLogs;
  readonly #cluster: Cluster;
  readonly #now: () => number;
  readonly #statements: { readonly [T in Table]: Statements };
  readonly #trim: string;
  readonly #inTurn = atMost(AT_ONCE);
  readonly #writeShared: (writes: readonly RowWrite[], bytes: number) => Promise<void>;
  readonly #readTopics: (topic: string) => Promise<readonly CqlRow[]>;

  /** @param now milliseconds since 1970 by the database's clock */
  constructor(cluster: Cluster, shards: number, now: () => number) {
    const { keyspace } = cluster;
    this.#cluster = cluster;
    this.#now = now;
    this.active = new ActiveLogs(cluster, shards);
    this.#writeShared = batched(SHARED.bytes, (some) => this.#writeBatch(some.flat()));
    const tables = STORED.map((table) => [table, statementsOf(keyspace, table)]);
    this.#statements = Object.fromEntries(tables);
    this.#trim = `DELETE FROM ${keyspace}.task USING TIMESTAMP ? WHERE topic = ? AND segment = ? AND tier = ? AND id >= ? AND id < ?`;
    const both = new Set([...Object.keys(columnsOf('checkpoint')), ...Object.keys(columnsOf('topic'))].map(snakeCase));
    const select = `SELECT ${[...both]} FROM ${keyspace}.checkpoint WHERE topic IN ? AND segment = 0`;
    this.#readTopics = batched(READ_TOPICS, (topics) => cluster.rows(select, [[...new Set(topics)]]));
  }

  /** Finds rows by their keys. Missing rows are left out. Pass the rows through `checkContent`. */
  async find(table: Table, keys: readonly object[]): Promise<readonly Row[]> {
    const { order, within } = layoutOf(table);
    const valuesOf = (key: object) => order.map((column) => parameter((key as Cells)[column]!));
    if (isOfTopic(table)) {
      const found = await Promise.all(keys.map((key) => this.#ofTopic(placeOf(table, key))));
      return found
        .flatMap((rows, index) => rows.filter((row) => numberOf(row.tier) === valueIn(table, keys[index]!, 'tier')))
        .map((row) => rowOf(table, row));
    }
    const { find } = this.#statements[table];
    const places = new Map<string, object[]>();
    for (const key of keys) {
      // A list of pairs would need special types of the driver. So rows with such keys are read one by one.
      const name = `${partitionName(table, key)}/${(order.length > 1 ? order : within).map((column) => valueIn(table, key, column))}`;
      const known = places.get(name);
      if (known === undefined) places.set(name, [key]);
      else known.push(key);
    }
    const reads: Promise<readonly Row[]>[] = [];
    for (const some of places.values()) {
      const place = placeOf(table, some[0]!).map(parameter);
      for (let at = 0; at < some.length; at += READ_KEYS) {
        const values = some.slice(at, at + READ_KEYS).flatMap(valuesOf);
        const params = order.length > 1 ? [...place, ...values] : [...place, values];
        reads.push(this.#cluster.rows(find, params, { pageRows: PAGE_ROWS }).then((rows) => assemble(table, rows)));
      }
    }
    return (await Promise.all(reads)).flat();
  }

  /**
   * Reads rows of one partition, in the order of their keys.
   * @param place the key of any row in the partition
   * @param than `>=` includes the row with this key, `>` begins after it
   * @param key null: from the beginning
   * @returns at most about `limit` rows, perhaps none, and the last key that the read has covered. Null: it reached the end
   */
  async range(
    table: Table,
    place: object,
    than: '>=' | '>',
    key: object | null,
    limit: number,
  ): Promise<{ readonly rows: readonly Row[]; readonly last: Row | null }> {
    const { order } = layoutOf(table);
    if (isOfTopic(table)) {
      const from = (key as KeyOf<'checkpoint'>).tier;
      const rows = (await this.#ofTopic(placeOf(table, place))).map((row) => rowOf(table, row) as CheckpointRow);
      return { rows: rows.filter(({ tier }) => tier > from || (tier === from && than === '>=')), last: null };
    }
    const names = order.map(snakeCase);
    const start = key === null ? '' : ` AND (${names}) ${than} (${names.map(() => '?')})`;
    const query = `${this.#statements[table].select}${start} LIMIT ?`;
    const values = key === null ? [] : order.map((column) => parameter((key as Cells)[column]!));
    for (let count = Math.max(limit + 1, READ_ROWS); ; count *= 2) {
      const params = [...placeOf(table, place).map(parameter), ...values, count];
      const found = await this.#cluster.rows(query, params, { pageRows: PAGE_ROWS });
      if (found.length < count) return { rows: assemble(table, found), last: null };
      // The pieces of the last task may be incomplete, so it is left out.
      const open = rowOf(table, found.at(-1)!);
      const end = found.findLastIndex((row) => compareRows(table, rowOf(table, row), open) !== 0);
      if (end >= 0) return { rows: assemble(table, found.slice(0, end + 1)), last: rowOf(table, found[end]!) };
    }
  }

  /** Reads at most `limit` rows after a key, over all partitions, in the order of the ring. */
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
      const values = [...columns, ...start].map((column) => parameter(valueIn(table, after, column)));
      const query = `${all} WHERE ${same} AND (${names}) > (${names.map(() => '?')}) LIMIT ?`;
      found.push(...(await this.#cluster.rows(query, [...values, SCAN_ROWS])));
    }
    if (found.length < SCAN_ROWS) {
      const columns = partition.map(snakeCase);
      const conditions = after === null ? [] : [`token(${columns}) > token(${columns.map(() => '?')})`];
      // The rows of topics are in the same table as those of logs.
      if (isOfTopic(table)) conditions.push(table === 'topic' ? 'tier = -1' : 'tier >= 0');
      const where = conditions.length === 0 ? '' : ` WHERE ${conditions.join(' AND ')}`;
      const values = after === null ? [] : partition.map((column) => parameter(valueIn(table, after, column)));
      const query = `${all}${where} LIMIT ? ALLOW FILTERING`;
      found.push(...(await this.#cluster.rows(query, [...values, SCAN_ROWS - found.length])));
    }
    return found;
  }

  /** The topics and tiers of all tasks, page by page. */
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

  /** Reads the rows of a topic and of its logs. */
  async #ofTopic([topic]: readonly Value[]): Promise<readonly CqlRow[]> {
    return (await this.#readTopics(topic as string)).filter((row) => row.topic === topic && !isMarker(row));
  }

  /** Writes rows of one partition, and their pointers. It is safe to repeat. */
  async write(writes: readonly Write[]): Promise<void> {
    const pointers = writes.filter((write) => write.kind === 'pointer').map((write) => this.active.write(write));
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
    // Writes above the limit get a batch of their own. A batch of one partition has no such limit.
    if (batch.length > 0) await this.#writeShared(batch, Math.max(bytes, SHARED.bytes / SHARED.partitions));
  }

  #writeBatch(writes: readonly RowWrite[]): Promise<void> {
    return this.#inTurn(() => this.#cluster.write(writes.flatMap((write) => this.#statementsOf(write))));
  }

  /**
   * Writes large content before the journal refers to it. Nobody reads a row without a reference. It is deleted with its task.
   * @param key the key of the task
   */
  async writePart(table: Table, key: Cells, name: string, content: string, time: number): Promise<void> {
    const { order } = layoutOf(table);
    const place = [...placeOf(table, key), ...order.map((column) => key[column]!)].map(parameter);
    const query = this.#partStatement(table);
    const pieces = [...piecesOf(content, PIECE_CHARACTERS)].map((piece, index): Statement => {
      return { query, params: [...place, `${name}/${String(index).padStart(4, '0')}`, piece, bigint(time)] };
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
    const time = bigint(write.time);
    if (write.kind === 'trimmed') {
      const { topic, tier, from, to } = write.range;
      const log = [topic, bigint(Math.floor(from / SEGMENT_SIZE)), bigint(tier)];
      return [
        { query: this.#trim, params: [time, ...log, bigint(from), bigint(to)] },
        // Only a scan of the whole table needs this marker. No task has its id.
        { query: this.#statements.task.mark, params: [time, ...log, bigint(-1)] },
      ];
    }
    const { table, cells } = write;
    const statements = this.#statements[table];
    if (write.kind === 'row' && table !== 'message') {
      const computed = computedOf(table).map((column) => parameter(valueIn(table, cells, column)));
      const params = Object.keys(columnsOf(table)).map((column) => parameter(cells[column]));
      return [{ query: statements.insert, params: [...computed, ...params, time] }];
    }
    const key = [...placeOf(table, cells), ...layoutOf(table).order.map((column) => cells[column]!)].map(parameter);
    if (write.kind === 'gone') {
      return [
        { query: statements.delete, params: [time, ...key] },
        // Two commits are at least 2 µs apart, so a later row replaces the marker.
        { query: statements.mark, params: [bigint(write.time + 1), ...key] },
      ];
    }
    const ttl = this.#secondsUntil(cells.keepUntil as number | null | undefined);
    const values = MESSAGE_VALUES.map((column) => parameter(cells[column]));
    return [{ query: statements.insert, params: [time, ttl, ...values, ...key] }];
  }

  /** The time to live of a row. 0: the row does not expire. */
  #secondsUntil(at: number | null | undefined): number {
    if (at == null || at / 1_000 + EXPIRY_SLACK_S > LAST_EXPIRY_S) return 0;
    return Math.max(MIN_TTL_S, Math.ceil((at - this.#now()) / 1_000) + EXPIRY_SLACK_S);
  }
}

const MESSAGE_VALUES = Object.keys(columnsOf('message')).filter((column) => column !== 'topic' && column !== 'key');

const isMarker = ({ version }: CqlRow): boolean => numberOrNull(version) === 0;

/** The partition of a topic in these tables has at most a dozen rows, so one read returns all. */
const isOfTopic = (table: Table): boolean => table === 'checkpoint' || table === 'topic';

const idOf = ({ topic, tier, from }: TrimmedRange): Cells => ({ topic, tier, id: from });

/** At least the size that Cassandra counts for a write in a batch. A cell has a timestamp and an expiry besides its value. */
function bytesOf(write: RowWrite): number {
  if (write.kind === 'trimmed') return 256;
  let bytes = 32;
  for (const value of Object.values(write.cells))
    bytes += 24 + (typeof value === 'string' ? Buffer.byteLength(value) : 8);
  // The key is in both ends of the deletion, and in the marker.
  return write.kind === 'gone' ? 3 * bytes : bytes;
}

const CONTENTS = Object.keys(columnsOf('task')).filter((column) => isContent('task', column));

/** Drops markers, joins the pieces of large content, and puts it into the row of its task. */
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
 * Checks that a row from the tables has its large content. Call it only for rows that memory does not replace: a task can
 * be deleted between two pages of its pieces.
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

function statementsOf(keyspace: string, table: Table): Statements {
  const { partition, within, order } = layoutOf(table);
  const name = `${keyspace}.${layoutOf(table).name}`;
  const columns = Object.keys(columnsOf(table)).map(snakeCase);
  const written = [...computedOf(table), ...columns];
  const place = [...partition, ...within].map((column) => `${snakeCase(column)} = ?`).join(' AND ');
  const key = order.map((column) => ` AND ${snakeCase(column)} = ?`).join('');
  const [part, noPart] = hasParts(table) ? [', part', ", ''"] : ['', ''];
  // Rows that expire are written with UPDATE. After an INSERT, the key would be a tombstone for a grace period after its expiry.
  const update = `UPDATE ${name} USING TIMESTAMP ? AND TTL`;
  const message = `${update} ? SET ${MESSAGE_VALUES.map((column) => `${snakeCase(column)} = ?`)} WHERE ${place}${key}`;
  const select = `SELECT ${columns}${part} FROM ${name} WHERE ${place}`;
  return {
    insert:
      table === 'message'
        ? message
        : `INSERT INTO ${name} (${written}${part}) VALUES (${written.map(() => '?')}${noPart}) USING TIMESTAMP ?`,
    mark: `${update} ${MIN_TTL_S} SET version = 0 WHERE ${place}${key}${hasParts(table) ? " AND part = ''" : ''}`,
    delete: `DELETE FROM ${name} USING TIMESTAMP ? WHERE ${place}${key}`,
    select,
    all: `SELECT ${columns}${part} FROM ${name}`,
    find: order.length === 1 ? `${select} AND ${snakeCase(order[0]!)} IN ?` : `${select}${key}`,
  };
}
