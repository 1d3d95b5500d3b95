/**
 * A retry is a task that has returned from a lease: after a nack, after a release, or because the lease ran out. This
 * file decides where such a task goes. It stays in its row, moves to another log or to the delayed tasks, or becomes a
 * dead letter.
 */

import { type Ending, lapsesOf, parseHistory, UNREPORTED, withAttempt } from '../../core/attempt-history.ts';
import { backoffMs } from '../../core/backoff.ts';
import { ORDERED_HISTORY_BYTES, ORDERED_LEASE_TASKS, TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { fnv1a } from '../../core/message-keys.ts';
import type { TaskRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import type { Lease } from '../scheduling/lease-index.ts';
import { byOrder } from '../state/ordered-topics.ts';
import type { State } from '../state/state.ts';
import { changed, endsAtTimeOut, historyBytes, maxRunMsOf } from '../state/task-row.ts';
import type { Topic } from '../state/topic.ts';
import { cancelPurged, deadLetter, move, tierIn } from '../state/transitions.ts';

/**
 * How many retries an ordered topic keeps in their original rows, and so in order (at least `KNOBS.retriesInPlace`).
 * Each such retry takes memory (Q10), so further retries move to new rows.
 */
const ORDERED_RETRIES = TIERS * ORDERED_LEASE_TASKS;

const LAPSE_REASON = 'lease ran out';

interface Failure extends Ending {
  /** The worker has reported the failure itself. */
  readonly byWorker: boolean;
  /** The back-off before the next attempt. */
  readonly waitMs: number;
  /** The worker has asked for a dead letter, even if attempts are left. */
  readonly isDead?: boolean;
  /** The worker's new payload or priority. */
  readonly change?: Partial<TaskRow>;
}

/**
 * Ends a lease that has run out, as a failed attempt. In an ordered topic, the attempt does not count while an earlier
 * task is still leased, because the worker may not have started this one yet.
 */
export function lapse(engine: Engine, topic: Topic, row: TaskRow, now: number): void {
  const isEarlier = (other: Lease): boolean => (byOrder(other, row) || other.id - row.id) < 0;
  if (topic.settings.ordered && row.era >= topic.era && leasesInOrder(engine, topic).some(isEarlier))
    requeue(engine, row, { ...released(row, LAPSE_REASON, now), leaseId: null }, null, now);
  else fail(engine, topic, row, failureOf(topic, row, now), now);
}

/**
 * Returns the failure for a lease that has run out. That is a time-out if the attempt has reached `maxRunMs`, and
 * otherwise a lapse.
 * - After a time-out, the back-off counts from the end of the lease.
 * - After a task's first lapse, there is no back-off.
 * - After a later lapse, the back-off counts from the start of the lease. Without it, an outage that crashes workers
 *   would use up all attempts in minutes.
 */
function failureOf({ settings }: Topic, row: TaskRow, now: number): Failure {
  // Takes the jitter from a hash of the row, not from a random number. So each rerun of the decision computes the same
  // due time (see `receivedAt` in `settle.ts`).
  const backoff = backoffMs(row.attempt, settings, fnv1a(`${row.uid}/${row.attempt}`) / 2 ** 32);
  const waitSince = (at: number): number => Math.max(0, Math.min(at, now) + backoff - now);
  if (endsAtTimeOut(row, settings)) {
    const reason = `timed out after ${maxRunMsOf(row, settings)} ms${UNREPORTED}`;
    return { outcome: 'timed-out', reason, waitMs: waitSince(row.leaseUntil!), byWorker: false };
  }
  const waitMs = lapsesOf(row.history) === 0 ? 0 : waitSince(row.leasedAt!);
  return { outcome: 'lapsed', reason: LAPSE_REASON, waitMs, byWorker: false };
}

/** Puts a leased task back without counting its attempt. With a `waitMs` above 0, the task is delayed (a snooze). */
export function release(
  engine: Engine,
  topic: Topic,
  row: TaskRow,
  { waitMs, change }: Pick<Failure, 'waitMs' | 'change'>,
  now: number,
): void {
  if (row.era < topic.era) cancelPurged(engine.state, row, now);
  else requeue(engine, row, { ...released(row, null, now), ...change }, dueAfter(row, waitMs, now), now);
}

/** Ends a failed attempt. The task waits for a retry, or becomes a dead letter if it has no attempt left. */
export function fail(engine: Engine, topic: Topic, row: TaskRow, failure: Failure, now: number): void {
  const { state } = engine;
  const { outcome, reason, waitMs, byWorker, isDead, change } = failure;
  if (row.era < topic.era) {
    cancelPurged(state, row, now);
    return;
  }
  if (isDead || row.attempt >= (row.maxAttempts ?? topic.settings.maxAttempts)) {
    const history = historyWith(row, outcome === 'nack' ? { ...failure, outcome: 'dead' } : failure, now);
    deadLetter(state, row, { history, reason, ...change }, now, byWorker);
    // In an ordered topic, releases the later tasks of the same lease call in two cases:
    // - `stopAtDead` is set, so no task may run after a dead letter.
    // - The failure did not come from the worker, for example because the lease ran out. The worker may never have
    //   started the later tasks, so they must not lose an attempt.
    if (topic.settings.ordered && (topic.settings.stopAtDead || !byWorker))
      releaseFollowers(engine, topic, row, byWorker, now);
    return;
  }
  const dueAt = dueAfter(row, waitMs, now);
  // After a nack the row keeps the lease id, so that a repeated nack gets the same answer.
  const leaseId = byWorker ? row.leaseId : null;
  requeue(engine, row, { history: historyWith(row, failure, now), leaseId, ...change }, dueAt, now);
}

/**
 * When a back-off or snooze ends. Null: at once. The time is capped at the task's expiry, so that the task expires on
 * time.
 */
const dueAfter = (row: TaskRow, waitMs: number, now: number): number | null =>
  waitMs > 0 ? Math.min(now + waitMs, row.expiresAt ?? Number.POSITIVE_INFINITY) : null;

function requeue(engine: Engine, row: TaskRow, patch: Partial<TaskRow>, dueAt: number | null, now: number): void {
  const { state, memory, shards } = engine;
  const topic = state.topic(row.topic);
  const retries = topic.logs.reduce((sum, { open, leased }) => sum + (open?.size ?? 0) - leased, 0);
  const keepsOrder = topic.settings.ordered && retries < Math.max(KNOBS.retriesInPlace, ORDERED_RETRIES);
  const { priority = row.priority } = patch;
  const byWorker = patch.leaseId !== null;
  const isCrowded = retries >= (memory.isTight || !shards.areAllLoaded ? 1 : KNOBS.retriesInPlace);
  // If the topic has many retries, a retry far beyond the completion cursor moves to a new row. Retries that are
  // scattered over a long log would make the topic slow to load.
  const isScattered =
    retries >= KNOBS.openRanges / 2 && row.id - topic.log(row.tier).completionCursor > 2 * KNOBS.retriesInPlace;
  const isLongBackoff = dueAt !== null && dueAt > now + KNOBS.backoffInPlaceMs;
  if (!keepsOrder && (priority !== row.priority || isCrowded || isScattered || isLongBackoff)) {
    const to = dueAt === null ? { tier: priority === row.priority ? row.tier : tierIn(topic, priority) } : { dueAt };
    move(state, row, to, patch, now, byWorker);
    return;
  }
  requeueInPlace(state, row, patch, dueAt, now);
  if (keepsOrder) releaseFollowers(engine, topic, row, byWorker, now);
}

function requeueInPlace(state: State, row: TaskRow, patch: Partial<TaskRow>, dueAt: number | null, now: number): void {
  const ready = changed(row, { ...patch, status: 'ready', dueAt, worker: null, leaseUntil: null, changedAt: now });
  state.put('task', row, ready);
}

const FOLLOWER_REASON = 'a task before it came back';

/** Whether the task's last lease was ended by `releaseFollowers` rather than by the worker. */
export function wasReleasedAsFollower({ history }: TaskRow): boolean {
  const last = parseHistory(history).at(-1);
  return last?.outcome === 'released' && last.reason === FOLLOWER_REASON;
}

/**
 * In an ordered topic, releases the tasks that were leased together with `first` and come after it. Otherwise the
 * worker could complete them before `first`.
 * @param byWorker whether the worker itself has returned `first`. The later tasks then keep their lease id, so that the
 * worker can still give them back without an error
 */
export function releaseFollowers(engine: Engine, topic: Topic, first: TaskRow, byWorker: boolean, now: number): void {
  const { state } = engine;
  const keys = leasesInOrder(engine, topic).filter(
    (other) => other.leasedAt === first.leasedAt && (byOrder(other, first) || other.id - first.id) > 0,
  );
  const followers = state.all('task', keys).filter((row) => row.status === 'leased' && row.leaseId === first.leaseId);
  // Leaves the followers leased if their attempt histories are too large to rewrite in one decision (Q10). This happens
  // only if they were leased before the topic became ordered.
  if (followers.reduce((sum, row) => sum + historyBytes(row), 0) > 2 * ORDERED_HISTORY_BYTES) return;
  for (const row of followers) {
    const patch = { ...released(row, FOLLOWER_REASON, now), leaseId: byWorker ? row.leaseId : null };
    if (row.era < topic.era) cancelPurged(state, row, now);
    else requeueInPlace(state, row, patch, null, now);
  }
}

/**
 * Returns the leases of an ordered topic. Returns none if there are more than `ORDERED_LEASE_TASKS`, because one
 * decision cannot release that many (Q10). This happens only if a topic becomes ordered while many tasks are leased.
 */
const leasesInOrder = ({ leases }: Engine, topic: Topic): readonly Lease[] =>
  topic.leasedRows > ORDERED_LEASE_TASKS ? [] : [...leases.of(topic)];

/** Returns the columns of a released task. A release does not count as an attempt. */
const released = (row: TaskRow, reason: string | null, now: number): Pick<TaskRow, 'attempt' | 'history'> => ({
  attempt: row.attempt - 1,
  history: historyWith(row, { outcome: 'released', reason }, now),
});

const historyWith = (row: TaskRow, ending: Ending, at: number): TaskRow['history'] =>
  withAttempt(row.history, { ...row, attempt: row.attempt - 1 }, { ...ending, at });
