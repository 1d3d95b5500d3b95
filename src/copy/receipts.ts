/**
 * Converts receipts for a store with another number of shards. A receipt (`ProducerRow`) records a producer's latest
 * enqueues, so that the server recognises a retry.
 */
import { ENQUEUE_TASKS } from '../core/bounds.ts';
import type { ProducerRow } from '../storage/tables.ts';
import type { Route } from './logs.ts';

const entriesOf = ({ value }: ProducerRow): readonly (readonly [sequence: number])[] => JSON.parse(value);

/**
 * Merges the receipts of one producer, and copies the result to every shard of the target. A receipt does not name its
 * topics, so the copy cannot tell which shard will get the producer's retry (Q6).
 */
export function reshardReceipts(
  all: readonly ProducerRow[],
  { source, target, startedAt }: Route,
): readonly ProducerRow[] {
  const rows = all.filter(({ keepUntil }) => keepUntil > startedAt);
  if (rows.length === 0 || source.shards === target.shards) return rows;
  const sequence = Math.max(...rows.map((row) => row.sequence));
  const entries = rows.flatMap(entriesOf).filter(([number]) => number > sequence - ENQUEUE_TASKS);
  const keepUntil = Math.max(...rows.map((row) => row.keepUntil));
  const value = JSON.stringify([...new Map(entries.map((entry) => [entry[0], entry])).values()]);
  const merged = { name: rows[0]!.name, version: 1, sequence, keepUntil, value };
  return Array.from({ length: target.shards }, (_, shard) => ({ ...merged, shard }));
}
