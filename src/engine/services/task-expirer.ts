/**
 * The task expirer ends tasks whose time to live is over before their first lease, and dead letters after their retention.
 *
 * A log is not sorted by expiry. So the first run reads all waiting tasks in blocks, and records the earliest expiry of each
 * block. Later runs read only the blocks that are due.
 */
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { blockOf, dueTime } from '../scheduling/scheduler.ts';
import { CacheMiss, forAll, taskIn } from '../state/state.ts';
import { isUntouched, type Log } from '../state/topic.ts';
import { STEP } from '../state/transitions.ts';
import { Deadlines } from '../util/deadlines.ts';
import { handleDeadline } from './lease-reaper.ts';

export async function expireTasks(engine: Engine, name: string): Promise<void> {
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
      // A short log keeps no blocks in memory: one block is cheap to read again.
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
  forAll(due, (row) => handleDeadline(engine, log, row, now));
  if (next === Number.POSITIVE_INFINITY) expiries.delete(block);
  else expiries.set(block, next);
}
