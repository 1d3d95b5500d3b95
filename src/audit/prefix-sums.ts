/** Recomputes the rows of the table `prefix_count` from the checkpoints. */

import { DEAD_TIER } from '../core/bounds.ts';
import { bucketOf, shardOf } from '../core/message-keys.ts';
import { prefixesOf } from '../engine/state/prefixes.ts';
import { heapSize } from '../heap-size.ts';
import { type AuditableStore, scanRows } from '../storage/auditable-store.ts';
import { firstTimerOf, isBeforePosition, toPosition } from '../storage/indexes.ts';
import type { CheckpointRow, PrefixCountRow } from '../storage/tables.ts';

/**
 * The audit keeps one prefix in memory per this many bytes of heap. The sums of a prefix take about an eighth of that.
 */
const HEAP_PER_PREFIX = 2_500;
/** The maximum number of prefixes in memory. A store with more takes several passes over the checkpoints. */
const MAX_PREFIXES = Math.min(500_000, heapSize() / HEAP_PER_PREFIX);
const SUMS = ['topics', 'ready', 'delayed', 'leased', 'dead'] as const;

type Draft = { -readonly [C in keyof PrefixCountRow]: PrefixCountRow[C] };

export interface WrongSums {
  readonly before: PrefixCountRow | null;
  readonly after: PrefixCountRow;
}

export const emptySums = (prefix: string, shard: number): Draft => ({
  ...{ prefix, shard, version: 0, topics: 0, ready: 0, delayed: 0, leased: 0, dead: 0 },
  ...{ done: 0, generation: 0, lanes: 0, timersFrom: null, timersFromTopic: null },
});

/**
 * Yields each `prefix_count` row that is missing or disagrees with the checkpoints, and its correction. The caller may
 * commit each correction before it asks for the next.
 *
 * If the sums do not fit into memory, the function splits the prefixes into hash buckets. It then scans all checkpoints
 * again for each bucket.
 * @param onLog called each time a scan reads a checkpoint
 * @param part the bucket that this call checks
 * @param parts the number of buckets
 */
export async function* wrongSums(
  store: AuditableStore,
  onLog: () => void,
  part = 0,
  parts = 1,
): AsyncGenerator<WrongSums> {
  const isSelected = (prefix: string): boolean => bucketOf(prefix, parts) === part;
  const computed = await sumsOf(store, isSelected, onLog);
  if (computed === null) {
    yield* wrongSums(store, onLog, part, 2 * parts);
    yield* wrongSums(store, onLog, part + parts, 2 * parts);
    return;
  }
  for await (const before of scanRows(store, 'prefixCount')) {
    if (!isSelected(before.prefix)) continue;
    const name = `${before.shard}/${before.prefix}`;
    const after = corrected(before, computed.get(name) ?? emptySums(before.prefix, before.shard));
    computed.delete(name);
    if (after !== null) yield { before, after };
  }
  for (const row of computed.values()) yield { before: null, after: { ...row, version: 1 } };
}

/**
 * Returns the correction of a stored row, or null if it needs none. Extra bits in `lanes` and an early `timersFrom` are
 * harmless, so they stay.
 */
function corrected(stored: PrefixCountRow, computed: PrefixCountRow): PrefixCountRow | null {
  const lanes = stored.lanes | computed.lanes;
  const missesTimer = computed.timersFrom !== null && isBeforePosition(firstTimerOf(computed), stored);
  const { timersFrom, timersFromTopic } = missesTimer ? computed : stored;
  const areSumsRight = SUMS.every((name) => stored[name] === computed[name]);
  if (areSumsRight && lanes === stored.lanes && !missesTimer) return null;
  return {
    ...computed,
    version: stored.version + 1,
    done: stored.done,
    generation: stored.generation,
    lanes,
    timersFrom,
    timersFromTopic,
  };
}

/** Sums up the checkpoints for the selected prefixes, by shard and prefix. Null: the sums do not fit into memory. */
async function sumsOf(store: AuditableStore, isSelected: (prefix: string) => boolean, onLog: () => void) {
  const rows = new Map<string, Draft>();
  let lastTopic = '';
  for await (const log of scanRows(store, 'checkpoint')) {
    onLog();
    if (log.lane === null) continue;
    const shard = shardOf(log.topic, store.shards);
    for (const prefix of prefixesOf(log.topic).filter(isSelected)) {
      const row = rows.getOrInsertComputed(`${shard}/${prefix}`, () => emptySums(prefix, shard));
      // The scan returns a topic's checkpoints one after another, so this counts each topic once.
      if (log.topic !== lastTopic) row.topics++;
      addLog(row, log);
    }
    lastTopic = log.topic;
    if (rows.size > MAX_PREFIXES) return null;
  }
  return rows;
}

function addLog(row: Draft, log: CheckpointRow): void {
  row[log.tier === DEAD_TIER ? 'dead' : 'ready'] += log.ready - log.purgedReady;
  row.delayed += log.delayed - log.purgedDelayed;
  row.leased += log.leased - log.purgedLeased;
  if (row.prefix !== '*') return;
  row.lanes |= 1 << log.lane!;
  const { timerAt, topic } = log;
  if (timerAt !== null && isBeforePosition({ timerAt, topic }, row)) Object.assign(row, toPosition({ timerAt, topic }));
}
