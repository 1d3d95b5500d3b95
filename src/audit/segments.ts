/**
 * A segment is a run of ids of a log, and one partition on Cassandra. A read must name its segment. Servers get the
 * segments from the checkpoint, but the audit cannot trust checkpoints. So it first lists the segments that have rows.
 */
import { bucketOf } from '../core/message-keys.ts';
import { rowsWithinBytes } from '../engine/state/steps.ts';
import { type AuditableStore, scanPages } from '../storage/auditable-store.ts';
import type { CheckpointRow, KeyOf, TaskRow } from '../storage/tables.ts';

const PAGE_ROWS = 1_000;
/** The maximum number of listed segments: about 30 MB. A store with more takes several passes. */
const MAX_SEGMENTS = 100_000;

/** A log's checkpoint, and the ascending numbers of the segments that may have rows. */
export interface StoredLog {
  readonly log: CheckpointRow;
  readonly segments: readonly number[];
}

/** How many tasks a read from `id` fetches. Large tasks lower the number, because Cassandra rows hold payloads. */
export const pageRowsAt = (log: CheckpointRow, id: number): number => Math.min(PAGE_ROWS, rowsWithinBytes(log, id));

/**
 * Yields all logs that have a checkpoint, page by page.
 * @param part the bucket that this call yields
 * @param parts the number of buckets that the topics are hashed into
 */
export async function* logPages(store: AuditableStore, part = 0, parts = 1): AsyncGenerator<readonly StoredLog[]> {
  const isSelected = ({ topic }: KeyOf<'topic'>): boolean => bucketOf(topic, parts) === part;
  const listed = await listSegments(store, isSelected);
  if (listed === null) {
    yield* logPages(store, part, 2 * parts);
    yield* logPages(store, part + parts, 2 * parts);
    return;
  }
  for await (const page of scanPages(store, 'checkpoint')) {
    yield page.filter(isSelected).map((log) => {
      const own = listed.get(log.topic)?.filter(({ tier }) => tier === log.tier) ?? [];
      return { log, segments: [0, ...own.map(({ segment }) => segment).sort((a, b) => a - b)] };
    });
  }
}

/**
 * Lists the segments that have rows, by topic. It omits segment 0, so small topics take no memory.
 * @returns null if the list would exceed `MAX_SEGMENTS`, and has more than one topic
 */
async function listSegments(store: AuditableStore, isSelected: (key: KeyOf<'topic'>) => boolean) {
  const listed = new Map<string, { tier: number; segment: number }[]>();
  if (store.readSegment === undefined) return listed;
  let count = 0;
  for await (const { topic, tier, segment } of store.logsOfTasks()) {
    if (!segment || !isSelected({ topic })) continue;
    if (!listed.has(topic)) listed.set(topic, []);
    listed.get(topic)!.push({ tier, segment });
    if (++count > MAX_SEGMENTS && listed.size > 1) return null;
  }
  return listed;
}

/** Yields all rows of a log in the order of their ids, page by page. It ignores the cursors. */
export async function* taskPages(
  store: AuditableStore,
  { log, segments }: StoredLog,
): AsyncGenerator<readonly TaskRow[]> {
  const { topic, tier } = log;
  for (const segment of segments) {
    const end = store.readSegment ? (segment + 1) * store.segmentSize : Number.POSITIVE_INFINITY;
    for (let id = segment * store.segmentSize; id < end;) {
      const [from, limit] = [{ topic, tier, id }, pageRowsAt(log, id)];
      const rows = await (store.readSegment?.(from, limit) ?? store.readRange('task', from, limit));
      yield rows;
      id = rows.length < limit ? end : rows.at(-1)!.id + 1;
    }
  }
}
