/**
 * The task expirer ends tasks whose time to live is over before their first lease, and dead letters after their
 * retention.
 *
 * A log is not sorted by expiry. So the first run after a load reads all waiting tasks, and records the earliest expiry
 * in each block of consecutive ids. Later runs read only the blocks that are due.
 */
import { KNOBS } from '../../core/knobs.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { CacheMiss, forAll } from '../state/cache-miss.ts';
import { Expiries } from '../state/expiries.ts';
import { blockOf, stepSize } from '../state/steps.ts';
import { dueTime, isUntouched } from '../state/task-row.ts';
import { type Log, taskIn } from '../state/topic.ts';
import { handleDeadline } from './lease-reaper.ts';

/** In each log of a topic, expires the due tasks of one block of ids. @returns whether more blocks are due */
export async function expireTasks(engine: Engine, name: string): Promise<boolean> {
  const { state, env, scheduler } = engine;
  const topic = state.topics.get(name);
  if (topic === undefined) return false;
  let isMore = false;
  for (const log of topic.logs) {
    if (log.wakeAt === null || log.wakeAt > env.now() || log.scanCursor >= log.nextId) continue;
    isMore = (await expireBlock(engine, log)) || isMore;
  }
  if (!isMore && state.topics.get(name) === topic) scheduler.setTimers(topic);
  return isMore;
}

/** Expires the due tasks in the most overdue block of ids. @returns whether more blocks are due */
async function expireBlock(engine: Engine, log: Log): Promise<boolean> {
  const { state, env } = engine;
  const { name } = log.topic;
  const expiries = log.expiries ?? (await engine.resumableStep(name, () => markAllBlocksDue(engine, log)));
  const isCurrent = (): boolean => state.topics.get(name) === log.topic && log.expiries === expiries;
  const block = expiries.nextBlock(env.now(), blockOf(log.scanCursor));
  let progress: Progress | null =
    block === undefined
      ? null
      : { from: block * KNOBS.stepRows, earliest: Number.POSITIVE_INFINITY, dueAt: expiries.timeOf(block) };
  while (progress !== null) {
    const start: Progress = progress;
    progress = await engine.shrinkingStep(name, KNOBS.stepRows, (count) =>
      isCurrent() ? expireStep(engine, log, expiries, block!, start, count) : null,
    );
  }
  if (expiries.hasPending) return true;
  await engine.resumableStep(name, () => {
    if (!isCurrent()) return;
    const earliest = expiries.earliest();
    state.edit(log).wakeAt = earliest === Number.POSITIVE_INFINITY ? null : earliest;
    // Drops the expiry times of a short log to save memory. Rereading its few tasks is cheap.
    if (log.nextId - log.scanCursor <= KNOBS.stepRows) state.undo.set(log, 'expiries', null);
  });
  return false;
}

function markAllBlocksDue({ state }: Engine, log: Log): Expiries {
  const { scanCursor, nextId, wakeAt } = log;
  if (wakeAt === null || scanCursor >= nextId) return new Expiries();
  const expiries = new Expiries({ from: blockOf(scanCursor), to: blockOf(nextId - 1) + 1, dueAt: wakeAt });
  state.undo.set(log, 'expiries', expiries);
  return expiries;
}

/** The expirer's progress in a block of ids. A block of large tasks takes several steps. */
interface Progress {
  readonly from: number;
  /** The earliest expiry time among the remaining tasks that the expirer has read. */
  readonly earliest: number;
  /**
   * The block's time in `expiries` before the first step. If it has changed by the last step, a task has got an earlier
   * expiry meanwhile, and the block must be read again.
   */
  readonly dueAt: number;
}

/** Expires the due tasks in the next part of a block of ids. @returns where to continue. Null: the block is finished */
function expireStep(
  engine: Engine,
  log: Log,
  expiries: Expiries,
  block: number,
  start: Progress,
  maxRows: number,
): Progress | null {
  const now = engine.env.now();
  const from = Math.max(start.from, log.scanCursor);
  // `blockEnd` is a function, because `log.nextId` can grow during the step: when a task expires, a debounced task that
  // was waiting for it may be appended to the log.
  const blockEnd = (): number => Math.min((block + 1) * KNOBS.stepRows, log.nextId);
  const to = Math.min(blockEnd(), from + maxRows, from + stepSize(log, from, engine.steps));
  const due: TaskRow[] = [];
  let { earliest } = start;
  for (let id = from; id < to; id++) {
    const row = taskIn(log, id);
    if (row === undefined) throw new CacheMiss([{ log, from: id, limit: to - id }]);
    if (row === null || !isUntouched(row)) continue;
    const at = dueTime(row) ?? Number.POSITIVE_INFINITY;
    if (at <= now) due.push(row);
    else earliest = Math.min(earliest, at);
  }
  forAll(due, (row) => handleDeadline(engine, log, row, now));
  if (to < blockEnd()) return { ...start, from: to, earliest };
  if (expiries.timeOf(block) === start.dueAt)
    expiries.finish(block, earliest, blockOf(log.scanCursor), engine.state.undo);
  return null;
}
