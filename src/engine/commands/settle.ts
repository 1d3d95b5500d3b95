/** Takes reports of workers: completed, failed, given back, extended, progress. Each needs the current lease id (promise Q3). */

import type { SettleItem, SettleRequest, SettleResult, TaskChange } from '../../api/queue.ts';
import { checkCount, checkReason, encodePayload } from '../../api/validate.ts';
import { backoffMs } from '../../core/backoff.ts';
import { DELAY_MS, LEASE_MS, PROGRESS_BYTES, SETTLE_ITEMS, TIERS } from '../../core/bounds.ts';
import { ERROR_CODES, type ErrorCode, invalid, QueueError } from '../../core/errors.ts';
import { checkFields, hasOnly } from '../../core/fields.ts';
import { type AttemptOutcome, withAttempt } from '../../core/history.ts';
import { type LeaseToken, parseLeaseToken } from '../../core/lease-token.ts';
import { isTopic } from '../../core/names.ts';
import { integer, optionalInteger } from '../../core/numbers.ts';
import { priorityFault } from '../../core/priority.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import type { Lease } from '../scheduling/lease-index.ts';
import { replaceContent, store, withOwnBytes } from '../state/large-content.ts';
import { byOrder } from '../state/ordered-topics.ts';
import { changed, forAll, type State } from '../state/state.ts';
import type { Topic } from '../state/topic.ts';
import { bury, end, move, tierIn } from '../state/transitions.ts';

/** Reports that end a lease come last. So a position that is saved along with a nack is kept. */
const KINDS = ['extend', 'progress', 'ack', 'nack', 'release'] as const;
type Kind = (typeof KINDS)[number];
type Input<K extends Kind> = NonNullable<SettleRequest[K]>[number];

/** A retry that is due within this time stays in its place; a later one goes to the delayed tasks. */
const STAYS_MS = 3_600_000;
/** Memory keeps the id of each retry that stays. Beyond this many in a log, retries move instead. */
const STAYING_RETRIES = 10_000;

/** Settles one item under its lease. @returns when the lease ends now, if it goes on */
type Act<K extends Kind> = (
  engine: Engine,
  topic: Topic,
  row: TaskRow,
  input: Input<K>,
  now: number,
  item: Item,
) => number | undefined;

const ACTS: { readonly [K in Kind]: Act<K> } = { extend, progress, ack, nack, release };

/** One report of a call. */
interface Item {
  readonly kind: Kind;
  /** Its place in the list of its kind. */
  readonly index: number;
  readonly input: Input<Kind>;
  readonly token: LeaseToken;
  /** The time of the next attempt. It stays the same if large content has to be written first, under a key with this time. */
  retryAt?: number;
}

export function settle(engine: Engine, request: SettleRequest): Promise<SettleResult> {
  checkShape(request);
  const { state, env } = engine;
  const results: Record<Kind, SettleItem[]> = { extend: [], progress: [], ack: [], nack: [], release: [] };
  const items: Item[] = [];
  for (const kind of KINDS) {
    request[kind]?.forEach((input, index) => {
      const token = typeof input.leaseId === 'string' ? parseLeaseToken(input.leaseId) : null;
      const isValid = token !== null && isTopic(token.place.topic);
      if (!isValid) results[kind][index] = refused(String(input.leaseId), 'lease-invalid');
      // A made-up id must not make the engine load a topic (Q10).
      else if (engine.hasNoTasks(token.place.topic)) results[kind][index] = refused(input.leaseId, 'lease-lost');
      else items.push({ kind, index, input: withOwnBytes(input), token });
    });
  }
  const places = items.map(({ token }) => token.place);
  return engine.execute(() => {
    const now = env.now();
    state.need('task', places);
    forAll(inOrderOfTopics(state, items), (item) => (results[item.kind][item.index] = settleOne(engine, item, now)));
    return results;
  });
}

/** Tasks of an ordered topic are settled in their order. So no call completes a task behind one that it fails. */
function inOrderOfTopics(state: State, items: readonly Item[]): readonly Item[] {
  const isOrdered = ({ token }: Item): boolean => state.topic(token.place.topic).settings.ordered;
  const ordered = items.filter(isOrdered);
  if (ordered.length < 2) return items;
  ordered.sort(({ token: { place: a } }, { token: { place: b } }) => byOrder(a, b) || a.id - b.id);
  return [...items.filter((item) => !isOrdered(item)), ...ordered];
}

function settleOne(engine: Engine, item: Item, now: number): SettleItem {
  const { state, env } = engine;
  const { kind, input } = item;
  const { leaseId, place } = item.token;
  const row = state.get('task', place);
  if (row?.leaseId !== leaseId) return refused(input.leaseId, 'lease-lost');
  // A call that is repeated gets the same answer.
  if (row.status !== 'leased') {
    const isSame =
      row.status === 'done' ? kind === 'ack' : (kind === 'nack' || kind === 'release') && row.status !== 'cancelled';
    return isSame ? { leaseId: input.leaseId, ok: true } : refused(input.leaseId, 'lease-lost');
  }
  try {
    const topic = state.topic(row.topic);
    const leaseUntil = (ACTS[kind] as Act<Kind>)(engine, topic, row, input, now, item);
    if (leaseUntil !== undefined) return { leaseId: input.leaseId, ok: true, leaseUntil };
    topic.countSettlement(env);
    return { leaseId: input.leaseId, ok: true };
  } catch (error) {
    if (!(error instanceof QueueError)) throw error;
    return refused(input.leaseId, error.code, error.detail);
  }
}

function extend({ state }: Engine, { settings }: Topic, row: TaskRow, input: Input<'extend'>, now: number): number {
  const leaseMs = integer(input.leaseMs, '/leaseMs', LEASE_MS.min, LEASE_MS.max);
  const last = settings.maxRunMs === null ? Number.POSITIVE_INFINITY : row.leasedAt! + settings.maxRunMs;
  if (last <= now) throw new QueueError('run-limit');
  const leaseUntil = Math.min(now + leaseMs, last);
  state.put('task', row, changed<TaskRow>(row, { leaseUntil }));
  return leaseUntil;
}

function progress({ state }: Engine, _topic: Topic, row: TaskRow, input: Input<'progress'>): number {
  const position = encodePayload(input.position, '/position', PROGRESS_BYTES);
  state.put('task', row, changed<TaskRow>(row, { progress: position }));
  return row.leaseUntil!;
}

function ack(engine: Engine, _topic: Topic, row: TaskRow, { result }: Input<'ack'>, now: number): undefined {
  try {
    const value = result === undefined ? null : encodePayload(result, '/result', engine.maxPayloadBytes);
    const key = { topic: row.topic, uid: row.uid, name: 'result' } as const;
    end(engine.state, row, 'done', value === null ? {} : { result: store(engine, key, value) }, now);
  } catch (error) {
    const isTooLarge = error instanceof QueueError && error.code === 'payload-too-large';
    throw isTooLarge ? new QueueError('result-too-large', error.detail) : error;
  }
}

function nack(engine: Engine, topic: Topic, row: TaskRow, input: Input<'nack'>, now: number, item: Item): undefined {
  const { env } = engine;
  const reason = checkReason(input.reason, '/reason');
  const delayMs = optionalInteger(input.delayMs, '/delayMs', 0, DELAY_MS.max);
  if (input.dead !== undefined && typeof input.dead !== 'boolean') {
    throw invalid('/dead', input.dead, 'true or false', 'true');
  }
  item.retryAt ??= now + (delayMs ?? backoffMs(row.attempt, topic.settings, env.random()));
  const waitMs = item.retryAt - now;
  const change = changeOf(engine, topic, row, input);
  fail(engine, topic, row, { outcome: 'nack', reason, waitMs, isDead: input.dead ?? false, change }, now);
}

/** Gives a task back unworked: the attempt does not count. */
function release(engine: Engine, topic: Topic, row: TaskRow, input: Input<'release'>, now: number): undefined {
  const { state } = engine;
  const change = changeOf(engine, topic, row, input);
  if (row.era < topic.era) end(state, row, 'cancelled', { reason: 'purged' }, now);
  else giveBack(engine, row, { attempt: row.attempt - 1, ...ended(row, 'released', null, now), ...change }, null, now);
}

/** The worker's changes to the task that it gives back. */
function changeOf(engine: Engine, topic: Topic, row: TaskRow, input: TaskChange): Partial<TaskRow> {
  const { settings, era } = topic;
  const { priority, payload } = input;
  const fault = priority === undefined ? null : priorityFault(priority, settings);
  if (fault !== null) throw invalid('/priority', priority, fault, '9');
  const full = engine.memory.refusalOfPriority(topic, row.priority, priority ?? row.priority);
  if (full !== null) throw full;
  const change = priority === undefined ? {} : { priority };
  // A purge has ended the task, with the payload that it had.
  if (payload === undefined || row.era < era) return change;
  const value = encodePayload(payload, '/payload', engine.maxPayloadBytes);
  const key = { topic: row.topic, uid: row.uid, name: 'payload' } as const;
  return { ...change, payload: replaceContent(engine, key, row.payload, value) };
}

interface Failure {
  readonly outcome: AttemptOutcome;
  readonly reason: string | null;
  readonly waitMs: number;
  /** No attempt is left, whatever the task may have. */
  readonly isDead: boolean;
  readonly change?: Partial<TaskRow>;
}

/** A lease has run out. In an ordered topic, the attempt does not count while the worker still has an earlier task. */
export function lapse(engine: Engine, topic: Topic, row: TaskRow, now: number): void {
  const reason = 'lease ran out';
  const isBefore = (other: Lease): boolean => (byOrder(other, row) || other.id - row.id) < 0;
  if (topic.settings.ordered && row.era >= topic.era && [...engine.scheduler.leases.of(topic)].some(isBefore)) {
    giveBack(
      engine,
      row,
      { ...ended(row, 'released', reason, now), attempt: row.attempt - 1, leaseId: null },
      null,
      now,
    );
  } else fail(engine, topic, row, { outcome: 'lapsed', reason, waitMs: 0, isDead: false }, now);
}

/** A delivery has failed: the task waits for its next attempt, or goes to the dead letters. */
function fail(engine: Engine, topic: Topic, row: TaskRow, failure: Failure, now: number): void {
  const { state } = engine;
  const { outcome, reason, waitMs, isDead, change } = failure;
  if (row.era < topic.era) {
    end(state, row, 'cancelled', { reason: 'purged' }, now);
    return;
  }
  const byHolder = outcome === 'nack';
  if (isDead || row.attempt >= (row.maxAttempts ?? topic.settings.maxAttempts)) {
    bury(state, row, { ...ended(row, byHolder ? 'dead' : outcome, reason, now), reason, ...change }, now, byHolder);
    if (topic.settings.ordered && topic.settings.stopAtDead) giveBackLater(state, topic, row, byHolder, now);
    return;
  }
  // No later than the task expires, so that it is seen to.
  const dueAt = waitMs > 0 ? Math.min(now + waitMs, row.expiresAt ?? Number.POSITIVE_INFINITY) : null;
  // A worker who gave the task back may repeat that; one whose lease ran out has lost it.
  const leaseId = byHolder ? row.leaseId : null;
  giveBack(engine, row, { ...ended(row, outcome, reason, now), leaseId, ...change }, dueAt, now);
}

function giveBack(engine: Engine, row: TaskRow, patch: Partial<TaskRow>, dueAt: number | null, now: number): void {
  const { state, memory } = engine;
  const topic = state.topic(row.topic);
  const { ordered } = topic.settings;
  const { open, leased } = topic.log(row.tier);
  // With another priority, the task goes behind the others of that.
  const isElsewhere = patch.priority !== undefined && patch.priority !== row.priority;
  const isCrowded = open!.size - leased >= (memory.isTight ? 1 : STAYING_RETRIES);
  if (!ordered && (isElsewhere || isCrowded || (dueAt !== null && dueAt > now + STAYS_MS))) {
    const to = dueAt === null ? { tier: isElsewhere ? tierIn(topic, patch.priority!) : row.tier } : { dueAt };
    move(state, row, to, patch, now, patch.leaseId !== null);
    return;
  }
  putBack(state, row, patch, dueAt, now);
  if (ordered) giveBackLater(state, topic, row, patch.leaseId !== null, now);
}

function putBack(state: State, row: TaskRow, patch: Partial<TaskRow>, dueAt: number | null, now: number): void {
  const waiting = { status: 'ready', dueAt, worker: null, leaseUntil: null, changedAt: now } as const;
  state.put('task', row, changed<TaskRow>(row, { ...patch, ...waiting }));
}

/**
 * In an ordered topic, the later tasks of a lease come back with one that does.
 * @param byHolder the worker gave the first one back, and may do the same with the others
 */
function giveBackLater(state: State, topic: Topic, first: TaskRow, byHolder: boolean, now: number): void {
  for (const row of laterInLease(state, topic, first)) {
    if (row.era < topic.era) end(state, row, 'cancelled', { reason: 'purged' }, now);
    else {
      const past = ended(row, 'released', 'a task before it came back', now);
      putBack(state, row, { ...past, attempt: row.attempt - 1, leaseId: byHolder ? row.leaseId : null }, null, now);
    }
  }
}

/** Tasks of the same lease that come behind one. */
function laterInLease(state: State, topic: Topic, first: TaskRow): readonly TaskRow[] {
  const places = topic.logs
    .filter((log) => log.tier < TIERS && byOrder(first, log) <= 0)
    .flatMap(({ tier, open }) => [...(open ?? [])].map((id) => ({ topic: topic.name, tier, id })))
    .filter(({ tier, id }) => tier !== first.tier || id > first.id);
  return state.all('task', places).filter(({ status, leaseId }) => status === 'leased' && leaseId === first.leaseId);
}

const ended = (row: TaskRow, outcome: AttemptOutcome, reason: string | null, at: number): Pick<TaskRow, 'history'> => ({
  history: withAttempt(row.history, { ...row, attempt: row.attempt - 1 }, { at, outcome, reason }),
});

const refused = (leaseId: string, code: ErrorCode, detail: string = ERROR_CODES[code]): SettleItem => ({
  leaseId,
  ok: false,
  code,
  detail,
});

const ITEM = '{"leaseId": "pBLH0mH7xyzw2OeQ3yIcfA.5.17.mail/welcome"}';
const FIELDS: Readonly<Record<Kind, ReadonlySet<string>>> = {
  ack: new Set(['leaseId', 'result']),
  nack: new Set(['leaseId', 'delayMs', 'reason', 'dead', 'payload', 'priority']),
  extend: new Set(['leaseId', 'leaseMs']),
  progress: new Set(['leaseId', 'position']),
  release: new Set(['leaseId', 'payload', 'priority']),
};
const LISTS: ReadonlySet<string> = new Set(Object.keys(FIELDS));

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
        checkFields(item, `/${kind}/${index}`, `what settles (${kind})`, FIELDS[kind], ITEM);
    }
    items += list.length;
  }
  if (items > SETTLE_ITEMS)
    throw invalid('', `${items} items`, `at most ${SETTLE_ITEMS} items in all`, 'several calls');
}
