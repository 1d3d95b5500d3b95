/**
 * A handout is the list of leases that this server gave to one lease call of a peer. If the response is lost, the peer
 * abandons the call, and this server releases the leases. Otherwise the leases would run out, and each task would lose
 * an attempt although no worker saw it.
 */
import { LRUCache } from 'lru-cache';
import type { LeasedTask } from '../api/queue.ts';
import { KNOBS } from '../core/knobs.ts';

const ABANDONED: readonly string[] = [];

export class Handouts {
  /** Lease ids, by the id of their call. */
  readonly #calls = new LRUCache<string, readonly string[]>({
    maxSize: KNOBS.handoutLeases,
    sizeCalculation: (leaseIds) => leaseIds.length + 1,
  });
  readonly #release: (leaseIds: readonly string[]) => void;

  constructor(release: (leaseIds: readonly string[]) => void) {
    this.#release = release;
  }

  /** Records the leases given to a peer's call. @returns the tasks, or none if the peer has abandoned the call */
  add(callId: string, tasks: readonly LeasedTask[]): readonly LeasedTask[] {
    if (tasks.length === 0) return tasks;
    const leaseIds = tasks.map(({ leaseId }) => leaseId);
    if (this.#calls.get(callId) === ABANDONED) {
      this.#release(leaseIds);
      return [];
    }
    this.#calls.set(callId, leaseIds);
    return tasks;
  }

  abandon(callId: string): void {
    const leaseIds = this.#calls.get(callId) ?? [];
    this.#calls.set(callId, ABANDONED);
    if (leaseIds.length > 0) this.#release(leaseIds);
  }
}
