/** Rules for delays, times to live, attempt numbers, `drained`, and the counts of a topic. */
import type { TaskState } from '../../../src/api/queue.ts';
import type { Call } from '../history.ts';
import {
  clockErrorIn,
  type Delivery,
  type Facts,
  inOrder,
  isOrderUnknown,
  mayBeRecalled,
  mayHaveEnded,
  mayHaveReached,
  name,
  replaces,
  type TaskFacts,
} from './facts.ts';

const UNSETTLED: ReadonlySet<TaskState> = new Set(['ready', 'delayed', 'leased']);

/**
 * No task is delivered before its delay or back-off has passed. Skips tasks that may have been rescheduled, redriven or
 * replaced.
 */
export function neverEarly(facts: Facts): readonly string[] {
  const violations: string[] = [];
  for (const task of facts.tasks.values()) {
    if (task.reschedules.length > 0 || mayBeRedriven(facts, task) || wasReplaced(facts, task)) continue;
    const deliveries = inOrder(facts, task.deliveries);
    const accepted = task.attempts.find(({ outcome }) => outcome === 'accepted');
    const delayMs = accepted?.sent.input.delayMs;
    if (accepted !== undefined && delayMs !== undefined) {
      const due = accepted.call.began.clock + delayMs;
      const early = deliveries.find(
        ({ claimedAt, call }) => claimedAt < due - clockErrorIn(facts, accepted.call, call),
      );
      if (early !== undefined) {
        violations.push(
          `early: ${task.id} was due at ${due}, and handed out at ${early.claimedAt} (${name(early.call)})`,
        );
      }
    }
    for (const [index, delivery] of deliveries.entries()) {
      const next = deliveries[index + 1];
      const back = onlyReturn(facts, delivery);
      if (
        next === undefined ||
        back === null ||
        mayBeRecalled(facts, delivery) ||
        isOrderUnknown(facts, delivery, next) ||
        next.claimedAt >= back.call.began.clock + back.delayMs - clockErrorIn(facts, back.call, next.call)
      )
        continue;
      violations.push(
        `early: ${task.id} was to wait ${back.delayMs} ms from ${back.call.began.clock}, and was handed out at ${next.claimedAt} (${name(next.call)})`,
      );
    }
  }
  return violations;
}

/** No task is leased after its time to live. Skips tasks that may have been replaced, which sets a new time. */
export function neverExpired(facts: Facts): readonly string[] {
  return [...facts.tasks.values()].flatMap((task) => {
    const ttlMs = task.attempts.find(({ outcome }) => outcome === 'accepted')?.sent.input.ttlMs;
    if (ttlMs === undefined || wasReplaced(facts, task)) return [];
    return task.deliveries.flatMap(({ call, claimedAt, task: { enqueuedAt } }) => {
      const lateMs = claimedAt - enqueuedAt - ttlMs;
      // Allow a millisecond, because the API rounds times.
      return lateMs > 1 ? [`expired: ${name(call)} got ${task.id} ${lateMs} ms after its time to live`] : [];
    });
  });
}

const mayBeRedriven = (facts: Facts, task: TaskFacts): boolean =>
  facts.calls('redrive').some((redrive) => mayHaveReached(redrive, task));

/**
 * Returns the nack or release that ended a lease, and the task's minimum wait after it. Returns null if no wait
 * applies, or if it is uncertain which settlement ended the lease.
 */
function onlyReturn(facts: Facts, { settlements, topic, task }: Delivery) {
  const [ending, other] = settlements.filter(({ ending, ok }) => ending && ok !== false);
  if (other !== undefined || ending?.ok !== true) return null;
  const { backoffMs, maxBackoffMs } = facts.settings(topic);
  // Halves the back-off, because jitter can shorten it by that much.
  const backoff = ending.kind === 'nack' ? Math.min(maxBackoffMs, backoffMs * 2 ** (task.attempt - 1)) / 2 : null;
  const delayMs = ending.delayMs ?? backoff;
  return delayMs === null ? null : { call: ending.call, delayMs };
}

const wasReplaced = (facts: Facts, task: TaskFacts): boolean =>
  task.attempts.some(
    ({ messageId, topic }) =>
      messageId !== null &&
      facts.attempts.some((other) => other.topic === topic && other.messageId === messageId && replaces(other.sent)),
  );

/**
 * Checks two rules for attempt numbers:
 * - The number never exceeds `maxAttempts`.
 * - Each delivery raises it by one, unless the previous lease was released or recalled (`mayBeRecalled`). With faults,
 * it may rise by more. This rule skips tasks that may have been redriven.
 */
export function attemptsCount(facts: Facts): readonly string[] {
  const violations: string[] = [];
  for (const task of facts.tasks.values()) {
    const accepted = task.attempts.find(({ outcome }) => outcome === 'accepted');
    const maxAttempts = accepted?.sent.input.maxAttempts ?? facts.settings(task.topic).maxAttempts;
    const deliveries = inOrder(facts, task.deliveries);
    const isRedriven = mayBeRedriven(facts, task);
    for (const [index, delivery] of deliveries.entries()) {
      const { attempt } = delivery.task;
      const report = (what: string) =>
        violations.push(`attempts: ${task.id} came as attempt ${attempt} (${name(delivery.call)}), ${what}`);
      if (accepted !== undefined && attempt > maxAttempts) report(`and has ${maxAttempts}`);
      if (isRedriven) continue;
      const before = deliveries[index - 1];
      if (before !== undefined && isOrderUnknown(facts, before, delivery)) continue;
      const released = before?.settlements.some(({ kind, ok }) => kind === 'release' && ok !== false) ?? false;
      const uncounted =
        released ||
        (before !== undefined && (mayHaveEnded(facts, before, delivery, ['release']) || mayBeRecalled(facts, before)));
      const least = before === undefined ? 1 : before.task.attempt + (uncounted ? 0 : 1);
      if (attempt < least) report(`after attempt ${before?.task.attempt ?? 0}`);
      const nacked = before?.settlements.some(({ kind, ok }) => kind === 'nack' && ok !== false) ?? false;
      const exact = before === undefined ? 1 : before.task.attempt + (released && !nacked ? 0 : 1);
      // With faults, a delivery with a lost answer may have used an attempt, so the exact number is unknown.
      if (facts.history.calm && attempt > exact) report(`and ${exact} was next`);
    }
  }
  return violations;
}

/**
 * Checks the answers of `drained`:
 * - It must not return true if some task stayed unsettled throughout the call.
 * - After the final drain, it must not return false if the topic's next listing shows only settled tasks.
 */
export function drainedIsDrained(facts: Facts): readonly string[] {
  return facts.calls('drained').flatMap((call) => {
    if (call.answer?.kind !== 'ok') return [];
    const { topic } = call.args;
    if (!call.answer.value) {
      const isEmpty = listedAfter(facts, call)?.every((state) => !UNSETTLED.has(state));
      // Checks a `false` only after the final drain, that is, if no lease call begins after this call. `quietFrom`
      // alone is not enough, because it marks the start of the drain.
      const isFinal = facts.calls('lease').every(({ began }) => began.at < call.began.at);
      if (call.began.at < facts.history.quietFrom || !isFinal || !isEmpty) return [];
      return [`drained: ${name(call)} returned false for ${topic}, though all its tasks were settled`];
    }
    const open = [...facts.tasks.values()].find((task) => task.topic === topic && wasUnsettled(facts, task, call));
    return open === undefined
      ? []
      : [`drained: ${name(call)} returned true for ${topic}, while ${open.id} was unsettled`];
  });
}

/** Whether a task certainly existed before a call, and stayed unsettled until after it. */
function wasUnsettled(facts: Facts, { topic, attempts, deliveries }: TaskFacts, call: Call<'drained'>): boolean {
  const proofs = [...attempts, ...deliveries];
  if (!proofs.some((proof) => proof.call.ended!.at < call.began.at)) return false;
  // A lease after `call` proves that the task was unsettled during `call`, unless a redrive has revived the task in
  // between. So collects the redrives that may have taken effect after `call` began. That includes each failed redrive,
  // which may still take effect later.
  const redrives = facts
    .calls('redrive')
    .filter(({ args, answer, ended }) => args.topic === topic && (answer?.kind !== 'ok' || ended!.at > call.began.at));
  return deliveries.some(
    (delivery) =>
      wasLeasedAfter(facts, delivery, call) && redrives.every(({ began }) => began.at > delivery.call.ended!.at),
  );
}

/** Whether the task was certainly leased at the end of `call`, or later. */
function wasLeasedAfter(facts: Facts, delivery: Delivery, call: Call<'drained'>): boolean {
  const { at, clock } = call.ended!;
  if (delivery.call.began.at > at || delivery.claimedAt > clock + facts.history.clockErrorMs) return true;
  const late = delivery.settlements.filter((one) => one.ok === true && one.call.began.at > at);
  // A successful `extend` or `progress` proves that the lease was valid, and so does its first ack. A repeated ack, a
  // nack or a release proves nothing, because it can succeed after the lease has ended.
  const mayBeAcked = delivery.settlements.some((one) => one.kind === 'ack' && one.call.began.at <= at);
  return late.some(({ kind, ending }) => !ending || (kind === 'ack' && !mayBeAcked));
}

/**
 * Returns the task states from the topic's first full listing after `call`. Null if that listing is absent or failed.
 */
function listedAfter(facts: Facts, call: Call<'drained' | 'counts'>): readonly TaskState[] | null {
  const list = facts
    .calls('list')
    .find(({ args, began }) => args.topic === call.args.topic && args.state === null && began.at > call.ended!.at);
  return list?.answer?.kind === 'ok' ? list.answer.value.map(({ state }) => state) : null;
}

/**
 * Compares a topic's counts with its listing, after the final drain. The numbers of dead letters must be equal. The
 * count of unsettled tasks must not exceed the listed number. loss.ts reports any unsettled task in the listing.
 */
export function finalCounts(facts: Facts): readonly string[] {
  return facts.calls('counts').flatMap((call) => {
    if (call.began.at < facts.history.quietFrom || call.answer?.kind !== 'ok') return [];
    const { ready, delayed, leased, dead } = call.answer.value;
    const listed = listedAfter(facts, call);
    const listedDead = listed?.filter((state) => state === 'dead').length ?? dead;
    const unsettled = listed?.filter((state) => UNSETTLED.has(state)).length ?? 0;
    if (ready + delayed + leased <= unsettled && dead === listedDead) return [];
    return [
      `counts: ${name(call)} returned ${JSON.stringify(call.answer.value)} of ${call.args.topic}, where ${unsettled} are not settled and ${listedDead} dead`,
    ];
  });
}
