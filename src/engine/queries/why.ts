/** Explains why workers cannot lease a topic or a task, and how an operator can change that. */

import type { Blocker, Explanation, TaskInfo } from '../../api/queue.ts';
import type { Limit } from '../../core/allowance.ts';
import { ORDERED_TIER, TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { shellWord } from '../../core/shell-word.ts';
import { duration } from '../../core/text.ts';
import { DELAYED_TIER, type KeyOf, type TaskRow } from '../../storage/tables.ts';
import { anew, refusalToRedrive } from '../commands/redrive.ts';
import type { Engine } from '../engine.ts';
import { first, type Lease } from '../scheduling/lease-index.ts';
import { byOrder, waitsFor } from '../state/ordered-topics.ts';
import type { State } from '../state/state.ts';
import { largeBytesOf, withinBytes } from '../state/steps.ts';
import { type AnyTask, taskIdOf } from '../state/task-id.ts';
import type { Log, Topic } from '../state/topic.ts';
import { find, HELD, isDelayed } from '../state/transitions.ts';
import { TopK } from '../util/top-k.ts';
import { outlineOf } from './get-task.ts';
import { areWorkersThere, existingTopic } from './topic-info.ts';

const LEASES_SHOWN = 10;

/** Lists what blocks a topic, or one of its tasks. @throws QueueError `topic-not-found`, `task-not-found`; CacheMiss */
export function why(engine: Engine, name: string, id: string | undefined): Explanation {
  const topic = existingTopic(engine, name);
  const ofTopic = blockersOf(engine, topic, true);
  // Omits the running tasks of a quarantined topic, because their rows may be unreadable.
  const running = topic.damage === null ? runningIn(engine, topic) : {};
  if (id === undefined) {
    const hasWorkers = areWorkersThere(engine, topic);
    const blockers = [
      ...ofTopic,
      ...(topic.damage === null && topic.counts().ready === 0 ? [nothingReady(topic)] : []),
    ];
    return { topic: name, task: null, servable: blockers.length === 0, blockers, hasWorkers, ...running };
  }
  const now = engine.env.now();
  const task = find(engine.state, topic, id, now);
  const info = outlineOf(topic, task, now);
  const refusal = info.state === 'dead' ? refusalToRedrive(engine.state, task, now) : null;
  const blockers =
    info.state === 'ready'
      ? [...ofTopic, ...positionBlockers(engine.state, topic, task, ofTopic.length > 0)]
      : [
          stateBlocker(topic, info, refusal?.detail ?? null),
          ...ofTopic.filter((blocker) => info.state === 'delayed' && outlasts(blocker, info.dueAt)),
        ];
  const servable = blockers.length === 0;
  const isInTier = (tier: number): boolean =>
    info.state !== 'ready' || isDelayed(task) || tier === (topic.settings.ordered ? ORDERED_TIER : task.tier);
  const hasWorkers = areWorkersThere(engine, topic, isInTier);
  return { topic: name, task: { id: info.id, state: info.state }, servable, blockers, hasWorkers, ...running };
}

/** Whether a blocker of a topic will still hold a delayed task back when the task is due. */
const outlasts = ({ code, until }: Blocker, dueAt: number | null): boolean =>
  code === 'paused' || code === 'damaged' || (code === 'blocked' && until! > (dueAt ?? 0));

function runningIn(engine: Engine, topic: Topic): Pick<Explanation, 'running'> {
  const [oldest] = oldestLeases(engine, topic, 1);
  if (oldest === undefined) return {};
  let newestAt = oldest.leasedAt!;
  for (const { leasedAt } of engine.leases.of(topic)) newestAt = Math.max(newestAt, leasedAt);
  return { running: { oldest: taskIdOf(oldest), oldestAt: oldest.leasedAt!, newestAt } };
}

/**
 * Lists what blocks a topic: its limits, and in an ordered topic an earlier task.
 * @param namesTasks whether to name the blocking tasks. This needs their rows, so it works only inside a decision
 */
export function blockersOf(engine: Engine, topic: Topic, namesTasks = false): readonly Blocker[] {
  if (topic.damage !== null) {
    const [detail, remedy] = [`The topic is damaged: ${topic.damage}.`, 'Stop the servers, and run `ebbmark audit`.'];
    return [{ code: 'damaged', detail, until: null, remedy, leases: [] }];
  }
  const { env, limitClock } = engine;
  const timeOfDay = (at: number | null) => (at === null ? null : Math.round(at - limitClock.now() + env.now()));
  const limits = topic.closedBy(limitClock).map(({ limit, until }) => ({
    ...limitBlocker(topic, engine.state.prefixes.sourcesOf(topic.name), limit),
    // Takes `blockedUntil` straight from the settings. Converting it to monotonic time and back could shift it by a
    // millisecond.
    until: limit === 'blockedUntil' ? topic.settings.blockedUntil : timeOfDay(until),
    leases: limit === 'maxInFlight' && namesTasks ? leasesOf(engine, topic) : [],
  }));
  return [...limits, ...orderBlockers(engine, topic, namesTasks)];
}

/** For an ordered topic, returns a blocker that names what the topic waits for. */
function orderBlockers(engine: Engine, topic: Topic, namesTasks: boolean): readonly Blocker[] {
  const name = shellWord(topic.name);
  const what = waitsFor(topic);
  if (what === null) return [];
  const blocker = (detail: string, remedy: string, rest: Partial<Blocker> = {}): readonly Blocker[] => [
    { code: 'in-order', detail: `The topic is ordered, and ${detail}.`, until: null, remedy, leases: [], ...rest },
  ];
  if (what === 'worker') {
    const remedy = 'It goes on when that task is settled, or its lease runs out.';
    return blocker('a worker has the task before', remedy, { leases: namesTasks ? leasesOf(engine, topic) : [] });
  }
  if (what === 'dead letter') {
    const remedy = `Send it back to work with: ebbmark redrive ${name}; or cancel it; or: ebbmark set ${name} stopAtDead=false`;
    return blocker('a dead letter stops it', remedy);
  }
  const waiting = namesTasks ? firstRetry(engine, topic) : undefined;
  const remedy = runNow(topic.name, waiting === undefined ? 'ID' : taskIdOf(waiting));
  return blocker('an earlier task waits for its next attempt', remedy, { until: waiting?.dueAt ?? null });
}

const runNow = (topic: string, id: string): string =>
  `Wait until then, or: ebbmark reschedule ${shellWord(topic)} ${shellWord(id)} --delay 0s`;

/** Finds the task that blocks an ordered topic while it awaits a retry. Searches only the log's first open tasks. */
function firstRetry({ state }: Engine, { name, logs }: Topic): TaskRow | undefined {
  const { tier, open } = logs.find((log) => log.tier < TIERS && log.delayed > 0)!;
  const places = [...first(open ?? [], KNOBS.stepRows)].map((id) => ({ topic: name, tier, id }));
  return firstRows(state, places).find(({ status, dueAt }) => status === 'ready' && dueAt !== null);
}

/** Returns the task rows of the first `keys`, as many as fit into the byte limit of one step. */
const firstRows = (state: State, keys: readonly KeyOf<'task'>[]): readonly TaskRow[] =>
  state.all(
    'task',
    withinBytes(keys, (key) => largeBytesOf(state.topics, key)),
  );

/** The rows of a topic's longest running tasks, the oldest first. */
function oldestLeases({ state, leases }: Engine, topic: Topic, count: number): readonly TaskRow[] {
  const oldest = new TopK<Lease>(count);
  for (const lease of leases.of(topic)) oldest.add(lease, -lease.leasedAt);
  const sorted = oldest.take().toSorted((a, b) => a.leasedAt - b.leasedAt || a.id - b.id);
  return firstRows(state, sorted);
}

const leasesOf = (engine: Engine, topic: Topic): Blocker['leases'] =>
  oldestLeases(engine, topic, LEASES_SHOWN).map((row) => ({
    id: taskIdOf(row),
    worker: row.worker,
    until: row.leaseUntil!,
  }));

function nothingReady(topic: Topic): Blocker {
  const { delayed, leased, dead } = topic.counts();
  // Collects the next due time of each log. Delayed tasks wait in the delayed tier, but retries with a short back-off
  // wait among the open tasks of their own log.
  const dueTimes = topic.logs
    .flatMap((log) => (log.tier === DELAYED_TIER ? log.wakeAt : log.delayed > 0 ? log.open?.earliest() : null) ?? [])
    .filter((at) => at < HELD);
  const comesUp = 'Delayed tasks come up when they are due; reschedule one to have it sooner.';
  const comesBack =
    dead > 0 ? `Dead letters come back with: ebbmark redrive ${shellWord(topic.name)}` : 'Enqueue tasks.';
  return {
    code: 'no-ready-task',
    detail: `No task is ready; ${delayed} delayed, ${leased} leased, ${dead} dead.`,
    until: dueTimes.length === 0 ? null : Math.min(...dueTimes),
    remedy: delayed > 0 ? comesUp : comesBack,
    leases: [],
  };
}

/**
 * Returns an upper bound for the number of ready tasks that the log hands out before `task`. See `nextTask` in
 * `commands/lease.ts`.
 */
function aheadInLog(
  state: State,
  { topic, tier, ready, leased, delayed, open, scanCursor, nextId }: Log,
  task: TaskRow,
): number {
  const retries = Math.max(0, (open?.size ?? 0) - leased - delayed);
  if (task.id >= scanCursor) return Math.min(ready - 1, task.id - scanCursor + retries);
  // Below the scan cursor, `task` is a retry. It waits behind any never-leased tasks that became ready before it.
  const head = scanCursor < nextId ? state.get('task', { topic: topic.name, tier, id: scanCursor }) : null;
  const isBehindHead = !topic.settings.ordered && head !== null && head.changedAt <= task.changedAt;
  return (open?.firstRetry === task.id ? 0 : retries - 1) + (isBehindHead ? ready - retries : 0);
}

/**
 * Returns a blocker that says how many ready tasks of the topic workers may get before this task.
 * @param isBlocked whether a limit holds the topic back, so that more workers would not help
 */
function positionBlockers(state: State, topic: Topic, task: AnyTask, isBlocked: boolean): readonly Blocker[] {
  if (isDelayed(task)) return [];
  const { ordered, buckets, tierShare } = topic.settings;
  const mayComeFirst = (log: Log): boolean =>
    ordered ? byOrder(log, task) < 0 : log.tier > task.tier || buckets !== null || tierShare !== null;
  let count = 0;
  for (const log of topic.logs) {
    if (log.tier === task.tier) count += aheadInLog(state, log, task);
    else if (log.tier < TIERS && mayComeFirst(log)) count += log.ready;
  }
  if (count <= 0) return [];
  const detail = `Up to ${count} ${count === 1 ? 'task of the topic is' : 'tasks of the topic are'} handed out before it.`;
  const remedy = ordered
    ? 'Wait: the topic is ordered.'
    : `${isBlocked ? 'A' : 'More workers, or a'} higher priority: reschedule the task.`;
  return [{ code: 'behind-others', detail, until: null, remedy, leases: [] }];
}

function limitBlocker(
  topic: Topic,
  prefixes: Readonly<Record<string, string>>,
  limit: Limit,
): Pick<Blocker, 'code' | 'detail' | 'remedy'> {
  const { settings, own } = topic;
  // The topic or prefix that sets the limit.
  const name = limit in own ? topic.name : prefixes[limit]!;
  const set = (value: string): string => `or: ebbmark set ${shellWord(name)} ${limit}=${value}`;
  const wait = `Wait until then, ${set('null')}`;
  switch (limit) {
    case 'paused':
      return {
        code: 'paused',
        detail: name === topic.name ? 'The topic is paused.' : `All topics of ${name} are paused.`,
        remedy: `ebbmark resume ${shellWord(name)}`,
      };
    case 'blockedUntil':
      return {
        code: 'blocked',
        detail: 'The topic gives no tasks before a certain time (blockedUntil).',
        remedy: wait,
      };
    case 'maxInFlight':
      return {
        code: 'in-flight-limit',
        detail: `The limit of tasks in flight is reached: ${topic.leasedRows} of ${settings.maxInFlight}.`,
        remedy: `It ends when one is settled or its lease runs out, ${set(String(topic.leasedRows + 1))}`,
      };
    case 'minIntervalMs':
      return {
        code: 'interval',
        detail: `The topic gives one task every ${duration(settings.minIntervalMs!)}.`,
        remedy: wait,
      };
    case 'cooldownMs': {
      const detail = `The topic rests for ${duration(settings.cooldownMs!)} after each settled task.`;
      return { code: 'cooldown', detail, remedy: wait };
    }
    case 'rate': {
      const { tasks, perMs, burst } = settings.rate!;
      const detail = `The topic gives ${tasks === 1 ? '1 task' : `${tasks} tasks`} in ${duration(perMs)}, up to ${burst} at once, and has given them.`;
      return { code: 'rate', detail, remedy: wait };
    }
  }
}

/**
 * Explains why a task that is not ready cannot be leased.
 * @param refusal for a dead letter, why a redrive would refuse it. Null otherwise
 */
function stateBlocker({ name }: Topic, task: TaskInfo, refusal: string | null): Blocker {
  const { id, state, attempt, maxAttempts, dueAt, leaseUntil } = task;
  const reason = task.reason === null ? '' : ` (${task.reason})`;
  const blocker = (code: Blocker['code'], detail: string, remedy: string, until: number | null = null): Blocker => ({
    ...{ code, detail, until, remedy, leases: [] },
  });
  if (state === 'leased') {
    const worker = task.attempts.at(-1)?.worker ?? null;
    const detail = `A worker has it${worker === null ? '' : `: ${worker}`}, attempt ${attempt} of ${maxAttempts}.`;
    const remedy = `It comes back when its lease runs out, unless it is settled; ebbmark cancel ${shellWord(name)} ${shellWord(id)} ends it.`;
    return { ...blocker('leased', detail, remedy, leaseUntil), leases: [{ id, worker, until: leaseUntil! }] };
  }
  if (state === 'delayed') {
    if (dueAt !== null) {
      const isTooLate = task.expiresAt !== null && task.expiresAt <= dueAt;
      const detail = isTooLate ? 'It will expire before its retry is due.' : 'It is to run later.';
      return blocker('not-due', detail, runNow(name, id), dueAt);
    }
    const detail = 'It is debounced, and waits for a running task with its message id.';
    return blocker('not-due', detail, 'Wait until that task has ended, or cancel that task.');
  }
  if (state === 'dead') {
    const detail = `It is a dead letter after ${attempt} of ${maxAttempts} attempts${reason}.`;
    const cancel = `It cannot be redriven: ${refusal} with: ebbmark cancel ${shellWord(name)} ${shellWord(id)}`;
    return blocker(
      'dead',
      detail,
      refusal !== null ? cancel : `ebbmark redrive ${shellWord(name)} --id ${shellWord(id)}`,
    );
  }
  return blocker('settled', `It is ${state}${reason}, for good.`, `Enqueue it ${anew(task)}.`);
}
