/**
 * Enqueue appends tasks to a topic. Each task is deduplicated by its message id (Q6), and accepted or refused on its
 * own.
 */

import { copyInput } from '../../api/copy-input.ts';
import { refusal } from '../../api/enqueue-parts.ts';
import type { EnqueueOptions, EnqueueResult, TaskInput } from '../../api/queue.ts';
import { type CheckedTask, checkCount, checkTask } from '../../api/validate.ts';
import { ENQUEUE_TASKS, FIRING_WINDOW_MS } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { KNOBS } from '../../core/knobs.ts';
import { checkIdempotencyKey, dedupWindowOf, keyIn, messageIdFromKey, messageIdKey } from '../../core/message-keys.ts';
import { checkTopic } from '../../core/names.ts';
import { refusalOf } from '../../core/quota.ts';
import { isFiringId } from '../../core/schedule.ts';
import type { TopicSettings } from '../../core/settings.ts';
import { duration } from '../../core/text.ts';
import type { KeyOf, MessageRow } from '../../storage/tables.ts';
import type { Counters } from '../counters.ts';
import type { Engine } from '../engine.ts';
import { forAll } from '../state/cache-miss.ts';
import { storeContent } from '../state/task-content.ts';
import { idWithMessage, placeOf, taskIdOf } from '../state/task-id.ts';
import { changed, isSettled, taskBytes } from '../state/task-row.ts';
import type { Topic } from '../state/topic.ts';
import {
  cancelPurged,
  endHold,
  expire,
  HELD,
  isPastRetention,
  place,
  pointByUid,
  resolvePointer,
  stateOf,
  tierIn,
} from '../state/transitions.ts';
import { replace } from './replace.ts';

export type Checked = CheckedTask | QueueError;

/** The values that the tasks of one call and topic share. */
export interface Call {
  readonly topic: Topic;
  readonly now: number;
  /** The uids of the new tasks, by their index in the call. A rerun of the decision reuses them. */
  readonly uids: string[];
  readonly isStoreFull: boolean;
  /**
   * Whether an earlier task of the call got `topic-full`. An ordered topic then refuses the later tasks, to keep their
   * order.
   */
  readonly isTopicFull?: boolean;
  /**
   * Whether the call is a retry that only message ids can deduplicate. False if a receipt does that (`receipts.ts`).
   */
  readonly isRetry: boolean;
}

/** An upper bound for the time a server spends on retrying a call: the first try, a failover, and the second try. */
const RETRY_SPAN_MS = 120_000;
/**
 * Like `RETRY_SPAN_MS`, for the tasks that a schedule enqueues: almost a day. It is this long because the first try may
 * have been timed by another server, whose clock can be hours off.
 */
const FIRING_SPAN_MS = FIRING_WINDOW_MS - RETRY_SPAN_MS;
const OPTIONS: ReadonlySet<string> = new Set<keyof EnqueueOptions>(['idempotencyKey', 'firstTriedAt']);

export async function enqueue(
  engine: Engine,
  name: string,
  inputs: readonly TaskInput[],
  options: EnqueueOptions,
): Promise<readonly EnqueueResult[]> {
  checkTopic(name);
  checkCount(inputs, '/tasks', ENQUEUE_TASKS, '[{"payload": 1}]');
  checkFields(options, '', 'the options of enqueue', OPTIONS, 'put it into the task: {"payload": 1, "delayMs": 5000}');
  const key = checkIdempotencyKey(options.idempotencyKey);
  const { state, env } = engine;
  const copies = copyInput(inputs);
  // Chooses the time and the uids once, so that each run of the decision uses the same ones. A large payload is written
  // between two runs, and its key depends on them.
  const now = env.now();
  const isFiring = copies.every((input) => typeof input?.messageId === 'string' && isFiringId(input.messageId));
  const isRetry = checkRetry(options.firstTriedAt, now, isFiring ? FIRING_SPAN_MS : RETRY_SPAN_MS);
  const uids: string[] = [];
  let tasks: readonly Checked[] | undefined;
  let isStoreFull: boolean | undefined;
  const results = await engine.executeInSteps<TaskInput, EnqueueResult>(copies, (step, earlier) => {
    const offset = earlier.length;
    const topic = state.topic(name);
    tasks ??= copies.map((input, index) => check(input, index, key, topic.settings, now, engine.maxPayloadBytes));
    const checked = tasks.slice(offset, offset + step.length);
    needMessages(engine, name, checked);
    // Checks for a full store only in the first run. The task's own large payload is written between two runs, and may
    // fill the store. The second run must not refuse the task for that.
    isStoreFull ??= engine.store.isFull();
    const call = {
      topic,
      now,
      uids,
      isStoreFull,
      isTopicFull: earlier.some(hasNoRoom),
      isRetry,
    };
    return forAll(checked, (task, index) => {
      const result = task instanceof QueueError ? refusal(task) : enqueueOne(engine, call, task, offset + index);
      call.isTopicFull ||= hasNoRoom(result);
      return result;
    });
  });
  countResults(engine.counters, results);
  return results;
}

export const hasNoRoom = (result: EnqueueResult): boolean => result.id === null && result.code === 'topic-full';

/** Decides on one valid task. @param index the task's position in the call */
export function enqueueOne(engine: Engine, call: Call, task: CheckedTask, index: number): EnqueueResult {
  const { topic, now, uids } = call;
  const { messageId } = task;
  const message = messageId === null ? null : messageRow(engine, topic, messageId, task, now);
  const isKnown = message !== null && message.generation >= topic.generation;
  const isDebounced = task.onDuplicate === 'debounce' && isKnown;
  // `heldBy` is the uid of a running task with the same message id (see `HELD`). The new task must wait until that task
  // ends, so that the two never run at once (Q6).
  let heldBy = isKnown ? message.heldBy : null;
  if (messageId !== null && message !== null && isDuplicate(message, messageId, task, topic, now)) {
    const known = {
      id: idWithMessage(message.uid, messageId),
      deduplicated: true,
      settled: message.settledAt !== null,
    };
    if (task.onDuplicate !== 'replace' && !isDebounced) return known;
    const earlier = known.settled ? null : resolvePointer(engine.state, topic, message.key, message.uid);
    if (earlier?.status === 'ready') {
      const fault = replace(engine, call, message, earlier, task, index);
      return fault === null ? { ...known, replaced: true } : refusal(fault);
    }
    if (!isDebounced) return { ...known, replaced: false };
    heldBy = earlier?.status === 'leased' ? earlier.uid : null;
  }
  if (call.isRetry && messageId !== null) assertWouldRemember(topic, messageId);
  const noRoom = call.isStoreFull ? new QueueError('store-full') : quotaRefusal(topic, task);
  if (noRoom !== null) return refusal(noRoom);
  if (call.isTopicFull && topic.settings.ordered) {
    return refusal(
      new QueueError('topic-full', 'the topic is ordered, and has no room for an earlier task of this call'),
    );
  }
  uids[index] ??= engine.env.ulid(now);
  return { id: insert(engine, call, task, uids[index], message, heldBy), deduplicated: false };
}

/**
 * Requests the rows of all the tasks' message ids in one read. If the ids are numbered in sequence (from an idempotency
 * key), also prefetches the next numbers.
 */
function needMessages({ state }: Engine, topic: string, tasks: readonly Checked[]): void {
  const ids = tasks.map((task) => (task instanceof QueueError ? null : task.messageId)).filter((id) => id !== null);
  const keyOf = (id: string): KeyOf<'message'> => ({ topic, key: messageIdKey(id) });
  const lastId = ids.at(-1);
  const last = lastId !== undefined && state.peek('message', keyOf(lastId)) === undefined ? keyIn(lastId) : null;
  for (let index = 1; last !== null && index <= Math.min(last.index, KNOBS.prefetchedIds); index++) {
    ids.push(messageIdFromKey(last.key, last.index + index));
  }
  state.need('message', ids.map(keyOf));
}

export function countResults(counters: Counters, results: readonly EnqueueResult[]): void {
  for (const result of results) {
    if ('code' in result) counters.refused += Number(result.code === 'topic-full' || result.code === 'store-full');
    else if (result.deduplicated) counters.deduplicated++;
    else counters.enqueued++;
  }
}

/**
 * Validates a task, and derives a missing message id from the idempotency key. Returns an error instead of throwing it,
 * so that the other tasks of the call are still enqueued.
 */
export function check(
  input: TaskInput,
  index: number,
  key: string | null,
  settings: TopicSettings,
  now: number,
  maxBytes: number,
): Checked {
  try {
    const task = checkTask(input, settings, now, `/tasks/${index}`, maxBytes);
    if (task.messageId !== null || key === null) return task;
    return { ...task, messageId: messageIdFromKey(key, index), onDuplicate: 'keep' };
  } catch (error) {
    if (error instanceof QueueError) return error;
    throw error;
  }
}

/**
 * Creates the task's rows.
 * @param message the row of an earlier task with the same message id
 * @param heldBy the uid of a task that must end before this one starts
 * @returns the task's id
 */
function insert(
  engine: Engine,
  { topic, now }: Call,
  task: CheckedTask,
  uid: string,
  message: MessageRow | null,
  heldBy: string | null,
): string {
  const { state } = engine;
  const { payload, metadata, priority, messageId, expiresAt, maxAttempts, maxRunMs } = task;
  const dueAt = heldBy === null ? task.dueAt : HELD;
  const placed = place(
    state,
    topic,
    {
      uid,
      messageId,
      priority,
      attempt: 0,
      maxAttempts,
      maxRunMs,
      era: topic.era,
      enqueuedAt: now,
      expiresAt,
      changedAt: now,
      keepUntil: null,
      reason: null,
      taskId: null,
      metadata,
      history: null,
      progress: null,
      result: null,
      payload: storeContent(engine, { topic: topic.name, uid, name: 'payload' }, payload),
    },
    dueAt === null ? { tier: tierIn(topic, priority) } : { dueAt },
  );
  if (topic.isParked) engine.feeder.onEnqueued(topic);
  if (message !== null) keepFindable(engine, topic, message, now);
  if (messageId !== null) {
    state.put('message', message, {
      topic: topic.name,
      key: messageIdKey(messageId),
      version: (message?.version ?? 0) + 1,
      uid,
      place: placeOf(placed),
      settledAt: null,
      keepUntil: null,
      generation: topic.generation,
      heldBy,
      heldDueAt: heldBy === null ? null : task.dueAt,
    });
  }
  return taskIdOf(placed);
}

/** Returns the row of a message id, or null. It first applies any purge or expiry that affects the id's task. */
function messageRow({ state }: Engine, topic: Topic, messageId: string, { onDuplicate }: CheckedTask, now: number) {
  const key = { topic: topic.name, key: messageIdKey(messageId) };
  let row = state.get('message', key);
  // A task that is enqueued during a purge survives it (see `hasSurvived`). Its message id must stay taken, so this
  // moves the id to the current generation.
  if (row?.settledAt === null && row.generation < topic.generation && resolvePointer(state, topic, row.key, null)) {
    state.put('message', row, changed(row, { generation: topic.generation }));
    row = state.get('message', key);
  }
  // If a purge has freed the message id, a debounced task with that id stops waiting for its predecessor (see `HELD`).
  if (row?.heldBy != null && row.generation < topic.generation) {
    endHold(state, messageId, row, now);
    row = state.get('message', key);
  }
  if (row?.settledAt !== null) return row;
  // With `keep`, skips reading the earlier task, because crawlers send mostly duplicates. The read is
  // needed only if the message id may be free again:
  // - The topic has no dedup window.
  // - A purge is running.
  // - The earlier task is held (see `HELD`), and so may have expired unnoticed.
  const mayHaveEnded = topic.settings.dedupWindowMs === 0 || topic.row?.purging === 1 || row.heldBy !== null;
  if (onDuplicate === 'keep' && !mayHaveEnded) return row;
  // Ends the earlier task now if it has expired or was purged, but its row does not show that yet. Otherwise the new
  // task would be dropped as the duplicate of a task that will never run.
  const task = resolvePointer(state, topic, row.key, row.uid);
  if (task === null || isSettled(task)) return row;
  if (task.era < topic.era) cancelPurged(state, task, now);
  else if (stateOf(topic, task, now) === 'expired') expire(state, task, now);
  return state.get('message', key);
}

/** Keeps the earlier task findable when a new task takes over its message id, by indexing it under its uid. */
function keepFindable({ state }: Engine, topic: Topic, message: MessageRow, now: number): void {
  const task = resolvePointer(state, topic, message.key, message.uid);
  if (task !== null && task.taskId === null && !isPastRetention(task, now)) pointByUid(state, task, message.settledAt);
}

/** Whether the earlier task with this message id still blocks a new task. */
function isDuplicate(
  { settledAt, generation }: MessageRow,
  messageId: string,
  { onDuplicate }: CheckedTask,
  topic: Topic,
  now: number,
): boolean {
  // A purge does not free the id of a schedule's firing, or the schedule could enqueue that firing twice.
  if (generation < topic.generation && !isFiringId(messageId)) return false;
  if (settledAt === null) return true;
  const windowMs = dedupWindowOf(messageId, topic.settings);
  return onDuplicate !== 'again' && onDuplicate !== 'debounce' && (windowMs === null || now < settledAt + windowMs);
}

/**
 * Refuses a retry that comes `spanMs` or more after the first try, for example from a server that was frozen. The
 * message ids and the receipt that would deduplicate the retry may have expired.
 * @returns whether the call is a retry
 */
export function checkRetry(firstTriedAt: number | undefined, now: number, spanMs = RETRY_SPAN_MS): boolean {
  if (firstTriedAt === undefined) return false;
  if (now - firstTriedAt < spanMs) return true;
  throw new QueueError('outcome-unknown', 'A server has not confirmed the tasks in time. They may have run already.');
}

/**
 * Refuses a retried enqueue if the topic keeps message ids for less than `RETRY_SPAN_MS`. The first try's task may have
 * run, and its id may have expired. The retry would then run the task twice.
 */
function assertWouldRemember(topic: Topic, messageId: string): void {
  const windowMs = dedupWindowOf(messageId, topic.settings);
  if (windowMs === null || windowMs >= RETRY_SPAN_MS) return;
  const detail = `A server has not confirmed the tasks. They may have run already: ${topic.name} forgets a message id after ${duration(windowMs)}.`;
  throw new QueueError('outcome-unknown', detail);
}

function quotaRefusal(topic: Topic, { payload, metadata, messageId }: CheckedTask): QueueError | null {
  const { maxWaiting, maxWaitingBytes } = topic.settings;
  if (maxWaiting === null && maxWaitingBytes === null) return null;
  const size = taskBytes({ payload, metadata, messageId, history: null });
  const { ready, delayed } = topic.counts();
  return refusalOf(topic.settings, { tasks: ready + delayed, bytes: topic.waitingBytes }, size);
}
