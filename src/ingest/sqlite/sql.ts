/** The tables and statements of the SQLite sink. */
import type { SqliteDatabase } from '../../transaction/sqlite.ts';

export const TABLES = /* sql */ `
  CREATE TABLE IF NOT EXISTS ebbmark_pipelines (
    name TEXT NOT NULL PRIMARY KEY,
    forgotten_to INTEGER NOT NULL DEFAULT 0 -- the latest end of a forgotten input
  ) STRICT, WITHOUT ROWID;
  CREATE TABLE IF NOT EXISTS ebbmark_inputs (
    pipeline TEXT NOT NULL,
    id TEXT NOT NULL,       -- SHA-256 of the input's identity
    name TEXT NOT NULL,
    state TEXT NOT NULL,    -- reading, waiting, done, dead
    owner TEXT NOT NULL,    -- the token of the last worker
    position TEXT,          -- records are stored up to this position. Null: none
    records INTEGER NOT NULL,
    error TEXT,
    failing_since INTEGER,  -- the first failure at this position, if the input went back to the queue
    input TEXT,             -- the input as JSON. Null: it is done
    opened_at INTEGER NOT NULL,
    updated_at INTEGER NOT NULL,
    PRIMARY KEY (pipeline, id)
  ) STRICT; -- With row ids. Without them, each row would change a page of its own, because the keys are random.
  CREATE TABLE IF NOT EXISTS ebbmark_rejects (
    pipeline TEXT NOT NULL,
    input_id TEXT NOT NULL,
    name TEXT NOT NULL,
    position TEXT NOT NULL, -- the position after the record
    error TEXT NOT NULL,
    data BLOB NOT NULL,     -- the bytes of the record
    rejected_at INTEGER NOT NULL
  ) STRICT;
  CREATE INDEX IF NOT EXISTS ebbmark_rejects_name ON ebbmark_rejects (pipeline, name, input_id);
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_name ON ebbmark_inputs (pipeline, name) WHERE state <> 'done';
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_done ON ebbmark_inputs (pipeline, updated_at) WHERE state = 'done';
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_open ON ebbmark_inputs (pipeline, state, id) WHERE state <> 'done';`;

export type Statements = ReturnType<typeof statementsOf>;

const COLUMNS = 'id, name, state, position, records, error, input, opened_at AS openedAt, updated_at AS updatedAt';

export function statementsOf(database: SqliteDatabase) {
  const sql = (text: string) => {
    const statement = database.prepare(text);
    // Reads integers as numbers, even if the user's connection returns bigints by default.
    statement.safeIntegers?.(false);
    return statement;
  };
  return {
    register: sql('INSERT INTO ebbmark_pipelines (name) VALUES (?) ON CONFLICT DO NOTHING'),
    forgottenTo: sql('SELECT forgotten_to AS forgottenTo FROM ebbmark_pipelines WHERE name = ?'),
    forgetTo: sql('UPDATE ebbmark_pipelines SET forgotten_to = max(forgotten_to, ?) WHERE name = ?'),
    get: sql(`SELECT state, owner, position, failing_since AS failingSince, updated_at AS updatedAt
      FROM ebbmark_inputs WHERE pipeline = ? AND id = ?`),
    take: sql(`UPDATE ebbmark_inputs SET state = 'reading', owner = ?, error = NULL, updated_at = ?
      WHERE pipeline = ? AND id = ?`),
    renew: sql('UPDATE ebbmark_inputs SET updated_at = ? WHERE pipeline = ? AND id = ?'),
    insert: sql(`INSERT INTO ebbmark_inputs
        (pipeline, id, name, state, owner, position, records, error, failing_since, input, opened_at, updated_at)
      VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING`),
    move: sql(`UPDATE ebbmark_inputs
      SET state = ?, position = ?, records = records + ?, error = ?, failing_since = ?, input = ?, updated_at = ?
      WHERE pipeline = ? AND id = ? AND owner = ? AND position IS ? AND state = 'reading'`),
    countDone: sql(`SELECT count(*) AS n FROM ebbmark_inputs WHERE pipeline = ? AND state = 'done'`),
    lastOfOldest: sql(`SELECT max(updated_at) AS at FROM (SELECT updated_at FROM ebbmark_inputs
      WHERE pipeline = ? AND state = 'done' AND updated_at <= ? ORDER BY updated_at, id LIMIT ?)`),
    deleteOldest: sql(`DELETE FROM ebbmark_inputs WHERE pipeline = ? AND id IN (
      SELECT id FROM ebbmark_inputs WHERE pipeline = ? AND state = 'done' AND updated_at <= ?
      ORDER BY updated_at, id LIMIT ?)`),
    reject: sql(`INSERT INTO ebbmark_rejects (pipeline, input_id, name, position, error, data, rejected_at)
      VALUES (?, ?, ?, ?, ?, ?, ?)`),
    partlyStored: sql(`SELECT ${COLUMNS} FROM ebbmark_inputs INDEXED BY ebbmark_inputs_name
      WHERE pipeline = ? AND name IN (SELECT value FROM json_each(?)) AND state <> 'done'
        AND (records > 0 OR state = 'dead')
      UNION ALL SELECT ${COLUMNS} FROM ebbmark_inputs WHERE pipeline = ? AND +state = 'done' AND records > 0 AND id IN (
        SELECT input_id FROM ebbmark_rejects WHERE pipeline = ? AND name IN (SELECT value FROM json_each(?)))
      LIMIT 1000`),
    list: sql(`SELECT ${COLUMNS} FROM ebbmark_inputs WHERE pipeline = ? AND id > ? ORDER BY id LIMIT ?`),
    listOf: sql(`SELECT ${COLUMNS} FROM ebbmark_inputs
      WHERE pipeline = ? AND id > ? AND state = ? ORDER BY id LIMIT ?`),
  };
}
