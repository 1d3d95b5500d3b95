/** Q1: after a confirmed enqueue, a task is delivered until it is settled. Each delivered task was enqueued. */
import { isDeepStrictEqual } from 'node:util';
import type { TaskInfo } from '../../../src/api/queue.ts';
import type { AnyCall } from '../history.ts';
import {
  type Delivery,
  type EnqueueAttempt,
  type Facts,
  isOutcomeUnknown,
  mayBeRepeated,
  mayHaveReached,
  name,
  replaces,
  type TaskFacts,
  tokenOf,
  unansweredWrites,
} from './facts.ts';

const SETTLED = new Set(['done', 'dead', 'expired', 'cancelled']);
/** The default priority of a topic without `bands`. With `bands`, it is the middle band. */
const DEFAULT_PRIORITY = 5;

/** Each delivery matches an enqueue in its payload, metadata, message id and task id. */
export function noPhantomTasks(facts: Facts): readonly string[] {
  return facts.deliveries.flatMap((delivery) => {
    // A schedule's tasks have no producer. schedules.ts checks them.
    if (delivery.topic === facts.history.schedule?.topic) return [];
    const fault = mismatchOf(facts, delivery);
    return fault === null
      ? []
      : [`Q1 nowhere: ${name(delivery.call)} got ${delivery.task.id} of ${delivery.topic}: ${fault}`];
  });
}

function mismatchOf(facts: Facts, delivery: Delivery): string | null {
  const { task } = delivery;
  const token = tokenOf(task.payload);
  if (token === null) return `a payload that no producer sent: ${JSON.stringify(task.payload)}`;
  const tries = (facts.byToken.get(token) ?? []).filter(
    (attempt) => attempt.topic === delivery.topic && attempt.call.began.at < delivery.call.ended!.at,
  );
  if (tries.length === 0) return `token ${token} was never sent there`;
  const possible = tries.filter((attempt) => mayHave(facts, attempt, task.id));
  if (possible.length === 0) {
    return `token ${token} was ${tries.map(({ outcome, id }) => `${outcome} ${id ?? ''}`).join(', ')}`;
  }
  const { input } = possible[0]!.sent;
  if (!isDeepStrictEqual(task.payload, input.payload)) return 'another payload than was sent';
  if (JSON.stringify(task.metadata) !== JSON.stringify(input.metadata ?? {})) return 'other metadata than was sent';
  if (task.messageId !== possible[0]!.messageId) return `message id ${task.messageId}`;
  const priorities = prioritiesOf(facts, delivery, input.priority);
  return priorities.includes(task.priority) ? null : `priority ${task.priority}, not ${priorities.join(' or ')}`;
}

/** The priorities that a delivery may have: that of its enqueue, and those of earlier reschedules. */
function prioritiesOf(facts: Facts, { topic, task, call }: Delivery, sent: number | undefined): readonly number[] {
  const { bands } = facts.settings(topic);
  const byDefault = bands === null ? DEFAULT_PRIORITY : bands[Math.floor(bands.length / 2)]!;
  const changes = facts
    .task(topic, task.id)
    .reschedules.filter((one) => one.began.at < call.ended!.at && mayHaveSucceeded(one));
  return [sent ?? byDefault, ...changes.flatMap(({ args }) => args.change.priority ?? [])];
}

/** True if an enqueue attempt may have created or replaced the task with this id. */
function mayHave(facts: Facts, attempt: EnqueueAttempt, id: string): boolean {
  switch (attempt.outcome) {
    case 'accepted':
      return attempt.id === id;
    case 'refused':
      return false;
    case 'doubtful':
      return true;
    case 'known':
      // The answer named an existing task. That task has this enqueue's payload in two cases: the enqueue replaced the
      // task, or another try of the same enqueue created the task and lost its answer.
      return (
        attempt.id === id &&
        (replaces(attempt.sent) ||
          mayBeRepeated(facts, attempt.call) ||
          facts.byToken.get(attempt.sent.token)!.some(({ outcome }) => outcome === 'doubtful'))
      );
  }
}

/** Each task that was delivered, or whose enqueue was confirmed, ends in a settled state that the history explains. */
export function nothingLost(facts: Facts): readonly string[] {
  const violations: string[] = [];
  // Finds the highest clock reading up to each call, to judge whether a missing task was deleted too early. The call's
  // own reading can be too low: a server may delete a task on time, and then restart with its clock set back.
  let highest = 0;
  const highestClocks = new Map<number, number>();
  for (const { n, began } of facts.history.calls) {
    highest = Math.max(highest, began.clock);
    highestClocks.set(n, highest);
  }
  for (const task of facts.tasks.values()) {
    // A deduplicated enqueue confirms the task too.
    const accepted = task.attempts.find(({ outcome }) => outcome === 'accepted' || outcome === 'known');
    if (accepted === undefined && task.deliveries.length === 0) continue;
    // Without a confirmed enqueue, Q1 covers a task only after its first delivery.
    const delivered = Math.min(...task.deliveries.map(({ call }) => call.ended!.at));
    for (const { call, info } of task.seen) {
      if (accepted === undefined && call.began.at < delivered) continue;
      const fault =
        info === null
          ? unexplainedAbsence(facts, task, highestClocks.get(call.n)!)
          : unexplainedState(facts, task, info, call.ended!.at);
      if (fault !== null) {
        violations.push(
          `Q1 loss: ${task.id} of ${task.topic} (${accepted === undefined ? 'delivered' : name(accepted.call)}): ${fault}`,
        );
        break;
      }
    }
    if (
      accepted !== undefined &&
      task.seen.length === 0 &&
      facts.calls('list').some(({ began }) => began.at >= facts.history.quietFrom)
    ) {
      violations.push(`Q1 loss: ${task.id} of ${task.topic} (${name(accepted.call)}) is missing at the end`);
    }
  }
  return violations;
}

/**
 * Returns a violation for a missing task, or null if one of these reasons explains its absence:
 * - Its time to live, or its retention after an ack, may have passed.
 * - A cancel may have succeeded.
 * - A purge may have reached it. Even a failed purge counts, because a purge works in several commits.
 */
function unexplainedAbsence(facts: Facts, task: TaskFacts, clock: number): string | null {
  if (task.seen.some(({ info }) => info?.state === 'dead'))
    return 'it is listed as a dead letter, but not found by its id';
  const { retentionMs } = facts.settings(task.topic);
  // Adds `momentErrorMs`, because the owner's clock can be that far ahead of `clock` after a clock jump. The owner then
  // ends the task's retention early.
  const retainedSince = clock + facts.history.momentErrorMs - retentionMs;
  const settled =
    endings(task, 'ack').some(({ call }) => call.began.clock <= retainedSince) ||
    task.cancels.some((cancel) => mayHaveSucceeded(cancel) && cancel.began.clock <= clock) ||
    facts.calls('purge').some((purge) => mayHaveReached(purge, task) && purge.began.clock <= clock) ||
    [...task.attempts, ...unansweredWrites(facts, task)].some(
      ({ sent, call }) => (sent.input.ttlMs ?? Number.POSITIVE_INFINITY) + call.began.clock <= clock,
    );
  return settled ? null : 'it is missing, although its retention cannot have passed';
}

/**
 * Returns a violation if the history does not explain a task's final state, and otherwise null.
 * @param at the time at which the state was read; later acks are ignored
 */
function unexplainedState(facts: Facts, task: TaskFacts, info: TaskInfo, at: number): string | null {
  if (!SETTLED.has(info.state)) return `it is still ${info.state}`;
  const acks = endings(task, 'ack').filter(({ call }) => call.began.at < at);
  const good = acks.filter(({ ok }) => ok === true);
  if (good.length > 0 && info.state !== 'done')
    return `it was acknowledged (${name(good[0]!.call)}), and yet it is ${info.state}`;
  const cancelled = task.cancels.find((call) => call.answer?.kind === 'ok');
  if (cancelled !== undefined && info.state !== 'cancelled')
    return `it was cancelled (${name(cancelled)}), and yet it is ${info.state}`;
  switch (info.state) {
    case 'done': {
      const results = (good.length > 0 ? good : acks.filter(({ ok }) => ok !== false)).map(({ result }) =>
        JSON.stringify(result ?? null),
      );
      if (results.length === 0) return 'it is done without an ack';
      return results.includes(JSON.stringify(info.result))
        ? null
        : `it has the result ${JSON.stringify(info.result)}, which no ack sent`;
    }
    case 'dead':
      return info.attempt >= info.maxAttempts || endings(task, 'nack').some(({ dead, ok }) => dead && ok !== false)
        ? null
        : `it is dead after ${info.attempt} of ${info.maxAttempts} attempts`;
    case 'expired':
      return info.expiresAt !== null && info.settledAt! >= Math.max(info.expiresAt, earliestExpiry(facts, info))
        ? null
        : 'it expired before its time';
    default:
      return task.cancels.some(mayHaveSucceeded) || wasPurged(facts, task, info)
        ? null
        : 'it is cancelled without a cancel or a purge';
  }
}

/** The earliest time at which a task may expire. Uses the `ttlMs` of the enqueue that sent its current payload. */
function earliestExpiry(facts: Facts, { payload }: TaskInfo): number {
  const [first] = facts.byToken.get(tokenOf(payload) ?? -1) ?? [];
  // A schedule's task has no producer.
  if (first === undefined) return 0;
  return first.call.began.clock + (first.sent.input.ttlMs ?? Number.POSITIVE_INFINITY) - facts.history.clockErrorMs;
}

const wasAcceptedBefore = ({ attempts }: TaskFacts, later: AnyCall): boolean =>
  attempts.some(({ outcome, call }) => outcome === 'accepted' && isBefore(call, later));

/**
 * Whether a purge may have cancelled the task. If the order of the purge and the enqueue is unknown, compares the end
 * of the purge with the task's `enqueuedAt`.
 */
const wasPurged = (facts: Facts, task: TaskFacts, info: TaskInfo): boolean =>
  facts
    .calls('purge')
    .filter(({ args }) => args.topic === task.topic)
    .some((purge) => {
      if (isOutcomeUnknown(purge) || wasAcceptedBefore(task, purge)) return true;
      if (task.attempts.some(({ outcome, call }) => outcome === 'accepted' && isBefore(purge, call))) return false;
      return purge.ended!.clock + facts.history.clockErrorMs >= info.enqueuedAt;
    });

/** A lease call that starts after a purge never gets a task that was enqueued before the purge. */
export function purgedIsGone(facts: Facts): readonly string[] {
  return facts.calls('purge').flatMap((purge) => {
    if (purge.answer?.kind !== 'ok') return [];
    const { topic } = purge.args;
    const wasThere = ({ task }: Delivery): boolean => wasAcceptedBefore(facts.task(topic, task.id), purge);
    const late = facts.deliveries.find(
      (delivery) => delivery.topic === topic && isBefore(purge, delivery.call) && wasThere(delivery),
    );
    if (late === undefined) return [];
    return [`purge: ${name(late.call)} got ${late.task.id} of ${topic}, which ${name(purge)} had purged`];
  });
}

const mayHaveSucceeded = (call: AnyCall): boolean => call.answer?.kind === 'ok' || isOutcomeUnknown(call);

const isBefore = (one: AnyCall, other: AnyCall): boolean => one.ended !== null && one.ended.at < other.began.at;

const endings = (task: TaskFacts, kind: 'ack' | 'nack') =>
  task.deliveries.flatMap(({ settlements }) => settlements.filter((one) => one.kind === kind));
