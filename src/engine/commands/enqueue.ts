/** Puts tasks into a topic. */

import type { EnqueueOptions, EnqueueResult, TaskInput } from '../../api/queue.ts';
import { type CheckedTask, checkCount, checkTask, ttlTooShort } from '../../api/validate.ts';
import { ENQUEUE_TASKS } from '../../core/bounds.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { dedupWindowOf, keyIn, messageIdFromKey, messageIdKey } from '../../core/message.ts';
import { checkTopic } from '../../core/names.ts';
import { refusalOf } from '../../core/quota.ts';
import { isFiringId } from '../../core/schedule.ts';
import type { TopicSettings } from '../../core/settings.ts';
import { DELAYED_TIER, type KeyOf, type MessageRow } from '../../storage/tables.ts';
import type { Counters } from '../counters.ts';
import type { Engine } from '../engine.ts';
import { replaceContent, store, withOwnBytes } from '../state/large-content.ts';
import { forAll } from '../state/state.ts';
import { type AnyTask, idWithMessage, placeOf, taskIdOf } from '../state/task-id.ts';
import { type Topic, taskBytes } from '../state/topic.ts';
import {
  end,
  expire,
  follow,
  isDelayed,
  isForgotten,
  move,
  place,
  pointByUid,
  stateOf,
  tierIn,
} from '../state/transitions.ts';

const IDS_AHEAD = 32;

type Checked = CheckedTask | QueueError;

export async function enqueue(
  engine: Engine,
  name: string,
  inputs: readonly TaskInput[],
  options: EnqueueOptions,
): Promise<readonly EnqueueResult[]> {
  checkTopic(name);
  checkCount(inputs, '/tasks', ENQUEUE_TASKS, '[{"payload": 1}]');
  const key = checkIdempotencyKey(options.idempotencyKey);
  const { state, env } = engine;
  // All of these stay the same if rows have to be loaded first, also if the caller changes its bytes.
  const now = env.now();
  const own = inputs.map(withOwnBytes);
  const uids: string[] = [];
  let isStoreFull: boolean | undefined;
  let tasks: readonly Checked[] | null = null;
  const results = await engine.execute(() => {
    const topic = state.topic(name);
    tasks ??= own.map((input, nth) => check(input, nth, key, topic.settings, now, engine.maxPayloadBytes));
    needMessages(engine, name, tasks);
    // Large content that is written ahead must not fill the store for its own task.
    isStoreFull ??= engine.store.isFull();
    return forAll(tasks, (task, nth): EnqueueResult => {
      if (task instanceof QueueError) return refusal(task);
      const owner = ownerOf(engine, topic, task, now);
      if (owner !== null && ownsId(owner, task, topic, now)) {
        const { uid, settledAt } = owner;
        const known = { id: idWithMessage(uid, task.messageId!), deduplicated: true, settled: settledAt !== null };
        if (task.onDuplicate !== 'replace') return known;
        const waiting = settledAt === null ? follow(state, topic, owner.key, uid) : null;
        if (waiting?.status !== 'ready') return { ...known, replaced: false };
        const fault = replace(engine, waiting, task, nth, isStoreFull!, now);
        return fault === null ? { ...known, replaced: true } : refusal(fault);
      }
      const full = isStoreFull
        ? new QueueError('store-full')
        : (fullness(topic, task) ?? lackOfMemory(engine, topic, task, options));
      if (full !== null) return refusal(full);
      uids[nth] ??= env.ulid(now);
      return { id: put(engine, topic, task, uids[nth], owner, now), deduplicated: false };
    });
  });
  count(engine.counters, results);
  return results;
}

/** The client numbers its tasks under one key. So a read also fetches the next numbers, and their calls need no read. */
function needMessages({ state }: Engine, topic: string, tasks: readonly Checked[]): void {
  const ids = tasks.map((task) => (task instanceof QueueError ? null : task.messageId)).filter((id) => id !== null);
  const keyOf = (id: string): KeyOf<'message'> => ({ topic, key: messageIdKey(id) });
  const last = ids.length > 0 && state.peek('message', keyOf(ids.at(-1)!)) === undefined ? keyIn(ids.at(-1)!) : null;
  for (let nth = 1; last !== null && nth <= Math.min(last.index, IDS_AHEAD); nth++) {
    ids.push(messageIdFromKey(last.key, last.index + nth));
  }
  state.need('message', ids.map(keyOf));
}

function count(counters: Counters, results: readonly EnqueueResult[]): void {
  for (const result of results) {
    if ('code' in result) counters.refused += Number(result.code === 'topic-full' || result.code === 'store-full');
    else if (result.deduplicated) counters.deduplicated++;
    else counters.enqueued++;
  }
}

/** A task that breaks a rule is refused alone. */
function check(
  input: TaskInput,
  nth: number,
  key: string | null,
  settings: TopicSettings,
  now: number,
  maxBytes: number,
): Checked {
  try {
    const task = checkTask(input, settings, now, `/tasks/${nth}`, maxBytes);
    if (task.messageId !== null || key === null) return task;
    return { ...task, messageId: messageIdFromKey(key, nth), onDuplicate: 'keep' };
  } catch (error) {
    if (error instanceof QueueError) return error;
    throw error;
  }
}

/** @returns the id of the new task */
function put(
  engine: Engine,
  topic: Topic,
  task: CheckedTask,
  uid: string,
  owner: MessageRow | null,
  now: number,
): string {
  const { state } = engine;
  const { payload, metadata, priority, messageId, expiresAt, maxAttempts, dueAt } = task;
  const placed = place(
    state,
    topic,
    {
      uid,
      messageId,
      priority,
      attempt: 0,
      maxAttempts,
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
      payload: store(engine, { topic: topic.name, uid, name: 'payload' }, payload),
    },
    dueAt === null ? { tier: tierIn(topic, priority) } : { dueAt },
  );
  if (owner !== null) keepFindable(engine, topic, owner, now);
  if (messageId !== null) {
    state.put('message', owner, {
      topic: topic.name,
      key: messageIdKey(messageId),
      version: (owner?.version ?? 0) + 1,
      uid,
      place: placeOf(placed),
      settledAt: null,
      keepUntil: null,
      generation: topic.generation,
    });
  }
  return taskIdOf(placed);
}

/** The row of the task's message id. Null: the id is unknown. */
function ownerOf({ state }: Engine, topic: Topic, { messageId, onDuplicate }: CheckedTask, now: number) {
  if (messageId === null) return null;
  const key = { topic: topic.name, key: messageIdKey(messageId) };
  const row = state.get('message', key);
  if (row?.settledAt !== null || onDuplicate === 'keep') return row;
  // `again` and `replace` must not take a task for waiting that has expired or was purged, but whose row is not ended yet.
  const task = follow(state, topic, row.key, row.uid);
  const shown = task?.status === 'ready' ? stateOf(topic, task, now) : null;
  if (shown === 'expired') expire(state, task!, now);
  else if (shown === 'cancelled') end(state, task!, 'cancelled', { reason: 'purged' }, now);
  return state.get('message', key);
}

/** Another task takes the message id. From now on, the earlier task is found by its uid for as long as it is kept. */
function keepFindable({ state }: Engine, topic: Topic, owner: MessageRow, now: number): void {
  const task = follow(state, topic, owner.key, owner.uid);
  if (task !== null && task.taskId === null && !isForgotten(task, now)) pointByUid(state, task, owner.settledAt);
}

/** Whether the task that has the message id keeps it. */
function ownsId(
  { settledAt, generation }: MessageRow,
  { messageId, onDuplicate }: CheckedTask,
  topic: Topic,
  now: number,
): boolean {
  // A schedule has to know for a moment what it has enqueued.
  if (generation < topic.generation && !isFiringId(messageId!)) return false;
  if (settledAt === null) return true;
  const windowMs = dedupWindowOf(messageId!, topic.settings);
  return onDuplicate !== 'again' && (windowMs === null || now < settledAt + windowMs);
}

/**
 * Gives a waiting task another payload, metadata, priority and time to live. It keeps its delay if the caller sets none.
 * @returns why the task stays as it is; null: it was replaced
 */
function replace(
  engine: Engine,
  known: AnyTask,
  task: CheckedTask,
  nth: number,
  isStoreFull: boolean,
  now: number,
): QueueError | null {
  const topic = engine.state.topic(known.topic);
  const { metadata, priority, expiresAt } = task;
  const dueAt = task.dueAt ?? (isDelayed(known) ? known.dueAt : null);
  if (dueAt !== null && expiresAt !== null && dueAt >= expiresAt)
    return ttlTooShort(`/tasks/${nth}`, expiresAt - now, dueAt - now);
  const noMemory = engine.memory.refusalOfPriority(topic, known.priority, priority);
  if (noMemory !== null) return noMemory;
  const [before, after] = [taskBytes(known), taskBytes({ ...task, history: known.history })];
  if (after > before) {
    const others = { tasks: 0, bytes: topic.waitingBytes - before };
    const full = isStoreFull ? new QueueError('store-full') : refusalOf(topic.settings, others, after);
    if (full !== null) return full;
  }
  const key = { topic: topic.name, uid: known.uid, name: 'payload' } as const;
  const payload = replaceContent(engine, key, known.payload, task.payload);
  const to = dueAt === null ? { tier: tierIn(topic, priority) } : { dueAt };
  move(engine.state, known, to, { payload, metadata, priority, expiresAt }, now);
  return null;
}

/** A task takes no memory of its own, but the first of a log does. */
function lackOfMemory(
  { memory }: Engine,
  topic: Topic,
  task: CheckedTask,
  { tenant }: EnqueueOptions,
): QueueError | null {
  if (!memory.isTight) return null;
  const log = topic.find(task.dueAt === null ? tierIn(topic, task.priority) : DELAYED_TIER);
  return log?.isActive ? null : memory.refusalOfTopic(tenant);
}

function fullness(topic: Topic, { payload, metadata, messageId }: CheckedTask): QueueError | null {
  const { maxWaiting, maxWaitingBytes } = topic.settings;
  if (maxWaiting === null && maxWaitingBytes === null) return null;
  const size = taskBytes({ payload, metadata, messageId, history: null });
  const { ready, delayed } = topic.counts();
  return refusalOf(topic.settings, { tasks: ready + delayed, bytes: topic.waitingBytes }, size);
}

const refusal = ({ code, detail }: QueueError): EnqueueResult => ({ id: null, deduplicated: false, code, detail });

function checkIdempotencyKey(key: string | undefined): string | null {
  if (key === undefined) return null;
  if (typeof key === 'string' && /^[\x21-\x7e]{1,255}$/.test(key)) return key;
  throw invalid('/idempotencyKey', key, '1 to 255 visible ASCII characters', '"6f1c1f0e-order-17"');
}
