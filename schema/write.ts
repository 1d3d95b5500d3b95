/**
 * Writes the schemas of both stores into this folder, from the list in `src/storage/tables.ts`.
 * `npm run check:schema` runs it, and fails if a file was out of date.
 */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { CQL_TABLES } from '../src/storage/cassandra/cql/schema.ts';
import { createTable, type TableDefinition } from '../src/storage/create-table.ts';
import {
  APPLICATION_ID,
  INDEXES_AND_TRIGGERS,
  PAGE_BYTES,
  SCHEMA,
  SQL_TABLES,
} from '../src/storage/sqlite/file-format.ts';

const THREE_TABLES = `Three tables are the queue. The others support them.
  task        the task table: tasks by topic, priority and auto-increment id
  checkpoint  the checkpoint table: the scan cursor and the completion cursor of each topic and priority
  message     the full-message table: one row for each message id`;
const GENERATED = `Times are milliseconds since 1970. Ebbmark creates these tables itself.
schema/write.ts generates this file from src/storage/tables.ts.`;

const CASSANDRA_HEAD = `Ebbmark on Cassandra: a priority queue for many topics in a wide-column layout, in the style of TableStore.

The first part of each primary key selects a partition, and the rest sorts the rows in it. A topic is only a key value, so an unused topic costs nothing. The next tasks of a topic are one range read from its scan cursor.

${THREE_TABLES}

Conditional-update preemption: a worker wins a task only by a conditional update, so no two workers win the same one. One server owns each topic, and one conditional update carries all claims of its commit. See the table journal, at the end.

Payloads, results and progress are JSON text, or "=" and base64 for bytes. A row with version 0 marks a deletion.
${GENERATED}`;

const SQLITE_HEAD = `Ebbmark on SQLite: the wide-column layout of cassandra.cql in one file.

Each primary key begins with the topic, and the rest sorts the topic's rows. A topic is only a key value, so an unused topic costs nothing. The next tasks of a topic are one range read from its scan cursor.

${THREE_TABLES}

Conditional-update preemption: a worker wins a task only by a conditional update, so no two workers win the same one. Each update has the form UPDATE task SET … WHERE … AND version = ?, and one transaction carries all claims of a commit. A commit that updates many logs goes through the table journal, and its versions are checked when its rows reach their tables. Meanwhile the lock on the file keeps other writers out.

${GENERATED}`;

/** Wraps text into comment lines. */
const comment = (text: string): string =>
  text
    .split('\n')
    .flatMap((line) => line.match(/.{1,116}(?: |$)/g) ?? [''])
    .map((line) => `-- ${line}`.trimEnd())
    .join('\n');

const explained = (target: string, table: TableDefinition): string =>
  `${comment(table.about)}\n${createTable(target, table, true)};`;

const files = {
  'cassandra.cql': [
    comment(CASSANDRA_HEAD),
    ...CQL_TABLES.map((table) => explained(`IF NOT EXISTS ebbmark.${table.name}`, table)),
  ],
  'sqlite.sql': [
    comment(SQLITE_HEAD),
    `PRAGMA page_size = ${PAGE_BYTES};\nPRAGMA auto_vacuum = INCREMENTAL;`,
    ...SQL_TABLES.map((table) => explained(table.name, table)),
    ...INDEXES_AND_TRIGGERS.map(([about, statement]) => `${comment(about)}\n${statement};`),
    `${comment('Marks the file as an Ebbmark store.')}\nPRAGMA application_id = ${APPLICATION_ID};\nPRAGMA user_version = ${SCHEMA};`,
  ],
};
for (const [name, paragraphs] of Object.entries(files)) {
  const path = join(import.meta.dirname, name);
  const text = `${paragraphs.join('\n\n')}\n`;
  if (existsSync(path) && readFileSync(path, 'utf8') === text) continue;
  writeFileSync(path, text);
  console.error(`schema/${name} was out of date and has been updated. Commit it too.`);
  process.exitCode = 1;
}
