/**
 * A settle call carries a worker's reports on its leases: ack, nack, release, extend and progress. Each report needs
 * the current lease id of its task (Q3), and is accepted or refused on its own.
 */

import { checkBoolean } from '../../api/check-settings.ts';
import { copyInput } from '../../api/copy-input.ts';
import type { SettleItem, SettleRequest, SettleResult } from '../../api/queue.ts';
import { checkCount, checkReason, encodePayload } from '../../api/validate.ts';
import { checkAttemptError } from '../../core/attempt-error.ts';
import { backoffMs } from '../../core/backoff.ts';
import { DELAY_MS, LEASE_MS, PROGRESS_BYTES, RUN_MS, SETTLE_ITEMS } from '../../core/bounds.ts';
import { ERROR_CODES, type ErrorCode, invalid, QueueError } from '../../core/errors.ts';
import { checkFields, hasOnly } from '../../core/fields.ts';
import { KNOBS } from '../../core/knobs.ts';
import { type LeaseToken, parseLeaseToken } from '../../core/lease-token.ts';
import { compareNames, isTopic } from '../../core/names.ts';
import { integer, optionalInteger } from '../../core/numbers.ts';
import { priorityFault } from '../../core/priority.ts';
import { refusalOf } from '../../core/quota.ts';
import { OutcomeUnknownError, StoreDamagedError, StoreUnavailableError } from '../../storage/store.ts';
import { contentBytes, isContentRef, type TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { TopicsUnavailableError } from '../loading/unavailable-topics.ts';
import { whyEnded } from '../queries/watch-leases.ts';
import { forAll } from '../state/cache-miss.ts';
import { assertLease, type LeasedRow } from '../state/invariants.ts';
import { byOrder } from '../state/ordered-topics.ts';
import { damageError, type State } from '../state/state.ts';
import { largeBytesAt, largeBytesOf, withinBytes, withShrinking } from '../state/steps.ts';
import { replaceContent, storeContent } from '../state/task-content.ts';
import { changed, maxRunMsOf, stepBytes, taskBytes } from '../state/task-row.ts';
import type { Topic } from '../state/topic.ts';
import { end } from '../state/transitions.ts';
import { isNotOwner, partlyDone } from '../store-errors.ts';
import { fail, release, releaseFollowers, wasReleasedAsFollower } from './retry.ts';

/**
 * The order in which a call applies its reports. Progress comes before a nack, so that it is saved before the nack ends
 * the lease.
 */
export const KINDS = ['extend', 'progress', 'ack', 'nack', 'release'] as const;
type Kind = (typeof KINDS)[number];
type Input<K extends Kind> = NonNullable<SettleRequest[K]>[number];

/** One report of a call. */
interface Item<K extends Kind = Kind> {
  readonly kind: K;
  /** The report's position in the list of its kind. */
  readonly index: number;
  readonly input: Input<K>;
  readonly token: LeaseToken;
  /**
   * When the call arrived. A retry's due time is computed from `receivedAt` and `jitter`, so that it is the same in
   * each run of the decision. The key of a large payload depends on it.
   */
  readonly receivedAt: number;
  readonly jitter: number;
  /**
   * Whether the store was full when the call arrived. Always false for a report without a payload. It is checked this
   * early so that a report is not refused because its own payload has filled the store.
   */
  readonly isStoreFull: boolean;
}

type Results = Record<Kind, SettleItem[]>;

type Terms = { readonly leaseUntil: number; readonly maxRunMs?: number };

/** Applies one report to a leased task. @returns the lease's time limits, or undefined if the report ends the lease */
type Handler<K extends Kind> = (
  engine: Engine,
  topic: Topic,
  row: LeasedRow,
  item: Item<K>,
  now: number,
) => Terms | undefined;

const HANDLERS: { readonly [K in Kind]: Handler<K> } = { extend, progress, ack, nack, release: releaseItem };

export async function settle(engine: Engine, request: SettleRequest): Promise<SettleResult> {
  checkShape(request);
  const { env } = engine;
  const results: Results = { extend: [], progress: [], ack: [], nack: [], release: [] };
  const receivedAt = env.now();
  const items: Item[] = [];
  for (const kind of KINDS) {
    request[kind]?.forEach((input, index) => {
      const token = typeof input.leaseId === 'string' ? parseLeaseToken(input.leaseId) : null;
      const isValid = token !== null && isTopic(token.place.topic);
      const jitter = kind === 'nack' ? env.random() : 0;
      const isStoreFull = 'payload' in input && engine.store.isFull();
      if (!isValid) results[kind][index] = refused(String(input.leaseId), 'lease-invalid');
      // Refuses the report without a read if the topic is known to have no tasks. Otherwise forged lease ids could make
      // the engine load any number of topics (Q10).
      else if (engine.hasNoTasks(token.place.topic)) results[kind][index] = refused(input.leaseId, 'lease-lost');
      else items.push({ kind, index, input: copyInput(input), token, receivedAt, jitter, isStoreFull });
    });
  }
  await engine.pendingReports.during({ reports: items, receivedAt }, () =>
    settleInSteps(engine, items, results).catch((error: unknown) => {
      // After a fault of a local store, such as a full disk, gives all leases extra time, because workers could not
      // extend them. For a remote store, the engine does this itself.
      const isStoreFault = error instanceof StoreUnavailableError || error instanceof OutcomeUnknownError;
      if (!engine.commits.isRemote && isStoreFault && !isUnreadable(error)) engine.leaseGrace.afterOutage();
      return settleApart(engine, items, results, error).finally(() => {
        const failed = isStoreFault ? items.filter(({ kind, index }) => mayNeedGrace(results[kind][index])) : [];
        for (const { token } of failed) engine.leaseGrace.afterRefusal(token);
      });
    }),
  );
  return results;
}

/**
 * Whether a report has failed while its lease may still exist. Such a lease gets extra time
 * (`scheduling/lease-grace.ts`).
 */
const mayNeedGrace = (answer: SettleItem | undefined): boolean =>
  answer === undefined || (!answer.ok && answer.code !== 'lease-lost');

/** Applies reports, and writes the answers of each durable step into `results`. */
async function settleInSteps(engine: Engine, items: readonly Item[], results: Results): Promise<void> {
  let [pending, maxItems]: [readonly Item[], number] = [items, items.length];
  if (engine.steps.areShort && rewritesMuch(engine, items)) await engine.steps.turn(items[0]!.token.place.topic);
  do {
    const offered = Math.min(maxItems, pending.length);
    const step = await withShrinking(offered, async (count, maxBytes) => {
      // Yields before retrying with fewer reports, because the aborted try has already taken as long as a step.
      if (count < offered) await engine.steps.turn(pending[0]!.token.place.topic);
      // Doubles the size of the next step. Otherwise steps would stay small after a large report has shrunk them.
      maxItems = 2 * count;
      const options = { maxBytes, isLongWork: pending.length < items.length };
      return engine.execute(() => settleStep(engine, pending, count), undefined, options);
    });
    step.answers.forEach((answer, position) => {
      const { kind, index } = step.sorted[position]!;
      results[kind][index] = answer;
    });
    pending = step.sorted.slice(step.answers.length);
    if (pending.length > 0 && engine.env.isTenantActive?.()) await engine.steps.turn(pending[0]!.token.place.topic);
  } while (pending.length > 0);
}

/**
 * Returns the size of the task row that a report rewrites. Even an `extend` rewrites the whole row. For an uncached
 * row, returns an upper bound. Returns 0 if the row is small, or its topic is not resident.
 */
function largeRowBytesOf({ state }: Engine, { token: { place } }: Item): number {
  const limit = largeBytesOf(state.topics, place);
  const row = limit > 0 ? state.peek('task', place) : null;
  return row ? stepBytes(row) : limit;
}

/** A call counts as long work if the large rows that it rewrites exceed this fraction of a step's byte limit. */
const LONG_WORK_OF_STEP = 1 / 8;

/**
 * Whether the reports rewrite so many bytes that the call counts as long work (Q10). Even a small request can do so, by
 * extending the leases of many large tasks.
 */
function rewritesMuch(engine: Engine, items: readonly Item[]): boolean {
  let bytes = 0;
  // Returns as soon as the sum exceeds the limit. Measuring a large row takes milliseconds, and a call can name the
  // same row a thousand times.
  for (const item of items) {
    bytes += largeRowBytesOf(engine, item);
    if (bytes > engine.steps.bytes * LONG_WORK_OF_STEP) return true;
  }
  return false;
}

/**
 * Answers the reports that are left after `settleInSteps` has failed with `error`.
 * - If a row was unreadable, retries the reports in separate groups. So one bad row does not fail all acks of the call.
 * - If a topic has got a new owner, refuses the remaining reports with `not-owner`. So the cluster repeats only those.
 * @throws `error` if no report of the call could be applied. QueueError `outcome-unknown` if a later commit has failed
 */
async function settleApart(engine: Engine, items: readonly Item[], results: Results, error: unknown): Promise<void> {
  const unanswered = (some: readonly Item[]) => some.filter(({ kind, index }) => results[kind][index] === undefined);
  // Groups by task. An ordered topic is one group, because its reports depend on each other (see `inTopicOrder`).
  const groupOf = ({ token: { place } }: Item): string =>
    engine.state.topics.get(place.topic)?.settings.ordered === false
      ? `${place.topic}\n${place.tier}.${place.id}`
      : place.topic;
  const refuse = (some: readonly Item[], code: ErrorCode): void => {
    for (const { kind, index, input } of unanswered(some)) results[kind][index] = refused(input.leaseId, code);
  };
  const isPartlyAnswered = unanswered(items).length < items.length;
  if (isNotOwner(error) && isPartlyAnswered) return refuse(items, 'not-owner');
  if (!isUnreadable(error)) throw isPartlyAnswered ? partlyDone(error) : error;
  const groups = [...Map.groupBy(unanswered(items), groupOf).values()];
  const outcomes = await Promise.allSettled(groups.map((group) => settleInSteps(engine, group, results)));
  if (unanswered(items).length === items.length) throw error;
  for (const [at, outcome] of outcomes.entries()) {
    if (outcome.status === 'fulfilled') continue;
    if (!isUnreadable(outcome.reason)) throw partlyDone(outcome.reason);
    refuse(groups[at]!, outcome.reason instanceof StoreDamagedError ? 'topic-damaged' : 'store-unavailable');
  }
}

const isUnreadable = (error: unknown): boolean =>
  error instanceof TopicsUnavailableError || error instanceof StoreDamagedError;

/**
 * The usual maximum that one nack or release adds to a task's attempt history (about 10 KiB), as a fraction of
 * `KNOBS.stepBytes`.
 */
const HISTORY_SHARE = 1 / 400;

/**
 * The usual maximum of rows that one report changes: its task, the task's new row after a move, its message rows and
 * its result.
 */
const ROWS_PER_REPORT = 5;

/**
 * Applies as many reports as fit into a step, at most `maxItems`. Usually all fit. The exceptions are large tasks, and
 * calls with more than 400 nacks and releases.
 */
function settleStep(engine: Engine, items: readonly Item[], maxItems: number) {
  const { state, env, steps } = engine;
  const sorted = inTopicOrder(state, items);
  const counted = new Set<string>();
  const fitting = withinBytes(
    sorted.slice(0, maxItems),
    (item) => taskBytesOf(state, item, counted) + replacedBytesOf(state, item),
  );
  const step = steps.areShort ? withinBytes(fitting, (item) => largeRowBytesOf(engine, item), steps.bytes) : fitting;
  state.need(
    'task',
    step.map(({ token }) => token.place),
  );
  const now = env.now();
  const keptInOrder = new Set<string>();
  let isFull = false;
  const answers = forAll(step, (item, at) => {
    // Ends the step early if the reports have changed far more than `ROWS_PER_REPORT` rows each (Q10). That happens
    // when they also release later tasks of an ordered topic (`releaseFollowers`).
    isFull ||= state.changedRows.length > at * ROWS_PER_REPORT + KNOBS.stepRows;
    if (isFull) return [];
    const answer = settleOne(engine, item, now);
    // Runs `keepOrder` after a refused report, but only once for each lease id and topic.
    const lease = answer.ok ? null : `${item.token.leaseId}\n${item.token.place.topic}`;
    if (lease !== null && !keptInOrder.has(lease) && keepOrder(engine, sorted, at, now)) keptInOrder.add(lease);
    return answer;
  });
  return { sorted, answers: answers.flat() };
}

/**
 * Keeps an ordered topic in order after a refused report. Example: a worker has leased tasks A and B in one call, and
 * acks both. The ack of A is refused, so A stays leased and will run again. The ack of B would complete B before A. To
 * prevent that, this function releases B.
 * @returns whether it has called `releaseFollowers`
 */
function keepOrder(engine: Engine, items: readonly Item[], refusedAt: number, now: number): boolean {
  const { kind, token } = items[refusedAt]!;
  const topic = engine.state.topic(token.place.topic);
  if (!topic.settings.ordered || topic.damage !== null || kind === 'extend' || kind === 'progress') return false;
  const row = engine.state.get('task', token.place);
  const isOvertaking = ({ kind, token: { place, leaseId } }: Item): boolean =>
    kind === 'ack' && place.topic === topic.name && leaseId === token.leaseId;
  if (row?.status !== 'leased' || row.leaseId !== token.leaseId) return false;
  if (!items.slice(refusedAt + 1).some(isOvertaking)) return false;
  releaseFollowers(engine, topic, row, true, now);
  return true;
}

/** The size of the large payload that an item replaces. */
function replacedBytesOf(state: State, { token: { place }, input }: Item): number {
  const replaced = 'payload' in input ? (state.peek('task', place)?.payload ?? null) : null;
  return isContentRef(replaced) ? contentBytes(replaced) : 0;
}

/**
 * Estimates the maximum bytes of task rows that a report changes. In an ordered topic, a nack or a release also
 * releases the later tasks of its lease call. So the estimate then includes all leased tasks of the topic.
 * @param counted the ordered topics whose leased tasks the step already includes
 */
function taskBytesOf(state: State, { kind, token: { place } }: Item, counted: Set<string>): number {
  const rowBytes = largeBytesOf(state.topics, place);
  if (counted.has(place.topic) || (kind !== 'nack' && kind !== 'release')) return rowBytes;
  const [topic, addedBytes] = [state.topic(place.topic), HISTORY_SHARE * KNOBS.stepBytes];
  const leased = topic.settings.ordered ? topic.leasedRows : 0;
  if (leased <= 1) return rowBytes + addedBytes;
  counted.add(topic.name);
  return topic.logs.reduce((sum, log) => sum + log.leased * (largeBytesAt(log, log.completionCursor) + addedBytes), 0);
}

/**
 * Sorts the reports for ordered topics by the order of their tasks. Example: a call nacks task A and acks the later
 * task B. The nack then comes first and releases B, so B is not completed ahead of A.
 */
function inTopicOrder(state: State, items: readonly Item[]): readonly Item[] {
  const isOrdered = ({ token }: Item): boolean => state.topic(token.place.topic).settings.ordered;
  if (!forAll(items, isOrdered).includes(true)) return items;
  const ordered = items.filter(isOrdered);
  if (ordered.length < 2) return items;
  ordered.sort(
    ({ token: { place: a } }, { token: { place: b } }) =>
      compareNames(a.topic, b.topic) || byOrder(a, b) || a.id - b.id,
  );
  return [...items.filter((item) => !isOrdered(item)), ...ordered];
}

function settleOne(engine: Engine, item: Item, now: number): SettleItem {
  const { state } = engine;
  const { kind, input } = item;
  const { leaseId, place } = item.token;
  const row = state.get('task', place);
  if (row?.leaseId !== leaseId) return lost(state, item, row);
  if (row.status !== 'leased')
    return isApplied(item, row) ? { leaseId: input.leaseId, ok: true } : lost(state, item, row);
  const changesBefore = state.changedRows.length;
  try {
    const topic = state.topic(row.topic);
    if (topic.damage !== null) throw damageError(topic);
    // Refuses the report for a purged task. Its lease ended with the purge, even if its row is not cancelled yet.
    if (row.era < topic.era) return lost(state, item, row);
    assertLease(row);
    const terms = (HANDLERS[kind] as Handler<Kind>)(engine, topic, row, item, now);
    return { leaseId: input.leaseId, ok: true, ...terms };
  } catch (error) {
    // If the report has already changed a row, rethrows, so that the whole decision is rolled back.
    if (!(error instanceof QueueError) || state.changedRows.length > changesBefore) throw error;
    return refused(input.leaseId, error.code, error.detail);
  }
}

/**
 * Whether a report on an ended lease has already taken effect, such as a second ack for a `done` task. Such a report
 * succeeds, so a worker can safely repeat it.
 *
 * If the server has released the task itself (`releaseFollowers`), a report that asks for a further change fails.
 */
function isApplied({ kind, input }: Item, row: TaskRow): boolean {
  if (row.status === 'done') return kind === 'ack';
  if (row.status === 'cancelled' || (kind !== 'nack' && kind !== 'release')) return false;
  const { payload, priority, delayMs, dead } = input as Input<'nack'>;
  const asksForMore = payload !== undefined || priority !== undefined || delayMs || dead;
  return !(asksForMore && wasReleasedAsFollower(row));
}

/**
 * Refuses a report whose lease has ended. For an `extend`, the answer also says why, because that worker is still
 * running the task.
 */
const lost = (state: State, { kind, input: { leaseId } }: Item, row: TaskRow | null): SettleItem =>
  kind === 'extend'
    ? { leaseId, ok: false, code: 'lease-lost', ...whyEnded(state, row) }
    : refused(leaseId, 'lease-lost');

function extend({ state }: Engine, { settings }: Topic, row: LeasedRow, { input }: Item<'extend'>, now: number): Terms {
  const leaseMs = integer(input.leaseMs, '/leaseMs', LEASE_MS.min, LEASE_MS.max);
  const maxRunMs = maxRunMsOf(row, settings);
  const runLimit = row.leasedAt + (maxRunMs ?? Number.POSITIVE_INFINITY);
  if (runLimit <= now) throw new QueueError('run-limit');
  const leaseUntil = Math.min(now + leaseMs, runLimit);
  state.put('task', row, changed(row, { leaseUntil }));
  return maxRunMs === null ? { leaseUntil } : { leaseUntil, maxRunMs };
}

function progress({ state }: Engine, _topic: Topic, row: LeasedRow, { input }: Item<'progress'>): Terms {
  const position = encodePayload(input.position, '/position', PROGRESS_BYTES);
  state.put('task', row, changed(row, { progress: position }));
  return { leaseUntil: row.leaseUntil };
}

function ack(engine: Engine, _topic: Topic, row: LeasedRow, { input }: Item<'ack'>, now: number): undefined {
  reportRun(engine, row, input);
  try {
    const value = input.result === undefined ? null : encodePayload(input.result, '/result', engine.maxPayloadBytes);
    const key = { topic: row.topic, uid: row.uid, name: 'result' } as const;
    end(engine.state, row, 'done', value === null ? {} : { result: storeContent(engine, key, value) }, now);
  } catch (error) {
    const isTooLarge = error instanceof QueueError && error.code === 'payload-too-large';
    throw isTooLarge ? new QueueError('result-too-large', error.detail) : error;
  }
}

function nack(engine: Engine, topic: Topic, row: LeasedRow, item: Item<'nack'>, now: number): undefined {
  const { input, receivedAt, jitter } = item;
  const reason = checkReason(input.reason, '/reason');
  const delayMs = optionalInteger(input.delayMs, '/delayMs', 0, DELAY_MS.max);
  const isDead = checkBoolean(input.dead ?? false, '/dead');
  const outcome = checkBoolean(input.timedOut ?? false, '/timedOut') ? 'timed-out' : 'nack';
  const error = input.error === undefined ? null : checkAttemptError(input.error, '/error');
  reportRun(engine, row, input);
  const waitMs = receivedAt + (delayMs ?? backoffMs(row.attempt, topic.settings, jitter)) - now;
  const change = applyChange(engine, topic, row, item);
  fail(engine, topic, row, { outcome, reason, error, waitMs, byWorker: true, isDead, change }, now);
}

function reportRun({ activity }: Engine, row: LeasedRow, input: Input<'ack' | 'nack'>): void {
  const ranMs = optionalInteger(input.ranMs, '/ranMs', 0, RUN_MS.max);
  if (ranMs !== null) activity.reportRun(row, ranMs);
}

function releaseItem(engine: Engine, topic: Topic, row: LeasedRow, item: Item<'release'>, now: number): undefined {
  const { input, receivedAt } = item;
  const delayMs = optionalInteger(input.delayMs, '/delayMs', 0, DELAY_MS.max);
  const waitMs = delayMs ? receivedAt + delayMs - now : 0;
  release(engine, topic, row, { waitMs, change: applyChange(engine, topic, row, item) }, now);
}

/**
 * Checks the new priority and payload of a nack or a release, and stores a large payload.
 * @returns the changed columns
 */
function applyChange(engine: Engine, topic: Topic, row: TaskRow, item: Item<'nack' | 'release'>): Partial<TaskRow> {
  const { settings } = topic;
  const { priority, payload } = item.input;
  const fault = priority === undefined ? null : priorityFault(priority, settings);
  if (fault !== null) throw invalid('/priority', priority, fault, '9');
  const change = priority === undefined ? {} : { priority };
  if (payload === undefined) return change;
  const value = encodePayload(payload, '/payload', engine.maxPayloadBytes);
  // Quotas apply only if the payload grows. So a task of unchanged size can return even to a full topic or store.
  const bytes = taskBytes({ ...row, payload: value });
  if (bytes > taskBytes(row)) {
    if (item.isStoreFull) throw new QueueError('store-full');
    const noRoom = refusalOf(settings, { tasks: 0, bytes: topic.waitingBytes }, bytes);
    if (noRoom !== null) throw noRoom;
  }
  const key = { topic: row.topic, uid: row.uid, name: 'payload' } as const;
  return { ...change, payload: replaceContent(engine, key, row.payload, value) };
}

export const refused = (leaseId: string, code: ErrorCode, detail: string = ERROR_CODES[code]): SettleItem => ({
  leaseId,
  ok: false,
  code,
  detail,
});

const ITEM = '{"leaseId": "pBLH0mH7xyzw2OeQ3yIcfA.5.17.mail/welcome"}';
const FIELDS: Readonly<Record<Kind, ReadonlySet<string>>> = {
  ack: new Set(['leaseId', 'result', 'ranMs']),
  nack: new Set(['leaseId', 'delayMs', 'reason', 'error', 'timedOut', 'dead', 'ranMs', 'payload', 'priority']),
  extend: new Set(['leaseId', 'leaseMs']),
  progress: new Set(['leaseId', 'position']),
  release: new Set(['leaseId', 'delayMs', 'payload', 'priority']),
};
const LISTS: ReadonlySet<string> = new Set(Object.keys(FIELDS));

/** Checks the structure of a whole request. Each value in an item is checked when the item is applied. */
export function checkShape(request: SettleRequest): void {
  if (typeof request !== 'object' || request === null) throw invalid('', request, 'an object of lists', '{"ack": []}');
  checkFields(request, '', 'a settle request', LISTS, '{"ack": []}');
  let items = 0;
  for (const kind of KINDS) {
    const list = request[kind];
    if (list === undefined) continue;
    checkCount(list, `/${kind}`, SETTLE_ITEMS, `[${ITEM}]`);
    for (let index = 0; index < list.length; index++) {
      const item = list[index];
      if (typeof item !== 'object' || item === null)
        throw invalid(`/${kind}/${index}`, item, 'an object with a lease id', ITEM);
      if (!hasOnly(item, FIELDS[kind]))
        checkFields(item, `/${kind}/${index}`, `an item of ${kind}`, FIELDS[kind], ITEM);
    }
    items += list.length;
  }
  if (items > SETTLE_ITEMS)
    throw invalid('', `${items} items`, `at most ${SETTLE_ITEMS} items in all`, 'several calls');
}
