/**
 * The index tables hold the active index and the timer index (`../indexes.ts`) on Cassandra. Their rows are written
 * from the journal record that holds the checkpoint, with the same timestamp.
 *
 * The table `timer` is read like a queue, so the tombstones of single deletions would pile up at its front. Its rows
 * are therefore never deleted one by one. A partition holds one hour of a shard, and is dropped when the shard's
 * `timersFrom` has passed it.
 *
 * Rows of the table `active` are deleted one by one. A read must skip their tombstones until a compaction removes them.
 * The read's limit does not bound that work, because it counts only live rows. So a fraction of the deletions write a
 * *marker* instead of a tombstone: a live row that expires. Markers count towards the limit, so a read ends before it
 * has skipped too many tombstones.
 */

import { ORDERED_TIER } from '../../core/bounds.ts';
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { KNOBS } from '../../core/knobs.ts';
import { bucketOf, shardOf } from '../../core/message-keys.ts';
import {
  type ActiveEntry,
  type ActivePage,
  activePage,
  OTHER_LANE,
  type TimerEntry,
  type TimerPage,
  timerPage,
} from '../indexes.ts';
import type { CheckpointRow, PrefixCountRow } from '../tables.ts';
import { batched } from './combine-requests.ts';
import type { ReadBreaker } from './read-breaker.ts';
import type { ReadScheduler } from './read-scheduler.ts';
import type { IndexWrite } from './record.ts';
import type { Cells, Connection, Mutation } from './wide-column.ts';
import { ACTIVE, GRACE_S, TIMER } from './wide-tables.ts';

/** The `listedAt` of a deletion marker: an expiring row that is written instead of a tombstone. */
const MARKER = -1;

/** The limit of concurrent index batches, as a multiple of the limit for rows. Index batches are much smaller. */
const SLOTS_PER_ROW_BATCH = 4;

const periodOf = (at: number): number => Math.floor(at / KNOBS.timerPeriodMs);

/** The index writes for a change of a checkpoint. @param before null: the indexes have no entry for it */
export function entryWrites(before: CheckpointRow | null, after: CheckpointRow | null, time: number): IndexWrite[] {
  const writes: IndexWrite[] = [];
  const add = (kind: IndexWrite['kind'], cells: Cells): void => {
    const { topic, tier } = (after ?? before)!;
    writes.push({ kind, table: 'checkpoint', cells: { topic, tier, ...cells }, time });
  };
  if (before?.lane != null && before.lane !== after?.lane) add('unlisted', { lane: before.lane });
  if (after === null) return writes;
  const { lane, listedAt, timerAt } = after;
  if (lane !== null && (lane !== before?.lane || listedAt !== before.listedAt)) add('listed', { lane, listedAt });
  if (timerAt !== null && timerAt !== before?.timerAt) add('timer', { timerAt });
  return writes;
}

/** Returns the writes that repair a log's index entries. They add its entries, and remove it from its other lanes. */
export function rewrites(log: CheckpointRow, time: number): IndexWrite[] {
  const others = [...new Set([log.tier, ORDERED_TIER, OTHER_LANE])].filter((lane) => lane !== log.lane);
  return [...entryWrites(null, log, time), ...others.flatMap((lane) => entryWrites({ ...log, lane }, null, time))];
}

/** Returns a deletion for each partition of `timer` that lies entirely before the shard's new `timersFrom`. */
export function passedWrites(before: PrefixCountRow | null, after: PrefixCountRow | null, time: number): IndexWrite[] {
  if (before?.timersFrom == null || after?.timersFrom == null) return [];
  const first = periodOf(before.timersFrom);
  return Array.from({ length: periodOf(after.timersFrom) - first }, (_, index) => {
    const cells = { prefix: after.prefix, shard: after.shard, period: first + index };
    return { kind: 'passed', table: 'prefixCount', cells, time };
  });
}

export class IndexTables {
  readonly #breaker: ReadBreaker;
  readonly #reads: ReadScheduler;
  readonly #shards: number;
  /**
   * One writer for each shard. A writer collects simultaneous mutations, and sends one batch for each partition. It
   * returns a map from the partition to the promise of its batch.
   */
  readonly #writers: readonly ((mutation: Mutation) => Promise<ReadonlyMap<string, Promise<void>>>)[];

  constructor({ database, runtime }: Connection, reads: ReadScheduler, breaker: ReadBreaker, shards: number) {
    this.#breaker = breaker;
    this.#reads = reads;
    this.#shards = shards;
    // Limits concurrent batches, so that commits do not queue behind them (Q10). One call can cause many batches: its
    // publisher chooses the due times, and so can put each timer into another partition.
    const slots = new FairSemaphore(SLOTS_PER_ROW_BATCH * KNOBS.concurrentBatches);
    this.#writers = Array.from({ length: shards }, (_, shard) => {
      const send = (batch: readonly Mutation[]) => slots.run(`${shard}`, () => database.write(batch));
      const writeAll = async (mutations: readonly Mutation[]) =>
        new Map(Array.from(Map.groupBy(mutations, partitionOf), ([partition, batch]) => [partition, send(batch)]));
      return batched(runtime, KNOBS.batchRows, writeAll);
    });
  }

  async active(shard: number, lane: number, from: string, limit: number): Promise<ActivePage> {
    const query = { table: ACTIVE, key: { shard, lane }, from: [from], isInclusive: true, limit };
    const rows = await this.#reads.run(from, () =>
      this.#breaker.readRange({ ...query, columns: ['topic', 'listedAt'] }),
    );
    const { entries, next } = activePage(rows as unknown as readonly ActiveEntry[], limit);
    // Drops the deletion markers. But if a full page ends with a marker, reports that topic as active: it may have an
    // active row in another tier, and the next page begins after this topic.
    const cut = next !== null && entries.at(-1)!.listedAt === MARKER ? [{ ...entries.at(-1)!, listedAt: 0 }] : [];
    return { entries: [...entries.filter(({ listedAt }) => listedAt !== MARKER), ...cut], next };
  }

  /** Reads a page of timers from one partition. At the partition's end, `next` is the start of the next period. */
  async timers(shard: number, { timerAt, topic }: TimerEntry, limit: number): Promise<TimerPage> {
    const period = periodOf(timerAt);
    const query = { table: TIMER, key: { shard, period }, from: [timerAt, topic], isInclusive: true, limit };
    const rows = await this.#breaker.readRange({ ...query, columns: ['timerAt', 'topic'] });
    const { entries, next } = timerPage(rows as unknown as readonly TimerEntry[], limit);
    return { entries, next: next ?? { timerAt: (period + 1) * KNOBS.timerPeriodMs, topic: '' } };
  }

  /**
   * Returns the checkpoints whose entry is missing from an index. It reads the partitions of `active` one at a time.
   */
  async missing(logs: readonly CheckpointRow[]): Promise<readonly CheckpointRow[]> {
    const missing: CheckpointRow[] = [];
    const listed = logs.filter(({ lane }) => lane !== null);
    for (const [, group] of Map.groupBy(listed, ({ topic, lane }) => `${shardOf(topic, this.#shards)}/${lane}`)) {
      const shard = shardOf(group[0]!.topic, this.#shards);
      const key = { shard, lane: group[0]!.lane, topic: [...new Set(group.map(({ topic }) => topic))] };
      const rows = (await this.#breaker.read({ table: ACTIVE, key })).filter(({ listedAt }) => listedAt !== MARKER);
      const isListed = (log: CheckpointRow) => rows.some(({ topic, tier }) => topic === log.topic && tier === log.tier);
      const isWhole = await Promise.all(group.map((log) => isListed(log) && this.#hasTimer(shard, log)));
      missing.push(...group.filter((_, index) => !isWhole[index]));
    }
    return missing;
  }

  async #hasTimer(shard: number, { topic, timerAt }: CheckpointRow): Promise<boolean> {
    if (timerAt === null) return true;
    const key = { shard, period: periodOf(timerAt), timerAt, topic };
    return (await this.#breaker.read({ table: TIMER, key })).length > 0;
  }

  /** Writes one index entry as part of a batch. It waits only for the batch of the entry's own partition. */
  async write({ kind, cells, time }: IndexWrite): Promise<void> {
    const shard = kind === 'passed' ? (cells.shard as number) : shardOf(cells.topic as string, this.#shards);
    const mutation = mutationOf(kind, { ...cells, shard }, time);
    const batches = await this.#writers[shard]!(mutation);
    await batches.get(partitionOf(mutation));
  }
}

function mutationOf(kind: IndexWrite['kind'], cells: Cells, time: number): Mutation {
  const { shard, topic, timerAt, period } = cells as Required<Record<'shard' | 'timerAt' | 'period', number>> & Cells;
  switch (kind) {
    case 'listed':
      // `ttlS: 0` selects UPDATE instead of INSERT. An inserted row would stay behind, empty, after its deletion marker
      // has expired.
      return { kind: 'put', table: ACTIVE, cells, time, ttlS: 0 };
    case 'unlisted':
      // About one in `KNOBS.deletionsPerMarker` deletions writes a marker instead of a tombstone. A hash selects which.
      // The hash includes `time`, because otherwise the same few topics would always get the markers.
      if (bucketOf(`${time}${topic}`, KNOBS.deletionsPerMarker) > 0)
        return { kind: 'delete', table: ACTIVE, key: cells, time };
      return { kind: 'put', table: ACTIVE, cells: { ...cells, listedAt: MARKER }, time, ttlS: GRACE_S };
    case 'timer':
      return { kind: 'put', table: TIMER, cells: { shard, period: periodOf(timerAt), timerAt, topic: topic! }, time };
    case 'passed':
      return { kind: 'delete', table: TIMER, key: { shard, period }, time };
  }
}

function partitionOf(mutation: Mutation): string {
  const cells = mutation.kind === 'put' ? mutation.cells : mutation.key;
  return `${mutation.table.name}/${cells.lane ?? cells.period}`;
}
