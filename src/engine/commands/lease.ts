/**
 * A lease gives tasks to a worker. It serves the ready topics in round-robin order (Q8), takes the highest priority of
 * each topic first (Q7), and stays within each topic's allowance (Q9).
 *
 * This is the first half of conditional-update preemption: the owner claims tasks in memory. The second half is the
 * commit, a conditional update (`storage/cassandra/journal.ts`, or row versions on SQLite). The worker gets the tasks
 * only if that commit succeeds.
 */

import type { CheckedLease } from '../../api/validate.ts';
import { lapsesOf } from '../../core/attempt-history.ts';
import { ANSWER_BYTES, ORDERED_HISTORY_BYTES, ORDERED_LEASE_TASKS, TIERS } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { formatLeaseToken } from '../../core/lease-token.ts';
import { aheadWithin, mostCountedOf, roomInShare } from '../../core/quota.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { allowsPrefetch, type Selection, turnsLeft } from '../scheduling/ready-topics.ts';
import { CacheMiss, forAll, type KeysRequest, type LoadRequest } from '../state/cache-miss.ts';
import { invariant } from '../state/invariants.ts';
import { byOrder } from '../state/ordered-topics.ts';
import { damageError, type State } from '../state/state.ts';
import { largeBytesAt, rowsWithinBytes, withinBytes } from '../state/steps.ts';
import type { Grant } from '../state/task-content.ts';
import { taskIdOf } from '../state/task-id.ts';
import {
  historyBytes,
  inlineBytes,
  isRetry,
  leasedBytes,
  maxRunMsOf,
  stepBytes,
  successor,
} from '../state/task-row.ts';
import { type Log, type Topic, taskIn } from '../state/topic.ts';
import { cancelPurged, expire, heldBytes } from '../state/transitions.ts';

/** The tasks that one lease call has taken, and may still take, from one topic. */
interface Share {
  readonly topic: Topic;
  /** The topic's logs, in the order in which the call takes from them. */
  readonly logs: readonly Log[];
  /** How many more tasks the call may take from the topic. */
  allowed: number;
  count: number;
  /** The size of the attempt histories of the taken tasks, if the topic is ordered. */
  historyBytes: number;
  /** Whether the call has declined the topic's next task, because it is too large or must not be prefetched. */
  isDeclined: boolean;
}

/** The working state of one run of the decision. */
interface Call {
  readonly request: CheckedLease;
  readonly leaseId: string;
  readonly now: number;
  readonly tasks: Grant[];
  readonly shares: Map<Topic, Share>;
  /** The number of purged or expired tasks that the call has ended. */
  ended: number;
  /** The cost of the tasks and logs that the call has skipped, in rows. See `hasCleanedStep` for its limit. */
  skipped: number;
  /** The last topic in which the call has ended or skipped tasks. */
  cleaned: Topic | null;
  /** The total bytes of the leased and the ended tasks, and of the large tasks in `misses`. */
  bytes: number;
  readonly maxBytes: number;
  /**
   * The size of the rows that the call has read but not leased (see `Share.isDeclined`). The call stops when this size
   * reaches `ANSWER_BYTES` (Q10).
   */
  declinedBytes: number;
  readonly misses: LoadRequest[];
  /** Whether the call has loaded rows `KNOBS.leaseLoads` times. It then loads more only if it has no task yet. */
  readonly isOutOfLoads: boolean;
  /** The number of tasks that the call expects to lease once the rows in `misses` are loaded. */
  expected: number;
  /** Whether the call has skipped lower tiers, because the feeder may still find parked topics in a higher tier. */
  awaitsFeeder: boolean;
  /** Whether the call has met a topic whose entry in `readyTopics` is outdated (see `shareOf`). */
  hasMetBlocked: boolean;
}

/**
 * The reduced size limit of a lease answer. It applies while the server has a backlog: more than `KNOBS.grantedBytes`
 * of leased rows that wait to be parsed.
 */
const BACKLOGGED_BYTES = ANSWER_BYTES / 64;

/**
 * Decides which tasks a call gets.
 * @param loads how often the call has loaded rows for this decision
 * @returns null if the call has leased nothing, but must try again. There are three reasons:
 * - It has only ended or skipped tasks.
 * - It has met an outdated entry of the ready topics.
 * - The feeder may still find topics.
 */
export function lease(engine: Engine, asked: CheckedLease, loads = 0): readonly Grant[] | null {
  const request = withinKeyShare(engine, asked);
  const { env, state, scheduler, feeder } = engine;
  if (engine.commits.isSilent) {
    // Leases nothing while the store confirms no commits. A lease could run out before it is stored and reaches the
    // worker.
    if (request.waitMs === 0) throw new QueueError('store-unavailable');
    return [];
  }
  engine.memory.checkRoomForLeases();
  const call: Call = {
    request,
    leaseId: env.token() + (request.key?.id ?? ''),
    now: env.now(),
    tasks: [],
    shares: new Map(),
    ended: 0,
    skipped: 0,
    cleaned: null,
    bytes: 0,
    declinedBytes: 0,
    maxBytes: engine.loader.budget.grantedBytes > KNOBS.grantedBytes ? BACKLOGGED_BYTES : ANSWER_BYTES,
    misses: [],
    isOutOfLoads: loads >= KNOBS.leaseLoads,
    expected: 0,
    awaitsFeeder: false,
    hasMetBlocked: false,
  };
  for (let width = request.max; ; width *= 4) {
    const mayHaveMore = (request.order === 'priority' ? takeByTier : takeInRounds)(engine, call, width);
    if (!mayHaveMore || call.tasks.length > 0 || !(isPrefetching(call) || call.hasMetBlocked) || isFull(call)) break;
    if (width > KNOBS.skippedTopics) break;
  }
  const { worker } = request;
  for (const { topic, count } of call.shares.values()) {
    if (count === 0) continue;
    state.undo.set(topic, 'leaseCalls', topic.leaseCalls + 1);
    if (worker !== null) state.undo.afterDecision(() => scheduler.workers.noteLease(worker, topic.name, call.now));
  }
  state.undo.afterDecision(() => void feeder.fill(request));
  if (call.tasks.length > 0) return call.tasks;
  if (call.cleaned !== null || call.awaitsFeeder || call.hasMetBlocked) return null;
  checkAnyUsable(engine, request);
  return [];
}

/** Lowers `max` to the number of leases that the caller's API key may still take (Q10). @throws QueueError `busy` */
function withinKeyShare(engine: Engine, request: CheckedLease): CheckedLease {
  const { leases } = engine;
  const { key, max, ahead } = request;
  if (key === undefined) return request;
  if (!mayPinMore(engine, request)) {
    throw new QueueError(
      'busy',
      `This key holds leases in so many topics that they use its share of the server's memory; settle some of them first, or give the server a larger heap (NODE_OPTIONS=--max-old-space-size=MIB)`,
    );
  }
  const own = leases.countOf(key.id);
  const room = roomInShare(key, own, leases.count(mostCountedOf(key.limit)));
  if (room >= max) return request;
  if (room > 0) return { ...request, max: room, ahead: aheadWithin(room, max, ahead) };
  throw new QueueError(
    'busy',
    `This key holds ${own} leases, which is its share of the server's ${key.limit} (EBBMARK_MAX_TASKS); settle some of them first`,
  );
}

/**
 * Whether the caller's API key may lease from one more topic. A lease keeps its topic in memory, and each key has only
 * a share of that memory.
 */
const mayPinMore = ({ memory }: Engine, { key }: CheckedLease): boolean =>
  key === undefined || memory.fitsKeyShare(key);

/**
 * Fails a call whose topics are all unusable, so that the worker does not just see an empty answer.
 * @throws QueueError `store-unavailable` if their rows are unavailable, `topic-damaged` if they are quarantined
 */
function checkAnyUsable({ state, scheduler }: Engine, { names, prefixes }: CheckedLease): void {
  if (prefixes.length > 0 || names === null || names.length === 0) return;
  if (names.every((name) => scheduler.isBackingOff(name))) throw new QueueError('store-unavailable');
  let damaged: Topic | undefined;
  for (const name of names) {
    damaged = state.topics.get(name);
    if (damaged?.damage == null) return;
  }
  if (damaged !== undefined) throw damageError(damaged);
}

const hasCleanedStep = ({ ended, skipped }: Call): boolean => ended + skipped >= KNOBS.stepRows;

const isFull = (call: Call): boolean =>
  call.tasks.length + call.expected >= call.request.max ||
  call.bytes >= call.maxBytes ||
  call.declinedBytes >= ANSWER_BYTES ||
  hasCleanedStep(call);

/**
 * Sends a topic to the back of the round robin if the call has spent its whole budget on that topic's purged, expired
 * or settled tasks. Otherwise the topic would block the others until all such tasks are gone (Q8).
 */
function chargeCleaning({ feeder }: Engine, call: Call, selection: Selection): void {
  if (call.cleaned !== null && (hasCleanedStep(call) || (call.tasks.length === 0 && isFull(call))))
    feeder.countTurns(selection, call.cleaned, call.cleaned.settings.weight);
}

/**
 * Throws all collected cache misses as one, so that one round of reads serves all topics. A call that has tasks, and
 * has reached its limit of loads, ends instead.
 * @returns true if the call must end with the tasks that it has. False if there are no misses
 * @throws CacheMiss
 */
function loadOrEnd({ misses, tasks, isOutOfLoads }: Call): boolean {
  if (misses.length === 0) return false;
  if (isOutOfLoads && tasks.length > 0) return true;
  throw new CacheMiss(misses);
}

/** Whether the worker will keep the call's next task in its buffer, instead of starting it at once. */
const isPrefetching = ({ tasks, request }: Call): boolean => tasks.length >= request.max - request.ahead;

/**
 * Whether a task may wait in a worker's buffer. These tasks may not:
 * - A task of a topic with limits (see `allowsPrefetch`).
 * - A task with a time-out, because the time would run while it waits.
 * - A task on its last attempt, because a crash of the worker would dead-letter it before it runs.
 * - A task whose lease ran out twice, because it may crash workers (`client/suspects.ts`).
 */
const mayPrefetch = ({ settings }: Topic, { attempt, maxAttempts, maxRunMs, history }: TaskRow): boolean =>
  allowsPrefetch(settings) &&
  maxRunMs === null &&
  attempt + 1 < (maxAttempts ?? settings.maxAttempts) &&
  lapsesOf(history) < 2;

/**
 * Leases tasks for `order: 'priority'`: the highest tier first, across all topics.
 * @param width the maximum number of ready topics to try in each tier
 * @returns whether more topics may be ready
 */
function takeByTier(engine: Engine, call: Call, width: number): boolean {
  const { request } = call;
  const { feeder } = engine;
  let mayHaveMore = false;
  for (let tier = TIERS - 1; tier >= 0 && !isFull(call); tier--) {
    if (request.tiers !== null && !request.tiers.has(tier)) continue;
    const selection = { ...request, tiers: new Set([tier]) };
    const topics = feeder.first(selection, width);
    mayHaveMore ||= topics.length === width;
    for (const topic of topics) {
      const share = shareOf(engine, call, topic);
      const { count } = share;
      const ignoresPriorities = topic.settings.ordered || topic.settings.buckets !== null;
      take(engine, call, share, ignoresPriorities ? share.logs : logsFrom(share, tier), request.max);
      if (share.count > count) feeder.countTurns(selection, topic, 1);
      if (isFull(call)) break;
    }
    if (loadOrEnd(call)) break;
    chargeCleaning(engine, call, selection);
    // Stops if a task of this tier was too large or could not be prefetched. Lower tiers must not overtake it.
    if (topics.some((topic) => call.shares.get(topic)?.isDeclined)) break;
    // Stops if the tier may have more topics than the call has tried, and the tried ones had purged, expired or settled
    // tasks. Lower tiers must not overtake the untried topics.
    if (topics.length === width && call.cleaned !== null) break;
    call.awaitsFeeder =
      !isFull(call) && (call.tasks.length > 0 || !isPrefetching(call)) && feeder.expectsMore(selection);
    if (call.awaitsFeeder) break;
  }
  return mayHaveMore;
}

/**
 * Returns a topic's logs of tier `lowest` and above, the highest first. So a topic that was found in a low tier still
 * gives its more urgent tasks first (Q7).
 */
const logsFrom = ({ logs }: Share, lowest: number): readonly Log[] =>
  logs.filter(({ tier }) => tier >= lowest).sort((a, b) => b.tier - a.tier);

/**
 * Leases tasks for `order: 'fair'`, by weighted round robin. If the call asks for many tasks, a topic gives several in
 * each turn.
 * @param width the maximum number of ready topics to try
 * @returns whether more topics may be ready
 */
function takeInRounds(engine: Engine, call: Call, width: number): boolean {
  const { request } = call;
  const { feeder, scheduler, state } = engine;
  const topics = feeder.first(request, width);
  if (topics.length === 0) return false;
  const shares = topics.map((topic) => shareOf(engine, call, topic));
  const tasksPerTurn = Math.max(1, Math.floor(request.max / Math.min(KNOBS.topicsPerLease, weightOf(shares))));
  const takeTurns = (share: Share, turns: number): Served => {
    const { count } = share;
    take(engine, call, share, share.logs, turns * tasksPerTurn);
    const taken = (share.count - count) / tasksPerTurn;
    return { share, turns: Math.ceil(taken), mayHaveMore: taken === turns };
  };
  const firstRound = shares.map((share) => takeTurns(share, turnsLeft(share.topic, request.tiers)));
  let lastRound = firstRound;
  while (!loadOrEnd(call) && !isFull(call)) {
    const left = lastRound.flatMap(({ share, mayHaveMore }) => (mayHaveMore ? share : []));
    if (left.length === 0) break;
    // Takes as many whole rounds at once as fit into the call. A topic with uncached rows then needs only one more
    // read, instead of one for each round.
    const rounds = Math.max(1, Math.floor((request.max - call.tasks.length) / (tasksPerTurn * weightOf(left))));
    lastRound = left.map((share) => takeTurns(share, rounds * share.topic.settings.weight));
  }
  for (const { topic, count } of shares)
    if (count > 0) feeder.countTurns(request, topic, Math.ceil(count / tasksPerTurn));
  // The call may have filled up partway through its last round, so that only some topics got a turn in that round.
  // Moves those topics further back, or they would get the extra turn in every call.
  if (lastRound !== firstRound) {
    for (const { share, turns } of lastRound.filter(({ share, turns }) => turns > 0 && !share.topic.isParked))
      scheduler.readyTopics.countTurns(share.topic, request.tiers, turns, state.undo);
  }
  chargeCleaning(engine, call, request);
  return topics.length === width;
}

/** The result of serving one topic in the weighted round robin. `turns` can span several rounds. */
interface Served {
  readonly share: Share;
  readonly turns: number;
  readonly mayHaveMore: boolean;
}

const weightOf = (shares: readonly Share[]): number =>
  shares.reduce((sum, { topic }) => sum + topic.settings.weight, 0);

/** How many tasks one call may take from a topic now. */
export function allowedIn({ limitClock }: Engine, topic: Topic, { maxPerTopic }: CheckedLease): number {
  // A worker may run the tasks of one lease call in parallel. So the call takes only one task of an ordered topic,
  // unless it sets `maxPerTopic`.
  const inOrder = maxPerTopic === Number.POSITIVE_INFINITY ? 1 : Math.min(maxPerTopic, ORDERED_LEASE_TASKS);
  const limit = topic.settings.ordered ? inOrder : maxPerTopic;
  return Math.min(limit, topic.allowance(limitClock).allowed);
}

function shareOf(engine: Engine, call: Call, topic: Topic): Share {
  const known = call.shares.get(topic);
  if (known !== undefined) return known;
  const allowed = allowedIn(engine, topic, call.request);
  if (allowed < 1 || engine.scheduler.readyTopics.hasStaleEntry(topic)) {
    // The topic's entry in `readyTopics` is outdated, for example because its prefix has just got a limit. `offer`
    // corrects the entry, so that the topic does not block those behind it (Q8).
    call.hasMetBlocked = true;
    engine.state.undo.afterDecision(() => engine.scheduler.offer(topic));
  }
  const share = {
    topic,
    logs: logsInOrder(topic, call.request.tiers),
    allowed,
    count: 0,
    historyBytes: 0,
    isDeclined: false,
  };
  call.shares.set(topic, share);
  return share;
}

/** Leases at most `limit` tasks from these logs of one topic. */
function take(engine: Engine, call: Call, share: Share, logs: readonly Log[], limit: number): void {
  const { topic } = share;
  if (share.count === 0 && !mayPinMore(engine, call.request)) return;
  let left = Math.min(limit, share.allowed);
  for (const log of logs) {
    while (left > 0 && log.ready > 0 && !isFull(call)) {
      const wanted = Math.min(left, log.ready, call.request.max - call.tasks.length - call.expected);
      const row = nextTask(engine, call, log, wanted);
      if (row === null) break;
      if (row === undefined) {
        call.expected += wanted;
        call.bytes += wanted * largeBytesAt(log, log.completionCursor);
        return;
      }
      if (isStale(topic, row, call.now)) endStale(engine, call, log, row.id);
      else {
        const bytes = isPrefetching(call) && !mayPrefetch(topic, row) ? null : leasedBytes(row);
        if (bytes === null || (call.tasks.length > 0 && call.bytes + bytes > call.maxBytes)) {
          call.declinedBytes += inlineBytes(row);
          // Closes the topic for this call, so that no later task of it overtakes the declined one (Q7).
          share.allowed = 0;
          share.isDeclined = true;
          return;
        }
        call.bytes += bytes;
        leaseTask(engine, call, log, row);
        share.count++;
        share.allowed--;
        left--;
        if (!topic.settings.ordered) continue;
        share.historyBytes += historyBytes(row);
        // Stops after a task whose earlier lease ran out. The worker may release such a task unstarted
        // (`client/suspects.ts`), and later tasks of an ordered topic must not overtake it.
        if (lapsesOf(row.history) > 0 || share.historyBytes > ORDERED_HISTORY_BYTES) [share.allowed, left] = [0, 0];
      }
    }
  }
}

/** Whether a task was purged or has expired, although its row is still ready. */
const isStale = ({ era }: Topic, row: TaskRow, now: number): boolean =>
  row.era < era || (row.expiresAt !== null && row.expiresAt <= now);

/** Ends the cached stale tasks among the next `KNOBS.stepRows` ids, up to a step's byte limit. */
function endStale({ state }: Engine, call: Call, log: Log, from: number): void {
  const { now } = call;
  const cached = Array.from({ length: KNOBS.stepRows }, (_, index) => taskIn(log, from + index) ?? []).flat();
  const stale = cached.filter((row) => row.status === 'ready' && isStale(log.topic, row, now));
  const sized = forAll(stale, (row) => ({ row, bytes: stepBytes(row) + heldBytes(state, row) }));
  const step = withinBytes(sized, ({ bytes }) => bytes);
  forAll(step, ({ row, bytes }) => {
    if (row.era < log.topic.era) cancelPurged(state, row, now);
    else expire(state, row, now);
    call.ended++;
    call.cleaned = log.topic;
    call.bytes += bytes;
  });
}

/**
 * Returns the next task of a log: its first retry or its first new task, whichever became ready earlier. So a task that
 * keeps failing cannot block the others. In an ordered topic, the retry always comes first.
 * @param wanted how many tasks the call may still take from the log
 * @returns null if the log has no task, or the call must commit before it goes on. Undefined after a cache miss, which
 * is added to `call.misses`
 */
function nextTask(engine: Engine, call: Call, log: Log, wanted: number): TaskRow | null | undefined {
  const { state, derived } = engine;
  const retry = nextRetry(state, log);
  if (retry === undefined) call.misses.push(uncachedRetries(log, wanted + call.ended));
  const skipped = derived.skipSettled(log);
  const row = log.scanCursor < log.nextId ? taskIn(log, log.scanCursor) : null;
  if (row === undefined) {
    // After skipping many settled tasks, ends the call, so that the advanced scan cursor is committed. A cache miss
    // would roll the cursor back instead.
    if (retry !== undefined && skipped >= Math.min(KNOBS.stepRows, rowsWithinBytes(log, log.scanCursor - skipped))) {
      call.skipped += KNOBS.stepRows;
      call.cleaned = log.topic;
      return null;
    }
    // Reads more rows the more tasks the call has skipped or ended. So a few reads get past a long run of such tasks.
    call.misses.push({ log, from: log.scanCursor, limit: wanted + 2 * skipped + call.ended });
  }
  if (retry === undefined || row === undefined) return undefined;
  if (retry === null && row === null) skipUnleasableLog(engine, call, log);
  if (retry === null || row === null) return retry ?? row;
  // Treats a retry whose `changedAt` is in the future (clock skew) as the older task. Otherwise new tasks would
  // overtake the retry until the clock reaches that time.
  const isOlder = retry.changedAt < row.changedAt || retry.changedAt > call.now;
  return log.topic.settings.ordered || isOlder ? retry : row;
}

/** Requests the uncached rows among a log's next `count` retries. It requests fewer if their rows are large. */
export function uncachedRetries(log: Log, count: number): KeysRequest {
  const next = log.open?.nextRetries(Math.min(count, rowsWithinBytes(log, log.completionCursor))) ?? [];
  const ids = next.filter((id) => taskIn(log, id) === undefined);
  return { table: 'task', keys: ids.map((id) => ({ topic: log.topic.name, tier: log.tier, id })) };
}

/**
 * Handles a bug: a log counts ready retries, but its retry queue is empty. Lease calls skip the topic for a while, so
 * that it does not starve the others. The rescuer restores the queue later.
 */
function skipUnleasableLog({ state, scheduler }: Engine, call: Call, log: Log): void {
  invariant(log.readyRetries > 0, log.toRow(), 'a task is counted as ready, but does not exist');
  state.undo.afterDecision(() => scheduler.backOff([log.topic.name]));
  call.skipped++;
  call.cleaned = log.topic;
}

/** Returns the log's next ready retry. Null: there is none. Undefined: a cache miss. */
function nextRetry({ undo }: State, log: Log): TaskRow | null | undefined {
  const { open } = log;
  if (open === null) return null;
  for (let id = open.firstRetry; id !== null; id = open.firstRetry) {
    const row = open.has(id) ? taskIn(log, id) : null;
    if (row === undefined || isRetry(row)) return row;
    open.dropFirstRetry(undo);
  }
  return null;
}

function leaseTask({ state }: Engine, call: Call, log: Log, row: TaskRow): void {
  const { leaseId, now, request } = call;
  const { settings, leaseCalls } = log.topic;
  const maxAttempts = row.maxAttempts ?? settings.maxAttempts;
  const maxRunMs = maxRunMsOf(row, settings);
  const leaseUntil = now + Math.min(request.leaseMs ?? settings.leaseMs, maxRunMs ?? Number.POSITIVE_INFINITY);
  const attempt = row.attempt + 1;
  // Removes the task from the retry queue, so that it joins the back of the queue if it fails again.
  if (isRetry(row)) log.open?.dropFirstRetry(state.undo);
  const leased = successor(row);
  leased.status = 'leased';
  leased.attempt = attempt;
  leased.leaseId = leaseId;
  leased.worker = request.worker;
  leased.leasedAt = now;
  leased.leaseUntil = leaseUntil;
  leased.changedAt = now;
  state.put('task', row, leased);
  if (log.lastLeaseCall <= leaseCalls) state.edit(log).lastLeaseCall = leaseCalls + 1;
  const lapses = lapsesOf(row.history);
  const task = {
    topic: row.topic,
    id: taskIdOf(row),
    messageId: row.messageId,
    priority: row.priority,
    attempt,
    maxAttempts,
    enqueuedAt: row.enqueuedAt,
    leaseId: formatLeaseToken(leaseId, row),
    leaseUntil,
    ...(maxRunMs !== null && { maxRunMs }),
    ...(lapses > 0 && { lapses }),
  };
  call.tasks.push({ row, task });
}

/**
 * With the setting `tierShare`, a percentage of the lease calls starts with the least recently served tier.
 * `logsInOrder` picks call number n if the fractional part of `n * GOLDEN_RATIO` is below `tierShare / 100`.
 *
 * This choice is evenly spread, but has no period. A periodic choice, such as every tenth call, could always pick the
 * same one of several workers that call in turn. If that worker asked only for urgent tasks, the lower tiers would
 * starve.
 */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

/**
 * Sorts a topic's logs for one call, the highest tier first. With `buckets`, the first tier rotates. With `tierShare`,
 * that percentage of the calls starts with the least recently served tier. An ordered topic uses `byOrder`.
 */
export function logsInOrder(topic: Topic, tiers: ReadonlySet<number> | null): readonly Log[] {
  if (topic.settings.ordered) return topic.logs.filter(({ tier }) => tier < TIERS).sort(byOrder);
  const logs = topic.logs.filter(({ tier }) => tier < TIERS && (tiers === null || tiers.has(tier))).reverse();
  const { buckets, tierShare } = topic.settings;
  if (buckets !== null) {
    const first = topic.leaseCalls % buckets;
    // A log with `tier >= buckets` holds tasks from before `buckets` got its current value. Such logs come first,
    // or a busy topic would never get to them.
    const rank = ({ tier }: Log): number => (tier < buckets ? (tier - first + buckets) % buckets : -tier);
    return logs.sort((a, b) => rank(a) - rank(b));
  }
  if (tierShare === null || (((topic.leaseCalls + 1) * GOLDEN_RATIO) % 1) * 100 >= tierShare) return logs;
  return logs.sort((a, b) => a.lastLeaseCall - b.lastLeaseCall || b.tier - a.tier);
}
