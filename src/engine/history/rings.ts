/**
 * The table `history` holds one ring buffer of rows for each span of the charts, such as one hour. A row sums up one
 * step of time. When the ring is full, a new step overwrites the oldest row. So the table has a fixed size, and needs
 * no deletes.
 */
import type { HistorySpan, ScopeEvents, TopicCounts } from '../../api/queue.ts';
import type { HistoryRow, KeyOf } from '../../storage/tables.ts';
import { INTERVAL_MS } from './activity.ts';

/** The steps of the ring `7d` that count as yesterday, in hours before the current step. Both ends are included. */
export const YESTERDAY = { from: 47, to: 24 } as const;

/** An idle queue still records one interval this often. A longer gap means that no server was running. */
export const HEARTBEAT_MS = 300_000;

/** The maximum length of a trend's window. A trend compares that window with the same hours yesterday. */
export const TREND_MS = 7_200_000;

/**
 * Each ring has `steps` steps of `stepMs` for its chart. It also keeps `olderMs` of earlier rows, for two reasons:
 * - `HEARTBEAT_MS`: most idle steps have no row. If a chart's first step has none, its counts come from an earlier row.
 * - `TREND_MS`: a trend compares the last two hours with the same hours yesterday, which began 26 hours ago.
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

/** The start of the step that contains a time. */
export const stepOf = (span: HistorySpan, at: number): number => at - (at % RINGS[span].stepMs);

export const keyOfStep = (span: HistorySpan, at: number): KeyOf<'history'> => ({
  span,
  slot: Math.floor(at / RINGS[span].stepMs) % slotsOf(span),
});

/** The events of one scope in one step, and its counts at the end. */
export interface Sample extends ScopeEvents {
  readonly counts: TopicCounts;
  /** Set if no server was recording just before this step. The time since the previous row is unknown, not idle. */
  readonly followsOutage?: true;
}

export const samplesOf = ({ value }: HistoryRow): readonly Sample[] => JSON.parse(value) as Sample[];
