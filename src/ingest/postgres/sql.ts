/** The tables and statements of the PostgreSQL sink. */

/** The schema. Ids use `COLLATE "C"`, because comparing bytes is fast and gives the same order on every server. */
export const TABLES = /* sql */ `
  CREATE TABLE IF NOT EXISTS ebbmark_pipelines (
    name text PRIMARY KEY,
    forgotten_to timestamptz NOT NULL DEFAULT 'epoch'
  );
  CREATE TABLE IF NOT EXISTS ebbmark_inputs (
    pipeline text NOT NULL,
    id text COLLATE "C" NOT NULL,
    name text NOT NULL,
    state text NOT NULL,
    owner text NOT NULL,
    position text,
    records bigint NOT NULL,
    error text,
    failing_since timestamptz,
    input text,
    opened_at timestamptz NOT NULL,
    updated_at timestamptz NOT NULL,
    PRIMARY KEY (pipeline, id)
  );
  CREATE TABLE IF NOT EXISTS ebbmark_rejects (
    pipeline text NOT NULL,
    input_id text COLLATE "C" NOT NULL,
    name text NOT NULL,
    position text NOT NULL,
    error text NOT NULL,
    data bytea NOT NULL,
    rejected_at timestamptz NOT NULL DEFAULT clock_timestamp()
  );
  COMMENT ON COLUMN ebbmark_rejects.position IS 'the position after the record';
  COMMENT ON COLUMN ebbmark_rejects.data IS 'the bytes of the record';
  COMMENT ON COLUMN ebbmark_pipelines.forgotten_to IS 'the latest end of a forgotten input';
  COMMENT ON COLUMN ebbmark_inputs.id IS 'SHA-256 of the input''s identity';
  COMMENT ON COLUMN ebbmark_inputs.state IS 'reading, waiting, done, dead';
  COMMENT ON COLUMN ebbmark_inputs.owner IS 'the token of the last worker';
  COMMENT ON COLUMN ebbmark_inputs.position IS 'records are stored up to this position. Null: none';
  COMMENT ON COLUMN ebbmark_inputs.failing_since IS 'the first failure at this position, if the input went back to the queue';
  COMMENT ON COLUMN ebbmark_inputs.input IS 'the input as JSON. Null: it is done';
  -- A B-tree cannot hold a long name, and a hash index is slow with many equal ones.
  CREATE INDEX IF NOT EXISTS ebbmark_rejects_name ON ebbmark_rejects (left(name, 500));
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_done ON ebbmark_inputs (pipeline, updated_at) WHERE state = 'done';
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_name ON ebbmark_inputs USING hash (name) WHERE state <> 'done';
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_open ON ebbmark_inputs (pipeline, state, id) WHERE state <> 'done';`;

/**
 * An advisory lock for creating the tables, because concurrent CREATE TABLE statements can fail. The key is arbitrary.
 */
export const LOCK_TABLES = 'SELECT pg_advisory_xact_lock(4914190331)';

/**
 * The condition for taking over an input: it has no owner, the caller ($2) owns it already, or its owner has sent no
 * heartbeat for $5 ms. If $4 is true, dead inputs match too.
 */
const MAY_TAKE = `(state = 'waiting' OR (state = 'dead' AND $4)
  OR (state = 'reading' AND (owner = $2 OR updated_at <= clock_timestamp() - $5 * interval '1 ms')))`;

const epochMs = (time: string): string => `(extract(epoch FROM ${time})::float8 * 1000)`;

const FAILING_SINCE = `clock_timestamp() - m.failing_ms * interval '1 ms'`;

const COLUMNS = `id, name, state, position, records::float8 AS records, error, input,
  floor(extract(epoch FROM opened_at) * 1000)::float8 AS "openedAt",
  floor(extract(epoch FROM updated_at) * 1000)::float8 AS "updatedAt"`;

export const SQL = {
  register: 'INSERT INTO ebbmark_pipelines (name) VALUES ($1) ON CONFLICT DO NOTHING',
  /** Reads the state of inputs and the database time. It returns no row only if the pipeline is not registered. */
  lookUp: `SELECT ${epochMs('clock_timestamp()')} AS at, i.id, i.state, i.owner,
      ${epochMs('i.updated_at')} - ${epochMs('clock_timestamp()')} + $3 AS "staleInMs"
    FROM ebbmark_pipelines p LEFT JOIN ebbmark_inputs i ON i.pipeline = p.name AND i.id = ANY ($2)
    WHERE p.name = $1`,
  /** Takes ownership of inputs. It locks their rows in key order, to prevent deadlocks between workers. */
  take: `UPDATE ebbmark_inputs i SET state = 'reading', owner = $2, error = NULL, updated_at = clock_timestamp()
    FROM (SELECT id, state FROM ebbmark_inputs
      WHERE pipeline = $1 AND id = ANY ($3) AND ${MAY_TAKE} ORDER BY id FOR UPDATE) l
    WHERE i.pipeline = $1 AND i.id = l.id
    RETURNING i.id, i.position, ${epochMs('clock_timestamp() - i.failing_since')} AS "failingMs",
      l.state = 'dead' AS "wasDead"`,
  renew: `UPDATE ebbmark_inputs SET updated_at = clock_timestamp() WHERE pipeline = $1 AND id = ANY (ARRAY(
    SELECT id FROM ebbmark_inputs WHERE pipeline = $1 AND id = ANY ($2) AND state = 'done' FOR UPDATE SKIP LOCKED))`,
  insert: `INSERT INTO ebbmark_inputs
      (pipeline, id, name, state, owner, position, records, error, input, failing_since, opened_at, updated_at)
    SELECT $1, m.id, m.name, m.state, $2, m.position, m.records, m.error, m.input, ${FAILING_SINCE},
      clock_timestamp(), clock_timestamp()
    FROM unnest($3::text[], $4::text[], $5::text[], $6::text[], $7::bigint[], $8::text[], $9::text[], $10::float8[],
      $11::float8[]) AS m (id, name, state, position, records, error, input, failing_ms, since)
    WHERE m.since > (SELECT ${epochMs('forgotten_to')} FROM ebbmark_pipelines WHERE name = $1) + $12
    ON CONFLICT DO NOTHING RETURNING id`,
  move: `WITH m AS (
      SELECT * FROM unnest($3::text[], $4::text[], $5::text[], $6::text[], $7::bigint[], $8::text[], $9::text[],
        $10::float8[]) AS m (id, was, state, position, records, error, input, failing_ms)
    ), l AS (
      SELECT i.id FROM ebbmark_inputs i JOIN m ON m.id = i.id
      WHERE i.pipeline = $1 AND i.owner = $2 AND i.state = 'reading' AND i.position IS NOT DISTINCT FROM m.was
      ORDER BY i.id FOR UPDATE OF i
    )
    UPDATE ebbmark_inputs i SET state = m.state, position = m.position, records = i.records + m.records,
      error = m.error, input = m.input, failing_since = ${FAILING_SINCE}, updated_at = clock_timestamp()
    FROM m JOIN l ON l.id = m.id WHERE i.pipeline = $1 AND i.id = m.id RETURNING i.id`,
  forgottenTo: `SELECT ${epochMs('forgotten_to')} AS at FROM ebbmark_pipelines WHERE name = $1`,
  forgetTo: 'UPDATE ebbmark_pipelines SET forgotten_to = greatest(forgotten_to, $2) WHERE name = $1',
  countDone: `SELECT count(*)::float8 AS n FROM ebbmark_inputs WHERE pipeline = $1 AND state = 'done'`,
  /**
   * Deletes the oldest finished inputs. ARRAY makes PostgreSQL run the subquery only once. In a join, the subquery
   * could run again and find other rows.
   */
  deleteOldest: `WITH deleted AS (
      DELETE FROM ebbmark_inputs WHERE pipeline = $1 AND id = ANY (ARRAY(
        SELECT id FROM ebbmark_inputs WHERE pipeline = $1 AND state = 'done'
          AND updated_at <= clock_timestamp() - $2 * interval '1 ms'
        ORDER BY updated_at LIMIT $3 FOR UPDATE SKIP LOCKED)) RETURNING updated_at)
    SELECT count(*)::float8 AS n, max(updated_at) AS last FROM deleted`,
  list: `SELECT ${COLUMNS} FROM ebbmark_inputs
    WHERE pipeline = $1 AND id > $2 AND ($3::text IS NULL OR state = $3) ORDER BY id LIMIT $4`,
  partlyStored: `SELECT ${COLUMNS} FROM ebbmark_inputs
    WHERE pipeline = $1 AND name = ANY ($2) AND state <> 'done' AND (records > 0 OR state = 'dead')
    UNION ALL SELECT ${COLUMNS} FROM ebbmark_inputs WHERE pipeline = $1 AND state = 'done' AND records > 0
      AND id = ANY (ARRAY(SELECT DISTINCT input_id FROM ebbmark_rejects WHERE pipeline = $1 AND left(name, 500) = ANY (
        ARRAY(SELECT left(name, 500) FROM unnest($2::text[]) name)) AND name = ANY ($2)))
    LIMIT 1000`,
  reject: `INSERT INTO ebbmark_rejects (pipeline, input_id, name, position, error, data)
    SELECT $1, $2, $3, * FROM unnest($4::text[], $5::text[], $6::bytea[])`,
};
