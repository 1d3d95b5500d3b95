/** The earliest expiry time in each block of a log's waiting tasks (`blockOf`), for the task expirer. */
import { Deadlines } from '../util/deadlines.ts';

export class Expiries extends Deadlines {
  /** The blocks of the last search that are still to be read, the next one last. It is only a cache. */
  #pending: number[] = [];

  /** Whether the last search has found further blocks. */
  get hasPending(): boolean {
    return this.#pending.length > 0;
  }

  /**
   * Returns a block to read, the longest due first. It may no longer be due. One search serves many calls, because
   * each search passes all blocks (Q10).
   */
  nextBlock(now: number): number | undefined {
    if (!this.hasPending) this.#pending = this.due(now).toSorted((a, b) => this.timeOf(b) - this.timeOf(a) || b - a);
    return this.#pending.pop();
  }
}
