/**
 * The layout maps the tables of `tables.ts` to Cassandra's partitions. Rows of different tables can share a partition
 * key, and then share a batch. So the first task of a topic and its checkpoint cost one write.
 *
 *     table         partition      | rows
 *     task          topic, segment | tier, id      a segment is a fixed range of ids, in all tiers
 *     checkpoint    topic, 0       | tier          tier -1 holds the row of the table `topic`
 *     message       topic, bucket  | key
 *     producer      name           | shard
 *     delayed       topic, 0       | due_at, uid
 *     prefix        0              | slot
 *     prefix_count  prefix         | shard
 *     scanner       0              | shard
 *     prefix_walk   slot           | shard
 *     round         shard          | slot
 *     history       span           | slot
 *     schedule      0              | name
 *     api_key       0              | id
 *     seal          0              | id
 *
 * Content is stored as text: JSON unchanged, and bytes as `=` and base64. The chunks of large content follow their
 * task's row, with `NAME/N` in the column `part`. The task's row then holds `@NAME` in place of the content. NAME
 * begins with the content's column and ends with the length of its text, as in `payload/x7Kq.20002`.
 */
import { KNOBS } from '../../core/knobs.ts';
import { bucketOf, keyIn } from '../../core/message-keys.ts';
import { compareNames } from '../../core/names.ts';
import { type Content, columnsOf, isContent, type Rows, type Table } from '../tables.ts';
import type { Cells, Value } from './wide-column.ts';

export type Row = Rows[Table];

/** The number of partitions for a topic's message ids. With 64, a topic can keep hundreds of millions of ids. */
const BUCKETS = 64;
/** The tier of the checkpoint row that holds a topic's settings. */
export const SETTINGS_TIER = -1;

interface Layout {
  /** The name of the wide table. */
  readonly name: string;
  readonly partition: readonly string[];
  /** The clustering columns that are equal in all rows of a range read. */
  readonly within: readonly string[];
  /** The clustering columns that order the rows of a range read. */
  readonly order: readonly string[];
}

const OF_TOPIC = ['topic', 'segment'];

/** The layout of each table. `content` is absent, because this driver keeps large content beside its task. */
const LAYOUT: { readonly [T in Exclude<Table, 'content'>]: Layout } = {
  task: { name: 'task', partition: OF_TOPIC, within: ['tier'], order: ['id'] },
  checkpoint: { name: 'checkpoint', partition: OF_TOPIC, within: [], order: ['tier'] },
  message: { name: 'message', partition: ['topic', 'bucket'], within: [], order: ['key'] },
  producer: { name: 'producer', partition: ['name'], within: [], order: ['shard'] },
  delayed: { name: 'delayed', partition: OF_TOPIC, within: [], order: ['dueAt', 'uid'] },
  topic: { name: 'checkpoint', partition: OF_TOPIC, within: ['tier'], order: [] },
  prefix: { name: 'prefix', partition: ['shard'], within: [], order: ['slot'] },
  prefixCount: { name: 'prefix_count', partition: ['prefix'], within: [], order: ['shard'] },
  scanner: { name: 'scanner', partition: ['part'], within: [], order: ['shard'] },
  prefixWalk: { name: 'prefix_walk', partition: ['slot'], within: [], order: ['shard'] },
  round: { name: 'round', partition: ['shard'], within: [], order: ['slot'] },
  history: { name: 'history', partition: ['span'], within: [], order: ['slot'] },
  schedule: { name: 'schedule', partition: ['shard'], within: [], order: ['name'] },
  apiKey: { name: 'api_key', partition: ['shard'], within: [], order: ['id'] },
  seal: { name: 'seal', partition: ['shard'], within: [], order: ['id'] },
};

export const STORED = Object.keys(LAYOUT) as readonly Table[];

export const layoutOf = (table: Table): Layout => LAYOUT[table as keyof typeof LAYOUT];

/** Computes the key columns that the rows of `tables.ts` lack. */
const COMPUTED: Readonly<Record<string, (row: Cells) => number>> = {
  segment: ({ id }) => (id === undefined ? 0 : Math.floor((id as number) / KNOBS.segmentSize)),
  // Message ids that are derived from one idempotency key share a bucket, because they are read and written together.
  // `slice(1)` drops the `m` that `messageIdKey` adds.
  bucket: ({ key }) => bucketOf(keyIn((key as string).slice(1))?.key ?? (key as string), BUCKETS),
  tier: () => SETTINGS_TIER,
  shard: () => 0,
  part: () => 0,
};

/** The key columns of a table that exist only on Cassandra, such as `segment`. `COMPUTED` gives their values. */
export const computedOf = (table: Table): readonly string[] =>
  [...layoutOf(table).partition, ...layoutOf(table).within].filter((column) => !(column in columnsOf(table)));

export const valueIn = (table: Table, key: object, column: string): Value =>
  column in columnsOf(table) ? (key as Cells)[column]! : COMPUTED[column]!(key as Cells);

/** Whether a table stores large content in chunks, as extra rows with a `part` column. */
export const hasParts = (table: Table): boolean => table === 'task' || table === 'delayed';

/** The key values that all rows of one range read share: the columns `partition` and `within` of the layout. */
export function placeOf(table: Table, key: object): Record<string, Value> {
  const { partition, within } = layoutOf(table);
  const place: Record<string, Value> = {};
  for (const column of partition) place[column] = valueIn(table, key, column);
  for (const column of within) place[column] = valueIn(table, key, column);
  return place;
}

/** The key values that order the rows of one range read. */
export const orderOf = (table: Table, key: object): Cells =>
  Object.fromEntries(layoutOf(table).order.map((column) => [column, (key as Cells)[column]!]));

/** The key of a row in its wide table, without the column `part`. */
export const primaryKeyOf = (table: Table, key: object): Cells =>
  Object.assign(placeOf(table, key), orderOf(table, key));

/**
 * Returns the key cell `part: ''`, which selects a row itself and not its chunks. A table without chunks has no such
 * cell.
 */
export const partOf = (table: Table): Cells => (hasParts(table) ? { part: '' } : {});

/** A row's partition key as a string, without the table. Example: `3/mail` for segment 3 of the topic `mail`. */
export const partitionName = (table: Table, key: object): string => {
  const { partition } = layoutOf(table);
  const [first, second] = partition as [string, string?];
  const name = valueIn(table, key, first);
  return second === undefined ? `${name}` : `${valueIn(table, key, second)}/${name}`;
};

/** Identifies a row within its partition. */
export function rowName(table: Table, key: object): string {
  let name: string = table;
  for (const column of layoutOf(table).within) name += `/${valueIn(table, key, column)}`;
  for (const column of layoutOf(table).order) name += `/${(key as Cells)[column]}`;
  return name;
}

/** Compares two rows of one range in clustering order. */
export function compareRows(table: Table, a: object, b: object): number {
  for (const column of layoutOf(table).order) {
    const [one, other] = [(a as Cells)[column]!, (b as Cells)[column]!];
    if (one === other) continue;
    return typeof one === 'string' ? compareNames(one, other as string) : (one as number) - (other as number);
  }
  return 0;
}

/** The columns of a task that can hold large content. */
export const CONTENTS = ['payload', 'result', 'progress'] as const;
export type ContentColumn = (typeof CONTENTS)[number];

export function contentText(content: Content): string {
  if (typeof content === 'string') return content;
  return `=${Buffer.from(content.buffer, content.byteOffset, content.byteLength).toString('base64')}`;
}

/** The length of `contentText`, without the cost of encoding. */
export const textLengthOf = (content: Content): number =>
  typeof content === 'string' ? content.length : 1 + 4 * Math.ceil(content.length / 3);

export function contentOf(text: string): Content {
  if (!text.startsWith('=')) return text;
  const bytes = Buffer.from(text.slice(1), 'base64');
  // Copies the bytes, because callers expect a plain Uint8Array, and small Buffers share their memory.
  return new Uint8Array(bytes);
}

/**
 * Converts the cells of a read to the engine's row type (`tables.ts`). Cassandra has no NOT NULL, so even a required
 * cell can be missing. A missing required text becomes `''`. Callers then treat it like any invalid text, and need no
 * check for null.
 */
export function rowOf(table: Table, cells: Cells): Row {
  const row: Record<string, unknown> = {};
  for (const column in columnsOf(table)) {
    const value = cells[column] ?? (columnsOf(table)[column]![0] === 'text' ? '' : null);
    row[column] = value !== null && isContent(table, column) ? contentOf(value as string) : value;
  }
  return row as unknown as Row;
}
