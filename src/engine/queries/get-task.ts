/** Finds a task by its id or message id, and describes it for the caller. */

import type { AttemptInfo, TaskInfo, TaskState } from '../../api/queue.ts';
import { checkMessageId } from '../../api/validate.ts';
import { parseHistory } from '../../core/attempt-history.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { messageIdKey } from '../../core/message-keys.ts';
import { checkTopic } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { ignoreDamage } from '../parking/with-topics.ts';
import { withDecoding } from '../state/read-budget.ts';
import type { State } from '../state/state.ts';
import { decodeContent, decodedBytes, valueIn } from '../state/task-content.ts';
import { type AnyTask, taskIdOf } from '../state/task-id.ts';
import { maxRunMsOf } from '../state/task-row.ts';
import type { Topic } from '../state/topic.ts';
import {
  EXPIRED_REASON,
  find,
  isHeld,
  isPastRetention,
  PURGED_REASON,
  resolvePointer,
  stateOf,
} from '../state/transitions.ts';

/** While a tenant is active, `describeTask` lets other calls run before it parses more than this many bytes. */
const OWN_STEP_BYTES = 512 * 1024;

/** @throws QueueError `task-not-found` */
export const getTask = (engine: Engine, name: string, id: string): Promise<TaskInfo> =>
  describeTask(engine, name, (topic, now) => find(engine.state, topic, id, now));

/** The task that owns a message id. @throws QueueError `task-not-found` */
export function taskByMessageId(engine: Engine, name: string, messageId: string): Promise<TaskInfo> {
  checkMessageId(messageId, '/messageId');
  return describeTask(engine, name, (topic, now) => findByMessageId(engine.state, topic, messageId, now));
}

/** @throws QueueError `task-not-found` */
export function findByMessageId(state: State, topic: Topic, messageId: string, now: number): AnyTask {
  const found = resolvePointer(state, topic, messageIdKey(messageId), null);
  if (found === null || isPastRetention(found, now)) throw new QueueError('task-not-found');
  return found;
}

/**
 * Finds a task, applies the optional `change`, and describes the result, all in one decision. For a large task, the
 * call first waits for memory to decode the content (Q10), and then repeats the decision.
 */
export async function describeTask(
  engine: Engine,
  name: string,
  locate: (topic: Topic, now: number) => AnyTask,
  change?: (task: AnyTask, topic: Topic, now: number) => AnyTask,
): Promise<TaskInfo> {
  const { state, env } = engine;
  /** @returns the task's description, or only the size of its content if that exceeds `maxBytes` */
  const decide = (maxBytes: number): TaskInfo | number => {
    const [topic, now] = [state.topic(checkTopic(name)), env.now()];
    const task = locate(topic, now);
    const bytes = decodedBytes(task);
    if (bytes > maxBytes) return bytes;
    return change === undefined ? describe(state, task, now) : describeChanged(state, change(task, topic, now), now);
  };
  const isInfo = (answer: TaskInfo | number): answer is TaskInfo => typeof answer !== 'number';
  const first = await engine.execute(() => decide(KNOBS.smallContentBytes), isInfo);
  if (isInfo(first)) return first;
  return withDecoding(engine, name, first, async () => {
    if (first > OWN_STEP_BYTES && env.isTenantActive?.()) await engine.steps.turn().then(() => env.checkQueryTime?.());
    return engine.execute(() => decide(Number.POSITIVE_INFINITY) as TaskInfo);
  });
}

/**
 * Returns a copy of the task with its actual payload and result. The row holds only a reference to a large value.
 * @throws CacheMiss
 */
export const withContent = (state: State, task: AnyTask): AnyTask => ({
  ...task,
  payload: valueIn(state, task, 'payload')!,
  result: valueIn(state, task, 'result'),
});

/** Describes a task for the caller, including its large content. @throws CacheMiss */
const describe = (state: State, task: AnyTask, now: number): TaskInfo =>
  infoOf(state.topic(task.topic), withContent(state, task), now);

/**
 * Like `describe`, but omits damaged content instead of throwing. Otherwise an operator could not cancel a task whose
 * content is damaged.
 */
function describeChanged(state: State, task: AnyTask, now: number): TaskInfo {
  try {
    return describe(state, task, now);
  } catch (error) {
    ignoreDamage(error);
    return outlineOf(state.topic(task.topic), { ...task, metadata: null }, now);
  }
}

/** Describes a task without its payload, progress and result, and without the errors of its attempts. */
export function outlineOf(topic: Topic, task: AnyTask, now: number): TaskInfo {
  const info = infoOf(topic, { ...task, payload: 'null', progress: null, result: null }, now);
  return { ...info, attempts: info.attempts.map((attempt) => ({ ...attempt, error: null })) };
}

export const isSettledState = (state: TaskState): boolean =>
  state !== 'ready' && state !== 'delayed' && state !== 'leased';

/**
 * Converts a task's row to its API form.
 * @param task must hold its actual payload and result, not references to them (see `withContent`)
 */
export function infoOf(topic: Topic, task: AnyTask, now: number): TaskInfo {
  const state = stateOf(topic, task, now);
  const isSettled = isSettledState(state);
  const { payload, metadata, progress, result } = decodeContent(task);
  return {
    topic: topic.name,
    id: taskIdOf(task),
    messageId: task.messageId,
    state,
    priority: task.priority,
    payload,
    metadata,
    attempt: task.attempt,
    maxAttempts: task.maxAttempts ?? topic.settings.maxAttempts,
    maxRunMs: maxRunMsOf(task, topic.settings),
    attempts: attemptsOf(task),
    progress,
    result,
    enqueuedAt: task.enqueuedAt,
    dueAt: state === 'delayed' && !isHeld(task) ? task.dueAt : null,
    expiresAt: task.expiresAt,
    leaseUntil: state === 'leased' ? task.leaseUntil : null,
    settledAt: isSettled ? task.changedAt : null,
    reason: isSettled ? reasonOf(task, state) : null,
  };
}

/**
 * Returns why a task has ended. A task counts as purged or expired even before a service has updated its row. The row
 * then lacks the reason, so this function returns a fixed text.
 */
const reasonOf = (task: AnyTask, state: TaskState): string | null =>
  task.status === state || state === 'dead' ? task.reason : state === 'expired' ? EXPIRED_REASON : PURGED_REASON;

function attemptsOf(task: AnyTask): readonly AttemptInfo[] {
  const { history, status, attempt, worker, leasedAt, leaseUntil, changedAt, reason } = task;
  const past: AttemptInfo[] = parseHistory(history).map((ended) => ({ error: null, ...ended }));
  if (leaseUntil === null) return past;
  const isOver = status !== 'leased';
  const outcome = status === 'done' ? 'done' : status === 'cancelled' ? 'cancelled' : isOver ? 'lapsed' : null;
  past.push({
    ...{ attempt, worker, leasedAt: leasedAt!, endedAt: isOver ? changedAt : null },
    ...{ outcome, reason: isOver ? reason : null, error: null },
  });
  return past;
}
