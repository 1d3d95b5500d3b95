/**
 * The lease grace is a period in which no lease runs out. Workers cannot extend their leases during an outage of the store
 * or a failover, so they get time to do it afterwards.
 */
import type { Environment } from '../api/environment.ts';
import type { GroupCommit } from './group-commit.ts';

const LEASE_GRACE_MS = 10_000;
/**
 * An overdue lease loses the grace of outages once commits have succeeded in this many separate seconds. A slow or flaky
 * store would otherwise renew the grace for ever, and a dead worker would keep its task.
 */
const WORKING_SECONDS = 40;

export class LeaseGrace {
  readonly #env: Pick<Environment, 'now'>;
  readonly #commits: Pick<GroupCommit, 'isLate' | 'isRemote'>;
  #outageAt = Number.NEGATIVE_INFINITY;
  /** When this server last took each shard over. */
  readonly #takenAt = new Map<number, number>();
  /** The times of the last `WORKING_SECONDS` durable commits that were at least a second apart, the oldest first. */
  readonly #workedAt: number[] = Array(WORKING_SECONDS).fill(Number.NEGATIVE_INFINITY);

  constructor(env: Pick<Environment, 'now'>, commits: Pick<GroupCommit, 'isLate' | 'isRemote'>) {
    this.#env = env;
    this.#commits = commits;
  }

  /** The time before which a lease does not run out. @param dueAt the lease's own end. Default: it is not overdue */
  until(shard: number, dueAt = Number.POSITIVE_INFINITY): number {
    const takenAt = this.#takenAt.get(shard) ?? Number.NEGATIVE_INFINITY;
    const outageAt = this.#commits.isLate ? this.#env.now() : this.#outageAt;
    const couldExtend = Math.max(dueAt, takenAt) < this.#workedAt[0]!;
    return (couldExtend ? takenAt : Math.max(takenAt, outageAt)) + LEASE_GRACE_MS;
  }

  /** Starts a grace period for all shards. */
  afterOutage(): void {
    this.#outageAt = this.#env.now();
  }

  /** Starts a grace period for shards that this server has just got. */
  afterTakeOver(shards: readonly number[]): void {
    for (const shard of shards) this.#takenAt.set(shard, this.#env.now());
  }

  /** Counts a durable commit. A local store does not count, because its empty commits succeed even on a full disk. */
  onDurable(): void {
    if (!this.#commits.isRemote) return;
    const now = this.#env.now();
    if (Math.abs(now - this.#workedAt.at(-1)!) < 1_000) return;
    this.#workedAt.shift();
    this.#workedAt.push(now);
  }
}
