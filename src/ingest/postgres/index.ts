/** `ebbmark/ingest/postgres` stores records and positions in the user's PostgreSQL database. */
import type { Pool, PoolClient, QueryResultRow } from 'pg';
import {
  type Input,
  type InputInfo,
  type InputState,
  type Keep,
  type ListInputs,
  type Move,
  type Opened,
  type Owner,
  type SinkPort,
  type Standing,
  WriteError,
  type WriteMoves,
} from '../ports.ts';

/** The schema. Ids use `COLLATE "C"`, because comparing bytes is fast and gives the same order on every server. */
const TABLES = /* sql */ `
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
    input text,
    opened_at timestamptz NOT NULL,
    updated_at timestamptz NOT NULL,
    PRIMARY KEY (pipeline, id)
  );
  COMMENT ON COLUMN ebbmark_pipelines.forgotten_to IS 'the latest end of a forgotten input';
  COMMENT ON COLUMN ebbmark_inputs.id IS 'SHA-256 of the input''s identity';
  COMMENT ON COLUMN ebbmark_inputs.state IS 'reading, waiting, done, dead';
  COMMENT ON COLUMN ebbmark_inputs.owner IS 'the token of the last worker';
  COMMENT ON COLUMN ebbmark_inputs.position IS 'records are stored up to this position. Null: none';
  COMMENT ON COLUMN ebbmark_inputs.input IS 'the input as JSON. Null: it is done';
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_done ON ebbmark_inputs (pipeline, updated_at) WHERE state = 'done';
  CREATE INDEX IF NOT EXISTS ebbmark_inputs_open ON ebbmark_inputs (pipeline, state, id) WHERE state <> 'done';`;

/** An advisory lock for creating the tables, because concurrent CREATE TABLE statements can fail. The key is arbitrary. */
const LOCK_TABLES = 'SELECT pg_advisory_xact_lock(4914190331)';

/**
 * The condition for taking over an input: it has no owner, or its owner is the caller or is stale. $4 allows dead inputs too.
 */
const MAY_TAKE = `(state = 'waiting' OR (state = 'dead' AND $4)
  OR (state = 'reading' AND (owner = $2 OR updated_at <= clock_timestamp() - $5 * interval '1 ms')))`;

const epochMs = (time: string): string => `(extract(epoch FROM ${time})::float8 * 1000)`;

const SQL = {
  register: 'INSERT INTO ebbmark_pipelines (name) VALUES ($1) ON CONFLICT DO NOTHING',
  /** Reads the state of inputs and the database time. It returns no row only if the pipeline is not registered. */
  lookUp: `SELECT ${epochMs('clock_timestamp()')} AS at, i.id, i.state, i.owner,
      ${epochMs('i.updated_at')} - ${epochMs('clock_timestamp()')} + $3 AS "staleInMs"
    FROM ebbmark_pipelines p LEFT JOIN ebbmark_inputs i ON i.pipeline = p.name AND i.id = ANY ($2)
    WHERE p.name = $1`,
  /** Takes ownership of inputs. It locks their rows in key order, to prevent deadlocks between workers. */
  take: `UPDATE ebbmark_inputs i SET state = 'reading', owner = $2, error = NULL, updated_at = clock_timestamp()
    FROM (SELECT id FROM ebbmark_inputs WHERE pipeline = $1 AND id = ANY ($3) AND ${MAY_TAKE} ORDER BY id FOR UPDATE) l
    WHERE i.pipeline = $1 AND i.id = l.id RETURNING i.id, i.position`,
  insert: `INSERT INTO ebbmark_inputs
      (pipeline, id, name, state, owner, position, records, error, input, opened_at, updated_at)
    SELECT $1, m.id, m.name, m.state, $2, m.position, m.records, m.error, m.input, clock_timestamp(), clock_timestamp()
    FROM unnest($3::text[], $4::text[], $5::text[], $6::text[], $7::bigint[], $8::text[], $9::text[], $10::float8[])
      AS m (id, name, state, position, records, error, input, since)
    WHERE m.since > (SELECT ${epochMs('forgotten_to')} FROM ebbmark_pipelines WHERE name = $1) + $11
    ON CONFLICT DO NOTHING RETURNING id`,
  move: `WITH m AS (
      SELECT * FROM unnest($3::text[], $4::text[], $5::text[], $6::text[], $7::bigint[], $8::text[], $9::text[])
        AS m (id, was, state, position, records, error, input)
    ), l AS (
      SELECT i.id FROM ebbmark_inputs i JOIN m ON m.id = i.id
      WHERE i.pipeline = $1 AND i.owner = $2 AND i.state = 'reading' AND i.position IS NOT DISTINCT FROM m.was
      ORDER BY i.id FOR UPDATE OF i
    )
    UPDATE ebbmark_inputs i SET state = m.state, position = m.position, records = i.records + m.records,
      error = m.error, input = m.input, updated_at = clock_timestamp()
    FROM m JOIN l ON l.id = m.id WHERE i.pipeline = $1 AND i.id = m.id RETURNING i.id`,
  forgottenTo: `SELECT ${epochMs('forgotten_to')} AS at FROM ebbmark_pipelines WHERE name = $1`,
  forgetTo: 'UPDATE ebbmark_pipelines SET forgotten_to = greatest(forgotten_to, $2) WHERE name = $1',
  countDone: `SELECT count(*)::float8 AS n FROM ebbmark_inputs WHERE pipeline = $1 AND state = 'done'`,
  /**
   * Deletes the oldest finished inputs. ARRAY makes PostgreSQL run the subquery only once. In a join, the subquery could run
   * again and find other rows.
   */
  deleteOldest: `WITH deleted AS (
      DELETE FROM ebbmark_inputs WHERE pipeline = $1 AND id = ANY (ARRAY(
        SELECT id FROM ebbmark_inputs WHERE pipeline = $1 AND state = 'done'
          AND updated_at <= clock_timestamp() - $2 * interval '1 ms'
        ORDER BY updated_at LIMIT $3 FOR UPDATE SKIP LOCKED)) RETURNING updated_at)
    SELECT count(*)::float8 AS n, max(updated_at) AS last FROM deleted`,
  list: `SELECT id, name, state, position, records::float8 AS records, error, input,
      floor(extract(epoch FROM opened_at) * 1000)::float8 AS "openedAt",
      floor(extract(epoch FROM updated_at) * 1000)::float8 AS "updatedAt"
    FROM ebbmark_inputs WHERE pipeline = $1 AND id > $2 AND ($3::text IS NULL OR state = $3) ORDER BY id LIMIT $4`,
};

/**
 * Stores records in a PostgreSQL database, through a pool of `pg`. `write` gets a client with an open transaction (READ
 * COMMITTED). The rows of the inputs are locked meanwhile, so `write` should not do slow work besides its statements.
 */
export function postgres(pool: Pool): SinkPort<PoolClient> {
  return new PostgresSink(pool);
}

class PostgresSink implements SinkPort<PoolClient> {
  readonly #pool: Pool;

  constructor(pool: Pool) {
    this.#pool = pool;
    // Without a listener, a broken idle connection would end the process. The pool replaces it by itself.
    if (pool.listenerCount('error') === 0) pool.on('error', () => {});
  }

  async prepare(pipeline: string): Promise<void> {
    const there = await this.#query(`SELECT 1 WHERE to_regclass('ebbmark_inputs_open') IS NOT NULL`, []);
    // Skips the DDL if the tables exist, so that a role without the right to create tables works.
    if (there.length === 0) {
      await this.#transaction(CALL_MS, async (client) => {
        await client.query(LOCK_TABLES);
        await client.query(TABLES);
      });
    }
    await this.#query(SQL.register, [pipeline]);
  }

  async open(owner: Owner, keys: readonly string[], revive: boolean): Promise<Opened> {
    const { pipeline, token } = owner;
    const staleMs = 2 * owner.commitTimeoutMs;
    const rows = await this.#query<LookupRow>(SQL.lookUp, [pipeline, keys, staleMs]);
    const at = rows[0]?.at;
    if (at === undefined) throw new Error(`the table ebbmark_pipelines has no row for ${JSON.stringify(pipeline)}`);
    const standings = new Map<string, Standing>(keys.map((key) => [key, { is: 'new' }]));
    const toTake: string[] = [];
    for (const { id, state, owner: by, staleInMs } of rows) {
      if (id === null) continue;
      if (state === 'done' || (state === 'dead' && !revive)) standings.set(id, { is: state });
      else {
        standings.set(id, { is: 'taken', staleInMs: Math.max(1, staleInMs) });
        if (state !== 'reading' || by === token || staleInMs <= 0) toTake.push(id);
      }
    }
    if (toTake.length > 0) {
      const values = [pipeline, token, toTake, revive, staleMs];
      const taken = await this.#query<{ readonly id: string; readonly position: string | null }>(SQL.take, values);
      for (const { id, position } of taken) standings.set(id, { is: 'mine', position });
    }
    return { at, standings };
  }

  commit(owner: Owner, moves: readonly Move[], write: WriteMoves<PoolClient>): Promise<ReadonlySet<string>> {
    return this.#transaction(owner.commitTimeoutMs, async (client) => {
      const passed = await guard(client, owner, moves);
      if (passed.size > 0) await classifyErrors(async () => write(client, passed));
      return passed;
    });
  }

  prune(pipeline: string, { keepMs, keepInputs, leastMs }: Keep, limit: number): Promise<number> {
    return this.#transaction(CALL_MS, async (client) => {
      const remove = async (olderMs: number, max: number): Promise<number> => {
        if (max <= 0) return 0;
        const { rows } = await client.query(SQL.deleteOldest, [pipeline, olderMs, max]);
        if (rows[0].last !== null) await client.query(SQL.forgetTo, [pipeline, rows[0].last]);
        return rows[0].n;
      };
      const aged = await remove(keepMs, limit);
      const left = Number.isFinite(keepInputs) ? (await client.query(SQL.countDone, [pipeline])).rows[0].n : 0;
      return aged + (await remove(leastMs, Math.min(left - keepInputs, limit - aged)));
    });
  }

  async list(pipeline: string, { state, after, limit }: ListInputs): Promise<readonly InputInfo[]> {
    const rows = await this.#query<InputInfo & { readonly input: string | null }>(SQL.list, [
      pipeline,
      after ?? '',
      state ?? null,
      limit,
    ]);
    return rows.map((row) => ({ ...row, input: row.input === null ? null : (JSON.parse(row.input) as Input) }));
  }

  async #query<R extends QueryResultRow>(text: string, values: readonly unknown[]): Promise<readonly R[]> {
    // pg accepts `query_timeout` for a single query, but its types do not know that.
    const query = { text, values: [...values], query_timeout: CALL_MS };
    return (await this.#pool.query<R>(query)).rows;
  }

  /**
   * Runs a transaction. PostgreSQL cancels a statement after `timeoutMs`, and closes a connection that is idle for this
   * time. If the server does not answer at all, the call fails a little later.
   */
  async #transaction<R>(timeoutMs: number, work: (client: PoolClient) => Promise<R>): Promise<R> {
    const client = await this.#pool.connect();
    let broken: Error | null = null;
    // A connection can break while no query is running. Without a listener, that would end the process.
    const onError = (error: Error): void => {
      broken ??= error;
    };
    client.on('error', onError);
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<never>((_, reject) => {
      const error = new Error(`PostgreSQL did not answer within ${1.5 * timeoutMs} ms`);
      timer = setTimeout(() => reject(error), 1.5 * timeoutMs);
    });
    const run = async (): Promise<R> => {
      await client.query(begin(timeoutMs));
      const answer = await work(client);
      const { command } = await classifyErrors(() => client.query('COMMIT'));
      // PostgreSQL answers ROLLBACK if a statement failed, and `write` ignored the error. Then nothing is stored.
      if (command !== 'COMMIT') throw new WriteError(new Error('a statement failed, and write ignored its error'));
      return answer;
    };
    let isHealthy = true;
    try {
      return await Promise.race([run(), late]);
    } catch (error) {
      isHealthy = await Promise.race([client.query('ROLLBACK'), late]).then(
        () => true,
        () => false,
      );
      if (broken === null) throw error;
      throw codeOf(broken) === IDLE_TOO_LONG ? new WriteError(broken) : broken;
    } finally {
      clearTimeout(timer);
      client.release(!isHealthy);
      client.off('error', onError);
    }
  }
}

interface LookupRow {
  readonly at: number;
  /** The key of the input. Null if none of the inputs is in the database. */
  readonly id: string | null;
  readonly state: InputState;
  readonly owner: string;
  readonly staleInMs: number;
}

/** The time-out of all calls except commits. */
const CALL_MS = 60_000;

/**
 * Begins a transaction, in one round trip. It overrides `synchronous_commit = off`, with which a crash could lose a
 * commit whose messages are already acknowledged.
 */
const begin = (timeoutMs: number): string => `
  BEGIN ISOLATION LEVEL READ COMMITTED;
  SET LOCAL statement_timeout = ${timeoutMs};
  SET LOCAL idle_in_transaction_session_timeout = ${timeoutMs};
  SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'`;

/** Advances the position of each input that is unchanged since the worker read it. Returns the keys of those inputs. */
async function guard(
  client: PoolClient,
  { pipeline, token, commitTimeoutMs }: Owner,
  moves: readonly Move[],
): Promise<ReadonlySet<string>> {
  // Sorts by key, to prevent deadlocks between workers that insert the same rows.
  const sorted = [...moves].sort((a, b) => (a.key < b.key ? -1 : 1));
  const passed = new Set<string>();
  const change = async (text: string, of: readonly Move[], second: readonly unknown[], ...more: readonly unknown[]) => {
    if (of.length === 0) return;
    const { rows } = await client.query<{ readonly id: string }>(text, [
      pipeline,
      token,
      of.map((move) => move.key),
      second,
      of.map((move) => move.state),
      of.map((move) => move.to),
      of.map((move) => move.records),
      of.map((move) => clean(move.error)),
      of.map((move) => (move.state === 'done' ? null : JSON.stringify(move.input))),
      ...more,
    ]);
    for (const { id } of rows) passed.add(id);
  };
  const known = sorted.filter((move) => move.from.is === 'mine');
  const positions = known.map(({ from }) => (from.is === 'mine' ? from.position : null));
  await change(SQL.move, known, positions);
  const opened = sorted.filter((move) => move.from.is === 'new');
  const names = opened.map((move) => clean(move.input.name));
  const since = opened.map((move) => move.since);
  await change(SQL.insert, opened, names, since, 2 * commitTimeoutMs);
  if (opened.length === 0) return passed;
  // Checks for pruning again: while the insert waited for a lock, another worker may have finished and pruned the input.
  const { rows } = await client.query<{ readonly at: number }>(SQL.forgottenTo, [pipeline]);
  const isSafe = opened.every((move) => !passed.has(move.key) || move.since > rows[0]!.at + 2 * commitTimeoutMs);
  if (!isSafe) throw new Error('inputs were forgotten during the commit');
  return passed;
}

/** Replaces NUL characters, which PostgreSQL cannot store in a text column. */
const clean = (text: string | null): string | null => text?.replaceAll('\0', '\ufffd') ?? null;

/** The SQLSTATE of a transaction that was idle for too long, because `write` waited for something else. */
const IDLE_TOO_LONG = '25P03';
/** SQLSTATEs of transient errors: connection, resources, serialization, deadlocks, locks and shutdown. */
const TRANSIENT_SQLSTATE = /^(?:(?:08|40|53|55|58)[\dA-Z]{3}|57P[\dA-Z]{2})$/;

const codeOf = (error: unknown): string | undefined => (error as { readonly code?: string } | null)?.code;

/**
 * Runs a part of a transaction, and wraps its errors in WriteError. Transient database errors pass through unchanged.
 */
async function classifyErrors<R>(part: () => Promise<R>): Promise<R> {
  try {
    return await part();
  } catch (error) {
    // Matches only known SQLSTATEs, because errors of Node and of libraries have a `code` too.
    // `#transaction` detects a lost connection separately, by the client's `error` event.
    throw error instanceof WriteError || TRANSIENT_SQLSTATE.test(codeOf(error) ?? '') ? error : new WriteError(error);
  }
}
