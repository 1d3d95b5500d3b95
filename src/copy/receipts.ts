/**
 * Converts receipts for a store with another number of shards. A receipt (`ProducerRow`) records a producer's latest
 * enqueues, so that the server recognises a retry.
 */
import { mergeReceipts } from '../engine/commands/receipts.ts';
import type { ProducerRow } from '../storage/tables.ts';
import type { Route } from './logs.ts';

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
  const merged = { name: rows[0]!.name, version: 1, ...mergeReceipts(rows) };
  return Array.from({ length: target.shards }, (_, shard) => ({ ...merged, shard }));
}
