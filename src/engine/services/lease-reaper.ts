/**
 * The lease reaper handles open tasks whose deadline has passed. It returns a task to its topic when the lease runs
 * out, makes a retry ready when its back-off is over, and ends a task that has expired. A timer for each topic starts
 * the reaper.
 */
import { DEAD_TIER } from '../../core/bounds.ts';
import type { TaskRow } from '../../storage/tables.ts';
import { lapse } from '../commands/retry.ts';
import type { Engine } from '../engine.ts';
import { forAll } from '../state/cache-miss.ts';
import { byOrder } from '../state/ordered-topics.ts';
import { largeBytesAt, withinBytes } from '../state/steps.ts';
import { changed, dueTime, endsAtTimeOut } from '../state/task-row.ts';
import type { Log } from '../state/topic.ts';
import { end, expire } from '../state/transitions.ts';

/** How long the reaper postpones an overdue lease whose settlement arrived in time, but is still being processed. */
const PENDING_REPORT_MS = 500;
/**
 * When a task reaches `maxRunMs`, the reaper waits this long, so that the worker can report the time-out first. Without
 * that report, the task would be suspected of having crashed its worker (`client/suspects.ts`).
 */
const TIME_OUT_REPORT_MS = 500;

/**
 * Calls `handleDeadline` for a batch of a topic's overdue open tasks. The tasks of each log go in the order of their
 * ids, as ordered topics require.
 * @returns whether more may be overdue
 */
export async function reapLeases(engine: Engine, name: string): Promise<boolean> {
  const { state, env, scheduler } = engine;
  const topic = state.topics.get(name);
  if (topic === undefined) return false;
  const now = env.now();
  for (const log of topic.logs.toSorted(byOrder)) {
    const ids = log.open?.due(now) ?? [];
    const step = withinBytes(ids.slice(0, engine.steps.rows), (id) => largeBytesAt(log, id), engine.steps.bytes);
    await engine.inShrinkingSteps(name, step, (some) => {
      if (state.topics.get(name) !== topic) return;
      const open = some.filter((id) => log.open?.has(id));
      forAll(open, (id) => {
        const row = state.get('task', { topic: name, tier: log.tier, id });
        if (row !== null) handleDeadline(engine, log, row, env.now());
      });
    });
    if (step.length < ids.length) return true;
  }
  if (state.topics.get(name) === topic) scheduler.setTimers(topic);
  return false;
}

/**
 * Ends a task's lease or back-off, or expires the task, if its deadline has passed. Otherwise records the deadline in
 * `log.open` for a later run.
 */
export function handleDeadline(engine: Engine, log: Log, row: TaskRow, now: number): void {
  const { state } = engine;
  let at = dueTime(row);
  if (at === null) return;
  if (row.status === 'leased' && endsAtTimeOut(row, log.topic.settings)) at += TIME_OUT_REPORT_MS;
  const graceUntil = engine.leaseGrace.until(log.topic.shard, row);
  if (row.status === 'leased') at = Math.max(at, graceUntil);
  if (at <= now && engine.pendingReports.has(row, graceUntil)) at = now + PENDING_REPORT_MS;
  if (at > now) {
    log.open?.set(row.id, at, state.undo);
    return;
  }
  const topic = state.topic(row.topic);
  if (row.status === 'leased') lapse(engine, topic, row, now);
  else if (row.tier === DEAD_TIER) end(state, row, 'expired', { reason: 'dead letter retention over' }, now);
  else if (row.expiresAt !== null && row.expiresAt <= now) expire(state, row, now);
  else state.put('task', row, changed<TaskRow>(row, { dueAt: null, changedAt: now }));
}
