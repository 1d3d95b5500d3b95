/** The format of a store file: the numbers in its header, the tables of `tables.ts`, and the driver's own tables. */
import type { Database } from 'better-sqlite3';
import { type ColumnDefinition, createTable, type TableDefinition } from '../create-table.ts';
import { type Column, expires, snakeCase, TABLES, type Table } from '../tables.ts';

/** The `application_id` in the file's header: "Ebbk". */
export const APPLICATION_ID = 0x4562626b;
/** The `user_version` in the file's header. */
export const SCHEMA = 1;
/** The page size. With 4 KiB, a task took a tenth more processor time. With 16 KiB, a small commit takes longer. */
export const PAGE_BYTES = 8_192;

/**
 * Padding that reserves room for the lease in a task's row. Without it, a lease grows the row, and SQLite must split
 * full pages. Those splits cost 10 % of CPU time.
 */
const SPARE: ColumnDefinition = [
  'spare',
  `BLOB DEFAULT x'${'00'.repeat(56)}'`,
  'Reserves room for the lease. The first update clears it.',
];

const TYPES = { text: 'TEXT', integer: 'INTEGER', content: 'ANY' } as const;

/** The quoted SQL name of a table or column of `tables.ts`. */
export const sqlName = (name: string): string => `"${snakeCase(name)}"`;

function definitionOf(table: Table): TableDefinition {
  const { about, key } = TABLES[table];
  const columns = Object.entries<Column>(TABLES[table].columns).map(([name, [type, about]]): ColumnDefinition => {
    const sqlType = TYPES[type.replace('?', '') as keyof typeof TYPES];
    return [snakeCase(name), type.endsWith('?') ? sqlType : `${sqlType} NOT NULL`, about];
  });
  if (table === 'task') columns.push(SPARE);
  // Two kinds of table keep their rowid:
  // - Tables with a `uid`. The rowid stores rows in order of arrival, so a commit's new tasks share few pages.
  // - Tables whose rows expire, because expired rows are deleted by their rowid.
  const options = 'uid' in TABLES[table].columns || expires(table) ? 'STRICT' : 'STRICT, WITHOUT ROWID';
  return { name: snakeCase(table), about, columns, key: key.map(snakeCase).join(', '), options };
}

export const SQL_TABLES: readonly TableDefinition[] = [
  ...(Object.keys(TABLES) as Table[]).map(definitionOf),
  {
    name: 'journal',
    about: 'Updates of tasks and checkpoints that are durable, but not yet in their tables. A start replays them.',
    columns: [
      ['number', 'INTEGER', 'The sequence number of the commit.'],
      ['record', 'TEXT NOT NULL', 'The updates, as JSON.'],
    ],
    key: 'number',
    options: 'STRICT',
  },
  {
    name: 'chunk',
    about: 'Chunks of very large values. The server writes them one by one, before the commit that refers to them.',
    columns: [
      ['name', 'TEXT NOT NULL', '"@" and a random id. content.value holds this name instead of the value.'],
      ['number', 'INTEGER NOT NULL', 'The position of the chunk in the value.'],
      ['value', 'ANY NOT NULL', 'The text or bytes of the chunk.'],
    ],
    key: 'name, number',
    options: 'STRICT',
  },
  {
    name: 'loose',
    about: 'Values in the table chunk that no commit refers to yet. The server deletes them if none follows.',
    columns: [['name', 'TEXT', 'As in the table chunk.']],
    key: 'name',
    options: 'STRICT, WITHOUT ROWID',
  },
];

export const INDEXES_AND_TRIGGERS: readonly (readonly [about: string, statement: string])[] = [
  [
    'The active index: the logs that have rows. Leases find topics here that are not in memory.',
    'CREATE INDEX checkpoint_active ON checkpoint (lane, topic, listed_at) WHERE lane IS NOT NULL',
  ],
  [
    'The timer index: when the server must load which topic.',
    'CREATE INDEX checkpoint_timer ON checkpoint (timer_at, topic) WHERE timer_at IS NOT NULL',
  ],
  [
    'Message ids by the end of their dedup window, for their deletion.',
    'CREATE INDEX message_end ON message (keep_until) WHERE keep_until IS NOT NULL',
  ],
  ['Receipts of producers by their end, for their deletion.', 'CREATE INDEX producer_end ON producer (keep_until)'],
  [
    'Deletes the chunks of a deleted value.',
    'CREATE TRIGGER content_deleted AFTER DELETE ON content BEGIN DELETE FROM chunk WHERE name = old.value; END',
  ],
  [
    'Deletes the chunks of a replaced value.',
    'CREATE TRIGGER content_replaced AFTER UPDATE OF value ON content BEGIN DELETE FROM chunk WHERE name = old.value; END',
  ],
];

/** Turns an empty database into a store, in one transaction. */
export function createTables(db: Database): void {
  db.transaction(() => {
    // SQLite accepts these two settings only before the first write.
    db.pragma(`page_size = ${PAGE_BYTES}`);
    db.pragma('auto_vacuum = INCREMENTAL');
    for (const table of SQL_TABLES) db.exec(createTable(table.name, table));
    createMissingIndexes(db);
    db.pragma(`application_id = ${APPLICATION_ID}`);
    db.pragma(`user_version = ${SCHEMA}`);
  }).deferred();
}

/** Creates the indexes and triggers that a store lacks, for example because an operator has dropped one. */
export function createMissingIndexes(db: Database): void {
  for (const [, statement] of INDEXES_AND_TRIGGERS) db.exec(statement.replace(/^CREATE \w+/, '$& IF NOT EXISTS'));
}
