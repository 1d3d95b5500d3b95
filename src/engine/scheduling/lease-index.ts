/**
 * An index of the leases that workers hold. Without it, a question about leases would read the rows of all open tasks, and
 * most of those may be retries that wait.
 */
import type { TaskRow } from '../../storage/tables.ts';
import type { Log, Topic } from '../state/topic.ts';

export type Lease = Pick<TaskRow, 'topic' | 'tier' | 'id' | 'worker' | 'leasedAt'>;

export class LeaseIndex {
  readonly #byLog = new Map<Log, Map<number, Lease>>();

  /** A task has changed. Null: the row does not exist. */
  follow(log: Log, before: TaskRow | null, after: TaskRow | null): void {
    if (after?.status === 'leased') {
      const { topic, tier, id, worker, leasedAt } = after;
      const leases = this.#byLog.get(log) ?? new Map<number, Lease>();
      this.#byLog.set(log, leases.set(id, { topic, tier, id, worker, leasedAt }));
    } else if (before?.status === 'leased') {
      const leases = this.#byLog.get(log);
      if (leases?.delete(before.id) && leases.size === 0) this.#byLog.delete(log);
    }
  }

  /** Another server decides about the topic from now on. */
  end({ logs }: Topic): void {
    for (const log of logs) this.#byLog.delete(log);
  }

  *of({ logs }: Topic): Generator<Lease> {
    for (const log of logs) yield* this.#byLog.get(log)?.values() ?? [];
  }

  /** All leases. The caller may pause in between: new leases come last in each map, so they cannot prolong the loop. */
  *all(): Generator<Lease> {
    for (const leases of first(this.#byLog.values(), this.#byLog.size)) yield* first(leases.values(), leases.size);
  }
}

export function* first<T>(items: Iterable<T>, count: number): Generator<T> {
  let left = count;
  for (const item of items) {
    if (left-- === 0) return;
    yield item;
  }
}
