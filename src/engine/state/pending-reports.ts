/**
 * A pending report is a worker's report, such as an ack or an extension, whose settle call is still running. That call
 * can wait long: for a read, for the write of a large result, or for its own earlier steps. If the report arrived
 * before the lease's deadline, the lease does not run out during that wait.
 */
import { formatLeaseToken } from '../../core/lease-token.ts';
import type { TaskRow } from '../../storage/tables.ts';
import { dueTime } from './task-row.ts';

interface Call {
  readonly reports: readonly { readonly input: { readonly leaseId: string } }[];
  readonly receivedAt: number;
  /** The lease tokens of `reports`. `has` builds this set on first use, because most calls never need it. */
  tokens?: ReadonlySet<string>;
}

export class PendingReports {
  readonly #calls = new Set<Call>();
  readonly #isExtensionLate: (leaseId: string) => boolean;

  /**
   * @param isExtensionLate whether a worker in this process has missed the extension of a lease, because the event loop
   * was blocked. `has` treats that extension as a pending report, so the lease does not run out
   */
  constructor(isExtensionLate: (leaseId: string) => boolean) {
    this.#isExtensionLate = isExtensionLate;
  }

  /** Counts the reports of a call as pending until `apply` has ended. */
  async during(call: Call, apply: () => Promise<void>): Promise<void> {
    this.#calls.add(call);
    try {
      await apply();
    } finally {
      this.#calls.delete(call);
    }
  }

  /**
   * Whether a report on this task's lease is pending, and arrived before the lease ran out.
   * @param graceUntil every lease counts as valid until at least this time (`LeaseGrace.until`)
   */
  has(row: TaskRow, graceUntil: number): boolean {
    if (row.status !== 'leased') return false;
    const token = formatLeaseToken(row.leaseId!, row);
    for (const call of this.#calls) {
      if (call.receivedAt > Math.max(dueTime(row)!, graceUntil)) continue;
      call.tokens ??= new Set(call.reports.map(({ input }) => input.leaseId));
      if (call.tokens.has(token)) return true;
    }
    return this.#isExtensionLate(token);
  }
}
