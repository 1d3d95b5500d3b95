/** Shows a task by its id, or the tasks of a topic page by page. */

import { ANSWER_BYTES, DEAD_TIER, PAGE_TASKS, TIERS } from '../../core/bounds.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import { parseHistory } from '../../core/history.ts';
import { messageIdKey } from '../../core/message.ts';
import { checkTopic } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';
import {
  type AttemptInfo,
  LIST_ORDERS,
  type ListRequest,
  TASK_STATES,
  type TaskInfo,
  type TaskPage,
  type TaskState,
} from '../../queue/api.ts';
import { checkMessageId, invalidCursor } from '../../queue/validate.ts';
import { contentBytes, DELAYED_TIER, type DelayedRow, isApart, type TaskRow } from '../../storage/tables.ts';
import { contentOf, decode, metadataOf } from '../content.ts';
import type { Engine } from '../engine.ts';
import { type AnyTask, taskIdOf } from '../task-id.ts';
import { find, follow, isDelayed, isForgotten } from '../tasks.ts';
import { type Log, type Topic, taskBytes } from '../topics.ts';
import { known } from './topics.ts';

/** Rows that one page reads, whatever it finds. */
const ROWS_PER_PAGE = 5_000;
const ROWS_PER_READ = 500;
/** A page ends with the read that takes it beyond this size. */
const READ_BYTES = 4 * ANSWER_BYTES;
/** The length of a payload in a preview. */
const PREVIEW_CHARACTERS = 200;

/** @throws QueueError `task-not-found` */
export const task = (engine: Engine, name: string, id: string): Promise<TaskInfo> =>
  engine.execute(() => {
    const topic = engine.state.topic(checkTopic(name));
    const now = engine.env.now();
    return describe(topic, find(engine.state, topic, id, now), now);
  });

/** The task that owns a message id. @throws QueueError `task-not-found` */
export function taskByMessageId(engine: Engine, name: string, messageId: string): Promise<TaskInfo> {
  checkMessageId(messageId, '/messageId');
  return engine.execute(() => {
    const topic = engine.state.topic(checkTopic(name));
    const now = engine.env.now();
    const found = follow(engine.state, topic, messageIdKey(messageId), null);
    if (found === null || isForgotten(found, now)) throw new QueueError('task-not-found');
    return describe(topic, found, now);
  });
}

export function stateOf(topic: Topic, task: AnyTask, now: number): TaskState {
  if (task.status !== 'ready') return task.status === 'moved' ? 'ready' : task.status;
  if (task.era < topic.era) return 'cancelled';
  if (!isDelayed(task) && task.tier === DEAD_TIER) return 'dead';
  if (task.expiresAt !== null && task.expiresAt <= now) return 'expired';
  return task.dueAt !== null ? 'delayed' : 'ready';
}

export function describe(topic: Topic, task: AnyTask, now: number): TaskInfo {
  const state = stateOf(topic, task, now);
  const isSettled = state !== 'ready' && state !== 'delayed' && state !== 'leased';
  return {
    topic: topic.name,
    id: taskIdOf(task),
    messageId: task.messageId,
    state,
    priority: task.priority,
    payload: contentOf(task, 'payload'),
    metadata: metadataOf(task),
    attempt: task.attempt,
    maxAttempts: task.maxAttempts ?? topic.settings.maxAttempts,
    attempts: attemptsOf(task),
    progress: decode(task.progress),
    result: contentOf(task, 'result'),
    enqueuedAt: task.enqueuedAt,
    dueAt: state === 'delayed' ? task.dueAt : null,
    expiresAt: task.expiresAt,
    leaseUntil: state === 'leased' ? task.leaseUntil : null,
    settledAt: isSettled ? task.changedAt : null,
    reason: isSettled ? reasonOf(task, state) : null,
  };
}

/** A task that has ended without anybody having looked at it since has no reason of its own. */
const reasonOf = (task: AnyTask, state: TaskState): string | null =>
  task.status !== 'ready' || state === 'dead' ? task.reason : state === 'expired' ? 'ttlMs is over' : 'purged';

function attemptsOf(task: AnyTask): readonly AttemptInfo[] {
  const { history, status, attempt, worker, leasedAt, leaseUntil, changedAt, reason } = task;
  const past: AttemptInfo[] = [...parseHistory(history)];
  if (leaseUntil === null) return past;
  const isOver = status !== 'leased';
  const outcome = status === 'done' ? 'done' : status === 'cancelled' ? 'cancelled' : isOver ? 'lapsed' : null;
  past.push({
    ...{ attempt, worker, leasedAt: leasedAt!, endedAt: isOver ? changedAt : null },
    ...{ outcome, reason: isOver ? reason : null },
  });
  return past;
}

// ── listing ───────────────────────────────────────────────────────────────────────────────────────────────────────

/** Highest tier first, then the dead letters, then the delayed tasks. */
const rankOf = (tier: number): number => (tier < TIERS ? TIERS - 1 - tier : tier);

interface Cursor {
  readonly rank: number;
  /** The id in a log, or the due time and the uid. */
  readonly at: string;
}

export async function tasks(engine: Engine, name: string, request: ListRequest): Promise<TaskPage> {
  checkTopic(name);
  const { state: asked, order = 'oldest', contains = '', preview = false } = request;
  if (asked !== undefined && !TASK_STATES.includes(asked)) {
    throw invalid('/state', asked, `one of ${TASK_STATES.join(', ')}`, 'dead');
  }
  if (!LIST_ORDERS.includes(order)) throw invalid('/order', order, `one of ${LIST_ORDERS.join(', ')}`, 'newest');
  const limit = optionalInteger(request.limit, '/limit', 1, PAGE_TASKS) ?? 100;
  const text = String(contains).toLowerCase();
  const start = readCursor(request.after);
  // This waits for earlier commits, so the list is not older than any earlier answer.
  const topic = await engine.execute(() => known(engine, name));
  const found: TaskInfo[] = [];
  let [rows, bytes, readBytes] = [0, 0, 0];
  const logs = topic.logs.toSorted((a, b) => rankOf(a.tier) - rankOf(b.tier));
  for (const log of logs) {
    const rank = rankOf(log.tier);
    if (start !== null && rank < start.rank) continue;
    const reader = readerOf(engine, log, order);
    let at: string | null = start !== null && rank === start.rank ? start.at : reader.first;
    while (at !== null) {
      const page = await reader.read(at);
      for (const row of page.rows) {
        const now = engine.env.now();
        rows++;
        readBytes += taskBytes(row);
        if (row.status === 'moved' || isForgotten(row, now)) continue;
        const info = describe(topic, row, now);
        if ((asked !== undefined && info.state !== asked) || !hasText(row, text)) continue;
        found.push(preview ? { ...info, payload: beginningOf(row), progress: null, result: null } : info);
        bytes += preview ? PREVIEW_CHARACTERS : taskBytes(row) + contentBytes(row.result);
        if (found.length >= limit || bytes >= ANSWER_BYTES)
          return { tasks: found, after: `${rank}-${reader.behind(row)}` };
      }
      at = page.next;
      if (at !== null && (rows >= ROWS_PER_PAGE || readBytes >= READ_BYTES))
        return { tasks: found, after: `${rank}-${at}` };
    }
  }
  return { tasks: found };
}

/** Whether a task has this text, which is in lower case, in what people see of it. */
const hasText = ({ payload, metadata, messageId, reason, history }: AnyTask, text: string): boolean =>
  text === '' ||
  [payload, metadata, messageId, reason, history].some(
    (part) => typeof part === 'string' && part.toLowerCase().includes(text),
  );

function beginningOf({ payload }: AnyTask): string {
  if (typeof payload === 'string' && !isApart(payload)) return payload.slice(0, PREVIEW_CHARACTERS);
  return `${contentBytes(payload)} bytes`;
}

/** Reads the tasks of a log in some order, from one place to the next. */
interface Reader {
  readonly first: string;
  /** @returns the tasks from a place on, and the place where the next ones are; null: there are none */
  read(at: string): Promise<{ readonly rows: readonly AnyTask[]; readonly next: string | null }>;
  /** The place right behind a task. */
  behind(row: AnyTask): string;
}

function readerOf({ store }: Engine, log: Log, order: ListRequest['order']): Reader {
  const { tier, trimmed, nextId } = log;
  const topic = log.topic.name;
  const goOn = (rows: readonly AnyTask[], behind: Reader['behind']) => ({
    rows,
    next: rows.length < ROWS_PER_READ ? null : behind(rows.at(-1)!),
  });
  if (tier === DELAYED_TIER) {
    const behind: Reader['behind'] = (row) => `${row.dueAt}.${(row as DelayedRow).uid}0`;
    const read: Reader['read'] = async (at) => {
      const [dueAt, uid = ''] = at.split('.');
      return goOn(await store.readRange('delayed', { topic, dueAt: Number(dueAt), uid }, ROWS_PER_READ), behind);
    };
    return { first: '0', read, behind };
  }
  if (order !== 'newest') {
    const behind: Reader['behind'] = (row) => String((row as TaskRow).id + 1);
    const read: Reader['read'] = async (at) =>
      goOn(await store.readRange('task', { topic, tier, id: Number(at) }, ROWS_PER_READ), behind);
    return { first: '0', read, behind };
  }
  return {
    first: String(nextId),
    async read(at) {
      const end = Number(at);
      const id = Math.max(trimmed, end - ROWS_PER_READ);
      const rows = id >= end ? [] : await store.readRange('task', { topic, tier, id }, end - id);
      return { rows: rows.filter((row) => row.id < end).reverse(), next: id <= trimmed ? null : String(id) };
    },
    behind: (row) => String((row as TaskRow).id),
  };
}

function readCursor(text: string | undefined): Cursor | null {
  if (text === undefined) return null;
  const match = /^(\d{1,2})-(\d{1,15}(?:\.[0-9A-Z]{27})?)$/.exec(text);
  if (match === null) throw invalidCursor(text);
  return { rank: Number(match[1]), at: match[2]! };
}
