/** `ebbmark/ingest/postgres` stores records and positions in the user's PostgreSQL database. */
import type { Pool, PoolClient } from 'pg';
import { TimeoutError } from '../../transaction/handle.ts';
import { Postgres } from '../../transaction/postgres.ts';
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
import { codeOf } from '../rejects.ts';
import { LOCK_TABLES, SQL, TABLES } from './sql.ts';

/**
 * Stores records in a PostgreSQL database, through a pool of `pg`. `write` gets a client with an open transaction (READ
 * COMMITTED). The rows of the inputs are locked meanwhile, so `write` should not do slow work besides its statements.
 */
export function postgres(pool: Pool): SinkPort<PoolClient> {
  return new PostgresSink(pool);
}

class PostgresSink implements SinkPort<PoolClient> {
  readonly #postgres: Postgres<PoolClient>;

  constructor(pool: Pool) {
    this.#postgres = new Postgres<PoolClient>(pool, 'READ COMMITTED');
  }

  async prepare(pipeline: string): Promise<void> {
    await this.#postgres.prepare(CALL_MS);
    const there = await this.#query(`SELECT 1 WHERE to_regclass('ebbmark_inputs_open') IS NOT NULL`, []);
    // Skips the DDL if the tables exist, so that a role without the right to create tables works.
    if (there.length === 0) {
      await this.#postgres.transaction(CALL_MS, async (client) => {
        await client.query(LOCK_TABLES);
        await client.query(TABLES);
      });
    }
    await this.#query(SQL.register, [pipeline]);
  }

  async open(owner: Owner, keys: readonly string[], revive: boolean): Promise<Opened> {
    const { pipeline, token } = owner;
    const staleMs = 2 * owner.commitTimeoutMs;
    const timeoutMs = Math.max(staleMs, LOOK_UP_MS);
    const rows = await this.#query<LookupRow>(SQL.lookUp, [pipeline, keys, staleMs], timeoutMs);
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
    const toRenew = rows.filter(({ state, staleInMs }) => state === 'done' && staleInMs <= 0).map(({ id }) => id);
    if (toRenew.length > 0) await this.#query(SQL.renew, [pipeline, toRenew], timeoutMs);
    if (toTake.length > 0) {
      const values = [pipeline, token, toTake, revive, staleMs];
      const taken = await this.#query<TakenRow>(SQL.take, values, timeoutMs);
      for (const { id, position, failingMs, wasDead } of taken) {
        standings.set(id, {
          is: 'mine',
          position,
          ...(failingMs !== null && { failingMs }),
          ...(wasDead && { wasDead }),
        });
      }
    }
    return { at, standings };
  }

  async commit(owner: Owner, moves: readonly Move[], write: WriteMoves<PoolClient>): Promise<ReadonlySet<string>> {
    let isWriting = false;
    try {
      return await this.#postgres.transaction(owner.commitTimeoutMs, async (client, lend) => {
        const passed = await guard(client, owner, moves);
        if (passed.size === 0) return passed;
        for (const move of moves) if (passed.has(move.key)) await storeRejects(client, owner, move);
        isWriting = true;
        await lend((handle) => write(handle, passed)).catch((error: unknown) => {
          throw TRANSIENT_SQLSTATE.test(codeOf(error)) ? error : writeError(error);
        });
        isWriting = false;
        return passed;
      });
    } catch (error) {
      // Blames a time-out on `write` only if `write` was running. A COMMIT that has timed out may have succeeded.
      const isOverdue = isWriting && (error instanceof TimeoutError || codeOf(error) === IDLE_TOO_LONG);
      throw isOverdue ? writeError(error) : error;
    }
  }

  prune(pipeline: string, { keepMs, keepInputs, leastMs }: Keep, limit: number): Promise<number> {
    return this.#postgres.transaction(CALL_MS, async (client) => {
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

  list(pipeline: string, { state, after, limit }: ListInputs): Promise<readonly InputInfo[]> {
    return this.#inputs(SQL.list, [pipeline, after ?? '', state ?? null, limit]);
  }

  partlyStored(pipeline: string, names: readonly string[]): Promise<readonly InputInfo[]> {
    return this.#inputs(SQL.partlyStored, [pipeline, names.map(clean)]);
  }

  async #inputs(text: string, values: readonly unknown[]): Promise<readonly InputInfo[]> {
    const rows = await this.#query<InputInfo & { readonly input: string | null }>(text, values);
    return rows.map((row) => ({ ...row, input: row.input === null ? null : (JSON.parse(row.input) as Input) }));
  }

  async #query<R>(text: string, values: readonly unknown[], timeoutMs = CALL_MS): Promise<readonly R[]> {
    return (await this.#postgres.query<R>(timeoutMs, text, values)).rows;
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

interface TakenRow {
  readonly id: string;
  readonly position: string | null;
  readonly failingMs: number | null;
  readonly wasDead: boolean;
}

/** The time-out of all calls except commits and look-ups. */
const CALL_MS = 60_000;
/** The minimum time-out of a look-up. */
const LOOK_UP_MS = 5_000;

async function storeRejects(client: PoolClient, { pipeline }: Owner, { key, input, rejects }: Move): Promise<void> {
  if (rejects.length === 0) return;
  const columns = [
    rejects.map(({ next }) => next),
    rejects.map(({ error }) => clean(error)),
    rejects.map(({ data }) => data),
  ];
  await client.query(SQL.reject, [pipeline, key, clean(input.name), ...columns]);
}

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
      of.map((move) => move.failingMs ?? null),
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
  // Rechecks for pruning: while the insert waited for a lock, another worker may have finished and pruned the input.
  const { rows } = await client.query<{ readonly at: number }>(SQL.forgottenTo, [pipeline]);
  const isSafe = opened.every((move) => !passed.has(move.key) || move.since > rows[0]!.at + 2 * commitTimeoutMs);
  if (!isSafe) throw new Error('inputs were forgotten during the commit');
  return passed;
}

/** Replaces NUL characters, which PostgreSQL cannot store in a text column. */
const clean = (text: string | null): string | null => text?.replaceAll('\0', '\ufffd') ?? null;

/** The SQLSTATE of a transaction that was idle for too long, because `write` waited for something else. */
const IDLE_TOO_LONG = '25P03';
/**
 * SQLSTATEs of transient errors: connection, resources, serialization, deadlocks, locks and shutdown. 08P01 is
 * excluded, because it can also mean a wrong number of parameters.
 */
const TRANSIENT_SQLSTATE = /^(?:(?:08(?!P01)|40|53|55|58)[\dA-Z]{3}|57P[\dA-Z]{2})$/;
/**
 * SQLSTATEs of a bad value, a broken constraint, or a value that is too large for its index. A foreign key violation
 * (23503) is excluded, because the referenced row may still arrive.
 */
const BAD_DATA_SQLSTATE = /^(?:(?:22|23(?!503))[\dA-Z]{3}|54000)$/;

/**
 * Matches the `where` field of an error in a statement's parameter. This tells bad values from bad SQL, because types
 * such as `tsvector` and `hstore` report a bad value as a syntax error (42601).
 */
const IN_PARAMETER = /^[^\n]*\bportal [^\n]*parameter \$\d/;

function writeError(error: unknown): WriteError {
  const isBadText = codeOf(error) === '42601' && IN_PARAMETER.test((error as { where?: string }).where ?? '');
  return new WriteError(error, isBadText || BAD_DATA_SQLSTATE.test(codeOf(error)));
}
