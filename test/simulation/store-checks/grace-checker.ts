/**
 * Checks the lease grace: a new owner must let no lease run out within `LEASE_GRACE_MS` after the shard's move. Leases
 * that are overdue by `ABANDONED_MS` are exempt.
 *
 * The check needs no tolerance for clock errors. It takes the times of the move and of the lease's end from the new
 * owner's clock, which never goes back.
 */
import { parseHistory } from '../../../src/core/attempt-history.ts';
import type { Change } from '../../../src/storage/store.ts';
import { shardOfRow } from '../../../src/storage/tables.ts';
import { ABANDONED_MS, LEASE_GRACE_MS } from '../world/deployment.ts';
import type { ServerProcess } from '../world/server-process.ts';

export class GraceChecker {
  readonly violations: string[] = [];
  /** The last reading of each server's clock. */
  readonly clocks = new Map<ServerProcess, number>();
  /** For each shard, `clocks` at the time of its last move. */
  readonly #movedAt = new Map<number, ReadonlyMap<ServerProcess, number>>();
  readonly #shards: number;

  constructor(shards: number) {
    this.#shards = shards;
  }

  moved(shard: number): void {
    this.#movedAt.set(shard, new Map(this.clocks));
  }

  committed(owner: ServerProcess, changes: readonly Change[]): void {
    const tasks = changes.filter((change) => change.table === 'task' || change.table === 'delayed');
    // Finds leases by uid, because a task can get a new row when its lease runs out.
    const leased = new Map(tasks.flatMap(({ before }) => (before?.status === 'leased' ? [[before.uid, before]] : [])));
    for (const { after: row } of tasks) {
      const lease = row && leased.get(row.uid);
      if (!lease) continue;
      const last = parseHistory(row.history).at(-1);
      if (last?.outcome !== 'lapsed' || last.leasedAt !== lease.leasedAt) continue;
      if (last.endedAt > lease.leaseUntil! + ABANDONED_MS) continue;
      const ms = last.endedAt - this.#movedAt.get(shardOfRow('task', row, this.#shards))!.get(owner)!;
      if (ms >= LEASE_GRACE_MS) continue;
      this.violations.push(`grace: a lease of ${row.uid} in ${row.topic} ran out ${ms} ms after its shard had moved`);
    }
  }
}
