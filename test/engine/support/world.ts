/** A world is one server and its callers during the exploration. This file also checks a world's invariants. */
import { DEAD_TIER } from '../../../src/core/bounds.ts';
import { formatLeaseToken } from '../../../src/core/lease-token.ts';
import { MemoryStore, MemoryTables } from '../../../src/storage/memory.ts';
import type { Change } from '../../../src/storage/store.ts';
import { type DelayedRow, type Rows, TABLES, type Table, type TaskRow } from '../../../src/storage/tables.ts';
import { auditStore } from './audit.ts';
import { Server } from './server.ts';

export const LEASE_MS = 60_000;
export const LATER_MS = 5_000;
/** The time within which the server retries background work that the store has refused. */
export const RETRY_MS = 600;
export const TOPICS = ['a', 'b'];

const TABLE_NAMES = Object.keys(TABLES) as readonly Table[];

/** A snapshot holds all state that survives a crash. Rows never change, so snapshots can share them. */
export interface Snapshot {
  readonly rows: { readonly [T in Table]: readonly Rows[T][] };
  readonly now: number;
  /** The tokens of all leases that workers have ever got. */
  readonly leases: readonly string[];
}

/** The state of each task, by its uid. */
export type Standings = ReadonlyMap<string, string>;

/** In-memory tables that start from a snapshot, and call a listener for each commit that changes them. */
class WatchedTables extends MemoryTables {
  beforeCommit = (): void => {};
  /** Null: the tables have changed since the last read of `rows`. */
  #rows: Snapshot['rows'] | null;

  constructor(rows: Snapshot['rows']) {
    super();
    for (const table of TABLE_NAMES)
      super.apply(rows[table].map((after) => ({ table, before: null, after }) as Change));
    this.#rows = rows;
  }

  get rows(): Snapshot['rows'] {
    this.#rows ??= rowsBy((table) => this.page(table, null, Number.POSITIVE_INFINITY));
    return this.#rows;
  }

  override apply(changes: readonly Change[]): void {
    if (changes.length === 0) return;
    this.beforeCommit();
    super.apply(changes);
    this.#rows = null;
  }
}

function rowsBy(read: (table: Table) => readonly object[]): Snapshot['rows'] {
  const rows: Partial<Record<Table, readonly object[]>> = {};
  for (const table of TABLE_NAMES) rows[table] = read(table);
  return rows as Snapshot['rows'];
}

export class World extends Server implements Snapshot {
  declare readonly tables: WatchedTables;
  leases: readonly string[];

  /**
   * Restores a snapshot. Its time is also the random seed, because a fixed seed would repeat lease ids after a restart.
   */
  constructor({ rows, now, leases }: Snapshot) {
    super(now, new WatchedTables(rows), now);
    this.leases = leases;
  }

  /** A running server with two empty topics. */
  static async begin(): Promise<World> {
    const world = new World({ rows: rowsBy(() => []), now: 1_700_000_000_000, leases: [] });
    await world.start();
    for (const topic of TOPICS) await world.queue.configure(topic, { retentionMs: 300_000, maxAttempts: 1_000 });
    return world;
  }

  /** Starts the server, and lets it finish the work that the crash has interrupted. */
  async resume(): Promise<void> {
    await this.start();
    await this.pass(1);
  }

  get rows(): Snapshot['rows'] {
    return this.tables.rows;
  }

  get now(): number {
    return this.clock.now;
  }

  snapshot(): Snapshot {
    return { rows: this.rows, now: this.now, leases: this.leases };
  }

  /**
   * Runs `work` once, and takes a snapshot at each commit. Only the tables survive a crash, so each snapshot stands for one
   * crash.
   * @returns the snapshots after 0, 1, 2, … commits. An empty list: the work made no commit
   */
  async crashesDuring(work: () => Promise<void>): Promise<readonly Snapshot[]> {
    const crashes: Snapshot[] = [];
    this.tables.beforeCommit = () => crashes.push(this.snapshot());
    await work();
    this.tables.beforeCommit = () => {};
    if (crashes.length > 0) crashes.push({ ...crashes.at(-1)!, rows: this.rows });
    // A crash does not stop the clock, so each snapshot gets the time at which the work ended.
    return crashes.map((crash) => ({ ...crash, now: this.now }));
  }
}

/** The lease tokens of all leased rows, including tokens that no worker received because the server crashed. */
export const validLeases = ({ rows }: Snapshot): readonly string[] =>
  rows.task.filter(({ status }) => status === 'leased').map((row) => formatLeaseToken(row.leaseId!, row));

export const isPurged = ({ rows }: Snapshot, task: TaskRow | DelayedRow): boolean =>
  task.era < rows.topic.find(({ topic }) => topic === task.topic)!.era;

export function standingsOf(snapshot: Snapshot): Standings {
  const stands = (row: TaskRow | DelayedRow): string => {
    if (row.status !== 'ready' && row.status !== 'leased') return row.status;
    if (row.status === 'leased' && row.leaseUntil! <= snapshot.now + RETRY_MS) return 'lapsing';
    if (isPurged(snapshot, row)) return 'cancelled';
    return 'tier' in row && row.tier === DEAD_TIER ? 'dead' : row.status;
  };
  const standings = new Map<string, string>();
  for (const row of snapshot.rows.task) if (row.status !== 'moved') standings.set(row.uid, stands(row));
  for (const row of snapshot.rows.delayed) standings.set(row.uid, stands(row));
  return standings;
}

export const uidsOf = (standings: Standings, where: readonly string[]): readonly string[] =>
  [...standings.keys()].filter((uid) => where.includes(standings.get(uid)!));

/**
 * Checks that the tables are consistent, and that the step was atomic for each task. A task must have either its old state, or
 * its state after a fault-free step.
 * @param after null: the step had no fault, or its result is not known
 * @returns a description of each fault
 */
export async function faultsOf(snapshot: Snapshot, before: Standings, after: Standings | null): Promise<string[]> {
  const store =
    snapshot instanceof World ? snapshot.store : new MemoryStore(new WatchedTables(snapshot.rows), Date.now);
  const faults = [...(await auditStore(store))];
  const now = standingsOf(snapshot);
  for (const [uid, stood] of before) {
    const stands = now.get(uid);
    if (stood === 'lapsing' || stands === 'lapsing') continue;
    if (stands === undefined) faults.push(`task ${uid} was ${stood}, and is gone`);
    else if (after !== null && stands !== stood && stands !== after.get(uid))
      faults.push(`task ${uid} was ${stood}, was to be ${after.get(uid)}, and is ${stands}`);
  }
  return faults;
}

/** Sends settlements with outdated lease ids, which must change nothing (Q3). Returns the faults. */
async function settleLate(world: World): Promise<readonly string[]> {
  const [{ rows }, valid] = [world, validLeases(world)];
  const late = world.leases.filter((leaseId) => !valid.includes(leaseId)).map((leaseId) => ({ leaseId }));
  if (late.length > 0) await world.queue.settle({ ack: late, nack: late, release: late });
  return world.rows === rows ? [] : ['a lease that is over has changed a task'];
}

/** Lets all leases and delays end, and checks that each unsettled task is delivered once. Returns the faults. */
export async function drain(world: World): Promise<readonly string[]> {
  const faults = [...(await settleLate(world))];
  await world.pass(LATER_MS + LEASE_MS + 200);
  const waiting = uidsOf(standingsOf(world), ['ready']);
  const tasks = await world.queue.lease({ max: 100 });
  const got = tasks.map(({ id }) => id.slice(0, 26));
  if (got.toSorted().join() !== waiting.toSorted().join()) faults.push(`${waiting} wait, and ${got} are delivered`);
  await world.queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
  const { ready, delayed, leased, dead } = world.queue.status();
  if (ready + delayed + leased > 0 || dead !== uidsOf(standingsOf(world), ['dead']).length)
    faults.push(`in the end it counts ${JSON.stringify({ ready, delayed, leased, dead })}`);
  return [...faults, ...(await auditStore(world.store))];
}
