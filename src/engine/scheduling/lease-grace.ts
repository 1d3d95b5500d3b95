/**
 * The lease grace is a period in which no lease runs out. Workers cannot extend their leases during an outage of the
 * store, a stall of the server, a restart or a failover, so they get time to do it afterwards.
 */

import { LRUCache } from 'lru-cache';
import type { Environment } from '../../api/environment.ts';
import { SETTLE_RETRY_MS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { LeaseToken } from '../../core/lease-token.ts';
import type { TaskRow } from '../../storage/tables.ts';
import { dueTime } from '../state/task-row.ts';
import type { GroupCommit } from '../writing/group-commit.ts';

const LEASE_GRACE_MS = 10_000;
/**
 * An overdue lease gets no more grace for outages after this many *working seconds*. A working second is a second with
 * a successful commit, in which a live worker could have extended its lease. Without this limit, a dead worker would
 * keep its task for as long as the store is flaky.
 */
const WORKING_SECONDS = 40;
/**
 * Like `WORKING_SECONDS`, for the completion scanner. It is two grace periods longer, so that the lease reaper always
 * acts before the scanner reports a lease as stalled.
 */
export const SCANNER_WORKING_SECONDS = WORKING_SECONDS + (2 * LEASE_GRACE_MS) / 1_000;
/** The size limit of each of the caches `#refusedAt` and `#evictedAt`. */
const cacheLimit = () => ({
  maxSize: KNOBS.refusalBytes,
  sizeCalculation: (_: unknown, key: string) => 100 + 2 * key.length,
});
const NEVER = Number.NEGATIVE_INFINITY;

export class LeaseGrace {
  readonly #env: Pick<Environment, 'now' | 'msSinceStall'>;
  readonly #commits: Pick<GroupCommit, 'isLate'>;
  /** When this server started. `NEVER`: its workers run in this process, so a restart needs no grace period. */
  readonly #restartedAt: number;
  #outageAt = NEVER;
  /** When this server last took each shard over. */
  readonly #takenAt = new Map<number, number>();
  /** When a worker's report on a lease last failed at the store. The key is `LEASE-ID.TOPIC`. */
  readonly #refusedAt = new LRUCache<string, number>({
    ...cacheLimit(),
    dispose: (at, key, reason) => {
      if (reason === 'evict') this.#evictedAt.set(key.slice(key.indexOf('.') + 1), at);
    },
  });
  /**
   * The times that `#refusedAt` has evicted, one for each topic. They apply to its leases without an entry there. So a
   * flood of forged lease ids cannot end the grace of real leases (Q10).
   */
  readonly #evictedAt = new LRUCache<string, number>(cacheLimit());
  /** The time of one durable commit in each of the latest working seconds (see `WORKING_SECONDS`), oldest first. */
  readonly #workedAt: number[] = Array(SCANNER_WORKING_SECONDS).fill(NEVER);

  constructor(
    env: Pick<Environment, 'now' | 'hasRemoteWorkers' | 'msSinceStall'>,
    commits: Pick<GroupCommit, 'isLate'>,
  ) {
    this.#env = env;
    this.#commits = commits;
    this.#restartedAt = env.hasRemoteWorkers ? env.now() : NEVER;
  }

  /** The time before which the lease of a task does not run out. */
  until(shard: number, row: TaskRow, workingSeconds = WORKING_SECONDS): number {
    const takenAt = this.#takenAt.get(shard) ?? NEVER;
    const dueAt = dueTime(row) ?? NEVER;
    const refusedAt = this.#refusedAt.peek(`${row.leaseId}.${row.topic}`) ?? this.#evictedAt.get(row.topic) ?? NEVER;
    // A lease that was long overdue at the restart or failover gets grace only if a report on it has failed
    // (`refusedAt`). Otherwise repeated restarts could keep the lease alive for ever, because each new owner would
    // grant a fresh grace period.
    const isAbandoned = dueAt + SETTLE_RETRY_MS < Math.max(takenAt, this.#restartedAt);
    if (isAbandoned) return refusedAt + LEASE_GRACE_MS;
    const outageAt = this.#commits.isLate ? this.#env.now() : Math.max(this.#outageAt, this.#stalledAt());
    const couldExtend = Math.max(dueAt, takenAt) < this.#workedAt.at(-workingSeconds)!;
    const restartedAt = row.leasedAt !== null && row.leasedAt < this.#restartedAt ? this.#restartedAt : NEVER;
    return Math.max(restartedAt, takenAt, refusedAt, couldExtend ? NEVER : outageAt) + LEASE_GRACE_MS;
  }

  /**
   * Starts a grace period for one lease, after a store error has failed its report (such as an ack or an extend). This
   * covers outages that affect only some topics.
   */
  afterRefusal({ leaseId, place }: LeaseToken): void {
    this.#refusedAt.set(`${leaseId}.${place.topic}`, this.#env.now());
  }

  /** Starts a grace period for all shards. */
  afterOutage(): void {
    this.#outageAt = this.#env.now();
  }

  /** Starts a grace period for shards that this server has taken over. */
  afterTakeOver(shards: readonly number[]): void {
    for (const shard of shards) this.#takenAt.set(shard, this.#env.now());
  }

  /** Records the time of a durable commit in `#workedAt`, at most once a second. */
  onDurable(): void {
    const now = this.#env.now();
    if (Math.abs(now - this.#workedAt.at(-1)!) < 1_000) return;
    this.#workedAt.shift();
    this.#workedAt.push(now);
  }

  #stalledAt(): number {
    const sinceMs = this.#env.msSinceStall?.();
    return sinceMs === undefined ? NEVER : this.#env.now() - Math.floor(sinceMs);
  }
}
