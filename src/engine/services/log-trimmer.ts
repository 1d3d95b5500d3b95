/** The log trimmer deletes settled tasks when their retention is over. `scheduling/retention.ts` decides which. */
import type { Engine } from '../engine.ts';
import { CacheMiss } from '../state/cache-miss.ts';
import { stepSize } from '../state/steps.ts';
import { type Log, taskIn } from '../state/topic.ts';

/**
 * Deletes at most `Store.trimRows` rows of a topic. If more are due, the topic's timer fires again.
 * Then moves each scan cursor past settled tasks, so that a later run can delete them.
 * @returns whether a scan cursor has moved, and may move further
 */
export async function trimLogs(engine: Engine, name: string): Promise<boolean> {
  const { state, env, scheduler } = engine;
  const tiers = await engine.step(name, () => {
    const topic = state.topic(name);
    for (const log of topic.logs) scheduler.retention.trim(log, env.now());
    state.undo.afterDecision(() => scheduler.setTimers(topic));
    return topic.logs.filter(hasSettledAfterCursor).map(({ tier }) => tier);
  });
  let skipped = 0;
  for (const tier of tiers)
    skipped += await engine.resumableStep(name, () => skipSettled(engine, state.topic(name).log(tier)));
  return skipped > 0;
}

/** Whether a task after the scan cursor has expired, or was cancelled or moved. */
const hasSettledAfterCursor = (log: Log): boolean => log.nextId - log.scanCursor > log.ready - log.readyRetries;

/**
 * Loads the tasks at the scan cursor, and moves the cursors past the settled ones, so that they can be deleted. Lease
 * calls normally do this, but no worker leases dead letters or the tasks of a paused topic.
 * @returns how far the scan cursor moved
 */
function skipSettled({ derived, steps }: Engine, log: Log): number {
  const from = log.scanCursor;
  if (taskIn(log, from) === undefined) throw new CacheMiss([{ log, from, limit: stepSize(log, from, steps) }]);
  return derived.skipSettled(log);
}
