/** The delayed promoter moves delayed tasks into their logs when they are due. A timer for each topic starts it. */
import { DELAYED_TIER, type KeyOf } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { type DelayedRun, nextTick } from '../scheduling/scheduler.ts';
import { forAll } from '../state/cache-miss.ts';
import { invariant } from '../state/invariants.ts';
import { cancelPurged, move, tierIn } from '../state/transitions.ts';

/**
 * Moves one page of a topic's delayed tasks into its logs, the earliest first.
 * @returns whether more tasks are due
 */
export async function promoteDelayed(engine: Engine, topic: string): Promise<boolean> {
  const { runs } = engine.scheduler;
  // While a tenant (an API key with prefixes) is active, lets waiting calls run before each page (Q10).
  if (engine.env.isTenantActive?.()) await engine.steps.turn(topic);
  if (!engine.state.topics.has(topic)) return false;
  const run = runs.getOrInsertComputed(topic, () => ({ nextAt: Number.POSITIVE_INFINITY, cursor: null }));
  let next = null;
  try {
    next = await promotePage(engine, topic, run);
  } finally {
    run.cursor = next;
    if (next === null) runs.delete(topic);
  }
  return next !== null;
}

/** Moves the due tasks of one page. @returns the key at which the next page begins. Null: no more tasks are due */
async function promotePage(engine: Engine, topic: string, run: DelayedRun): Promise<KeyOf<'delayed'> | null> {
  const { state, loader, env, scheduler } = engine;
  const { cursor } = run;
  const log = state.topics.get(topic)?.find(DELAYED_TIER);
  if (log === undefined) return null;
  // Sends the topic's unsent changes to the store, so that the read below sees them.
  if (state.changedTopics.has(log.topic)) engine.commits.flush();
  // Continues where the last page ended, to avoid reading that page's tombstones on Cassandra. But if a task with an
  // earlier due time was added meanwhile, starts again from the front.
  const first = { topic, dueAt: log.wakeAt ?? 0, uid: '' };
  const from = cursor !== null && cursor.dueAt < run.nextAt ? cursor : first;
  run.nextAt = Number.POSITIVE_INFINITY;
  const page = await loader.readDelayedKeys(log, from);
  return engine.step(topic, () => {
    // A stopping server leaves the page to the next owner, because loading the rows could delay its exit.
    if (state.topics.get(topic) !== log.topic || scheduler.waiters.isStopped) return null;
    const now = env.now();
    const left = state.all('delayed', page.keys);
    invariant(left.length <= log.delayed, { topic }, `it has more than the ${log.delayed} counted delayed tasks`);
    const due = left.filter(({ dueAt }) => dueAt <= now);
    forAll(due, (row) => {
      if (row.era < state.topic(topic).era) cancelPurged(state, row, now);
      else move(state, row, { tier: tierIn(state.topic(topic), row.priority) }, {}, now);
    });
    const unread = left[due.length] ?? (log.delayed > 0 ? page.next : null);
    // Runs the promoter again soon if this page has cancelled a purged task. A debounced task may have waited for it
    // (see `HELD`), and be due now.
    const releasedAt =
      due.some(({ era }) => era < log.topic.era) && log.delayed > 0 ? now + 1 : Number.POSITIVE_INFINITY;
    const next = Math.min(unread?.dueAt ?? Number.POSITIVE_INFINITY, run.nextAt, releasedAt);
    const wakeAt = next === Number.POSITIVE_INFINITY ? null : next;
    if (wakeAt !== log.wakeAt) state.edit(log).wakeAt = wakeAt;
    if (next <= now) return unread ?? { topic, dueAt: next, uid: '' };
    state.undo.afterDecision(() => scheduler.timers.delayed.set(topic, nextTick(next)));
    return null;
  });
}
