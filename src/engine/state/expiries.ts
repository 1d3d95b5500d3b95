/**
 * `Expiries` tells the task expirer which waiting tasks of a log to read. It stores the earliest expiry time of each
 * block. A block is a run of consecutive task ids (`blockOf`).
 */
import { Deadlines } from '../util/deadlines.ts';
import type { UndoLog } from './undo-log.ts';

/** A range of blocks that the task expirer has not read since the topic was loaded. `to` is exclusive. */
interface UnreadBlocks {
  readonly from: number;
  readonly to: number;
  /** A lower bound for their expiry times. */
  readonly dueAt: number;
}

export class Expiries extends Deadlines {
  /** The unread blocks. Null: none. They are kept as one range, because a log can have millions of blocks (Q10). */
  unread: UnreadBlocks | null;
  /** A stack of the due blocks that `nextBlock` found in its last search, and has not returned yet. */
  #pending: number[] = [];

  constructor(unread: UnreadBlocks | null = null) {
    super();
    this.unread = unread;
  }

  get hasPending(): boolean {
    return this.unread !== null || this.#pending.length > 0;
  }

  override timeOf(block: number): number {
    const { unread } = this;
    const isUnread = unread !== null && block >= unread.from && block < unread.to;
    return isUnread ? Math.min(unread.dueAt, super.timeOf(block)) : super.timeOf(block);
  }

  override earliest(): number {
    return Math.min(super.earliest(), this.unread?.dueAt ?? Number.POSITIVE_INFINITY);
  }

  /**
   * Returns the next block for the task expirer to read: the first of `unread`, or else the most overdue block. The due
   * blocks are cached in `#pending` (Q10), so the result may no longer be due.
   * @param first the block of the scan cursor. Earlier blocks need no read
   */
  nextBlock(now: number, first: number): number | undefined {
    if (this.unread !== null) return firstOf(this.unread, first);
    if (!this.hasPending) this.#pending = this.due(now).toSorted((a, b) => this.timeOf(b) - this.timeOf(a) || b - a);
    return this.#pending.pop();
  }

  /**
   * Records the earliest expiry time that the task expirer has found in a block, and marks the block as read.
   * @param earliest Infinity: no task of the block expires
   * @param first the block of the scan cursor now. A rollback may have moved the cursor back since `nextBlock`
   */
  finish(block: number, earliest: number, first: number, undo: UndoLog): void {
    this.set(block, earliest === Number.POSITIVE_INFINITY ? undefined : earliest, undo);
    const { unread } = this;
    if (unread === null || block !== firstOf(unread, first)) return;
    undo.set(this as Expiries, 'unread', block + 1 < unread.to ? { ...unread, from: block + 1 } : null);
  }
}

const firstOf = ({ from, to }: UnreadBlocks, first: number): number => Math.min(Math.max(from, first), to - 1);
