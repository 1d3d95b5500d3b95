/** A deployment is the system under test: a database, and the production code of its servers. */
import type { Queue } from '../../../src/api/queue.ts';
import type { MemoryTables } from '../../../src/storage/memory.ts';
import type { AnyCall, UnansweredRpc, UnseenLease } from '../history.ts';
import type { Random } from '../random.ts';
import type { Scenario } from '../scenario.ts';
import type { ClockLags } from './clock-lags.ts';
import type { ServerCode, Servers } from './servers.ts';

/** A simulated database with its servers. Each `check…` method returns the violations that it has found. */
export interface Deployment extends ServerCode {
  /** The rows that are durable. */
  readonly tables: MemoryTables;
  /** The maximum difference between the clocks of two servers so far. It is 0 only in a run without clock faults. */
  readonly clockErrorMs: number;
  readonly clockLags: ClockLags;
  /** Injects one fault that only this kind of deployment has. Resolves when that fault has ended. */
  injectFault?(servers: Servers, random: Random): Promise<void>;
  /** Lets the database purge its expired cells and old tombstones. */
  compact?(): void;
  /** Checks the durable rows, and on SQLite the server's memory. It may run at any moment. */
  check(): Promise<readonly string[]>;
  /** Runs when faults have ended and all calls are answered, before the final drain. */
  checkRecovery?(servers: Servers, random: Random): Promise<readonly string[]>;
  /** Runs after the final reads. It lets all retentions pass, checks that nothing remains, and stops the servers. */
  checkEnd(servers: Servers, random: Random): Promise<readonly string[]>;
  /** The violations that the deployment has seen during the run. */
  violations(calls: readonly AnyCall[]): readonly string[];
  /** The leases that an owner has stored, but no worker has received. */
  unseenLeases?(calls: readonly AnyCall[]): readonly UnseenLease[];
  /** See `History.grantedBy`. */
  readonly grantedBy?: ReadonlyMap<string, number>;
  unansweredRpcs?(): readonly UnansweredRpc[];
}

export const DAY_MS = 86_400_000;
/** The retention of the scenario's topics. */
export const RETENTION_MS = 300_000;
/** A new owner of a shard expires no lease for this long. */
export const LEASE_GRACE_MS = 10_000;
/** A lease that is overdue by more than this expires at a new owner without waiting for `LEASE_GRACE_MS`. */
export const ABANDONED_MS = 3_600_000;
/** How far the servers' clocks may differ, unless a clock jumps. It equals `JUMP_MS` of `database-clock.ts`. */
export const CLOCK_SPREAD_MS = 2_000;
/** Longer than the longest `writeBehindMs` that a run can draw. */
export const WRITE_BEHIND_MS = 5_000;

/** Draws the budgets of an engine. Small caches force it to evict and reload rows. */
export const drawBudgets = (random: Random, { store, timeScale, topicBytes, budgets }: Scenario) => ({
  cacheBytes: random.pick([0, 10_000, 50_000, 64 * 1024 * 1024]),
  spareTopics: random.pick([0, 1, 10_000]),
  topicBytes,
  // `rowsPerSecond` lets the scanner check about 170 logs a second on either store. Checking one log costs about 3 rows
  // on SQLite, and 21 on Cassandra.
  scanner: {
    intervalMs: random.pick([300, 2_000, 10_000]) * timeScale,
    rowsPerSecond: store === 'cassandra' ? 3_500 : 500,
  },
  recordsHistory: random.chance(0.5),
  isTenantActive: random.pick([() => false, () => true]),
  ...budgets,
});

/**
 * Reports what remains after all retentions have passed. In a server, that is tasks, active topics, waiting calls, or
 * topic memory over budget. In the tables, it is rows of tasks.
 */
export function leftovers(queues: readonly Queue[], tables: MemoryTables): readonly string[] {
  const counts = queues.flatMap((queue) => {
    const { activeTopics, ready, delayed, leased, dead, waiting, topicMemory } = queue.status();
    const overBudget = Math.max(0, topicMemory - 1);
    return Object.entries({ activeTopics, ready, delayed, leased, dead, waiting, overBudget });
  });
  for (const table of ['task', 'delayed'] as const) {
    counts.push([`the number of ${table} rows`, tables.page(table, null, Number.POSITIVE_INFINITY).length]);
  }
  return counts.flatMap(([what, count]) =>
    count === 0 ? [] : [`memory: ${what} is ${count}, though the retention of all tasks is over`],
  );
}
