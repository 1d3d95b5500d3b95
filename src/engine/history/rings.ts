/**
 * The table `history` holds one ring buffer of rows for each span of the charts, such as one hour. A row sums up one
 * time interval, such as 30 seconds. When the ring is full, a new interval overwrites the oldest row. So the table has
 * a fixed size, and needs no deletes.
 */
import type { HistorySpan, ScopeEvents, TopicCounts } from '../../api/queue.ts';
import { parseStored } from '../../core/json.ts';
import type { HistoryRow, KeyOf } from '../../storage/tables.ts';
import { INTERVAL_MS } from './activity.ts';

/** "Yesterday" means the hourly rows from 47 to 24 hours before the current hour, inclusive. */
export const YESTERDAY = { from: 47, to: 24 } as const;

/** The history recorder writes a row at least this often, even if the queue is idle. A longer gap is an outage. */
export const HEARTBEAT_MS = 300_000;

/** A trend samples recent attempts over at most this period, and compares them with the same hours yesterday. */
export const TREND_MS = 7_200_000;

/**
 * A chart shows `steps` time intervals of `stepMs` each. The store keeps its rows for `olderMs` longer:
 * - `HEARTBEAT_MS`, because most idle intervals have no row, and take their counts from an earlier one.
 * - `TREND_MS` for `1d`, because a trend compares the last two hours with the same hours yesterday.
 */
export const RINGS: Readonly<Record<HistorySpan, Readonly<Record<'stepMs' | 'steps' | 'olderMs', number>>>> = {
  '5m': { stepMs: INTERVAL_MS, steps: 30, olderMs: HEARTBEAT_MS },
  '1h': { stepMs: 30_000, steps: 120, olderMs: HEARTBEAT_MS },
  '1d': { stepMs: 600_000, steps: 144, olderMs: TREND_MS + HEARTBEAT_MS },
  '7d': { stepMs: 3_600_000, steps: 168, olderMs: HEARTBEAT_MS },
};

/** The number of rows in a ring. */
export const slotsOf = (span: HistorySpan): number =>
  RINGS[span].steps + Math.ceil(RINGS[span].olderMs / RINGS[span].stepMs) + 1;

/** Rounds a time down to the start of its interval in the ring of `span`. */
export const stepOf = (span: HistorySpan, at: number): number => at - (at % RINGS[span].stepMs);

export const keyOfStep = (span: HistorySpan, at: number): KeyOf<'history'> => ({
  span,
  slot: Math.floor(at / RINGS[span].stepMs) % slotsOf(span),
});

/** The events of one topic or prefix in one time interval, and its task counts at the end of that interval. */
export interface Sample extends ScopeEvents {
  readonly counts: TopicCounts;
  /** Set if no server was recording just before this interval. Charts then show the gap as unknown, not as idle. */
  readonly followsOutage?: true;
}

/**
 * Parses the samples of a row. For a damaged row, returns no samples instead of throwing. Otherwise one bad row would
 * stop the charts and the history recorder.
 */
export function samplesOf({ value }: HistoryRow): readonly Sample[] {
  const samples = parseStored(value);
  return Array.isArray(samples) ? samples.filter((sample) => sample?.counts) : [];
}
