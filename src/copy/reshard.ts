/**
 * Resharding adapts rows that are stored per shard to the target's number of shards. The rows of a producer or prefix
 * are merged one at a time, so memory does not grow with the number of shards.
 */
import { emptySums } from '../audit/prefix-sums.ts';
import { mergeReceipts } from '../engine/commands/receipts.ts';
import type { PrefixCountRow, ProducerRow, Rows, Table } from '../storage/tables.ts';
import type { Route } from './logs.ts';

export interface Converter<Row> {
  /** Whether the rows can be copied as they are. */
  isUnchanged(route: Route): boolean;
  /**
   * Merges `row` into `earlier`, the result so far for the same producer or prefix.
   * @returns null if there is nothing to copy
   */
  merge(earlier: Row | null, row: Row, route: Route): Row | null;
  /** Returns the target's rows, in the order of their shards. */
  spread(merged: Row, route: Route): readonly Row[];
}

/**
 * Merges each producer's receipts, and copies the result to every target shard. A receipt records the producer's latest
 * enqueues, to detect retries (Q6). Receipts do not name their topics, so the copy cannot tell which shard will get a
 * retry.
 */
const receipts: Converter<ProducerRow> = {
  isUnchanged: ({ source, target }) => source.shards === target.shards,
  merge: (earlier, row, { startedAt }) =>
    row.keepUntil <= startedAt
      ? earlier
      : { ...row, version: 1, ...mergeReceipts(earlier === null ? [row] : [earlier, row]) },
  spread: (merged, { target }) => Array.from({ length: target.shards }, (_, shard) => ({ ...merged, shard })),
};

/**
 * Sums a prefix's counts of completed tasks (latest generation only) into one row in shard 0. The copy later recomputes
 * the other counts from the checkpoints.
 */
const counts: Converter<PrefixCountRow> = {
  isUnchanged: () => false,
  merge(earlier, { prefix, done, generation }) {
    if (earlier !== null && earlier.generation > generation) return earlier;
    const doneBefore = earlier?.generation === generation ? earlier.done : 0;
    return { ...emptySums(prefix, 0), version: 1, done: doneBefore + done, generation };
  },
  spread: (merged) => [merged],
};

export const CONVERTERS: { readonly [T in Table]?: Converter<Rows[T]> } = { producer: receipts, prefixCount: counts };
