/**
 * An unseen attempt is a lease that expired without ever reaching a worker. It costs the task an attempt, so it is a
 * violation unless a fault explains it. Only a fault of the owner, or on the path to the worker, counts. A graceful
 * stop counts only if the answer with the lease was also lost between two servers.
 */
import type { Change } from '../../../src/storage/store.ts';
import type { TaskRow } from '../../../src/storage/tables.ts';
import { COMPARED_PREFIX } from '../../engine/support/comparison.ts';
import { BACKLOG_TOPIC } from '../actors/backlog.ts';
import type { AnyCall, Call, UnseenLease } from '../history.ts';
import type { FaultTarget } from '../world/fault-periods.ts';
import { EPOCH, type ServerProcess } from '../world/server-process.ts';
import { nameOf } from './rows.ts';

interface Lease {
  readonly row: TaskRow;
  readonly owner: ServerProcess;
  /** The simulation time at which the lease became durable. */
  readonly durableAt: number;
  /** The owner's clock at simulation time 0. Subtract it from a time in `row` to get the simulation time. */
  readonly epoch: number;
}

/** Back-offs and queued commits can delay a call for this long after a fault has ended. */
const AFTERMATH_MS = 2_000;
const ULID_LENGTH = 26;
/**
 * True for the topics of `Backlog` and `FaultComparer`, which these checks skip. Those actors record no `lease` calls
 * in the history, so all their leases would look unseen.
 */
const isUnrecorded = (topic: string): boolean => topic === BACKLOG_TOPIC || topic.startsWith(COMPARED_PREFIX);

export class UnseenAttempts {
  /** See `History.grantedBy`. */
  readonly grantedBy = new Map<string, number>();
  readonly #open = new Map<string, Lease>();
  readonly #ended: (Lease & { readonly next: TaskRow; readonly endedAt: number })[] = [];
  readonly #servers = new Map<number, ServerProcess>();

  /**
   * @param now the simulation time
   * @param aheadMs how far the owner's time is ahead of the true time
   */
  committed(owner: ServerProcess, changes: readonly Change[], now: number, aheadMs = 0): void {
    this.#servers.set(owner.id, owner);
    for (const { table, after: row } of changes) {
      if (table !== 'task' || row === null || isUnrecorded(row.topic)) continue;
      const lease = this.#open.get(nameOf(row));
      if (row.status === 'leased' && row.leaseId === lease?.row.leaseId) continue;
      this.#open.delete(nameOf(row));
      if (lease !== undefined) this.#ended.push({ ...lease, next: row, endedAt: now });
      if (row.status !== 'leased') continue;
      this.#open.set(nameOf(row), { row, owner, durableAt: now, epoch: EPOCH + aheadMs });
      this.grantedBy.set(row.leaseId!, owner.id);
    }
  }

  violations(calls: readonly AnyCall[]): readonly string[] {
    const leaseCalls = calls.filter(isLeaseCall);
    return this.#unseen(leaseCalls)
      .filter((lease) => hasLapsed(lease.row, lease.next) && !this.#isExplained(lease, leaseCalls))
      .map(({ row }) => `attempts: a lease of ${nameOf(row)} for ${row.worker} ran out, but no worker has received it`);
  }

  /** The leases that no worker has received, whether they ran out or a server has released them. */
  leases(calls: readonly AnyCall[]): readonly UnseenLease[] {
    const unseen = this.#unseen(calls.filter(isLeaseCall));
    return unseen.map(({ row, epoch, endedAt }) => ({ uid: row.uid, from: row.leasedAt! - epoch, to: endedAt }));
  }

  #unseen(calls: readonly Call<'lease'>[]) {
    const delivered = calls.flatMap(({ answer }) => (answer?.kind === 'ok' ? answer.value : []));
    // A task id begins with the task's uid, and a lease token with the lease id.
    const seen = new Set(delivered.map(({ id, leaseId }) => `${id.slice(0, ULID_LENGTH)} ${leaseId.split('.')[0]}`));
    return this.#ended.filter(({ row }) => !seen.has(`${row.uid} ${row.leaseId}`));
  }

  #isExplained({ row, owner, durableAt, epoch }: Lease, calls: readonly Call<'lease'>[]): boolean {
    const [from, to] = [
      Math.min(durableAt, row.leasedAt! - epoch) - AFTERMATH_MS,
      Math.max(durableAt, row.leaseUntil! - epoch) + AFTERMATH_MS,
    ];
    // Counts a graceful stop as an explanation only if the owner's answer to a lease call was lost on its way to the
    // forwarding server. Releasing the tasks of that answer needs both servers, so it fails if either server stops.
    const endings: FaultTarget[] = owner.faultPeriods.during(from, to, ['lost answer'])
      ? ['process', 'stop']
      : ['process'];
    if (owner.faultPeriods.during(from, to, [...endings, 'database', 'link'])) return true;
    // The owner had no such fault. So looks for a lease call of this worker that explains the lease:
    // - The worker lost the answer. The called server may still lease tasks until `waitMs` is over, or later if that
    //   server was paused.
    // - The called server had one of the faults in `endings`.
    return calls.some(({ args, began, answer, server }) => {
      if (args.worker !== row.worker || began.at > to) return false;
      const faultPeriods = this.#servers.get(server)?.faultPeriods;
      const isLost = answer?.kind === 'lost';
      const { waitMs = 0 } = args;
      const isWaitOver = began.at + waitMs < from - AFTERMATH_MS;
      const waitAfterPauseMs = faultPeriods?.during(began.at, began.at, ['process']) ? waitMs : 0;
      if (isWaitOver) return isLost && faultPeriods?.during(from - waitAfterPauseMs, durableAt, ['resume']);
      return isLost || faultPeriods?.during(from, to, endings);
    });
  }
}

const isLeaseCall = (call: AnyCall): call is Call<'lease'> => call.kind === 'lease';

/**
 * Whether the lease ran out, and so cost the task an attempt. `leased` is the row during the lease, and `next` the row
 * after it. False for a release, purge or cancel.
 */
const hasLapsed = (leased: TaskRow, next: TaskRow): boolean =>
  next.changedAt >= leased.leaseUntil! && next.status !== 'cancelled' && endedAttempts(next) >= leased.attempt;

/** Counts a task's ended attempts. If the row is leased again, `attempt` includes one that is still running. */
const endedAttempts = ({ attempt, status }: TaskRow): number => attempt - Number(status === 'leased');
