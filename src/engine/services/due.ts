/**
 * Work that starts by itself when its time comes: leases run out, retries and delayed tasks are due, tasks expire. Each function
 * is the step of a `BackgroundJob`, so it never runs twice at a time for one topic.
 */

import { DEAD_TIER } from '../../core/bounds.ts';
import { delayedPage } from '../../storage/store.ts';
import type { KeyOf, TaskRow } from '../../storage/tables.ts';
import { DELAYED_TIER } from '../../storage/tables.ts';
import { lapse } from '../commands/settle.ts';
import type { Engine } from '../engine.ts';
import { blockOf, type DelayedRun, dueTime, nextTick } from '../scheduling/scheduler.ts';
import { byOrder } from '../state/ordered-topics.ts';
import { CacheMiss, changed, forAll, taskIn } from '../state/state.ts';
import { isUntouched, type Log } from '../state/topic.ts';
import { end, expire, move, STEP, tierIn } from '../state/transitions.ts';
import { Deadlines } from '../util/deadlines.ts';

/** The delay before the engine looks again at a lease whose report waits for large content. */
const REPORTED_MS = 500;

/** Sees to the open tasks of a topic whose time has come. It keeps their order, which an ordered topic needs. */
export async function tasksDue(engine: Engine, name: string): Promise<void> {
  const { state, env, scheduler } = engine;
  const topic = state.topics.get(name);
  if (topic === undefined) return;
  const now = env.now();
  for (const log of topic.logs.toSorted(byOrder)) {
    const ids = log.open?.due(now) ?? [];
    for (let from = 0; from < ids.length; from += STEP) {
      await engine.step(() => {
        if (state.topics.get(name) !== topic) return;
        const open = ids.slice(from, from + STEP).filter((id) => log.open?.has(id));
        forAll(open, (id) => {
          const row = state.get('task', { topic: name, tier: log.tier, id });
          if (row !== null) taskDue(engine, log, row, env.now());
        });
      });
    }
  }
  if (state.topics.get(name) === topic) scheduler.setTimers(topic);
}

function taskDue(engine: Engine, log: Log, row: TaskRow, now: number): void {
  const { state, env } = engine;
  let at = dueTime(row);
  if (at === null) return;
  if (row.status === 'leased') at = Math.max(at, engine.leaseGraceUntil);
  if (row.status === 'leased' && engine.writeAhead.isReported(row)) at = Math.max(at, now + REPORTED_MS);
  if (at > now) {
    log.open?.set(row.id, at);
    return;
  }
  const topic = state.topic(row.topic);
  if (row.status === 'leased') {
    topic.countSettlement(env);
    lapse(engine, topic, row, now);
  } else if (row.tier === DEAD_TIER) end(state, row, 'expired', { reason: 'dead letter retention over' }, now);
  else if (row.expiresAt !== null && row.expiresAt <= now) expire(state, row, now);
  else state.put('task', row, changed<TaskRow>(row, { dueAt: null, changedAt: now }));
}

/**
 * Moves one page of a topic's delayed tasks into its logs, the earliest first.
 * @returns whether more tasks are due
 */
export async function delayedDue(engine: Engine, topic: string): Promise<boolean> {
  const { runs } = engine.scheduler;
  if (!engine.state.topics.has(topic)) return false;
  const run = runs.get(topic) ?? { nextAt: Number.POSITIVE_INFINITY, cursor: null };
  runs.set(topic, run);
  let next = null;
  try {
    next = await bringUp(engine, topic, run);
  } finally {
    run.cursor = next;
    if (next === null) runs.delete(topic);
  }
  return next !== null;
}

/** @returns where the next page begins. Null: no more tasks are due */
async function bringUp(engine: Engine, topic: string, run: DelayedRun): Promise<KeyOf<'delayed'> | null> {
  const { state, store, env, scheduler } = engine;
  const { cursor } = run;
  engine.flush();
  // No task is due before `wakeAt`. The cursor also skips deleted tasks of the same millisecond, unless a task arrived there.
  const first = { topic, dueAt: state.topics.get(topic)?.find(DELAYED_TIER)?.wakeAt ?? 0, uid: '' };
  const from = cursor !== null && cursor.dueAt < run.nextAt ? cursor : first;
  run.nextAt = Number.POSITIVE_INFINITY;
  const page = await delayedPage(store, from, STEP);
  return engine.step(() => {
    const log = state.topic(topic).log(DELAYED_TIER);
    const now = env.now();
    const left = state.all('delayed', page.rows);
    const due = left.filter(({ dueAt }) => dueAt <= now);
    forAll(due, (row) => {
      if (row.era < state.topic(topic).era) end(state, row, 'cancelled', { reason: 'purged' }, now);
      else move(state, row, { tier: tierIn(state.topic(topic), row.priority) }, {}, now);
    });
    const unread = left[due.length] ?? (log.delayed > 0 ? page.next : null);
    const next = Math.min(unread?.dueAt ?? Number.POSITIVE_INFINITY, run.nextAt);
    const wakeAt = next === Number.POSITIVE_INFINITY ? null : next;
    if (wakeAt !== log.wakeAt) state.touch(log);
    log.wakeAt = wakeAt;
    if (next <= now) return unread ?? { topic, dueAt: next, uid: '' };
    scheduler.timers.delayed.set(topic, nextTick(next));
    return null;
  });
}

/**
 * Expires the tasks of a topic that were never handed out, and its dead letters. A log is not in the order of expiry. So the
 * first run reads all blocks of waiting tasks, and notes the earliest expiry of each. Later runs read only blocks that are due.
 */
export async function waitingDue(engine: Engine, name: string): Promise<void> {
  const { state, env, scheduler } = engine;
  const topic = state.topics.get(name);
  if (topic === undefined) return;
  for (const log of topic.logs) {
    if (log.wakeAt === null || log.wakeAt > env.now() || log.scanCursor >= log.nextId) continue;
    const expiries = log.expiries ?? allBlocksDue(log);
    log.expiries = expiries;
    const isCurrent = (): boolean => state.topics.get(name) === topic && log.expiries === expiries;
    for (const block of expiries.due(env.now())) {
      if (block < blockOf(log.scanCursor)) expiries.delete(block);
      else await engine.step(() => isCurrent() && expireBlock(engine, log, expiries, block));
    }
    await engine.step(() => {
      if (!isCurrent()) return;
      state.touch(log);
      log.wakeAt = expiries.size === 0 ? null : expiries.earliest();
      // One block is cheap to read again, and there may be a million such logs.
      if (log.nextId - log.scanCursor <= STEP) log.expiries = null;
    });
  }
  if (state.topics.get(name) === topic) scheduler.setTimers(topic);
}

function allBlocksDue({ scanCursor, nextId, wakeAt }: Log): Deadlines {
  const expiries = new Deadlines();
  for (let block = blockOf(scanCursor); block <= blockOf(nextId - 1); block++) expiries.set(block, wakeAt!);
  return expiries;
}

function expireBlock(engine: Engine, log: Log, expiries: Deadlines, block: number): void {
  const now = engine.env.now();
  const [due, to] = [[] as TaskRow[], Math.min((block + 1) * STEP, log.nextId)];
  let next = Number.POSITIVE_INFINITY;
  for (let id = Math.max(block * STEP, log.scanCursor); id < to; id++) {
    const row = taskIn(log, id);
    if (row === undefined) throw new CacheMiss([{ log, from: id, limit: to - id }]);
    const at = row !== null && isUntouched(row) ? dueTime(row) : null;
    if (at !== null && at <= now) due.push(row!);
    else next = Math.min(next, at ?? next);
  }
  forAll(due, (row) => taskDue(engine, log, row, now));
  if (next === Number.POSITIVE_INFINITY) expiries.delete(block);
  else expiries.set(block, next);
}

/** Deletes tasks that were settled longer ago than the retention: as many as one commit may, and the alarm sees to the rest. */
export async function trimDue(engine: Engine, name: string): Promise<void> {
  const { state, env, scheduler } = engine;
  await engine.step(() => {
    const topic = state.topics.get(name);
    if (topic === undefined) return;
    for (const log of topic.logs) {
      if (scheduler.retention.isDue(log, env.now())) state.touch(log);
      engine.trim(scheduler.retention.take(log, env.now()));
    }
    scheduler.retention.arm(topic);
    state.updateTopicSize(topic);
  });
}
