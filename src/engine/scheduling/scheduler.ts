/**
 * The scheduler decides when a topic is served next: it keeps the ready topics, sets the timers, and wakes waiting
 * calls.
 *
 * Timers and wake-ups are not in the undo log. Instead, the scheduler recomputes them from a topic's state after each
 * decision, rollback and load. A timer that fires too early is harmless: it finds no work, and is set again.
 */

import { type Environment, within } from '../../api/environment.ts';
import { RecentWorkers } from '../../api/recent-workers.ts';
import { DUE_TICK_MS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { DELAYED_TIER, type KeyOf, type TaskRow } from '../../storage/tables.ts';
import type { LimitClock } from '../state/limit-clock.ts';
import type { Topic } from '../state/topic.ts';
import { LeaseWaiters } from './lease-waiters.ts';
import { ReadyTopics } from './ready-topics.ts';
import type { Retention } from './retention.ts';
import { type SystemTimer, TimerQueue } from './timer-queue.ts';

/** The kinds of timers. A topic has at most one timer of each kind. Single tasks have no timers. */
export interface Timers {
  /** An open task reaches its deadline: its lease runs out, its back-off ends, or it expires. */
  readonly tasks: TimerQueue<string>;
  /** Delayed tasks are due. */
  readonly delayed: TimerQueue<string>;
  /** A task that still waits for its first lease may have expired. These timers start the task expirer. */
  readonly waiting: TimerQueue<string>;
  /** The log trimmer has work: it must close a trim mark, or delete tasks whose retention is over. */
  readonly trims: TimerQueue<string>;
  /** The topic's limits permit a lease again. These timers use the monotonic clock. */
  readonly limits: TimerQueue<string>;
  /** The topic's `blockedUntil` is over. Unlike the other limits, it is a wall-clock time. */
  readonly blocks: TimerQueue<string>;
}

/** The progress of the delayed promoter in one topic. */
export interface DelayedRun {
  /** The earliest due time among the tasks that were added since the last page was read. */
  nextAt: number;
  /** The key at which the next page starts. Null: it starts at the checkpoint's `wakeAt`. */
  cursor: KeyOf<'delayed'> | null;
}

/** The events that the engine reports to the queue. A `…Due` listener gets the topics in which that work is due. */
export interface Listeners {
  /** @param task the row as it was during the lease */
  leaseEnded(task: TaskRow): void;
  tasksDue(topics: readonly string[]): void;
  delayedDue(topics: readonly string[]): void;
  waitingDue(topics: readonly string[]): void;
  trimsDue(topics: readonly string[]): void;
  /** These topics were loaded with an unfinished purge. */
  purgesDue(topics: readonly string[]): void;
  /** A task has ended, or has become a dead letter. */
  settled(uid: string): void;
  /**
   * An attempt has failed.
   * @param task the row during the lease
   * @param isLost true: the lease ran out, or an operator ended the attempt. False: a nack
   */
  failed(task: TaskRow, isLost: boolean): void;
  /** The counts or the settings of a topic may have changed. */
  changed(topic: Topic): void;
  /** A topic was quarantined. `Topic.damage` has the reason. */
  damaged(topic: Topic): void;
}

/** The mean time for which leases skip a topic whose rows were unavailable. */
const BACKOFF_MS = 1_000;

/** Rounds a time up to the next tick. Tasks that are due within one tick are handled together. */
export const nextTick = (at: number): number => Math.ceil(at / DUE_TICK_MS) * DUE_TICK_MS;

const isServable = (topic: Topic, tiers: ReadonlySet<number> | null): boolean =>
  topic.hasReady(tiers) && topic.damage === null && !topic.isHandedOver;

interface SchedulerHooks extends Listeners {
  /** A lease call was woken. The hook must schedule a commit, because woken calls are served right before one. */
  woken(): void;
  /** Whether a parked topic whose tasks can be leased now should join the ready topics. */
  admits(topic: Topic): boolean;
  /** A topic is no longer parked. */
  admitted(topic: Topic): void;
  /** A topic has joined the ready topics. */
  joined(topic: Topic): void;
  /** The back-off of these topics is over, and they are not resident. */
  backoffsEnded(topics: readonly string[]): void;
}

export class Scheduler {
  readonly readyTopics: ReadyTopics;
  readonly waiters: LeaseWaiters;
  readonly timers: Timers;
  readonly retention: Retention;
  readonly workers = new RecentWorkers();
  /** The running promotions of delayed tasks, by topic. */
  readonly runs = new Map<string, DelayedRun>();
  /**
   * The topics that lease calls skip for now, because their rows were unavailable. Unlike the entries of `timers`, an
   * entry stays when its topic is evicted.
   */
  readonly #backoffs: TimerQueue<string>;
  readonly #topics: ReadonlyMap<string, Topic>;
  readonly #env: Pick<Environment, 'monotonic' | 'now' | 'random'>;
  readonly #limitClock: LimitClock;
  readonly #on: SchedulerHooks;

  constructor(
    topics: ReadonlyMap<string, Topic>,
    retention: Retention,
    env: Pick<Environment, 'monotonic' | 'now' | 'random' | 'timer'>,
    limitClock: LimitClock,
    on: SchedulerHooks,
  ) {
    this.#topics = topics;
    this.#env = env;
    this.#limitClock = limitClock;
    this.#on = on;
    this.retention = retention;
    this.readyTopics = new ReadyTopics(topics);
    const offerAgain = (topic: Topic): void => {
      if (topic.group !== null && (topic.readyTrees !== 0 || topic.isParked)) this.offer(topic);
    };
    const toldPeer = ({ name }: Topic): void => {
      env.timer(KNOBS.peerOfferMs, () => {
        // Undefined if the topic was evicted meanwhile. `Feeder.onEvicted` has then woken the waiting calls.
        const topic = topics.get(name);
        // The peer may not have leased all tasks, so this offers the topic to two more peers. While tasks remain, the
        // number of woken peers thus doubles every `KNOBS.peerOfferMs`.
        if (topic !== undefined) [topic, topic].forEach(offerAgain);
      });
    };
    // Handles a woken call that must first load rows. The topic is offered to other calls only after that call has
    // decided. Otherwise each waiting call would wake, and hit the same cache miss.
    const undecided = async (topic: Topic, hasLeased: Promise<boolean>): Promise<void> => {
      if (await within(env, KNOBS.wokenCallMs, hasLeased, false)) offerAgain(topic);
      // The woken call was too slow or leased nothing, so this wakes all other waiters at once. Passing the wake-up on
      // one by one could go in circles for ever.
      else if (topic.isServed && this.isLeasable(topic, null)) this.waiters.wakeFor(topic.name);
    };
    this.waiters = new LeaseWaiters({ woken: on.woken, offerAgain, toldPeer, undecided });
    const offerAll = (names: readonly string[]): void => {
      for (const topic of names.flatMap((name) => topics.get(name) ?? [])) this.offer(topic);
    };
    this.timers = {
      tasks: new TimerQueue(env, on.tasksDue),
      delayed: new TimerQueue(env, on.delayedDue),
      waiting: new TimerQueue(env, on.waitingDue),
      trims: new TimerQueue(env, on.trimsDue),
      limits: new TimerQueue({ now: env.monotonic, timer: env.timer }, offerAll),
      blocks: new TimerQueue(env, offerAll),
    };
    this.#backoffs = new TimerQueue({ now: env.monotonic, timer: env.timer }, (names) => {
      offerAll(names);
      on.backoffsEnded(names.filter((name) => !topics.has(name)));
    });
  }

  /** Recomputes the timers and the readiness of a topic whose tasks or settings have changed. */
  update(topic: Topic): void {
    this.setTimers(topic);
    this.offer(topic);
  }

  /**
   * Recomputes a topic's timers and readiness after a load or a rollback. Unlike `update`, it also sets the timer for
   * delayed tasks.
   */
  restore(topic: Topic): void {
    const log = topic.find(DELAYED_TIER);
    if (log?.wakeAt != null && log.delayed > 0 && topic.damage === null) this.addDelayed(topic, log.wakeAt);
    this.update(topic);
  }

  /**
   * Sets the timer for a new delayed task. Also notifies a running delayed promoter, which may have read its page
   * before the task existed.
   */
  addDelayed({ name }: Topic, dueAt: number): void {
    this.timers.delayed.set(name, nextTick(dueAt));
    const run = this.runs.get(name);
    if (run !== undefined) run.nextAt = Math.min(run.nextAt, dueAt);
  }

  /**
   * Adds a topic to the ready topics and wakes waiting calls, if a task can be leased now. Otherwise removes the topic.
   */
  offer(topic: Topic): void {
    this.#on.changed(topic);
    if (!isServable(topic, null)) {
      topic.isParked = false;
      this.readyTopics.delete(topic);
      return;
    }
    const { allowed, nextAt } = topic.allowance(this.#limitClock);
    if (allowed >= 1 && !this.isBackingOff(topic.name)) {
      if (topic.isParked && this.#on.admits(topic)) this.#unpark(topic);
      if (!topic.isParked && this.readyTopics.add(topic)) this.#on.joined(topic);
      // An ordered topic wakes one call, because it serves only one call at a time.
      if (this.waiters.size > 0)
        this.waiters.offer(topic, topic.settings.ordered ? 1 : Math.min(allowed, topic.readyRows));
      return;
    }
    this.readyTopics.suspend(topic);
    if (nextAt !== null) this.timers.limits.set(topic.name, nextAt);
    const { blockedUntil } = topic.settings;
    if (blockedUntil !== null && blockedUntil > this.#env.now()) this.timers.blocks.set(topic.name, blockedUntil);
  }

  /**
   * Whether a topic is *leasable*: a lease call for these tiers could take one of its tasks now.
   * @param tiers null: all tiers
   */
  isLeasable(topic: Topic, tiers: ReadonlySet<number> | null): boolean {
    return isServable(topic, tiers) && topic.allowance(this.#limitClock).allowed >= 1 && !this.isBackingOff(topic.name);
  }

  /**
   * Makes lease calls skip topics for a moment, because the topics' rows are unavailable. Otherwise these topics would
   * stay at the front of the round robin, and make each lease call fail.
   */
  backOff(names: Iterable<string>): void {
    for (const name of names) {
      this.#backoffs.set(name, this.#env.monotonic() + BACKOFF_MS * (0.5 + this.#env.random()));
      const topic = this.#topics.get(name);
      if (topic !== undefined) this.readyTopics.delete(topic);
    }
  }

  isBackingOff(name: string): boolean {
    return this.#backoffs.size > 0 && this.#backoffs.has(name);
  }

  /** Lets a parked topic join the ready topics. */
  admit(topic: Topic): void {
    if (!topic.isParked) return;
    this.#unpark(topic);
    this.offer(topic);
  }

  #unpark(topic: Topic): void {
    topic.isParked = false;
    this.#on.admitted(topic);
  }

  /** Sets a topic's timers `tasks`, `waiting` and `trims`. Clears `tasks` and `waiting` if no task has a deadline. */
  setTimers(topic: Topic): void {
    if (topic.damage !== null) return;
    const { name, logs } = topic;
    let openAt = Number.POSITIVE_INFINITY;
    let waitingAt = Number.POSITIVE_INFINITY;
    for (const { open, wakeAt, expiries, scanCursor, nextId } of logs) {
      if (open !== null) openAt = Math.min(openAt, open.nextAt);
      // Sets the timer for the next expiry of a waiting task. For a long log (one with `expiries`), rounds the time up,
      // because each run of the task expirer costs more there.
      if (wakeAt !== null && scanCursor < nextId)
        waitingAt = Math.min(waitingAt, expiries === null ? wakeAt : nextTick(wakeAt));
    }
    if (openAt === Number.POSITIVE_INFINITY) this.timers.tasks.clear(name);
    else this.timers.tasks.set(name, openAt);
    if (waitingAt === Number.POSITIVE_INFINITY) this.timers.waiting.clear(name);
    else this.timers.waiting.set(name, waitingAt);
    this.timers.trims.set(name, this.retention.nextAt(topic));
  }

  /** Stops serving a topic that was evicted or quarantined. */
  remove(topic: Topic): void {
    this.readyTopics.delete(topic);
    for (const timers of Object.values(this.timers)) timers.clear(topic.name);
    this.runs.delete(topic.name);
  }

  get systemTimers(): Readonly<Record<string, SystemTimer>> {
    return { ...this.timers, backoffs: this.#backoffs };
  }

  stop(): void {
    this.waiters.stop();
    this.#backoffs.stop();
    for (const timers of Object.values(this.timers)) timers.stop();
  }
}
