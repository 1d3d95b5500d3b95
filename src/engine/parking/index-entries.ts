/**
 * The index entries of a log are two columns of its checkpoint: `lane` and `timerAt` (`storage/indexes.ts`). They let a
 * server find the log's work after a restart or an eviction.
 *
 * Right before each commit, this class updates the entries of all topics that the commit changes. So a change and its
 * index entry become durable together. Commands need not know of the indexes.
 *
 * Exact entries would cost a busy topic several index writes in each commit. So the entries of a resident topic may be
 * stale, in two harmless ways: a log may be listed as having ready tasks when it has none, and a timer may be too
 * early. An entry is never missing, and a timer is never too late.
 */
import { ORDERED_TIER, TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { isBeforePosition, OTHER_LANE, toPosition } from '../../storage/indexes.ts';
import { type CheckpointRow, DELAYED_TIER, isActive } from '../../storage/tables.ts';
import { nextTick } from '../scheduling/scheduler.ts';
import type { Verdict } from '../state/residents.ts';
import type { Log, Topic } from '../state/topic.ts';
import { HELD } from '../state/transitions.ts';
import { areMarksAhead, formatMarks } from '../state/trim-marks.ts';
import type { ParkingContext } from './parking-context.ts';
import type { TimerReader } from './timer-reader.ts';

const NEVER = Number.POSITIVE_INFINITY;

/**
 * A topic stays resident if one of its tasks expires soon, because finding that task after a reload means reading all
 * ready tasks. *Soon* is this time for each ready task: 10 s for 1,000 tasks.
 */
const EXPIRY_MS_PER_TASK = 10;

interface Context extends ParkingContext {
  readonly timerReader: TimerReader;
}

type Counts = Pick<CheckpointRow, 'tier' | 'ready' | 'delayed' | 'nextId' | 'trimmed'>;

/**
 * Returns the lane (the section of the active index) in which a log belongs. Null: the log is idle. In an ordered
 * topic, all logs with ready tasks, except the dead letters, use the lane of `ORDERED_TIER`.
 */
export function laneOf(log: Counts, isOrdered: boolean): number | null {
  if (!isActive(log)) return null;
  if (log.tier === DELAYED_TIER) return DELAYED_TIER;
  if (log.ready === 0) return OTHER_LANE;
  return isOrdered && log.tier < TIERS ? ORDERED_TIER : log.tier;
}

/** Whether readers of the active index skip this lane. They read only the lanes in the shard's bit set `lanes`. */
export const skipsLane = ({ lanes }: { readonly lanes: number }, lane: number | null): boolean =>
  lane !== null && (lanes & (1 << lane)) === 0;

const lacksListedAt = ({ lane, listedAt }: Pick<CheckpointRow, 'lane' | 'listedAt'>): boolean =>
  lane !== null && (listedAt === null || listedAt < 0);

/**
 * Checks a log's index entries: `lane` must fit the log's state, and `timerAt` must be set if the log needs a timer.
 * @returns the fault, or null
 */
export function entryFault(log: CheckpointRow): string | null {
  const { lane, timerAt } = log;
  const exact = [laneOf(log, false), laneOf(log, true)];
  const isStale = exact[0] === OTHER_LANE && lane !== null;
  // Accepts the lane for either value of the setting `ordered`, which may have changed since `lane` was stored.
  if (!isStale && !exact.includes(lane)) return `its lane is ${lane}, not ${exact[0]}`;
  if (lacksListedAt(log)) return 'it has a lane, but no time at which it entered that lane';
  const hasWork = log.leased + (log.tier === DELAYED_TIER ? 0 : log.delayed) > 0 || log.trimMarks !== null;
  const needsTimer = isActive(log) && (hasWork || waitingDueAt(log) !== NEVER);
  return needsTimer && timerAt === null ? 'it has no timer' : null;
}

/** When the first waiting task of a log falls due or expires. */
export function waitingDueAt({ tier, scanCursor, nextId, wakeAt }: Omit<CheckpointRow, 'topic'>): number {
  const hasWaiting = tier === DELAYED_TIER || scanCursor < nextId;
  return hasWaiting && wakeAt !== null && wakeAt < HELD ? wakeAt : NEVER;
}

export class IndexEntries {
  /** True while `update` runs. It tells `derived-state.ts` that the current edits change no task. */
  isUpdating = false;
  readonly #engine: Context;
  /** The topics whose `lane` and `timerAt` the next commit brings fully up to date. */
  readonly #requested = new Set<Topic>();

  constructor(engine: Context) {
    this.#engine = engine;
  }

  /** Makes the next commit bring a resident topic's index entries (`lane` and `timerAt`) fully up to date. */
  correct(topic: Topic): void {
    this.#requested.add(topic);
    void this.#engine.commits.join();
  }

  /**
   * Whether a log's entry in the active index must be corrected at once, because index readers could miss the log. A
   * log that has only run out of ready tasks may stay in its old lane for now: readers miss no task.
   */
  isMisplaced(log: Log): boolean {
    const lane = laneOf(log, log.topic.settings.ordered);
    return (
      (lane !== log.lane && (lane !== OTHER_LANE || log.lane === null)) || skipsLane(log.topic.prefix.root, log.lane)
    );
  }

  /**
   * Whether a topic can be evicted: it has no work due, and its index entries are up to date. See
   * `EvictionEvents.mayEvict`.
   */
  mayEvict(topic: Topic, mayWrite: boolean): Verdict {
    if (topic.damage !== null) return topic.isIdle ? 'yes' : 'no';
    const { env, timerReader } = this.#engine;
    const now = env.now();
    let isExact = true;
    for (const log of topic.logs) {
      const dueAt = this.#dueAt(log, now, true);
      if (dueAt <= now) return 'no';
      if (log.expiries !== null && waitingDueAt(log) < now + log.ready * EXPIRY_MS_PER_TASK) return 'no';
      const { lane, timerAt } = log;
      const isTimerGood = timerAt === null ? dueAt === NEVER : timerAt > now && timerAt <= nextTick(dueAt + 1);
      isExact &&= isTimerGood && lane === laneOf(log, topic.settings.ordered);
    }
    if (isExact && !timerReader.hasFired(topic)) return 'yes';
    return this.#correctIf(mayWrite, topic);
  }

  /**
   * Whether a topic can be evicted despite its due work (`EvictionEvents.mayShed`). The topic needs a stored timer that
   * the timer reader has not reached yet, so that the reader will load the topic again.
   */
  mayShed(topic: Topic, mayWrite: boolean): Verdict {
    if (topic.damage !== null || topic.row?.purging === 1) return 'no';
    const { env, timerReader } = this.#engine;
    const now = env.now();
    const isSound = (log: Log): boolean =>
      (log.timerAt ?? NEVER) <= nextTick(Math.max(now, this.#dueAt(log, now, true)) + 1) &&
      log.lane === laneOf(log, topic.settings.ordered);
    if (topic.logs.every(isSound) && !timerReader.hasReached(topic)) return 'yes';
    // Correcting the index entries moves an overdue timer to `nextTick(now)`. That helps only if the timer reader has
    // not passed that time yet.
    return this.#correctIf(mayWrite && !timerReader.hasReached(topic, nextTick(now)), topic);
  }

  #correctIf(isAllowed: boolean, topic: Topic): Verdict {
    if (!isAllowed) return 'no';
    this.correct(topic);
    return 'soon';
  }

  /** Updates the entries of the changed and the requested topics. Call it right before a commit. */
  update(): void {
    const { state, env, timerReader } = this.#engine;
    if (state.changedTopics.size + this.#requested.size === 0) return;
    const topics = [...new Set([...state.changedTopics, ...this.#requested])].filter(isOwnResident);
    const now = env.now();
    this.isUpdating = true;
    state.attempt(() => {
      for (const topic of topics) {
        if (topic.damage === null)
          this.#updateTopic(topic, now, topic.commits++ < KNOBS.exactCommits || this.#requested.has(topic));
      }
    });
    this.isUpdating = false;
    this.#requested.clear();
    for (const topic of topics) timerReader.track(topic);
  }

  #updateTopic(topic: Topic, now: number, isExact: boolean): void {
    const wasActive = topic.logs.some(isListed);
    for (const log of topic.logs) {
      if (log.isNew && log.isActive) this.#engine.state.edit(log).createdAt = now;
      if (isExact) this.#clampTimes(log, now);
      this.#updateLane(log, now, isExact);
      this.#updateTimer(log, now, isExact);
    }
    if (topic.logs.some(isListed) !== wasActive)
      this.#engine.state.editPrefixes(topic).add('topics', wasActive ? -1 : 1);
  }

  /**
   * Replaces future times in a checkpoint with `now`. A clock that was ahead leaves such times behind. If they stayed
   * in the store, each load of the topic would restart its rate limit and its retention period.
   */
  #clampTimes(log: Log, now: number): void {
    const { state } = this.#engine;
    if (log.leasedAt !== null && log.leasedAt > now) state.edit(log).leasedAt = now;
    if (log.settledAt !== null && log.settledAt > now) state.edit(log).settledAt = now;
    if (areMarksAhead(log.trimMarks, now)) state.edit(log).trimMarks = formatMarks(log.marks);
  }

  #updateLane(log: Log, now: number, isExact: boolean): void {
    const { state } = this.#engine;
    const lane = laneOf(log, log.topic.settings.ordered);
    if (!(isExact || this.isMisplaced(log))) return;
    if (lane !== log.lane || lacksListedAt(log))
      Object.assign(state.edit(log), { lane, listedAt: lane === null ? null : now });
    const { root } = log.topic.prefix;
    if (skipsLane(root, lane)) state.editRoot(root).lanes |= 1 << lane!;
  }

  #updateTimer(log: Log, now: number, isExact: boolean): void {
    const { state } = this.#engine;
    const stored = log.timerAt ?? NEVER;
    if (stored <= now && !isExact && log.isActive) return;
    const timerAt = nextTick(Math.max(now, this.#dueAt(log, now, isExact)));
    if (timerAt === stored || (timerAt > stored && !isExact && log.isActive)) return;
    state.edit(log).timerAt = timerAt === NEVER ? null : timerAt;
    const { root } = log.topic.prefix;
    if (timerAt !== NEVER && isBeforePosition({ timerAt, topic: log.topic.name }, root))
      Object.assign(state.editRoot(root), toPosition({ timerAt: now, topic: '' }));
  }

  /**
   * The next time at which a log needs background work, such as expiry or trimming. A log with leases is always due
   * now, so that a new owner of the shard loads it at once and knows all leases.
   * @param includesLimits whether the end of a rate limit or cooldown counts too. An evicted topic needs that timer,
   * because nothing else would load the topic when it can be leased again
   */
  #dueAt(log: Log, now: number, includesLimits: boolean): number {
    const { topic, tier } = log;
    if (!log.isActive) return NEVER;
    if (log.leased > 0 || topic.row?.purging === 1) return now;
    return Math.min(
      waitingDueAt(log),
      log.open?.earliest() ?? NEVER,
      this.#engine.scheduler.retention.trimAt(log),
      includesLimits && tier < TIERS && log.ready > 0 ? this.#limitsEndAt(topic, now) : NEVER,
    );
  }

  #limitsEndAt(topic: Topic, now: number): number {
    const { limitClock } = this.#engine;
    const { nextAt } = topic.allowance(limitClock);
    return nextAt === null ? NEVER : now + Math.ceil(nextAt - limitClock.now());
  }
}

const isListed = ({ lane }: Log): boolean => lane !== null;
const isOwnResident = (topic: Topic): boolean => topic.group !== null && !topic.isHandedOver;
