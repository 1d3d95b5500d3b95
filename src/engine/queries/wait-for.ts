/** The queries that can wait: for a task to be settled, and for a topic or a prefix to be drained. */
import type { TaskInfo } from '../../api/queue.ts';
import { WAIT_MS } from '../../core/bounds.ts';
import { UNWANTED } from '../../core/errors.ts';
import { checkTopic, checkTopics, isPrefix } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';
import type { Engine } from '../engine.ts';
import type { EventWaits } from '../scheduling/event-waits.ts';
import { find, stateOf } from '../state/transitions.ts';
import { getTask, isSettledState } from './get-task.ts';
import { topic } from './topic-info.ts';

/** A task id begins with the task's ULID. */
const ULID_LENGTH = 26;

export async function waitForTask(
  engine: Engine,
  events: EventWaits,
  name: string,
  id: string,
  { waitMs, signal }: { readonly waitMs?: number; readonly signal?: AbortSignal },
): Promise<TaskInfo> {
  const ms = optionalInteger(waitMs, '/waitMs', 0, WAIT_MS) ?? 0;
  if (ms === 0) return getTask(engine, name, id);
  const { state, env } = engine;
  const isSettled = (): boolean => {
    const found = state.topic(checkTopic(name));
    return isSettledState(stateOf(found, find(state, found, id, env.now()), env.now()));
  };
  // Skips the wait for a commit if the task is settled, because `getTask` below waits for one anyway.
  const check = () => engine.execute(isSettled, (settled) => !settled);
  // The wait checks only the task's state, and `getTask` parses the task afterwards. Otherwise each waiting call would
  // hold a parsed task in memory that no budget counts (Q10).
  await events.until(name, [String(id).slice(0, ULID_LENGTH)], ms, signal, check, Boolean);
  if (signal?.reason === UNWANTED) throw UNWANTED;
  return getTask(engine, name, id);
}

/**
 * Waits until a topic or prefix has no unsettled task.
 * @returns false if the time-out or the signal ended the wait first
 */
export function waitForDrain(
  engine: Engine,
  events: EventWaits,
  name: string,
  { timeoutMs, signal }: { readonly timeoutMs?: number; readonly signal?: AbortSignal },
): Promise<boolean> {
  const ms = optionalInteger(timeoutMs, '/timeoutMs', 0, Number.MAX_SAFE_INTEGER);
  checkTopics(name);
  const isDrained = async (): Promise<boolean> => {
    if (!isPrefix(name)) return engine.execute(() => engine.state.topic(name).unsettled === 0);
    const { ready, delayed, leased } = (await topic(engine, name)).counts;
    return ready + delayed + leased === 0;
  };
  return events.until(name, [`drained/${name}`], ms, signal, isDrained, Boolean);
}
