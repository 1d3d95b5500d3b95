/** The tables of a keyspace. Creates them, reads rows, and writes rows without conditions, at a quorum. */
import { SEGMENT_SIZE } from '../../core/bounds.ts';
import { piecesOf } from '../pieces.ts';
import { StoreDamagedError, type TrimmedRange } from '../store.ts';
import { DELAYED_TIER, type KeyOf, type LogRow, TABLES, type Table } from '../tables.ts';
import { atMost } from './at-most.ts';
import type { Cluster, Statement } from './client.ts';
import {
  type Cells,
  columnsOf,
  computedOf,
  cqlName,
  cqlType,
  hasParts,
  isContent,
  LAYOUT,
  parameter,
  partitionName,
  placeOf,
  type Row,
  rowOf,
  type Value,
  valueIn,
} from './layout.ts';
import { together } from './together.ts';
import { bigint, numberOf } from './values.ts';
import type { Write } from './writes.ts';

/** The most rows and bytes in one batch. A single row may be larger. */
const WRITE_ROWS = 100;
const WRITE_BYTES = 512 * 1024;
/** The most partitions that are written at the same time. */
export const AT_ONCE = 32;
/** Large content is cut into pieces of this length. With 512 KiB, a page had 50 MB, and a small node failed to read it. */
const PIECE_CHARACTERS = 64 * 1024;
/** Rows in one page of an answer. Each row has at most one piece. */
const PAGE_ROWS = 100;
/** Rows in one page when a whole table is read. */
const SCAN_ROWS = 1_000;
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

type CqlRow = Readonly<Record<string, unknown>>;

interface Statements {
  readonly insert: string;
  readonly delete: string;
  readonly select: string;
  readonly find: string;
  readonly all: string;
}

export class Tables {
  readonly #cluster: Cluster;
  readonly #now: () => number;
  readonly #statements: { readonly [T in Table]: Statements };
  readonly #trim: string;
  readonly #readTopics: (topic: string) => Promise<readonly CqlRow[]>;

  /** @param now milliseconds since 1970 by the database's clock */
  constructor(cluster: Cluster, now: () => number) {
    const { keyspace } = cluster;
    this.#cluster = cluster;
    this.#now = now;
    const tables = Object.keys(TABLES).map((table) => [table, statementsOf(keyspace, table as Table)]);
    this.#statements = Object.fromEntries(tables);
    this.#trim = `DELETE FROM ${keyspace}.task USING TIMESTAMP ? WHERE topic = ? AND segment = ? AND tier = ? AND id >= ? AND id < ?`;
    const both = new Set([...Object.keys(columnsOf('log')), ...Object.keys(columnsOf('topic'))].map(cqlName));
    const select = `SELECT ${[...both]} FROM ${keyspace}.log WHERE topic IN ? AND segment = 0`;
    this.#readTopics = together(READ_TOPICS, (topics) => cluster.rows(select, [[...new Set(topics)]]));
  }

  /** Finds rows by their keys. Missing rows are left out. */
  async find(table: Table, keys: readonly object[]): Promise<readonly Row[]> {
    const { order, within } = LAYOUT[table];
    const valuesOf = (key: object) => order.map((column) => parameter((key as Cells)[column]!));
    if (isOfTopic(table)) {
      const found = await Promise.all(keys.map((key) => this.#ofTopic(placeOf(table, key))));
      return found
        .flatMap((rows, nth) => rows.filter((row) => numberOf(row.tier) === valueIn(table, keys[nth]!, 'tier')))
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
   * @returns about `limit` rows, and whether these are the last ones
   */
  async range(
    table: Table,
    place: object,
    than: '>=' | '>',
    key: object | null,
    limit: number,
  ): Promise<{ readonly rows: readonly Row[]; readonly isEnd: boolean }> {
    const { order } = LAYOUT[table];
    if (isOfTopic(table)) {
      const from = (key as KeyOf<'log'>).tier;
      const rows = (await this.#ofTopic(placeOf(table, place))).map((row) => rowOf(table, row) as LogRow);
      return { rows: rows.filter(({ tier }) => tier > from || (tier === from && than === '>=')), isEnd: true };
    }
    const names = order.map(cqlName);
    const start = key === null ? '' : ` AND (${names}) ${than} (${names.map(() => '?')})`;
    const query = `${this.#statements[table].select}${start} LIMIT ?`;
    const values = key === null ? [] : order.map((column) => parameter((key as Cells)[column]!));
    for (let count = Math.max(limit + 1, READ_ROWS); ; count *= 2) {
      const params = [...placeOf(table, place).map(parameter), ...values, count];
      const found = await this.#cluster.rows(query, params, { pageRows: PAGE_ROWS });
      if (found.length < count) return { rows: assemble(table, found), isEnd: true };
      // The pieces of the last task may be incomplete, so it is left out.
      const last = hasParts(table) ? found.findLastIndex(({ part }) => part === '') : found.length - 1;
      if (last > 0) return { rows: assemble(table, found.slice(0, last)), isEnd: false };
    }
  }

  /** Reads at most `limit` rows after a key, over all partitions, in the order of the ring. */
  async scan(table: Table, after: object | null, limit: number): Promise<readonly Row[]> {
    const { partition, order } = LAYOUT[table];
    const { all } = this.#statements[table];
    const found: CqlRow[] = [];
    if (after !== null && table !== 'topic') {
      const [columns, start] = table === 'log' ? [partition, ['tier']] : [partition, order];
      const names = start.map(cqlName);
      const same = columns.map((column) => `${cqlName(column)} = ?`).join(' AND ');
      const values = [...columns, ...start].map((column) => parameter(valueIn(table, after, column)));
      const query = `${all} WHERE ${same} AND (${names}) > (${names.map(() => '?')}) LIMIT ?`;
      found.push(...(await this.#cluster.rows(query, [...values, limit])));
    }
    if (found.length < limit) {
      const columns = partition.map(cqlName);
      const conditions = after === null ? [] : [`token(${columns}) > token(${columns.map(() => '?')})`];
      // The rows of topics are in the same table as those of logs.
      if (isOfTopic(table)) conditions.push(table === 'topic' ? 'tier = -1' : 'tier >= 0');
      const where = conditions.length === 0 ? '' : ` WHERE ${conditions.join(' AND ')}`;
      const values = after === null ? [] : partition.map((column) => parameter(valueIn(table, after, column)));
      const query = `${all}${where} LIMIT ? ALLOW FILTERING`;
      found.push(...(await this.#cluster.rows(query, [...values, limit - found.length])));
    }
    return found.map((row) => rowOf(table, row));
  }

  /** The topics and tiers of all tasks, page by page. */
  async *placesOf(table: 'task' | 'delayed'): AsyncGenerator<readonly KeyOf<'log'>[]> {
    const columns = table === 'task' ? 'topic, tier' : 'topic';
    for (let after: string | null = null; ; ) {
      const query = `SELECT ${columns} FROM ${this.#cluster.keyspace}.${table}`;
      const page: { rows: readonly CqlRow[]; next: string | null } = await this.#cluster.page(query, after, SCAN_ROWS);
      yield page.rows.map(({ topic, tier }) => ({
        topic: topic as string,
        tier: table === 'task' ? numberOf(tier) : DELAYED_TIER,
      }));
      if (page.next === null) return;
      after = page.next;
    }
  }

  /** Reads the rows of a topic and of its logs. */
  async #ofTopic([topic]: readonly Value[]): Promise<readonly CqlRow[]> {
    return (await this.#readTopics(topic as string)).filter((row) => row.topic === topic);
  }

  /** Writes rows of one partition. It is safe to repeat. */
  async write(writes: readonly Write[]): Promise<void> {
    let [statements, bytes]: [Statement[], number] = [[], 0];
    for (const write of writes) {
      const size = bytesOf(write);
      if (statements.length === WRITE_ROWS || (bytes + size > WRITE_BYTES && bytes > 0)) {
        await this.#cluster.write(statements);
        [statements, bytes] = [[], 0];
      }
      statements.push(this.#statementOf(write));
      bytes += size;
    }
    if (statements.length > 0) await this.#cluster.write(statements);
  }

  /**
   * Writes large content before the journal refers to it. Nobody reads a row without a reference. It is deleted with its task.
   * @param key the key of the task
   */
  async writePart(table: Table, key: Cells, name: string, content: string, time: number): Promise<void> {
    const { order } = LAYOUT[table];
    const place = [...placeOf(table, key), ...order.map((column) => key[column]!)].map(parameter);
    const query = this.#partStatement(table);
    const pieces = [...piecesOf(content, PIECE_CHARACTERS)].map((piece, nth): Statement => {
      return { query, params: [...place, `${name}/${String(nth).padStart(4, '0')}`, piece, bigint(time)] };
    });
    while (pieces.length > 0) await this.#cluster.write(pieces.splice(0, WRITE_BYTES / PIECE_CHARACTERS));
  }

  #partStatement(table: Table): string {
    const { name, partition, within, order } = LAYOUT[table];
    const columns = [...partition, ...within, ...order].map(cqlName);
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
    const inTurn = atMost(AT_ONCE);
    await Promise.all([...partitions.values()].map((some) => inTurn(() => this.write(some))));
  }

  #statementOf(write: Write): Statement {
    const time = bigint(write.time);
    if (write.kind === 'trimmed') {
      const { topic, tier, from, to } = write.range;
      const segment = bigint(Math.floor(from / SEGMENT_SIZE));
      return { query: this.#trim, params: [time, topic, segment, bigint(tier), bigint(from), bigint(to)] };
    }
    const { table, cells } = write;
    if (write.kind === 'gone') {
      const key = LAYOUT[table].order.map((column) => cells[column]!);
      return {
        query: this.#statements[table].delete,
        params: [time, ...[...placeOf(table, cells), ...key].map(parameter)],
      };
    }
    const computed = computedOf(table).map((column) => parameter(valueIn(table, cells, column)));
    const params = Object.keys(columnsOf(table)).map((column) => parameter(cells[column]));
    const end = table === 'message' ? [this.#secondsUntil(cells.keepUntil as number | null | undefined)] : [];
    return { query: this.#statements[table].insert, params: [...computed, ...params, time, ...end] };
  }

  /** The time to live of a row, at least 1. 0: the row does not expire. */
  #secondsUntil(at: number | null | undefined): number {
    if (at == null || at / 1_000 + EXPIRY_SLACK_S > LAST_EXPIRY_S) return 0;
    return Math.max(1, Math.ceil((at - this.#now()) / 1_000) + EXPIRY_SLACK_S);
  }
}

/** The partition of a topic in these tables has at most a dozen rows, so one read returns all. */
const isOfTopic = (table: Table): boolean => table === 'log' || table === 'topic';

const idOf = ({ topic, tier, from }: TrimmedRange): Cells => ({ topic, tier, id: from });

const bytesOf = (write: Write): number => (write.kind === 'row' ? 300 + String(write.cells.payload ?? '').length : 100);

/** Joins the pieces of large content, and puts it into the row of its task. */
function assemble(table: Table, found: readonly CqlRow[]): readonly Row[] {
  if (!hasParts(table)) return found.map((row) => rowOf(table, row));
  const contents = Object.keys(columnsOf(table)).filter((column) => isContent(table, column));
  const parts = new Map<string, string>();
  for (const row of found) {
    const [name] = (row.part as string).split('/') as [string];
    if (name !== '') parts.set(name, (parts.get(name) ?? '') + (row.payload as string));
  }
  return found.flatMap((row) => {
    if (row.part !== '') return [];
    const whole: Record<string, unknown> = { ...row };
    for (const column of contents) {
      const text = row[column] as string | null;
      if (!text?.startsWith('@')) continue;
      whole[column] = parts.get(text.slice(1));
      if (whole[column] === undefined) throw new StoreDamagedError(`the ${column} of task ${row.uid} is missing`);
    }
    return [rowOf(table, whole)];
  });
}

function statementsOf(keyspace: string, table: Table): Statements {
  const { partition, within, order } = LAYOUT[table];
  const name = `${keyspace}.${LAYOUT[table].name}`;
  const columns = Object.keys(columnsOf(table)).map(cqlName);
  const written = [...computedOf(table), ...columns];
  const place = [...partition, ...within].map((column) => `${cqlName(column)} = ?`).join(' AND ');
  const key = order.map((column) => ` AND ${cqlName(column)} = ?`).join('');
  const [part, noPart] = hasParts(table) ? [', part', ", ''"] : ['', ''];
  const end = table === 'message' ? ' AND TTL ?' : '';
  const select = `SELECT ${columns}${part} FROM ${name} WHERE ${place}`;
  return {
    insert: `INSERT INTO ${name} (${written}${part}) VALUES (${written.map(() => '?')}${noPart}) USING TIMESTAMP ?${end}`,
    delete: `DELETE FROM ${name} USING TIMESTAMP ? WHERE ${place}${key}`,
    select,
    all: `SELECT ${columns}${part} FROM ${name}`,
    find: order.length === 1 ? `${select} AND ${cqlName(order[0]!)} IN ?` : `${select}${key}`,
  };
}

/** The tables that Cassandra needs. Large content has no table of its own here (see `layout.ts`). */
export const STORED = (Object.keys(TABLES) as Table[]).filter((table) => table !== 'content');

/** Statements that create the tables. They are safe to repeat. The journal comes last: if it exists, all others do. */
export function definitions(keyspace: string): readonly string[] {
  const make = (rest: string): string => `CREATE TABLE IF NOT EXISTS ${keyspace}.${rest}`;
  const tables = STORED.filter((table) => table !== 'topic');
  return [
    ...tables.map((table) => make(definitionOf(table))),
    ...additions(keyspace, 'topic', new Set(['topic', 'version'])),
    make('shard (part text, shard int, holder text, since bigint, PRIMARY KEY (part, shard))'),
    make('server (part text, server text, address text, secret text, PRIMARY KEY (part, server))'),
    make('meta (name text PRIMARY KEY, value text)'),
    make('active (shard int, topic text, tier bigint, PRIMARY KEY (shard, topic, tier))'),
    make(
      'journal (server text, slot int, revision bigint, open boolean, id text, record text, PRIMARY KEY (server, slot))',
    ),
  ];
}

/** Statements that create a table, or add its missing columns. */
export function additions(keyspace: string, table: Table, found: ReadonlySet<string>): readonly string[] {
  if (found.size === 0) return [`CREATE TABLE IF NOT EXISTS ${keyspace}.${definitionOf(table)}`];
  return Object.entries(columnsOf(table))
    .filter(([column]) => !found.has(cqlName(column)))
    .map(([column, type]) => {
      const added = `${cqlName(column)} ${cqlType(type)}`;
      return `ALTER TABLE ${keyspace}.${LAYOUT[table].name} ADD IF NOT EXISTS ${added}`;
    });
}

function definitionOf(table: Table): string {
  const { name, partition, within, order } = LAYOUT[table];
  const computed = computedOf(table).map((column) => `${column} bigint`);
  const columns = Object.entries(columnsOf(table)).map(([column, type]) => `${cqlName(column)} ${cqlType(type)}`);
  const parts = hasParts(table) ? ['part'] : [];
  const key = [`(${partition})`, ...[...within, ...order].map(cqlName), ...parts].join(', ');
  return `${name} (${[...computed, ...columns, ...parts.map((part) => `${part} text`)].join(', ')}, PRIMARY KEY (${key}))`;
}
