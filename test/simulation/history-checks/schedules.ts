/** The rules for a schedule: it creates one task for each firing time, and does so on time. */
import { isDeepStrictEqual } from 'node:util';
import type { LeasedTask, TaskInfo } from '../../../src/api/queue.ts';
import type { Call } from '../history.ts';
import { type Facts, name } from './facts.ts';

/** Without faults, the task of a firing is enqueued within this time. */
const FIRED_MS = 1_000;

/**
 * Checks that the schedule never created two tasks for one firing time. Up to the `firedUpTo` that a `schedule` call
 * reports, it must also have missed no firing time. That holds despite outages, because `catchUpMs` is longer than any
 * outage.
 */
export function firedOnce(facts: Facts): readonly string[] {
  const { schedule } = facts.history;
  const created = facts.calls('setSchedule').find(({ answer }) => answer?.kind === 'ok');
  if (schedule === null || created?.answer?.kind !== 'ok') return [];
  const violations: string[] = [];
  const { createdAt } = created.answer.value;
  const firings = firingsIn(facts, schedule.topic);
  for (const [at, ids] of firings) {
    if (ids.size > 1) violations.push(`Q6 schedule: ${at} was fired as ${[...ids].join(' and ')}`);
    if (at % schedule.periodMs !== 0) violations.push(`Q1 schedule: ${at} does not match the pattern`);
    if (at <= createdAt) violations.push(`Q1 schedule: ${at} was fired, though it was created only at ${createdAt}`);
  }
  for (const { topic, task, call } of facts.deliveries) {
    const isItsPayload = ({ args, began }: Call<'setSchedule'>): boolean =>
      began.at < call.ended!.at && isDeepStrictEqual(args.input.payload, task.payload);
    if (topic === schedule.topic && !facts.calls('setSchedule').some(isItsPayload))
      violations.push(`Q1 schedule: ${name(call)} got a payload that the schedule never had`);
  }
  for (const call of facts.calls('schedule')) {
    if (call.answer?.kind !== 'ok') continue;
    const { firedUpTo, fired, missed } = call.answer.value;
    const times = timesOf(schedule.periodMs, createdAt, firedUpTo);
    const reported = `${name(call)} reports firings up to ${firedUpTo}`;
    // After the final drain, each reported firing must have appeared as a task.
    const lost = times.filter((at) => !firings.has(at));
    if (lost.length > 0) violations.push(`Q1 schedule: ${reported}, and ${lost.join(', ')} was never a task`);
    if (fired !== times.length) violations.push(`Q1 schedule: ${reported}, ${fired} times instead of ${times.length}`);
    if (missed > 0) violations.push(`Q1 schedule: ${reported}, and skipped ${missed}`);
  }
  const deleted = facts.calls('deleteSchedule').find(({ answer }) => answer?.kind === 'ok');
  const until = (deleted?.ended?.clock ?? Number.POSITIVE_INFINITY) + facts.history.clockErrorMs;
  for (const at of firings.keys()) {
    if (at > until) violations.push(`Q1 schedule: ${at} was fired, though it was deleted before`);
  }
  return violations;
}

/** Checks that no firing is late in a run without faults. `Phases` checks the catch-up after faults. */
export function firedOnTime({ history, deliveries }: Facts): readonly string[] {
  if (!history.calm) return [];
  return deliveries.flatMap(({ topic, task }) => {
    const lateMs = task.enqueuedAt - firingTimeOf(task);
    const isLate = topic === history.schedule?.topic && lateMs > FIRED_MS;
    return isLate ? [`liveness: the schedule enqueued ${task.id} ${lateMs} ms late`] : [];
  });
}

const firingTimeOf = ({ metadata }: Pick<LeasedTask | TaskInfo, 'metadata'>): number =>
  Date.parse(metadata['ebbmark-fired-for']!);

/** Returns the ids of the schedule's tasks by firing time, from deliveries and from the final listing. */
function firingsIn(facts: Facts, topic: string): ReadonlyMap<number, ReadonlySet<string>> {
  const found = new Map<number, Set<string>>();
  const note = (task: LeasedTask | TaskInfo): void => {
    const at = firingTimeOf(task);
    found.set(at, (found.get(at) ?? new Set()).add(task.id));
  };
  for (const task of facts.tasks.values()) {
    if (task.topic !== topic) continue;
    for (const { task: delivered } of task.deliveries) note(delivered);
    for (const { info } of task.seen) if (info !== null) note(info);
  }
  return found;
}

/** Returns the multiples of `periodMs` after `from`, up to and including `to`. */
function timesOf(periodMs: number, from: number, to: number): number[] {
  const times: number[] = [];
  for (let at = (Math.floor(from / periodMs) + 1) * periodMs; at <= to; at += periodMs) times.push(at);
  return times;
}
