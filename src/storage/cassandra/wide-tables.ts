/**
 * The wide tables of a keyspace: those of `tables.ts` as `partition-layout.ts` arranges them, then the store's own
 * tables.
 */
import { SEGMENT_SIZE } from '../../core/bounds.ts';
import { type Column, TABLES, type Table } from '../tables.ts';
import { CONTENTS, computedOf, hasParts, layoutOf, STORED } from './partition-layout.ts';
import type { WideTable } from './wide-column.ts';

/** How long tombstones stay. It must exceed the interval between repairs, or deleted rows could return. */
export const GRACE_S = 10 * 86_400;

type ColumnDefinition = WideTable['columns'][number];

const PART: ColumnDefinition = [
  'part',
  'text',
  'Empty, or "NAME/N": then payload is chunk N of the large value "@NAME".',
];
const ONE_PARTITION: ColumnDefinition = ['part', 'text', 'Always "all": the table is one partition.'];

function aboutComputed(table: Table, column: string): string {
  if (column === 'bucket') return 'A hash of the key. It spreads a topic over partitions.';
  if (column === 'shard' || column === 'part') return 'Always 0: the table is one partition.';
  return table === 'task'
    ? `id / ${SEGMENT_SIZE}. It bounds the size of a partition.`
    : 'Always 0, so that the row has the same replicas as the first tasks.';
}

const columnsOf = (table: Table): readonly ColumnDefinition[] =>
  Object.entries<Column>(TABLES[table].columns).map(([name, [type, about]]) => [
    name,
    type.startsWith('integer') ? 'bigint' : 'text',
    about,
  ]);

function definitionOf(table: Table): WideTable {
  const { name, partition, within, order } = layoutOf(table);
  const parts = hasParts(table) ? [PART] : [];
  const clustering = [...within, ...order, ...parts.map(([name]) => name)];
  const computed = computedOf(table).map((name): ColumnDefinition => [name, 'bigint', aboutComputed(table, name)]);
  const all = [...computed, ...columnsOf(table), ...parts];
  let { about } = TABLES[table];
  if (table === 'checkpoint') {
    about += " The row with tier -1 holds the topic's settings in the last five columns, so one read returns all.";
    all.push(...columnsOf('topic').filter(([column]) => !all.some(([name]) => name === column)));
  }
  const key = [...partition, ...clustering];
  const keyColumns = key.map((column) => all.find(([name]) => name === column)!);
  const columns = [...keyColumns, ...all.filter(([name]) => !key.includes(name))];
  return { name, about, columns, partition, clustering };
}

export const ACTIVE: WideTable = {
  name: 'active',
  about: 'The active index: the logs that have rows. Leases find topics here that are not in memory.',
  columns: [
    ['shard', 'int', 'The shard of the topic.'],
    ['lane', 'bigint', 'See checkpoint.lane.'],
    ['topic', 'text', 'The topic of the log.'],
    ['tier', 'bigint', 'The tier of the log.'],
    ['listedAt', 'bigint', 'When the log entered the lane. -1: it has left, and the row only bounds reads.'],
  ],
  partition: ['shard', 'lane'],
  clustering: ['topic', 'tier'],
};

export const TIMER: WideTable = {
  name: 'timer',
  about:
    'The timer index: when the owner must load which topic. The owner reads it forwards, and drops whole partitions behind it.',
  columns: [
    ['shard', 'int', 'The shard of the topic.'],
    ['period', 'bigint', 'timer_at in whole hours.'],
    ['timerAt', 'bigint', 'See checkpoint.timer_at. The row stays when that column changes.'],
    ['topic', 'text', 'The topic to load.'],
  ],
  partition: ['shard', 'period'],
  clustering: ['timerAt', 'topic'],
};

export const SHARD: WideTable = {
  name: 'shard',
  about: 'The owner of each shard. A server takes or gives a shard by a conditional update of owner and since.',
  columns: [
    ['part', 'text', '"all". The one row of the partition "count" has the number of shards in place of a shard.'],
    ['shard', 'int', "A hash of a topic's name selects its shard. The row -1 names the last change."],
    ['owner', 'text', 'The name of the server.'],
    ['since', 'bigint', 'When the owner got the shard, in microseconds. Each change raises it.'],
    [
      'changed',
      'int',
      'Only in the row -1: how many shards the last change has set. A reader may see only some at first.',
    ],
  ],
  partition: ['part'],
  clustering: ['shard'],
};

export const SERVER: WideTable = {
  name: 'server',
  about: 'The servers that use the keyspace, and how their peers reach them.',
  columns: [
    ONE_PARTITION,
    ['server', 'text', 'A random name. A server takes a new one each time it joins.'],
    ['address', 'text', 'The URL for peers. Null: peers cannot call the server.'],
    ['candidate', 'text', 'The URL of a server that has failed to join, or has withdrawn. Otherwise null.'],
    ['secret', 'text', 'Peers send it with each call. Empty: the server has left.'],
  ],
  partition: ['part'],
  clustering: ['server'],
};

export const META: WideTable = {
  name: 'meta',
  about: 'Values that are fixed when the keyspace is created.',
  columns: [
    ['name', 'text', '"schema", "shards" or "consistency".'],
    ['value', 'text', 'The schema version, the number of shards, or the consistency.'],
  ],
  partition: ['name'],
  clustering: [],
};

export const JOURNAL: WideTable = {
  name: 'journal',
  about:
    'The conditional update happens here. Each server has a journal: a header and 64 records. A commit is one batch that ' +
    'writes a record, and updates the header IF revision = ? AND open = true. The record holds all changes of the commit, ' +
    'also its claims of tasks. The server copies them to the other tables about a second later.',
  columns: [
    ['server', 'text', 'The name of the server.'],
    ['slot', 'int', '-1 is the header. 0 to 63 are records, which the server overwrites in turn.'],
    ['revision', 'bigint', 'Header: the time of the last commit, in microseconds. Also the heartbeat.'],
    ['open', 'boolean', 'Header: a failover sets it to false, which fences the server.'],
    ['id', 'text', 'Record: a random id. It tells whether a write that timed out was applied.'],
    ['number', 'bigint', 'Record: its sequence number. Header: the oldest record that the tables need.'],
    ['bytes', 'int', 'Record: the size of the column record. A failover uses it to bound its reads.'],
    ['record', 'text', 'Record: the changed rows, as JSON.'],
  ],
  partition: ['server'],
  clustering: ['slot'],
};

const OF_ENGINE = new Map(
  STORED.filter((table) => table !== 'topic').map((table) => [table as Table, definitionOf(table)]),
);

/** The wide table that stores the rows of one of the engine's tables. */
export const wideTableOf = (table: Table): WideTable => OF_ENGINE.get(table === 'topic' ? 'checkpoint' : table)!;

export const WIDE_TABLES: readonly WideTable[] = [...OF_ENGINE.values(), ACTIVE, TIMER, SHARD, SERVER, META, JOURNAL];

const LONG_COLUMNS: readonly string[] = [...CONTENTS, 'metadata', 'history', 'reason', 'messageId'];
const headColumnsOf = (table: Table): readonly string[] =>
  wideTableOf(table).columns.flatMap(([name]) => (LONG_COLUMNS.includes(name) ? [] : name));
/** The columns that are always short, for each table that has long ones. */
export const HEAD_COLUMNS: { readonly [T in Table]?: readonly string[] } = {
  task: headColumnsOf('task'),
  delayed: headColumnsOf('delayed'),
  schedule: headColumnsOf('schedule'),
};
