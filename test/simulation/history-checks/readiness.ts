/** Computes when each task was certainly ready. The rules in fairness.ts compare lease calls with these intervals. */
import type { Delivery, Facts, TaskFacts } from './facts.ts';
import { inOrder, latestExpiry, wasAborted } from './facts.ts';

/** An interval of simulation time in which a task was certainly ready. */
export interface ReadyInterval {
  readonly task: TaskFacts;
  readonly priority: number;
  readonly from: number;
  /** The earliest time at which the server may have chosen the task for its next delivery. Infinity if none follows. */
  readonly to: number;
  readonly why: string;
}

const CHOSEN_BEFORE_MS = 250;
const STALLED_BACK_MS = 2_000;

/**
 * Returns the steady topics: those that are unordered, and had no `configure`, purge or redrive after the setup. A
 * topic stays steady if a `configure` call only unpauses it.
 */
export function steadyTopics(facts: Facts): ReadonlySet<string> {
  const steady = new Set<string>();
  // In an ordered topic, a ready task may have to wait for an earlier task.
  for (const [topic, { ordered }] of facts.history.settings) if (!ordered) steady.add(topic);
  const early = new Set(facts.setup);
  for (const kind of ['configure', 'purge', 'redrive'] as const) {
    for (const call of facts.calls(kind)) {
      if (!early.has(call.n) && !(kind === 'configure' && onlyResumes(call))) steady.delete(call.args.topic);
    }
  }
  return steady;
}

/** Returns those of `steadyTopics` that have neither a limit nor a pause. */
export function unrestrictedTopics(facts: Facts): ReadonlySet<string> {
  const isRestricted = (topic: string): boolean => {
    const { maxInFlight, minIntervalMs, cooldownMs, rate, paused, blockedUntil } = facts.settings(topic);
    return Boolean(maxInFlight ?? minIntervalMs ?? cooldownMs ?? rate ?? blockedUntil ?? paused);
  };
  return new Set([...steadyTopics(facts)].filter((topic) => !isRestricted(topic)));
}

/** True for a `configure` call that only unpauses a topic. Such a call cannot hold back a ready task. */
const onlyResumes = ({ args }: { readonly args: object }): boolean =>
  'patch' in args && JSON.stringify(args.patch) === '{"paused":false}';

/**
 * Returns the intervals in which the tasks of `topics` were certainly ready. It assumes a run without faults, and skips
 * the tasks that match `isDisturbed`.
 */
export function readyIntervals(facts: Facts, topics = unrestrictedTopics(facts)): readonly ReadyInterval[] {
  const intervals: ReadyInterval[] = [];
  for (const task of facts.tasks.values()) {
    if (!topics.has(task.topic) || isDisturbed(facts, task)) continue;
    const accepted = task.attempts.find(({ outcome }) => outcome === 'accepted');
    const { epoch } = facts.history;
    const deliveries = inOrder(facts, task.deliveries);
    const priority = deliveries[0]?.task.priority ?? accepted?.sent.input.priority;
    if (accepted === undefined || priority === undefined) continue;
    const { delayMs } = accepted.sent.input;
    const slack = delayMs === undefined ? 0 : delayMs + facts.history.delayedLateMs;
    const handedOut = (index: number): number => {
      const delivery = deliveries[index];
      if (delivery === undefined) return Number.POSITIVE_INFINITY;
      // Ends the interval `CHOSEN_BEFORE_MS` early, because the server may choose a task before it records the lease.
      return Math.max(delivery.call.began.at, delivery.claimedAt - epoch - CHOSEN_BEFORE_MS);
    };
    intervals.push({ task, priority, from: accepted.call.ended!.at + slack, to: handedOut(0), why: 'it was enqueued' });
    for (const [index, delivery] of deliveries.entries()) {
      const back = readyAgain(facts, delivery, accepted.sent.input.maxAttempts);
      if (back !== null) intervals.push({ task, priority, ...back, to: handedOut(index + 1) });
    }
  }
  return intervals;
}

/** Returns when and why a delivered task is certainly ready again. Null if it may never be. */
function readyAgain(
  facts: Facts,
  delivery: Delivery,
  maxAttempts: number | undefined,
): { readonly from: number; readonly why: string } | null {
  const settings = facts.settings(delivery.topic);
  const endings = delivery.settlements.filter(({ ending, ok }) => ending && ok !== false);
  if (endings.some(({ ok, kind, dead }) => ok !== true || kind === 'ack' || dead)) return null;
  const failed = delivery.task.attempt >= (maxAttempts ?? settings.maxAttempts);
  const [first, second] = endings;
  if (second !== undefined) return null;
  const backoff = Math.min(settings.maxBackoffMs, settings.backoffMs * 2 ** (delivery.task.attempt - 1));
  if (first === undefined) {
    if (failed) return null;
    const expiry = latestExpiry(delivery);
    const isTimedOut = settings.maxRunMs !== null && expiry >= delivery.claimedAt + settings.maxRunMs;
    const waitMs = isTimedOut ? backoff + facts.history.delayedLateMs : 0;
    return { from: expiry - facts.history.epoch + STALLED_BACK_MS + waitMs, why: 'its lease ran out' };
  }
  const at = first.call.ended!.at;
  const snoozeMs = first.delayMs ? first.delayMs + facts.history.delayedLateMs : 0;
  if (first.kind === 'release') return { from: at + snoozeMs, why: 'it was released' };
  if (failed) return null;
  const delayMs = first.delayMs ?? backoff;
  return { from: at + delayMs + (delayMs > 0 ? facts.history.delayedLateMs : 0), why: 'it was given back' };
}

/** True if the task was cancelled, rescheduled or aborted, has a time to live, or shares its message id. */
function isDisturbed(facts: Facts, task: TaskFacts): boolean {
  if (task.cancels.length > 0 || task.reschedules.length > 0 || wasAborted(facts, task.id)) return true;
  return task.attempts.some(
    ({ sent, messageId }) =>
      sent.input.ttlMs !== undefined ||
      (messageId !== null &&
        facts.attempts.some(
          (other) => other.topic === task.topic && other.messageId === messageId && other.sent !== sent,
        )),
  );
}
