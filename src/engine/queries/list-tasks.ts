/**
 * Lists the tasks of a topic page by page. Each page does a bounded amount of work. So even a short or empty page may
 * be followed by more pages.
 *
 * The list is not a snapshot: a task can move between two reads.
 */

import { LIST_ORDERS, type ListRequest, TASK_STATES, type TaskInfo, type TaskPage } from '../../api/queue.ts';
import { invalidCursor } from '../../api/validate.ts';
import { parseHistory } from '../../core/attempt-history.ts';
import { ANSWER_BYTES, DEAD_TIER, DEFAULT_LIMITS, PAGE_TASKS, PREVIEW_CHARACTERS, TIERS } from '../../core/bounds.ts';
import { invalid, QueueError } from '../../core/errors.ts';
import type { Payload } from '../../core/json.ts';
import { KNOBS } from '../../core/knobs.ts';
import { isFromKey } from '../../core/message-keys.ts';
import { checkTopic } from '../../core/names.ts';
import { optionalInteger } from '../../core/numbers.ts';
import { failureKind } from '../../core/reason.ts';
import { isFiringId } from '../../core/schedule.ts';
import { parseShortId, shortIdOf } from '../../core/short-id.ts';
import { detached } from '../../core/text.ts';
import { includesText } from '../../core/text-search.ts';
import { contentBytes, DELAYED_TIER, isContentRef, type TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { forAll } from '../state/cache-miss.ts';
import { withDecoding, withReserved } from '../state/read-budget.ts';
import { rowsWithinBytes } from '../state/steps.ts';
import { decodedBytes } from '../state/task-content.ts';
import type { AnyTask } from '../state/task-id.ts';
import { taskBytes } from '../state/task-row.ts';
import type { Log, Topic } from '../state/topic.ts';
import { isDelayed, isPastRetention, stateOf } from '../state/transitions.ts';
import { candidatesOf, firstFrom, lastBefore } from './candidate-ids.ts';
import { infoOf, outlineOf, withContent } from './get-task.ts';
import { existingTopic } from './topic-info.ts';

/** How many characters a preview shows before the search text, if that text lies far into the payload. */
const LEAD_CHARACTERS = 30;
/**
 * The bytes of memory to reserve for each stored byte of a large payload or result. As a string, the value can take
 * twice its UTF-8 size. A parsed or lower-cased copy doubles that again.
 */
const MEMORY_PER_LARGE_BYTE = 4;

/** The order of the list: the highest tier first, then the dead letters, then the delayed tasks. */
const rankOf = (tier: number): number => (tier < TIERS ? TIERS - 1 - tier : tier);

interface Page extends Pick<ListRequest, 'state'> {
  readonly topic: Topic;
  /** The text to search for, in lower case. */
  readonly text: string;
  /** The forms in which stored JSON may contain the text. */
  readonly jsonTexts: readonly string[];
  /** The search text parsed as a short task id. Null: it is not one. */
  readonly shortId: string | null;
  readonly reason: string | undefined;
  /** The only log to read. Undefined: all logs. */
  readonly tier: number | undefined;
  readonly maxRows: number;
  readonly preview: boolean;
  readonly limit: number;
  /** The tasks of the page. They are keyed by uid, because a task that moves can be read twice. */
  readonly found: Map<string, TaskInfo>;
  foundBytes: number;
  readRows: number;
  readBytes: number;
}

type ReadPage = TaskPage & Pick<Page, 'readRows' | 'readBytes'>;

export function checkState(state: ListRequest['state']): void {
  if (state !== undefined && !TASK_STATES.includes(state)) {
    throw invalid('/state', state, `one of ${TASK_STATES.join(', ')}`, 'dead');
  }
}

export async function listTasks(engine: Engine, name: string, request: ListRequest): Promise<TaskPage> {
  checkTopic(name);
  const { state, order = 'oldest' } = request;
  checkState(state);
  if (!LIST_ORDERS.includes(order)) throw invalid('/order', order, `one of ${LIST_ORDERS.join(', ')}`, 'newest');
  const limit = optionalInteger(request.limit, '/limit', 1, PAGE_TASKS) ?? DEFAULT_LIMITS.page;
  const start = readCursor(request.after);
  // `execute` waits until all earlier changes are in the store. `readPage` needs that, because it bypasses the cache.
  const topic = await engine.execute(() => existingTopic(engine, name));
  const { tasks, after } = await readPage(engine, topic, { ...request, limit }, KNOBS.listRows, start);
  return after === undefined ? { tasks } : { tasks, after };
}

/** Reads one page for a valid request, and reports how much it has read. */
export async function readPage(
  engine: Engine,
  topic: Topic,
  request: ListRequest & { readonly limit: number; readonly tier?: number },
  maxRows: number,
  start: Cursor | null = null,
): Promise<ReadPage> {
  const { state, reason, order, contains = '', preview = false, limit, tier } = request;
  const page: Page = {
    ...{ topic, ...(state === undefined ? {} : { state }), text: String(contains).toLowerCase(), preview, limit },
    ...{
      jsonTexts: jsonFormsOf(String(contains).toLowerCase()),
      shortId: parseShortId(String(contains)),
      reason,
      tier,
      maxRows,
      found: new Map(),
      foundBytes: 0,
      readRows: 0,
      readBytes: 0,
    },
  };
  return withReserved(engine.loader.budget.pages, topic.name, ANSWER_BYTES, () => collect(engine, page, order, start));
}

async function collect(
  engine: Engine,
  page: Page,
  order: ListRequest['order'],
  start: Cursor | null,
): Promise<ReadPage> {
  const { topic, state } = page;
  const result = () => ({ tasks: [...page.found.values()], readRows: page.readRows, readBytes: page.readBytes });
  for (const log of topic.logs.toSorted((a, b) => rankOf(a.tier) - rankOf(b.tier))) {
    const rank = rankOf(log.tier);
    if ((start !== null && rank < start.rank) || !mayHave(log, state) || (page.tier ?? log.tier) !== log.tier) continue;
    const reader = readerOf(engine, log, order, state);
    const at = await fill(engine, page, reader, rank === start?.rank ? start.at : reader.first);
    if (at !== null) return { ...result(), after: `${rank}-${at}` };
  }
  return result();
}

export function mayHave({ tier, ready, delayed, leased }: Log, state: ListRequest['state']): boolean {
  if (state === 'dead') return tier === DEAD_TIER && ready > 0;
  if (state === 'ready') return tier !== DEAD_TIER && ready > 0;
  if (state === 'delayed') return delayed > 0;
  if (state === 'leased') return leased > 0;
  return tier !== DELAYED_TIER || (delayed > 0 && state !== 'done');
}

/** Adds the tasks of one log to a page. @returns where the next page begins; null: the log has ended */
async function fill(engine: Engine, page: Page, reader: Reader, from: string): Promise<string | null> {
  const isFiltered = page.reason !== undefined || page.text !== '';
  for (let at: string | null = from; at !== null;) {
    if (page.readRows >= page.maxRows || page.readBytes >= KNOBS.queryBytes) return at;
    // Ends the page early if other list calls are waiting for memory, so that a long search cannot block them. The
    // condition `at !== from` ensures progress: the page reads this log at least once.
    if (at !== from && engine.loader.budget.pages.hasWaiters) return at;
    if (at !== from) await engine.steps.turn();
    // With a filter, each read takes a full step of rows. Without one, the first read takes `limit + 1` rows, which
    // usually fill the page. Each further read is as large as all earlier reads together, up to a full step.
    const count = isFiltered ? engine.steps.rows : Math.min(engine.steps.rows, Math.max(page.limit + 1, page.readRows));
    const read = await reader.read(at, count);
    const rows = firstBytes(page, read.rows, engine.env.now());
    const last = await addAll(engine, page, rows);
    if (last >= 0) {
      page.readRows += rows.length;
      return reader.after(rows[last]!);
    }
    at = rows.length < read.rows.length ? reader.after(rows.at(-1)!) : read.next;
    // Until the log ends, charges `count`, not the rows found. Otherwise a page could scan any number of deleted ids.
    page.readRows += at === null ? rows.length : count;
  }
  return null;
}

const matchesState = ({ topic, state }: Page, task: AnyTask, now: number): boolean =>
  task.status !== 'moved' &&
  !isPastRetention(task, now) &&
  (state === undefined || stateOf(topic, task, now) === state);

/** Whether the page needs a large value that is stored outside of the task's row. */
const needsLarge = (page: Page, task: AnyTask, now: number): boolean =>
  ((isContentRef(task.payload) && (!page.preview || page.text !== '')) ||
    (isContentRef(task.result) && !page.preview)) &&
  matchesState(page, task, now);

const sizeOf = (task: AnyTask): number => taskBytes(task) + contentBytes(task.progress) + contentBytes(task.result);

/**
 * Returns the first `rows`, up to the one with which the large values to load reach `ANSWER_BYTES`. Also adds to
 * `page.readBytes`.
 */
function firstBytes(page: Page, rows: readonly AnyTask[], now: number): readonly AnyTask[] {
  let largeBytes = 0;
  for (const [index, row] of rows.entries()) {
    const isLarge = needsLarge(page, row, now);
    if (isLarge || !(isContentRef(row.payload) || isContentRef(row.result))) page.readBytes += sizeOf(row);
    if (isLarge) largeBytes += sizeOf(row);
    if (largeBytes >= ANSWER_BYTES) return rows.slice(0, index + 1);
  }
  return rows;
}

/**
 * Adds the matching tasks to the page. First reserves extra memory for their large payloads and results, because one
 * such value may be far larger than the memory that the page has reserved (Q10).
 * @returns the index of the row that has filled the page, or -1
 */
function addAll(engine: Engine, page: Page, rows: readonly AnyTask[]): Promise<number> {
  const [{ env, topicScan }, { name }] = [engine, page.topic];
  const largeBytes = rows.reduce((sum, row) => sum + (needsLarge(page, row, env.now()) ? sizeOf(row) : 0), 0);
  return withDecoding(engine, name, MEMORY_PER_LARGE_BYTE * largeBytes, async () => {
    const current = await withLargeValues(engine, page, rows);
    return topicScan.examine(name, current, (task) => task !== null && add(page, task, env.now()));
  });
}

/**
 * Loads the large payloads and results that the page needs. It reads each such task's row again in the same decision,
 * because the task may have changed since `rows` was read.
 * @returns the rows in their order, with null for a task that has moved or was deleted
 */
async function withLargeValues(engine: Engine, page: Page, rows: readonly AnyTask[]) {
  const { state, env } = engine;
  const now = env.now();
  if (!rows.some((row) => needsLarge(page, row, now))) return rows;
  const isLarge = rows.map((row) => needsLarge(page, row, now));
  return engine.execute(() =>
    forAll(rows, (row, index): AnyTask | null => {
      if (!isLarge[index]) return row;
      const task = isDelayed(row) ? state.get('delayed', row) : state.get('task', row);
      try {
        return task && withContent(state, task);
      } catch (error) {
        if (error instanceof QueueError && error.code === 'task-not-found') return null;
        throw error;
      }
    }),
  );
}

/** Adds a task to the page if it matches the filters. @returns whether the page is full */
function add(page: Page, task: AnyTask, now: number): boolean {
  const { topic, preview, found } = page;
  if (!matchesState(page, task, now) || found.has(task.uid) || !hasText(task, page)) return false;
  if (page.reason !== undefined && failureKind(task) !== page.reason) return false;
  found.set(task.uid, preview ? previewOf(topic, task, now, page.text) : infoOf(topic, task, now));
  const shown = preview ? { ...task, payload: '', progress: null, result: null } : task;
  const contentSize = decodedBytes(shown) + (preview ? PREVIEW_CHARACTERS : 0);
  page.foundBytes += contentSize + taskBytes({ ...task, payload: '', metadata: null });
  return found.size >= page.limit || page.foundBytes >= ANSWER_BYTES;
}

/**
 * A search for a text shorter than this ignores generated values, such as trace ids. A short text would often match
 * those random values by chance.
 */
const LONG_TEXT = 16;
const TRACE_FIELDS: readonly string[] = ['traceparent', 'tracestate'];

/**
 * Whether the task's content or one of its errors contains the search text, or the text is one of the task's ids. The
 * search ignores the times and field names in the stored attempt history.
 */
function hasText({ uid, payload, metadata, messageId, reason, history }: AnyTask, page: Page): boolean {
  const { text, jsonTexts, shortId } = page;
  const isIn = (part: string | null): boolean => part !== null && includesText(part.toLowerCase(), text);
  const isInJson = (part: Payload | null): boolean =>
    part !== null && includesAny(textOf(part).toLowerCase(), jsonTexts);
  const isLong = text.length >= LONG_TEXT;
  return (
    text === '' ||
    (shortId !== null && shortIdOf(uid) === shortId) ||
    (text.length >= uid.length && text.startsWith(uid.toLowerCase())) ||
    (isIn(messageId) && (isLong || !(isFromKey(messageId!) || isFiringId(messageId!)))) ||
    isIn(reason) ||
    isInJson(payload) ||
    // Searches the raw JSON first, so that the metadata and the history are parsed only after a match.
    (isInJson(metadata) && (isLong || isInJson(withoutTrace(metadata!)))) ||
    (isInJson(history) && errorTextsOf(history).some(isIn))
  );
}

const withoutTrace = (metadata: string): string =>
  JSON.stringify(JSON.parse(metadata), (name, value) => (TRACE_FIELDS.includes(name) ? undefined : value));

/** The messages, classes, codes and statuses of all errors of a task, and of their causes. */
const errorTextsOf = (history: string | null): readonly string[] =>
  parseHistory(history)
    .flatMap(({ reason, error }) => [{ ...error, message: reason }, ...(error?.causes ?? [])])
    .flatMap(({ message, name, code, status }) => [message, name, code, status].map((part) => String(part ?? '')));

const UTF8 = new TextDecoder();
/** Decodes a binary payload as UTF-8 for the search, because it often holds text, such as encoded JSON. */
const textOf = (content: Payload): string => (typeof content === 'string' ? content : UTF8.decode(content));

const includesAny = (text: string, parts: readonly string[]): boolean => parts.some((part) => includesText(text, part));

/**
 * Returns the forms that a search text can have in stored JSON. For example, `"a": 1` is searched for as typed, with
 * JSON's escapes (`\"a\": 1`), and without the spaces of pretty-printing (`"a":1`).
 */
const jsonFormsOf = (text: string): readonly string[] => [
  ...new Set([text, JSON.stringify(text).slice(1, -1), text.replace(/(?<=":) +|(?<=,) +(?=")/g, '')]),
];

/** Describes a task with only an excerpt of its payload. @param text the search text, in lower case */
export const previewOf = (topic: Topic, task: AnyTask, now: number, text = ''): TaskInfo => ({
  ...outlineOf(topic, task, now),
  payload: detached(excerptOf(task, text)),
});

/**
 * Returns the start of a payload. If `text` occurs only later in the payload, returns the part around `text` instead.
 * For a binary payload, or a large one that is not loaded, returns only the size, such as `512 bytes`.
 */
function excerptOf({ payload }: AnyTask, text: string): string {
  if (typeof payload !== 'string' || isContentRef(payload)) return `${contentBytes(payload)} bytes`;
  const shown = text.slice(0, PREVIEW_CHARACTERS / 2);
  const at = text === '' ? -1 : payload.toLowerCase().indexOf(shown);
  if (at + shown.length <= PREVIEW_CHARACTERS) return payload.slice(0, PREVIEW_CHARACTERS);
  const from = at - LEAD_CHARACTERS;
  return `…${payload.slice(from, from + PREVIEW_CHARACTERS - 1)}`;
}

/** Reads the tasks of a log in one direction. A position is an id, or for delayed tasks a due time and a uid. */
interface Reader {
  readonly first: string;
  /** Reads tasks from position `at` on. `next` is the position for the next read, or null at the end of the log. */
  read(at: string, count: number): Promise<{ readonly rows: readonly AnyTask[]; readonly next: string | null }>;
  /** The position right after a task. */
  after(row: AnyTask): string;
}

/** Creates the reader of a log. The reader never reads outside the log's ids, even if the page cursor points there. */
function readerOf(engine: Engine, log: Log, order: ListRequest['order'], state: ListRequest['state']): Reader {
  const { store, loader } = engine;
  const { tier, nextId } = log;
  const topic = log.topic.name;
  if (tier === DELAYED_TIER) {
    const after: Reader['after'] = (row) => `${row.dueAt}.${row.uid}0`;
    const read: Reader['read'] = async (at, count) => {
      const [dueAt, uid = ''] = at.split('.');
      const first = log.wakeAt ?? 0;
      const from = Number(dueAt) < first ? { topic, dueAt: first, uid: '' } : { topic, dueAt: Number(dueAt), uid };
      const { rows, next } = await loader.readDelayed(log, from, count);
      return { rows, next: next && `${next.dueAt}.${next.uid}` };
    };
    return { first: '0', read, after };
  }
  const candidates = candidatesOf(engine, log, state);
  const [low, high] = [firstFrom(candidates, 0) ?? 0, (lastBefore(candidates, nextId) ?? -1) + 1];
  const size = store.segmentSize;
  const isHole = (id: number): boolean => log.holes?.has(Math.floor(id / size)) ?? false;
  const between = async (from: number, to: number) =>
    from >= to ? { rows: [], to } : loader.readTasks(log.toRow(), from, to - from);
  if (order !== 'newest') {
    const read: Reader['read'] = async (at, count) => {
      let from = firstFrom(candidates, Number(at)) ?? high;
      while (isHole(from)) from += size - (from % size);
      const { rows, to } = await between(from, Math.min(high, from + count));
      return { rows, next: to < high ? String(to) : null };
    };
    return { first: '0', read, after: (row) => String((row as TaskRow).id + 1) };
  }
  const read: Reader['read'] = async (at, count) => {
    let to = (lastBefore(candidates, Number(at)) ?? -1) + 1;
    while (isHole(to - 1)) to -= ((to - 1) % size) + 1;
    // Keeps the range small enough for one `readTasks` call, which would otherwise drop the newest tasks.
    const from = Math.max(low, to - Math.min(count, rowsWithinBytes(log, Math.max(low, to - count))));
    return { rows: (await between(from, to)).rows.toReversed(), next: from > low ? String(from) : null };
  };
  return { first: String(nextId), read, after: (row) => String((row as TaskRow).id) };
}

/** Where a page begins: a log, given by its `rankOf`, and a position in that log (see `Reader`). */
interface Cursor {
  readonly rank: number;
  readonly at: string;
}

export function readCursor(text: string | undefined): Cursor | null {
  if (text === undefined) return null;
  const match = /^(\d{1,2})-(\d{1,15}(\.[0-9A-Z]{27})?)$/.exec(text);
  const rank = Number(match?.[1]);
  if (match === null || (match[3] !== undefined && rank !== rankOf(DELAYED_TIER))) throw invalidCursor(text);
  return { rank, at: match[2]! };
}
