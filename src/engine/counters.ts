/** The counters of events since the server started, for its status and its metrics. */
import type { MetricsRecorder } from '../api/queue-metrics.ts';
import { DEAD_TIER } from '../core/bounds.ts';
import type { TaskRow } from '../storage/tables.ts';
import { isFailure } from './state/task-row.ts';

/**
 * Callers must raise a counter of tasks or firings only after the commit is durable, because a rollback does not lower
 * it again. The exception is `countTransition`: a rollback reverses its counts, so it may run inside a decision.
 */
export class Counters {
  enqueued = 0;
  deduplicated = 0;
  /** Tasks that were refused because their topic or the store was full. */
  refused = 0;
  delivered = 0;
  redelivered = 0;
  succeeded = 0;
  failed = 0;
  deadLettered = 0;
  expired = 0;
  firings = 0;
  firingsMissed = 0;
  scannedRows = 0;
  repairs = 0;
  loads = 0;
  evictions = 0;
  rounds = 0;
}

export interface Statistics {
  readonly counters: Counters;
  readonly metrics: MetricsRecorder;
}

/**
 * Counts the change of a task's row in the counters and the metrics.
 * @param before null if the row is new
 * @param by 1 to count the change, -1 to undo it in a rollback
 */
export function countTransition(statistics: Statistics, before: TaskRow | null, after: TaskRow, by: 1 | -1): void {
  const { counters, metrics } = statistics;
  if (before === null) {
    if (after.tier === DEAD_TIER) counters.deadLettered += by;
  } else if (before.status === 'ready' && after.status === 'leased') {
    counters.delivered += by;
    metrics.wait.observe(Math.max(0, after.changedAt - before.changedAt) / 1000, by);
    if (after.attempt > 1) counters.redelivered += by;
  } else if (after.status === 'done') {
    counters.succeeded += by;
    metrics.ageAtSuccess.observe(Math.max(0, after.changedAt - after.enqueuedAt) / 1000, by);
  } else if (after.status === 'expired') counters.expired += by;
  else if (isFailure(before, after)) counters.failed += by;
}
