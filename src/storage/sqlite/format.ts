/** The format of store files. Tables are generated from the list in `tables.ts`. */
import type { Database } from 'better-sqlite3';
import { shellWord } from '../../core/shell-word.ts';
import { StoreOutdatedError } from '../store.ts';
import { TABLES, type Table } from '../tables.ts';

/** Recognises files of one format, and upgrades them. */
export interface FileFormat {
  /** The application_id in the header of the files. */
  readonly applicationId: number;
  /** The schema version that this release writes. */
  readonly schema: number;
  /** The tables of each file. */
  readonly tables: readonly string[];
  /** The error for a store file of another format. It says how to convert the file. Null: it is not a store file. */
  refuse(applicationId: number, path: string): Error | null;
  /** What is wrong with the content, apart from missing tables. Null: nothing. */
  faultOf(db: Database): string | null;
  /** Upgrades a file from an older schema, or creates the tables (0). @returns the names of the steps */
  upgrade(db: Database, from: number): readonly string[];
}

/** "Ebbm", for files of the earlier format. */
export const EARLIER_APPLICATION_ID = 0x4562626d;

const PORT_TABLES = Object.keys(TABLES) as Table[];
/** The driver's own tables, with the statements that create each. See `journal.ts` and `large.ts`. */
const OWN_TABLES = {
  journal: ['CREATE TABLE journal (nth INTEGER PRIMARY KEY, record TEXT NOT NULL) STRICT'],
  loose: ['CREATE TABLE loose (name TEXT PRIMARY KEY) STRICT, WITHOUT ROWID'],
  piece: [
    'CREATE TABLE piece (name TEXT NOT NULL, nth INTEGER NOT NULL, value ANY NOT NULL, PRIMARY KEY (name, nth)) STRICT',
    'CREATE TRIGGER content_deleted AFTER DELETE ON content BEGIN DELETE FROM piece WHERE name = old.value; END',
    'CREATE TRIGGER content_replaced AFTER UPDATE OF value ON content BEGIN DELETE FROM piece WHERE name = old.value; END',
  ],
};

/**
 * A new task reserves room for its lease, and the first update frees it. Otherwise each lease would split a full page, which
 * took a tenth of a task's processor time.
 */
const SPARE = `spare BLOB DEFAULT x'${'00'.repeat(56)}'`;
/** With 4 KiB, a task took a tenth more processor time. With 16 KiB, a small commit takes longer. */
export const PAGE_BYTES = 8_192;

export const FORMAT: FileFormat = {
  /** "Ebbn" */
  applicationId: 0x4562626e,
  schema: 7,
  tables: [...PORT_TABLES, ...Object.keys(OWN_TABLES)],
  refuse: (applicationId, path) => {
    if (applicationId !== EARLIER_APPLICATION_ID) return null;
    const command = `ebbmark migrate --store ${shellWord(`sqlite:${path}`)}`;
    return new StoreOutdatedError(
      `${path} is a store of an earlier format. To bring it to the present one, run: ${command}`,
    );
  },
  faultOf: () => null,
  upgrade: (db, from) => {
    if (from > 0) return addMissing(db);
    const create = db.transaction(() => {
      // These must come before any other write, and cannot change later.
      db.pragma(`page_size = ${PAGE_BYTES}`);
      db.pragma('auto_vacuum = INCREMENTAL');
      for (const statement of definitions()) db.exec(statement);
      db.pragma(`application_id = ${FORMAT.applicationId}`);
      db.pragma(`user_version = ${FORMAT.schema}`);
    });
    create.deferred();
    return ['tables'];
  },
};

/** Adds missing tables and columns, and drops columns that are no longer used. @returns what was added */
function addMissing(db: Database): readonly string[] {
  const added: string[] = [];
  const add = (name: string, sql: string): void => {
    db.exec(sql);
    added.push(name);
  };
  const columnsOf = db.prepare<[string], string>('SELECT name FROM pragma_table_info(?)').pluck();
  db.transaction(() => {
    for (const table of PORT_TABLES) {
      const found = new Set(columnsOf.all(table));
      if (found.size === 0) add(table, definitionOf(table));
      else {
        for (const [column, type] of Object.entries<string>(TABLES[table].columns)) {
          if (found.delete(sqlName(column).slice(1, -1))) continue;
          // So far, all required columns that were added are counts.
          const definition = `${columnOf(column, type)}${type.endsWith('?') ? '' : ' DEFAULT 0'}`;
          add(`${table}.${column}`, `ALTER TABLE "${table}" ADD COLUMN ${definition}`);
        }
        if (table === 'task' && !found.delete('spare')) add('task.spare', `ALTER TABLE task ADD COLUMN ${SPARE}`);
        for (const name of found) db.exec(`ALTER TABLE "${table}" DROP COLUMN "${name}"`);
      }
    }
    for (const [table, statements] of Object.entries(OWN_TABLES)) {
      if (columnsOf.all(table).length === 0) add(table, statements.join(';'));
    }
    db.pragma(`user_version = ${FORMAT.schema}`);
  }).exclusive();
  return added;
}

/** Statements that create the tables. */
export const definitions = (): readonly string[] => [
  ...PORT_TABLES.map(definitionOf),
  ...Object.values(OWN_TABLES).flat(),
  'CREATE INDEX message_end ON message (keep_until) WHERE keep_until IS NOT NULL',
  'CREATE INDEX checkpoint_active ON checkpoint (topic, tier) WHERE trimmed < next_id OR delayed > 0',
];

const TYPES = { text: 'TEXT', integer: 'INTEGER', content: 'ANY' } as const;

const columnOf = (name: string, type: string): string =>
  `${sqlName(name)} ${TYPES[type.replace('?', '') as keyof typeof TYPES]}${type.endsWith('?') ? '' : ' NOT NULL'}`;

/**
 * Tasks and messages are stored in the order in which they came, with an index for the key. So tasks that are enqueued
 * together are on the same few pages, even with many topics. Then a commit that leases or settles them writes less.
 */
function definitionOf(table: Table): string {
  const columns = Object.entries<string>(TABLES[table].columns).map(([name, type]) => columnOf(name, type));
  if (table === 'task') columns.push(SPARE);
  const key = TABLES[table].key.map(sqlName).join(', ');
  const isSmall = !('uid' in TABLES[table].columns);
  const layout = isSmall ? 'STRICT, WITHOUT ROWID' : 'STRICT';
  return `CREATE TABLE "${table}" (${columns.join(', ')}, PRIMARY KEY (${key})) ${layout}`;
}

/** `messageId` is `message_id` in SQL. */
export const sqlName = (column: string): string =>
  `"${column.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`)}"`;
