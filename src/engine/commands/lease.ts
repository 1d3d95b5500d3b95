/** Gives tasks to workers. It goes round the topics that have ready tasks, and takes from the highest tier of each. */
import { ANSWER_BYTES, TIERS } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { formatLeaseToken } from '../../core/lease-token.ts';
import { hasLimits } from '../../core/limits.ts';
import type { JsonValue, LeasedTask, TaskPayload } from '../../queue/api.ts';
import type { CheckedLease } from '../../queue/validate.ts';
import { type Content, isApart, type Task, type TaskRow } from '../../storage/tables.ts';
import { Unread } from '../content.ts';
import { deferred } from '../deferred.ts';
import type { Engine } from '../engine.ts';
import { passOver } from '../follow.ts';
import { byOrder } from '../order.ts';
import { Missing, type State, successor, taskIn, type Want } from '../state.ts';
import { taskIdOf } from '../task-id.ts';
import { end, expire } from '../tasks.ts';
import { type Log, type Topic, taskBytes } from '../topics.ts';
import type { Waiter } from '../waiters.ts';
import { settle } from './settle.ts';

/** From so many topics a call takes, or from more if they don't have enough. */
const TOPICS_PER_CALL = 32;

/** What a call has got of a topic, and may still get. */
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
  bytes: number;
}

/** Decides which tasks a call gets; none: there is nothing for it now. */
function lease(engine: Engine, request: CheckedLease): readonly LeasedTask[] {
  const { env, following } = engine;
  if (engine.isLate) {
    // The worker would hear of its tasks too late.
    if (request.waitMs === 0) throw new QueueError('store-unavailable');
    return [];
  }
  const call: Call = { request, leaseId: env.token(), now: env.now(), tasks: [], shares: new Map(), bytes: 0 };
  if (request.order === 'priority') takeByTier(engine, call);
  else goRound(engine, call);
  for (const { topic, count } of call.shares.values()) {
    if (count === 0) continue;
    topic.countLeases(count, env);
    if (request.worker !== null) following.workers.noteLease(request.worker, topic.name, call.now);
  }
  return call.tasks;
}

/** Leases tasks, and waits for a first one as long as the request says. */
export async function leaseOrWait(
  engine: Engine,
  request: CheckedLease,
  signal: AbortSignal | undefined,
): Promise<readonly LeasedTask[]> {
  const { following, env } = engine;
  following.workers.noteRequest(request, env.now());
  let leased: readonly LeasedTask[] = [];
  let since = env.monotonic();
  let wait = null as Wait | null;
  const takeLater = (): readonly LeasedTask[] => {
    since = env.monotonic();
    leased = lease(engine, request);
    return leased;
  };
  const takeNow = (): boolean => {
    leased = lease(engine, request);
    // The call begins to wait in the step that found nothing for it, so that no task can come in between.
    if (leased.length === 0 && request.waitMs > 0) wait = beginWait(engine, request, signal, takeLater);
    return leased.length > 0;
  };
  try {
    await engine.execute(takeNow, (hasTasks) => hasTasks);
    const tasks = wait === null ? leased : await wait.tasks;
    if (tasks.length > 0) engine.measures.lease.observe((env.monotonic() - since) / 1000);
    return tasks;
  } catch (error) {
    // The store may have the leases, and no worker has the tasks.
    if (leased.length > 0) settle(engine, { release: leased.map(({ leaseId }) => ({ leaseId })) }).catch(() => {});
    throw error;
  } finally {
    wait?.end();
  }
}

interface Wait {
  /** Empty if the time is over, or the caller has gone. */
  readonly tasks: Promise<readonly LeasedTask[]>;
  end(): void;
}

function beginWait(
  engine: Engine,
  request: CheckedLease,
  signal: AbortSignal | undefined,
  take: () => readonly LeasedTask[],
): Wait {
  const { waiters } = engine.following;
  const answer = deferred<readonly LeasedTask[]>();
  // The wait may fail before the caller listens.
  answer.promise.catch(() => {});
  const waiter: Waiter = { request, serve: () => engine.serve(waiter, take, answer), end: () => answer.resolve([]) };
  const giveUp = (): void => waiters.giveUp(waiter);
  waiters.add(waiter);
  const cancel = engine.env.timer(request.waitMs, giveUp);
  if (signal?.aborted) giveUp();
  signal?.addEventListener('abort', giveUp, { once: true });
  return {
    tasks: answer.promise,
    end: () => {
      giveUp();
      cancel();
      signal?.removeEventListener('abort', giveUp);
    },
  };
}

/** If a server that was told of tasks does not lease them within this time, others are told as well. */
const TOLD_MS = 200;

/**
 * Waits until there is something for a request of another server, which then leases.
 * @returns how many tasks are ready by tier, as far as the request may take them; an empty list: the time is over
 */
export async function untilReady(
  engine: Engine,
  request: CheckedLease,
  signal: AbortSignal | undefined,
): Promise<readonly number[]> {
  const { following, env } = engine;
  const census = (): readonly number[] => {
    const found = readyByTier(engine, request);
    return found.some((count) => count > 0) ? found : [];
  };
  const first = census();
  if (first.length > 0 || request.waitMs === 0) return first;
  return new Promise((resolve) => {
    const end = (found: readonly number[]): void => {
      following.waiters.delete(waiter);
      cancel();
      signal?.removeEventListener('abort', giveUp);
      resolve(found);
    };
    const giveUp = (): void => following.waiters.giveUp(waiter);
    const waiter: Waiter = {
      request,
      serve: () => {
        const found = census();
        if (found.length === 0) return false;
        end(found);
        env.timer(TOLD_MS, () => {
          for (const topic of [...following.ring.select(request)].slice(0, request.max)) following.offer(topic);
        });
        return true;
      },
      end: () => end([]),
    };
    const cancel = env.timer(request.waitMs, giveUp);
    following.waiters.add(waiter);
    if (signal?.aborted) giveUp();
    else signal?.addEventListener('abort', giveUp, { once: true });
  });
}

function readyByTier({ following }: Engine, request: CheckedLease): readonly number[] {
  const counts = new Array<number>(TIERS).fill(0);
  let left = request.max;
  for (let tier = TIERS - 1; tier >= 0 && left > 0; tier--) {
    if (request.tiers !== null && !request.tiers.has(tier)) continue;
    for (const topic of following.ring.select({ ...request, tiers: new Set([tier]) })) {
      const count = Math.min(left, topic.log(tier).ready);
      counts[tier]! += count;
      left -= count;
      if (left === 0) break;
    }
  }
  return counts;
}

const isFull = ({ tasks, bytes, request }: Call): boolean => tasks.length >= request.max || bytes >= ANSWER_BYTES;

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
  const served = new Set<Topic>();
  for (let tier = TIERS - 1; tier >= 0 && !isFull(call); tier--) {
    if (request.tiers !== null && !request.tiers.has(tier)) continue;
    for (const topic of [...engine.following.ring.select({ ...request, tiers: new Set([tier]) })]) {
      const share = shareOf(engine, call, topic);
      const logs = topic.settings.ordered ? share.logs : [topic.log(tier)];
      if (take(engine, call, share, logs, request.max) > 0) served.add(topic);
      if (isFull(call)) break;
    }
  }
  // Only now: the ring does not go back if the decision is given up since rows are missing.
  for (const topic of served) engine.following.ring.served(topic, 1);
}

/** Round after round, so that a large call does not take all from the first topic. */
function goRound(engine: Engine, call: Call): void {
  const { request } = call;
  const topics: Topic[] = [];
  for (const topic of engine.following.ring.select(request)) {
    topics.push(topic);
    if (topics.length >= request.max) break;
  }
  if (topics.length === 0) return;
  needFronts(topics, request);
  const shares = topics.map((topic) => shareOf(engine, call, topic));
  const weight = topics.reduce((sum, { settings }) => sum + settings.weight, 0);
  const turn = Math.max(1, Math.floor(request.max / TOPICS_PER_CALL), Math.floor(request.max / weight));
  let taken = 0;
  for (let most = turn; !isFull(call); most = request.max) {
    for (const share of shares) taken += take(engine, call, share, share.logs, most * share.topic.settings.weight);
    if (taken === 0) break;
    taken = 0;
  }
  for (const { topic, count } of shares) if (count > 0) engine.following.ring.served(topic, Math.ceil(count / turn));
}

/** Makes sure that the front of each topic is in memory, all with one round of reads. @throws Missing */
function needFronts(topics: readonly Topic[], { tiers, max }: CheckedLease): void {
  const wants: Want[] = [];
  for (const topic of topics) {
    const log = topic.logs.findLast((log) => log.tier < TIERS && log.ready > 0 && (tiers?.has(log.tier) ?? true));
    if (log === undefined || log.scan >= log.nextId) continue;
    if (taskIn(log, log.scan) === undefined) wants.push({ log, from: log.scan, limit: max });
  }
  if (wants.length > 0) throw new Missing(wants);
}

function shareOf({ env }: Engine, call: Call, topic: Topic): Share {
  const known = call.shares.get(topic);
  if (known !== undefined) return known;
  const { maxPerTopic } = call.request;
  // Workers that do not ask for more may work on all tasks of a lease at once.
  const most = topic.settings.ordered && maxPerTopic === Number.POSITIVE_INFINITY ? 1 : maxPerTopic;
  const allowed = Math.min(most, topic.gate(env).allowed);
  const share = { topic, logs: logsInOrder(topic, call.request.tiers), allowed, count: 0 };
  call.shares.set(topic, share);
  return share;
}

/** Leases tasks of one topic. @returns how many */
function take(engine: Engine, call: Call, share: Share, logs: readonly Log[], most: number): number {
  const { topic } = share;
  let left = Math.min(most, share.allowed);
  const before = share.count;
  for (const log of logs) {
    while (left > 0 && log.ready > 0 && !isFull(call)) {
      const row = next(engine, log, left);
      if (row === null) break;
      if (row.era < topic.era) end(engine.state, row, 'cancelled', { reason: 'purged' }, call.now);
      else if (row.expiresAt !== null && row.expiresAt <= call.now) expire(engine.state, row, call.now);
      else {
        if (isAhead(call) && !mayWait(topic, row)) return share.count - before;
        if (call.tasks.length > 0 && call.bytes + taskBytes(row) > ANSWER_BYTES) return share.count - before;
        handOut(engine, call, topic, row);
        log.servedNth = ++engine.following.servedCount;
        share.count++;
        share.allowed--;
        left--;
      }
    }
  }
  return share.count - before;
}

/**
 * The next task of a log; null: there is none. A task that came back takes its turn by the time at which it did: whoever
 * keeps failing does not hold up the others. @throws Missing
 */
function next({ state }: Engine, log: Log, wanted: number): TaskRow | null {
  const again = nextAgain(state, log);
  passOver(log);
  if (log.scan >= log.nextId) return again;
  const row = taskIn(log, log.scan);
  if (row === undefined) throw new Missing([{ log, from: log.scan, limit: wanted }]);
  const isFirst = again !== null && (log.topic.settings.ordered || again.changedAt < row!.changedAt);
  return isFirst ? again : row;
}

function nextAgain(state: State, log: Log): TaskRow | null {
  for (let id = log.firstAgain; id !== null; id = log.firstAgain) {
    const row = state.get('task', { topic: log.topic.name, tier: log.tier, id });
    if (row?.status === 'ready' && row.leasedAt !== null && row.dueAt === null) return row;
    log.dropFirstAgain();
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
    payload: payloadOf(row),
    metadata: row.metadata === null ? {} : (JSON.parse(row.metadata) as Record<string, string>),
    priority: row.priority,
    attempt: leased.attempt,
    progress: decode(row.progress),
    enqueuedAt: row.enqueuedAt,
    leaseId: formatLeaseToken(leaseId, row),
    leaseUntil: now + leaseMs,
  });
}

/** A payload that stands apart is read later, for the answer alone. */
export const payloadOf = (row: Task): TaskPayload =>
  isApart(row.payload) ? (new Unread(row, 'payload') as unknown as TaskPayload) : decode(row.payload);

/** JSON text as a value; bytes as they are. */
export const decode = (content: Content | null): JsonValue | Uint8Array =>
  typeof content === 'string' ? (JSON.parse(content) as JsonValue) : content;

/**
 * Highest tier first; with buckets, in turn. Of a share of the leases, the tier comes first that was served longest ago
 * (`tierShare`).
 */
function logsInOrder(topic: Topic, tiers: ReadonlySet<number> | null): readonly Log[] {
  if (topic.settings.ordered) return topic.logs.filter(({ tier }) => tier < TIERS).sort(byOrder);
  const logs = topic.logs.filter(({ tier }) => tier < TIERS && (tiers === null || tiers.has(tier))).reverse();
  const { buckets, tierShare } = topic.settings;
  if (buckets !== null) {
    const first = topic.leaseTurn++ % buckets;
    // What was put elsewhere before the topic had buckets comes after them.
    const rank = ({ tier }: Log): number =>
      tier < buckets ? (tier - first + buckets) % buckets : TIERS - tier + buckets;
    return logs.sort((a, b) => rank(a) - rank(b));
  }
  if (tierShare === null) return logs;
  topic.shareDue += tierShare;
  if (topic.shareDue < 100) return logs;
  topic.shareDue -= 100;
  return logs.sort((a, b) => a.servedNth - b.servedNth || b.tier - a.tier);
}
