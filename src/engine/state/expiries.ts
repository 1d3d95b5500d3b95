/** The earliest expiry time in each block of a log's waiting tasks (`blockOf`), for the task expirer. */
import { Deadlines } from '../util/deadlines.ts';

export class Expiries extends Deadlines {
  /** A cached stack of the due blocks that the last search has found, and that are still unread. */
  #pending: number[] = [];

  get hasPending(): boolean {
    return this.#pending.length > 0;
  }

  /**
   * Returns the most overdue block of the last search. It may no longer be due. One search serves many calls, because
   * it scans all blocks (Q10).
   */
  nextBlock(now: number): number | undefined {
    if (!this.hasPending) this.#pending = this.due(now).toSorted((a, b) => this.timeOf(b) - this.timeOf(a) || b - a);
    return this.#pending.pop();
  }
}
