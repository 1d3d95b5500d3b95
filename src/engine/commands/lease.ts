/** Gives tasks to workers. It goes round the topics that have ready tasks, and takes from the highest tier of each. */

import type { LeasedTask } from '../../api/queue.ts';
import type { CheckedLease } from '../../api/validate.ts';
import { ANSWER_BYTES, TIERS } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { formatLeaseToken } from '../../core/lease-token.ts';
import { hasLimits } from '../../core/limits.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { isRetry } from '../scheduling/scheduler.ts';
import { contentOf, decode, metadataOf } from '../state/large-content.ts';
import { byOrder } from '../state/ordered-topics.ts';
import { CacheMiss, forAll, type LoadRequest, successor, taskIn } from '../state/state.ts';
import { taskIdOf } from '../state/task-id.ts';
import { type Log, type Topic, taskBytes } from '../state/topic.ts';
import { end, expire, STEP } from '../state/transitions.ts';

/** A call takes from this many topics, or from more if these have too few tasks. */
const TOPICS_PER_CALL = 32;

/** How many tasks of a topic a call has got, and may still get. */
interface Share {
  readonly topic: Topic;
  /** In the order in which this call takes from them. */
  readonly logs: readonly Log[];
  allowed: number;
  count: number;
}

interface Call {
  readonly request: CheckedLease;
  readonly leaseId: string;
  readonly now: number;
  readonly tasks: LeasedTask[];
  readonly shares: Map<Topic, Share>;
  /** The logs that gave tasks. */
  readonly logs: Log[];
  /** The topic of each purged or expired task that the call has ended. */
  readonly ended: Topic[];
  /** How many settled tasks the scan cursors have passed. */
  passed: number;
  bytes: number;
  /** Rows that memory lacks, and how many tasks the call expects from them. */
  readonly requests: LoadRequest[];
  expected: number;
}

/** Decides which tasks a call gets. Null: it found only purged or expired tasks, and has to look again. */
export function lease(engine: Engine, asked: CheckedLease): readonly LeasedTask[] | null {
  const request = withinShare(engine, asked);
  const { env, scheduler } = engine;
  if (engine.isLate) {
    // The worker would hear of its tasks too late.
    if (request.waitMs === 0) throw new QueueError('store-unavailable');
    return [];
  }
  const [leaseId, now] = [env.token() + (request.key?.id ?? ''), env.now()];
  const call: Call = {
    request,
    leaseId,
    now,
    tasks: [],
    shares: new Map(),
    logs: [],
    ended: [],
    passed: 0,
    bytes: 0,
    requests: [],
    expected: 0,
  };
  if (request.order === 'priority') takeByTier(engine, call);
  else goRound(engine, call);
  for (const log of call.logs) log.servedNth = ++scheduler.servedCount;
  for (const { topic, count } of call.shares.values()) {
    if (count === 0) continue;
    topic.countLeases(count, env);
    topic.leaseTurn++;
    if (request.worker !== null) scheduler.workers.noteLease(request.worker, topic.name, call.now);
  }
  if (call.ended.length >= STEP) scheduler.readyTopics.served(call.ended.at(-1)!, 1);
  return call.tasks.length === 0 && call.ended.length + call.passed > 0 ? null : call.tasks;
}

/** Cuts a request down to the leases that its API key may still take (Q10). @throws QueueError `busy` */
function withinShare({ state, scheduler }: Engine, request: CheckedLease): CheckedLease {
  const { key, max, ahead } = request;
  if (key === undefined) return request;
  const own = scheduler.leasesByKey.totalOf(key.id);
  const room = Math.ceil((key.limit - (state.prefixes.all.leased - own)) * key.share) - own;
  if (room >= max) return request;
  if (room > 0) return { ...request, max: room, ahead: Math.max(0, ahead - (max - room)) };
  throw new QueueError(
    'busy',
    `This key holds ${own} leases, which is its share of the server's ${key.limit} (EBBMARK_MAX_TASKS); settle some of them first`,
  );
}

const isFull = ({ tasks, expected, bytes, ended, passed, request }: Call): boolean =>
  tasks.length + expected >= request.max || bytes >= ANSWER_BYTES || ended.length + passed >= STEP;

/** Makes the engine load all rows that the call has missed so far, with one round of reads. @throws CacheMiss */
function loadWanted({ requests }: Call): void {
  if (requests.length > 0) throw new CacheMiss(requests);
}

/** Whether nobody works at once on what the call gets next. */
const isAhead = ({ tasks, request }: Call): boolean => tasks.length >= request.max - request.ahead;

/**
 * Whether a task can wait for its worker. A waiting task would use up a limit of its topic (Q9). If the worker dies, a last
 * attempt would be lost.
 */
const mayWait = ({ settings }: Topic, { attempt, maxAttempts }: TaskRow): boolean =>
  !hasLimits(settings) && settings.maxRunMs === null && attempt + 1 < (maxAttempts ?? settings.maxAttempts);

function takeByTier(engine: Engine, call: Call): void {
  const { request } = call;
  for (let tier = TIERS - 1; tier >= 0 && !isFull(call); tier--) {
    if (request.tiers !== null && !request.tiers.has(tier)) continue;
    for (const topic of engine.scheduler.readyTopics.first({ ...request, tiers: new Set([tier]) }, request.max)) {
      const share = shareOf(engine, call, topic);
      const logs = topic.settings.ordered ? share.logs : [topic.log(tier)];
      take(engine, call, share, logs, request.max);
      if (isFull(call)) break;
    }
    loadWanted(call);
  }
  // Only now: the ring does not go back if the decision is given up since rows are missing.
  for (const topic of new Set(call.logs.map((log) => log.topic))) engine.scheduler.readyTopics.served(topic, 1);
}

/** Round after round, so that a large call does not take all from the first topic. */
function goRound(engine: Engine, call: Call): void {
  const { request } = call;
  const topics = engine.scheduler.readyTopics.first(request, request.max);
  if (topics.length === 0) return;
  const shares = topics.map((topic) => shareOf(engine, call, topic));
  const weight = topics.reduce((sum, { settings }) => sum + settings.weight, 0);
  const turn = Math.max(1, Math.floor(request.max / TOPICS_PER_CALL), Math.floor(request.max / weight));
  for (let most = turn; !isFull(call); most = request.max) {
    const before = call.tasks.length;
    for (const share of shares) take(engine, call, share, share.logs, most * share.topic.settings.weight);
    loadWanted(call);
    if (call.tasks.length === before) break;
  }
  for (const { topic, count } of shares)
    if (count > 0) engine.scheduler.readyTopics.served(topic, Math.ceil(count / turn));
}

function shareOf({ env }: Engine, call: Call, topic: Topic): Share {
  const known = call.shares.get(topic);
  if (known !== undefined) return known;
  const { maxPerTopic } = call.request;
  // Workers that do not ask for more may work on all tasks of a lease at once.
  const most = topic.settings.ordered && maxPerTopic === Number.POSITIVE_INFINITY ? 1 : maxPerTopic;
  const allowed = Math.min(most, topic.allowance(env).allowed);
  const share = { topic, logs: logsInOrder(topic, call.request.tiers), allowed, count: 0 };
  call.shares.set(topic, share);
  return share;
}

/** Leases tasks of one topic. */
function take(engine: Engine, call: Call, share: Share, logs: readonly Log[], most: number): void {
  const { topic } = share;
  let left = Math.min(most, share.allowed);
  for (const log of logs) {
    while (left > 0 && log.ready > 0 && !isFull(call)) {
      const wanted = Math.min(left, log.ready, call.request.max - call.tasks.length - call.expected);
      const row = next(engine, call, log, wanted);
      if (row === null) break;
      if (row === undefined) {
        call.expected += wanted;
        return;
      }
      if (isStale(topic, row, call.now)) endStale(engine, call, log, row.id);
      else {
        if (isAhead(call) && !mayWait(topic, row)) return;
        if (call.tasks.length > 0 && call.bytes + taskBytes(row) > ANSWER_BYTES) return;
        handOut(engine, call, topic, row);
        if (call.logs.at(-1) !== log) call.logs.push(log);
        share.count++;
        share.allowed--;
        left--;
      }
    }
  }
}

const isStale = ({ era }: Topic, row: TaskRow, now: number): boolean =>
  row.era < era || (row.expiresAt !== null && row.expiresAt <= now);

/** Ends a purged or expired task, together with those that follow closely. */
function endStale({ state }: Engine, { ended, now }: Call, log: Log, from: number): void {
  const near = Array.from({ length: STEP }, (_, index) => taskIn(log, from + index) ?? []).flat();
  const stale = near.filter((row) => row.status === 'ready' && isStale(log.topic, row, now));
  forAll(stale, (row) => {
    if (row.era < log.topic.era) end(state, row, 'cancelled', { reason: 'purged' }, now);
    else expire(state, row, now);
    ended.push(log.topic);
  });
}

/**
 * The next task of a log. A task that came back takes its turn by the time at which it did. So a task that keeps failing does
 * not hold up the others.
 * @param wanted how many tasks the call may still take from the log
 * @returns null: there is none, or the call has done enough. Undefined: memory lacks rows, which `call.wants` names
 */
function next({ state, scheduler }: Engine, call: Call, log: Log, wanted: number): TaskRow | null | undefined {
  const retry = nextRetry(log);
  if (retry === undefined) {
    const ids = log.open!.nextRetries(wanted + call.ended.length).filter((id) => taskIn(log, id) === undefined);
    call.requests.push({ table: 'task', keys: ids.map((id) => ({ topic: log.topic.name, tier: log.tier, id })) });
  }
  const passed = scheduler.passSettled(state, log);
  const row = log.scanCursor < log.nextId ? taskIn(log, log.scanCursor) : null;
  if (row === undefined) {
    if (passed >= STEP && retry !== undefined) {
      call.passed += passed;
      return null;
    }
    // The reads double in length while they find only settled or expired tasks.
    call.requests.push({ log, from: log.scanCursor, limit: wanted + 2 * passed + call.ended.length });
  }
  if (retry === undefined || row === undefined) return undefined;
  if (retry === null || row === null) return retry ?? row;
  return log.topic.settings.ordered || retry.changedAt < row.changedAt ? retry : row;
}

/** Null: there is none. Undefined: memory lacks its row. */
function nextRetry(log: Log): TaskRow | null | undefined {
  const { open } = log;
  if (open === null) return null;
  for (let id = open.firstRetry; id !== null; id = open.firstRetry) {
    const row = open.has(id) ? taskIn(log, id) : null;
    if (row === undefined || isRetry(row)) return row;
    open.dropFirstRetry();
  }
  return null;
}

function handOut({ state }: Engine, call: Call, { settings }: Topic, row: TaskRow): void {
  const { leaseId, now, request } = call;
  const leaseMs = Math.min(request.leaseMs ?? settings.leaseMs, settings.maxRunMs ?? Number.POSITIVE_INFINITY);
  const leased = successor(row);
  leased.status = 'leased';
  leased.attempt++;
  leased.leaseId = leaseId;
  leased.worker = request.worker;
  leased.leasedAt = now;
  leased.leaseUntil = now + leaseMs;
  leased.changedAt = now;
  state.put('task', row, leased);
  call.bytes += taskBytes(row);
  call.tasks.push({
    topic: row.topic,
    id: taskIdOf(row),
    messageId: row.messageId,
    payload: contentOf(row, 'payload'),
    metadata: metadataOf(row),
    priority: row.priority,
    attempt: leased.attempt,
    progress: decode(row.progress),
    enqueuedAt: row.enqueuedAt,
    leaseId: formatLeaseToken(leaseId, row),
    leaseUntil: now + leaseMs,
  });
}

/**
 * Highest tier first; with buckets, in turn. Of a share of the leases, the tier comes first that was served longest ago
 * (`tierShare`).
 */
function logsInOrder(topic: Topic, tiers: ReadonlySet<number> | null): readonly Log[] {
  if (topic.settings.ordered) return topic.logs.filter(({ tier }) => tier < TIERS).sort(byOrder);
  const logs = topic.logs.filter(({ tier }) => tier < TIERS && (tiers === null || tiers.has(tier))).reverse();
  const { buckets, tierShare } = topic.settings;
  if (buckets !== null) {
    const first = topic.leaseTurn % buckets;
    // Tasks from before the topic had buckets come last.
    const rank = ({ tier }: Log): number =>
      tier < buckets ? (tier - first + buckets) % buckets : TIERS - tier + buckets;
    return logs.sort((a, b) => rank(a) - rank(b));
  }
  if (tierShare === null || ((topic.leaseTurn * tierShare) % 100) + tierShare < 100) return logs;
  return logs.sort((a, b) => a.servedNth - b.servedNth || b.tier - a.tier);
}
