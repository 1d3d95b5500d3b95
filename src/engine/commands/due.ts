/** Work that starts by itself when its time comes: leases run out, retries and delayed tasks are due, tasks expire. */

import { DEAD_TIER } from '../../core/bounds.ts';
import { delayedPage } from '../../storage/store.ts';
import type { KeyOf, TaskRow } from '../../storage/tables.ts';
import { DELAYED_TIER } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { type DelayedRun, type DueTasks, dueTime, nextTick } from '../follow.ts';
import { changed, forAll } from '../state.ts';
import { end, expire, move, STEP, tierIn } from '../tasks.ts';
import { isUntouched, type Log } from '../topics.ts';
import { fail } from './settle.ts';

/** The delay before the engine looks again at a lease whose report waits for large content. */
const REPORTED_MS = 500;

/** @param due tasks whose time has come, if nothing has changed since it was noted */
export async function tasksDue(engine: Engine, due: readonly DueTasks[]): Promise<void> {
  const { state, env } = engine;
  for (const { log, ids } of due) {
    const { name } = log.topic;
    for (let from = 0; from < ids.length; from += STEP) {
      await engine.execute(() => {
        // If memory has let go of the topic, no task in it waited for anything.
        if (state.topics.get(name) !== log.topic) return;
        const open = ids.slice(from, from + STEP).filter((id) => id >= log.scan || log.open?.has(id));
        const places = open.map((id) => ({ topic: name, tier: log.tier, id }));
        forAll(places, (place) => {
          const row = state.get('task', place);
          if (row !== null) taskDue(engine, log, row, env.now());
        });
      });
    }
  }
}

function taskDue(engine: Engine, log: Log, row: TaskRow, now: number): void {
  const { state, env, following } = engine;
  let at = dueTime(row);
  if (at === null) return;
  if (row.status === 'leased') at = Math.max(at, engine.leasesLastUntil);
  if (row.status === 'leased' && engine.writeAhead.isReported(row)) at = Math.max(at, now + REPORTED_MS);
  if (at > now) {
    following.arm(log, row, at);
    return;
  }
  const topic = state.topic(row.topic);
  if (row.status === 'leased') {
    topic.countSettlement(env);
    fail(state, topic, row, { outcome: 'lapsed', reason: 'lease ran out', waitMs: 0, isDead: false }, now);
  } else if (row.tier === DEAD_TIER) end(state, row, 'expired', { reason: 'dead letter retention over' }, now);
  else if (row.expiresAt !== null && row.expiresAt <= now) expire(state, row, now);
  else state.put('task', row, changed<TaskRow>(row, { dueAt: null, changedAt: now }));
}

/**
 * Puts delayed tasks of a topic into its logs, the earliest first, until none is due. One run at a time sees to a topic: it
 * knows which tasks came in while it read, and when the next one is due.
 */
export async function delayedDue(engine: Engine, topic: string): Promise<void> {
  const { runs } = engine.following;
  const underWay = runs.get(topic);
  if (underWay !== undefined) {
    underWay.isCalledAgain = true;
    return;
  }
  const run = { nextAt: Number.POSITIVE_INFINITY, isCalledAgain: false };
  runs.set(topic, run);
  try {
    for (let next: KeyOf<'delayed'> | null = null, isFirst = true; isFirst || next !== null || run.isCalledAgain; ) {
      run.isCalledAgain = isFirst = false;
      next = await bringUp(engine, topic, run, next);
    }
  } finally {
    runs.delete(topic);
  }
}

/**
 * Moves one page of delayed tasks.
 * @param cursor the result of the call before. Null: this is the first page
 * @returns where the next page begins. Null: no more tasks are due
 */
async function bringUp(
  engine: Engine,
  topic: string,
  run: DelayedRun,
  cursor: KeyOf<'delayed'> | null,
): Promise<KeyOf<'delayed'> | null> {
  const { state, store, env, following } = engine;
  engine.send();
  // No task is due before `wakeAt`. The cursor also skips deleted tasks of the same millisecond, unless a task arrived there.
  const first = { topic, dueAt: state.topics.get(topic)?.find(DELAYED_TIER)?.wakeAt ?? 0, uid: '' };
  const from = cursor !== null && cursor.dueAt < run.nextAt ? cursor : first;
  run.nextAt = Number.POSITIVE_INFINITY;
  const page = await delayedPage(store, from, STEP);
  return engine.execute(() => {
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
    following.alarms.delayed.set(topic, nextTick(next));
    return null;
  });
}

/** After a start, the engine does not know when each waiting task expires. So this reads them all, step by step. */
export async function waitingDue(engine: Engine, topic: string): Promise<void> {
  const { state, store, following } = engine;
  for (const log of (await engine.execute(() => state.topic(topic))).logs) {
    const { tier, wakeAt, scan, nextId } = log;
    if (wakeAt === null || tier === DELAYED_TIER) continue;
    for (let id = scan; id < nextId; id += STEP) {
      const rows = await store.readRange('task', { topic, tier, id }, STEP);
      for (const row of rows) if (isUntouched(row)) following.arm(log, row);
    }
  }
}

/** Deletes tasks that were settled longer ago than the retention: as many as one commit may, and the alarm sees to the rest. */
export async function trimDue(engine: Engine, name: string): Promise<void> {
  const { state, env, following } = engine;
  await engine.execute(() => {
    const topic = state.topics.get(name);
    if (topic === undefined) return;
    for (const log of topic.logs) {
      log.remember();
      const ranges = following.trimming.take(log, env.now());
      if (ranges.length === 0) continue;
      engine.trim(ranges);
      state.touch(log);
    }
    following.trimming.arm(topic);
    state.weighTopic(topic);
  });
}
