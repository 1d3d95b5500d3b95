/** Puts tasks into a topic. */
import { ENQUEUE_TASKS } from '../../core/bounds.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { dedupWindowOf, keyIn, messageIdFromKey, messageIdKey, uidKey } from '../../core/message.ts';
import { checkTopic } from '../../core/names.ts';
import { refusalOf } from '../../core/quota.ts';
import { isFiringId } from '../../core/schedule.ts';
import type { TopicSettings } from '../../core/settings.ts';
import type { EnqueueOptions, EnqueueResult, TaskInput } from '../../queue/api.ts';
import { type CheckedTask, checkCount, checkTask } from '../../queue/validate.ts';
import type { KeyOf, MessageRow } from '../../storage/tables.ts';
import { replaceContent, store, withOwnBytes } from '../content.ts';
import type { Counters } from '../counters.ts';
import type { Engine } from '../engine.ts';
import { forAll } from '../state.ts';
import { idWithMessage, placeOf, taskIdOf } from '../task-id.ts';
import { follow, isDelayed, move, place, tierIn } from '../tasks.ts';
import { type Topic, taskBytes } from '../topics.ts';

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
      const owner =
        task.messageId === null ? null : state.get('message', { topic: name, key: messageIdKey(task.messageId) });
      if (owner !== null && ownsId(owner, task, topic, now)) {
        const { uid, settledAt } = owner;
        const known = { id: idWithMessage(uid, task.messageId!), deduplicated: true, settled: settledAt !== null };
        return task.onDuplicate === 'replace'
          ? { ...known, replaced: replace(engine, topic, owner, task, now) }
          : known;
      }
      const full = isStoreFull ? new QueueError('store-full') : fullness(topic, task);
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
  // A purge has freed the id of a task that is not settled yet. From now on, that task is found by its uid.
  if (owner?.settledAt === null) state.put('message', null, { ...owner, key: uidKey(owner.uid), version: 1 });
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

/** Gives a task that still waits another payload and priority. @returns whether it still waited */
function replace(engine: Engine, topic: Topic, owner: MessageRow, task: CheckedTask, now: number): boolean {
  const { state } = engine;
  const known = follow(state, topic, owner.key, owner.uid);
  const waits = known?.status === 'ready' && owner.settledAt === null && (known.expiresAt ?? now + 1) > now;
  if (!waits) return false;
  const { metadata, priority } = task;
  const key = { topic: topic.name, uid: known.uid, name: 'payload' } as const;
  const payload = replaceContent(engine, key, known.payload, task.payload);
  const dueAt = task.dueAt ?? (isDelayed(known) ? known.dueAt : null);
  const to = dueAt === null ? { tier: tierIn(topic, priority) } : { dueAt };
  move(state, known, to, { payload, metadata, priority }, now);
  return true;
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
