/**
 * Two indexes of the checkpoint table let a server find work in topics that are not in its memory:
 *
 * - The *active index* lists the logs that have rows, by `lane` and topic.
 * - The *timer index* lists the logs that have timed work, such as a delayed task, by `timerAt` and topic.
 *
 * A driver derives both from the checkpoints of each commit, and stores them in that commit. A read may return stale
 * entries, which only make the server load a topic in vain. A read never omits an entry, because that would hide tasks.
 */
import { afterName, compareNames } from '../core/names.ts';
import { type CheckpointRow, DELAYED_TIER, type PrefixCountRow } from './tables.ts';

/**
 * The lane (section of the active index) for active logs in which no task waits. Lanes 0 to 11 are for logs with
 * waiting tasks, and usually equal the log's tier (`laneOf`).
 */
export const OTHER_LANE = DELAYED_TIER + 1;

/** Converts a bit set of lanes to a list. */
export const lanesIn = (bits: number): readonly number[] =>
  Array.from({ length: OTHER_LANE + 1 }, (_, lane) => lane).filter((lane) => bits & (1 << lane));

export interface ActiveEntry {
  readonly topic: string;
  /**
   * When the log entered its lane. 0: this entry is a placeholder, because a full page ended at a deleted entry of this
   * topic. A live entry of the topic may follow, but the next page starts after the topic. So this page reports the
   * topic as active.
   */
  readonly listedAt: number;
}

export interface TimerEntry {
  readonly timerAt: number;
  readonly topic: string;
}

/** One page of an index read. It may be short or empty although more pages follow. */
export interface IndexPage<Entry, Position> {
  readonly entries: readonly Entry[];
  /** Where the next page begins. Null: this page is the last one. */
  readonly next: Position | null;
}

export type ActivePage = IndexPage<ActiveEntry, string>;
export type TimerPage = IndexPage<TimerEntry, TimerEntry>;

export interface Indexes {
  /**
   * Reads the topics of some lanes of a shard, in the order of `compareNames`. Each topic occurs once.
   * @param from the first name, which need not exist
   * @param limit the maximum number of entries to read in each lane
   */
  readActive(shard: number, lanes: readonly number[], from: string, limit: number): Promise<ActivePage>;
  /** Reads about `limit` timers of a shard, the earliest first. A topic can have several. */
  readTimers(shard: number, from: TimerEntry, limit: number): Promise<TimerPage>;
}

/** The checkpoint columns that determine its entries in the active index and the timer index. */
export type Indexed = Pick<CheckpointRow, 'lane' | 'listedAt' | 'timerAt'>;

export const hasSameEntries = (a: Indexed, b: Indexed): boolean =>
  a.lane === b.lane && a.listedAt === b.listedAt && a.timerAt === b.timerAt;

export const compareTimers = (a: TimerEntry, b: TimerEntry): number =>
  a.timerAt - b.timerAt || compareNames(a.topic, b.topic);

/**
 * The position at which a shard's next owner begins to read the timer index. It is stored in the shard's `prefixCount`
 * row for the prefix `*`.
 */
export type TimerPosition = Pick<PrefixCountRow, 'timersFrom' | 'timersFromTopic'>;

export const toPosition = ({ timerAt, topic }: TimerEntry): TimerPosition => ({
  timersFrom: timerAt,
  timersFromTopic: topic || null,
});

/**
 * Converts a stored position to the `TimerEntry` at which a read begins. `timerAt` is Infinity if the shard never had a
 * timer.
 */
export const firstTimerOf = ({ timersFrom, timersFromTopic }: TimerPosition): TimerEntry => ({
  timerAt: timersFrom ?? Number.POSITIVE_INFINITY,
  topic: timersFromTopic ?? '',
});

/** Whether a reader that begins at a stored position would miss a timer. */
export const isBeforePosition = (timer: TimerEntry, position: TimerPosition): boolean =>
  compareTimers(timer, firstTimerOf(position)) < 0;

/** Makes a page from the result of a sorted read with this limit. */
export const activePage = (entries: readonly ActiveEntry[], limit: number): ActivePage => ({
  entries,
  next: entries.length < limit ? null : afterName(entries.at(-1)!.topic),
});

/** Like `activePage`, for timers. */
export function timerPage(entries: readonly TimerEntry[], limit: number): TimerPage {
  const last = entries.length < limit ? undefined : entries.at(-1);
  return { entries, next: last === undefined ? null : { timerAt: last.timerAt, topic: afterName(last.topic) } };
}

/**
 * Merges pages that begin at the same name. The result ends where the first of them ends (the lowest `next`). Beyond
 * that name, the entries of that page's source are still unread.
 */
export function mergeActivePages(pages: readonly ActivePage[]): ActivePage {
  const [next = null] = pages.flatMap((page) => page.next ?? []).sort(compareNames);
  const sorted = pages
    .flatMap(({ entries }) => entries)
    .filter(({ topic }) => next === null || compareNames(topic, next) < 0)
    .sort((a, b) => compareNames(a.topic, b.topic) || a.listedAt - b.listedAt);
  return { entries: sorted.filter(({ topic }, index) => topic !== sorted[index - 1]?.topic), next };
}
