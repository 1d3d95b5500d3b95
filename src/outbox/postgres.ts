import { Postgres, type PostgresClient, type PostgresPool, type Result } from '../transaction/postgres.ts';
import { type OutboxDatabase, WAITING_BYTES, type Waiting } from './database.ts';

/** The time-out of the statements for the relay, for pruning, and for the checks in `prepare`. */
const STATEMENT_MS = 10_000;
const PREPARE_MS = 60_000;

/**
 * An SQL expression that strips two escapes from a task's JSON: NUL and half a surrogate pair. PostgreSQL's JSON parser
 * refuses both. The regex's first group preserves escaped backslashes and whole pairs. Only the extraction of the topic
 * uses the result; the task is stored unchanged.
 */
const PARSEABLE = String.raw`regexp_replace(task, '(\\\\|\\ud[89ab]..\\ud[c-f]..)|\\u(?:0000|d[89a-f]..)', '\1', 'gi')`;

/**
 * The schema. Outbox rows are short-lived, so autovacuum runs after a fixed number of dead rows, not a fraction of the
 * table.
 */
const TABLES = /* sql */ `
  CREATE TABLE IF NOT EXISTS ebbmark_outbox (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    key uuid NOT NULL DEFAULT gen_random_uuid(),
    topic text NOT NULL,
    task text NOT NULL,
    error text
  ) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 10000);
  CREATE TABLE IF NOT EXISTS ebbmark_done (
    task text PRIMARY KEY,
    result text NOT NULL,
    ended_at timestamptz NOT NULL DEFAULT now()
  );
  CREATE INDEX IF NOT EXISTS ebbmark_done_ended ON ebbmark_done (ended_at);
  CREATE TABLE IF NOT EXISTS ebbmark_relay (
    id integer PRIMARY KEY DEFAULT 1 CHECK (id = 1),
    name text NOT NULL,
    until timestamptz NOT NULL
  );
  CREATE OR REPLACE FUNCTION ebbmark_publish(task text) RETURNS void LANGUAGE sql SET search_path FROM CURRENT AS
    $$ INSERT INTO ebbmark_outbox (topic, task) VALUES (${PARSEABLE}::json ->> 'topic', task) $$;
  COMMENT ON TABLE ebbmark_outbox IS 'tasks on their way to Ebbmark';
  COMMENT ON COLUMN ebbmark_outbox.error IS 'why the queue refuses the task; set it to null to try again';
  COMMENT ON TABLE ebbmark_done IS 'results of tasks whose effects are committed';`;

/** An advisory lock for creating the tables, because concurrent CREATE TABLE statements can fail. */
const LOCK_TABLES = 'SELECT pg_advisory_xact_lock(4914190332)';

const SQL = {
  isPrepared: `SELECT num_nulls(to_regproc('ebbmark_publish'), to_regclass('ebbmark_outbox'),
    to_regclass('ebbmark_done'), to_regclass('ebbmark_relay')) = 0 AS yes`,
  schema: `SELECT pronamespace::regnamespace::text || '.' AS schema FROM pg_proc WHERE oid = to_regproc('ebbmark_publish')`,
  add: (schema: string) => `SELECT ${schema}ebbmark_publish($1)`,
  lead: `INSERT INTO ebbmark_relay AS r (name, until) VALUES ($1, clock_timestamp() + $2 * interval '1 ms')
    ON CONFLICT (id) DO UPDATE SET name = excluded.name, until = excluded.until
    WHERE r.name = $1 OR r.until <= clock_timestamp()`,
  waiting: `SELECT id::text, key::text, topic, task FROM (
      SELECT *, sum(octet_length(task)) OVER (ORDER BY id) - octet_length(task) AS bytes_before FROM (
        SELECT * FROM ebbmark_outbox WHERE error IS NULL AND topic <> ALL ($2::text[]) ORDER BY id LIMIT $1) oldest
    ) sized WHERE bytes_before < ${WAITING_BYTES} ORDER BY sized.id`,
  remove: 'DELETE FROM ebbmark_outbox WHERE id = ANY ($1::bigint[])',
  markRejected: 'UPDATE ebbmark_outbox SET error = $2 WHERE id = $1::bigint',
  begin: `INSERT INTO ebbmark_done (task, result) VALUES ($1, '') ON CONFLICT DO NOTHING`,
  end: (schema: string) => `UPDATE ${schema}ebbmark_done SET result = $2 WHERE task = $1`,
  result: 'SELECT result FROM ebbmark_done WHERE task = $1',
  prune: `DELETE FROM ebbmark_done WHERE task = ANY (ARRAY(
    SELECT task FROM ebbmark_done WHERE ended_at < now() - $1 * interval '1 ms' LIMIT $2 FOR UPDATE SKIP LOCKED))`,
};

/** The outbox in a PostgreSQL database, through a pool of `pg`. */
export function postgres<C extends PostgresClient>(pool: PostgresPool<C>): OutboxDatabase<C, Promise<void>> {
  return new PostgresOutbox(pool);
}

class PostgresOutbox<C extends PostgresClient> implements OutboxDatabase<C, Promise<void>> {
  readonly #postgres: Postgres<C>;
  /**
   * The schema of the outbox tables, such as `public.`. SQL in a user's transaction names it explicitly, because the
   * user may change the `search_path`.
   */
  #schema = '';

  constructor(pool: PostgresPool<C>) {
    this.#postgres = new Postgres(pool);
  }

  async prepare(): Promise<void> {
    await this.#postgres.prepare(STATEMENT_MS);
    // Skips the DDL if the tables exist, so that a role without the right to create tables works.
    const { rows } = await this.#query<{ readonly yes: boolean }>(SQL.isPrepared);
    if (!rows[0]!.yes) {
      await this.#postgres.transaction(PREPARE_MS, async (client) => {
        await client.query(LOCK_TABLES);
        await client.query(TABLES);
      });
    }
    this.#schema = (await this.#query<{ readonly schema: string }>(SQL.schema)).rows[0]!.schema;
  }

  async add(transaction: C, task: string): Promise<void> {
    await transaction.query(SQL.add(this.#schema), [task]);
  }

  async lead(relay: string, leadMs: number): Promise<boolean> {
    return (await this.#query(SQL.lead, relay, leadMs)).rowCount === 1;
  }

  async waiting(limit: number, except: readonly string[]): Promise<readonly Waiting[]> {
    return (await this.#query<Waiting>(SQL.waiting, limit, except)).rows;
  }

  async remove(ids: readonly string[]): Promise<void> {
    await this.#query(SQL.remove, ids);
  }

  async markRejected(id: string, error: string): Promise<void> {
    await this.#query(SQL.markRejected, id, error.replaceAll('\0', '\ufffd'));
  }

  /**
   * Runs `work` unless the task has a stored result. If another worker is running the same task, the INSERT
   * (`SQL.begin`) waits until that worker's transaction has ended.
   */
  once(task: string, timeoutMs: number, work: (transaction: C) => Promise<string>): Promise<string> {
    return this.#postgres.transaction(timeoutMs, async (client, lend) => {
      const { rowCount } = (await client.query(SQL.begin, [task])) as Result<never>;
      if (rowCount === 0) return (await client.query(SQL.result, [task])).rows[0].result as string;
      const result = await lend(work);
      await client.query(SQL.end(this.#schema), [task, result]);
      return result;
    });
  }

  async prune(keepMs: number, limit: number): Promise<number> {
    return (await this.#query(SQL.prune, keepMs, limit)).rowCount ?? 0;
  }

  #query<R = never>(text: string, ...values: readonly unknown[]): Promise<Result<R>> {
    return this.#postgres.query(STATEMENT_MS, text, values);
  }
}
