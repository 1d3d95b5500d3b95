/**
 * Q6: a topic has at most one task per message id. The id is free again one dedup window after the task settles. With
 * `onDuplicate: 'again'`, it is free as soon as the task settles. With `'debounce'`, a second task may wait while the
 * first runs.
 */
import type { Call } from '../history.ts';
import {
  type EnqueueAttempt,
  type Facts,
  mayBeRepeated,
  name,
  type TaskFacts,
  tokenOf,
  unansweredWrites,
} from './facts.ts';
import { certainlyLeasedAt } from './limits.ts';

/** A lease call that outlasts its `waitMs` by this much has probably waited for another server. */
const FORWARD_TIMEOUT_MS = 5_000;

export function oneTaskPerMessageId(facts: Facts): readonly string[] {
  const violations: string[] = [];
  for (const [key, tasks] of byMessageId(facts)) {
    for (const [index, task] of tasks.entries()) {
      for (const other of tasks.slice(index + 1)) {
        // A debounced message id may have a second task while the first runs. But the two must never run together.
        if (key.includes('/debounced'))
          violations.push(...bothRunning(facts, task, other), ...bothRunning(facts, other, task));
        else
          violations.push(
            ...bothAlive(facts, task, other),
            ...tooEarly(facts, task, other),
            ...tooEarly(facts, other, task),
          );
      }
    }
  }
  for (const attempt of facts.attempts) {
    const fault = attempt.outcome === 'known' ? wronglyDeduplicated(facts, attempt) : null;
    if (fault !== null)
      violations.push(`Q6: ${name(attempt.call)} was answered with ${attempt.id} for ${attempt.messageId}: ${fault}`);
  }
  return violations;
}

/** Groups the accepted or delivered tasks by topic and message id. */
function byMessageId(facts: Facts): ReadonlyMap<string, readonly TaskFacts[]> {
  const found = new Map<string, TaskFacts[]>();
  for (const task of facts.tasks.values()) {
    const messageId = task.deliveries[0]?.task.messageId ?? acceptedBy(task)?.messageId ?? null;
    if (messageId === null) continue;
    const key = `${task.topic}/${messageId}`;
    found.set(key, [...(found.get(key) ?? []), task]);
  }
  return found;
}

const acceptedBy = (task: TaskFacts): EnqueueAttempt | undefined =>
  task.attempts.find(({ outcome }) => outcome === 'accepted');

/** Reports two tasks with the same message id that were unsettled at the same time. */
function bothAlive(facts: Facts, a: TaskFacts, b: TaskFacts): readonly string[] {
  const [one, two] = [aliveFrom(a), aliveFrom(b)];
  if (one === null || two === null) return [];
  const from = Math.max(one, two);
  if (mayBeSettledAt(facts, a) <= from || mayBeSettledAt(facts, b) <= from) return [];
  return [
    `Q6: ${a.id} and ${b.id} of ${a.topic} have the same message id, and were both unsettled at ${from.toFixed(0)}`,
  ];
}

/** Reports a task that was leased while a worker certainly had the other task. */
function bothRunning(facts: Facts, first: TaskFacts, second: TaskFacts): readonly string[] {
  const during = second.deliveries.find((delivery) =>
    first.deliveries.some((held) => certainlyLeasedAt(facts, held, delivery)),
  );
  return during === undefined ? [] : [`Q6: ${name(during.call)} got ${second.id} while ${first.id} was running`];
}

/** The time from which the task certainly existed: the first answer that accepted or delivered it. */
function aliveFrom(task: TaskFacts): number | null {
  const times = task.deliveries.map(({ call }) => call.ended!.at);
  const accepted = acceptedBy(task);
  if (accepted !== undefined) times.push(accepted.call.ended!.at);
  return times.length === 0 ? null : Math.min(...times);
}

/** The earliest time at which the task may have been settled. */
const mayBeSettledAt = (facts: Facts, task: TaskFacts): number =>
  Math.max(firstCauseAt(facts, task), unsettledUntil(facts, task));

/**
 * The latest time at which the task was certainly unsettled, as a delivery or a successful ack proves. It ignores
 * deliveries after the topic's first redrive, which can revive a settled task.
 */
function unsettledUntil(facts: Facts, task: TaskFacts): number {
  const redrivenAt = facts.calls('redrive').find(({ args }) => args.topic === task.topic)?.began.at;
  const times = task.deliveries
    .filter(({ call }) => redrivenAt === undefined || call.ended!.at < redrivenAt)
    .map(({ call, settlements }) => {
      const acks = settlements.filter(({ kind }) => kind === 'ack');
      return acks.some(({ ok }) => ok === true) ? Math.min(...acks.map((ack) => ack.call.began.at)) : call.began.at;
    });
  return Math.max(0, ...times);
}

/**
 * Returns the start of the first call that may have caused the task to settle. The cause can be direct, as with an ack,
 * or indirect, as with an enqueue that sets a time to live.
 */
function firstCauseAt(facts: Facts, task: TaskFacts): number {
  const times: number[] = task.cancels.map(({ began }) => began.at);
  for (const call of facts.calls('purge')) if (call.args.topic === task.topic) times.push(call.began.at);
  // Finds the task's enqueues by the token in its payload. `task.attempts` lacks those that got no answer.
  const delivered = task.deliveries.flatMap(({ task: { payload } }) => facts.byToken.get(tokenOf(payload) ?? -1) ?? []);
  for (const { sent, call } of [...task.attempts, ...delivered, ...unansweredWrites(facts, task)]) {
    if (sent.input.ttlMs !== undefined) times.push(call.began.at);
  }
  for (const delivery of task.deliveries) {
    // The last attempt may end as a dead letter, by a nack or an expired lease.
    if (delivery.task.attempt >= delivery.task.maxAttempts) times.push(delivery.call.began.at);
    for (const { ok, kind, dead, call } of delivery.settlements) {
      if (ok !== false && (kind === 'ack' || dead)) times.push(call.began.at);
    }
  }
  // A lease call with a lost answer may have used up the last attempt.
  if (task.deliveries.some(({ task: { attempt } }, index) => attempt > index + 1) || !facts.history.calm) {
    for (const call of facts.calls('lease'))
      if (call.answer?.kind !== 'ok' || mayBeIncomplete(call)) times.push(call.began.at);
  }
  // If the task became a dead letter because its last lease expired, adds the time of that expiry. The loop above adds
  // only lease calls that failed or were slow. But a worker's call can succeed quickly although the owner's answer,
  // with this lease, was lost on its way to the forwarding server.
  const lastAttempt = task.seen.find(({ info }) => info?.state === 'dead')?.info?.attempts.at(-1);
  if (!facts.history.calm && facts.history.servers > 1 && lastAttempt?.outcome === 'lapsed')
    times.push(lastAttempt.endedAt! - facts.history.epoch - facts.history.clockErrorMs);
  return Math.min(Number.POSITIVE_INFINITY, ...times);
}

/**
 * True if the call took so long that its server may have given up on a peer. Tasks that the peer has leased are then
 * missing from the answer.
 */
const mayBeIncomplete = ({ args, began, ended }: Call<'lease'>): boolean =>
  ended!.at - began.at > (args.waitMs ?? 0) + FORWARD_TIMEOUT_MS;

/** Reports a second task that was accepted within the dedup window of the first. */
function tooEarly(facts: Facts, first: TaskFacts, second: TaskFacts): readonly string[] {
  const [a, b] = [acceptedBy(first), acceptedBy(second)];
  if (a === undefined || b === undefined || b.sent.input.onDuplicate === 'again' || a.call.ended!.at >= b.call.began.at)
    return [];
  const window = facts.settings(first.topic).dedupWindowMs;
  const acks = first.deliveries.flatMap(({ settlements }) =>
    settlements.filter(({ kind, ok }) => kind === 'ack' && ok !== false),
  );
  if (acks.length === 0) return [];
  const settledAt = Math.min(...acks.map(({ call }) => call.began.clock));
  if (mayBeSettledAt(facts, first) < Math.min(...acks.map(({ call }) => call.began.at))) return [];
  const isOneClock = facts.history.servers === 1 && a.call.server === b.call.server;
  if (facts.history.clockErrorMs > 0 && !isOneClock) return [];
  if (window !== null && b.call.ended!.clock >= settledAt + window) return [];
  return [
    `Q6: ${name(b.call)} made ${second.id}, though ${first.id} had its message id until ${window === null ? 'for ever' : settledAt + window}`,
  ];
}

function wronglyDeduplicated(facts: Facts, attempt: EnqueueAttempt): string | null {
  const task = facts.task(attempt.topic, attempt.id!);
  const made = facts.attempts.some(
    (other) =>
      other.topic === attempt.topic &&
      other.messageId === attempt.messageId &&
      other.call.began.at < attempt.call.ended!.at &&
      (other.id === attempt.id
        ? other.outcome === 'accepted' || mayBeRepeated(facts, other.call)
        : other.outcome === 'doubtful'),
  );
  const first = attempt.call.args.tasks.find(({ input }) => input.messageId === attempt.messageId);
  // A message id that is repeated within one call is deduplicated against its first occurrence.
  if (first !== undefined && first.input !== attempt.sent.input) return null;
  if (!made) return 'no producer enqueued that task';
  if (!facts.history.calm) return null;
  const acks = task.deliveries.flatMap(({ settlements }) =>
    settlements.filter(({ kind, ok }) => kind === 'ack' && ok === true),
  );
  const settledAt = Math.min(Number.POSITIVE_INFINITY, ...acks.map(({ call }) => call.ended!.clock));
  const window = facts.settings(attempt.topic).dedupWindowMs;
  const until = ['again', 'debounce'].includes(attempt.sent.input.onDuplicate!)
    ? settledAt
    : settledAt + (window ?? Number.POSITIVE_INFINITY);
  return attempt.call.began.clock > until + 1 ? `that task was settled, and its dedup window had passed` : null;
}
