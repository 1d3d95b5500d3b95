/**
 * When a row changes, this file updates everything that depends on it: the counts and cursors of logs, the ring of topics
 * that have tasks to give, and the timers. It also wakes calls that wait. No other file does this. To undo a change, the
 * engine reports the opposite change.
 */

import type { Environment } from '../../api/environment.ts';
import type { Measures } from '../../api/measures.ts';
import { Workers } from '../../api/workers.ts';
import { DEAD_TIER, DUE_TICK_MS } from '../../core/bounds.ts';
import type { Store } from '../../storage/store.ts';
import type { DelayedRow, KeyOf, Rows, TaskRow } from '../../storage/tables.ts';
import { DELAYED_TIER } from '../../storage/tables.ts';
import type { Counters } from '../counters.ts';
import type { CachedTable } from '../state/cached-row.ts';
import { OpenTasks } from '../state/open-tasks.ts';
import type { Prefix } from '../state/prefixes.ts';
import { type State, type StateObserver, taskIn } from '../state/state.ts';
import { isOpen, isSettled, isUntouched, type Log, type Topic, taskBytes } from '../state/topic.ts';
import { STEP } from '../state/transitions.ts';
import { LeaseIndex } from './lease-index.ts';
import { LeaseWaiters } from './lease-waiters.ts';
import { LeasesByKey } from './leases-by-key.ts';
import { ReadyTopics } from './ready-topics.ts';
import { Retention } from './retention.ts';
import { TimerQueue } from './timer-queue.ts';

/** A lease really ends so much later, for workers whose ack is a little late. */
export const GRACE_MS = 100;

/** Something that falls due without a call. Each clock has at most one alarm for a topic, and none for a task. */
export interface Timers {
  /** An open task of a topic needs attention: its lease runs out, its retry is due, or it expires. */
  readonly tasks: TimerQueue<string>;
  /** Delayed tasks of a topic are due. */
  readonly delayed: TimerQueue<string>;
  /** Some task of the topic that was never handed out expires, and it is not known which. */
  readonly waiting: TimerQueue<string>;
  /** Settled tasks of a topic can be deleted. */
  readonly trims: TimerQueue<string>;
  /** A topic's limits let tasks through again. */
  readonly gates: TimerQueue<string>;
  /** A topic's `blockedUntil` is over. Unlike the other limits, that is a time of day. */
  readonly blocks: TimerQueue<string>;
}

/** Delayed tasks of a topic are being moved to its logs. */
export interface DelayedRun {
  /** No task that came in since the last read is due before. */
  nextAt: number;
  /** Where the next page begins. Null: at `wakeAt`. */
  cursor: KeyOf<'delayed'> | null;
}

interface Counted {
  readonly counters: Counters;
  readonly measures: Measures;
}

/** Events that the queue acts on. */
export interface Listeners {
  /** There are lease calls to serve. */
  woken(): void;
  tasksDue(topics: readonly string[]): void;
  delayedDue(topics: readonly string[]): void;
  waitingDue(topics: readonly string[]): void;
  trimsDue(topics: readonly string[]): void;
  /** The task of this uid is settled, or dead. */
  settled(uid: string): void;
  /** An attempt has failed. @param task as it was then @param isLost its lease ran out; else the worker has reported it */
  failed(task: TaskRow, isLost: boolean): void;
  /** Counts or settings of a topic may have changed. */
  changed(topic: Topic): void;
}

export class Scheduler implements StateObserver {
  readonly readyTopics: ReadyTopics;
  readonly waiters: LeaseWaiters;
  readonly timers: Timers;
  readonly retention: Retention;
  readonly workers = new Workers();
  readonly leasesByKey = new LeasesByKey();
  readonly leases = new LeaseIndex();
  /** By topic. */
  readonly runs = new Map<string, DelayedRun>();
  /** How often a lease has taken tasks from a log. */
  servedCount = 0;
  readonly #env: Pick<Environment, 'monotonic' | 'now'>;
  readonly #counted: Counted;
  readonly #on: Listeners;
  /** Attempts that the present decision has ended. */
  readonly #failures: { readonly task: TaskRow; readonly isLost: boolean }[] = [];
  /** Topics that the present decision has changed. A topic may occur several times. */
  #touched: Topic[] = [];
  /** Logs whose cursors the present decision may have moved. A log may occur several times. */
  #moved: Log[] = [];

  constructor(
    topics: ReadonlyMap<string, Topic>,
    env: Pick<Environment, 'monotonic' | 'now' | 'timer'>,
    store: Pick<Store, 'segmentSize' | 'trimRows'>,
    counted: Counted,
    on: Listeners,
  ) {
    this.#counted = counted;
    this.#env = env;
    this.#on = on;
    this.readyTopics = new ReadyTopics(topics);
    const offerAgain = (topic: Topic): void => {
      if (topic.ringTiers !== 0) this.offer(topic);
    };
    this.waiters = new LeaseWaiters({ woken: on.woken, offerAgain });
    const offerAll = (names: readonly string[]): void => {
      for (const topic of names.flatMap((name) => topics.get(name) ?? [])) this.offer(topic);
    };
    this.timers = {
      tasks: new TimerQueue(env, on.tasksDue),
      delayed: new TimerQueue(env, on.delayedDue),
      waiting: new TimerQueue(env, on.waitingDue),
      trims: new TimerQueue(env, on.trimsDue),
      gates: new TimerQueue({ now: env.monotonic, timer: env.timer }, offerAll),
      blocks: new TimerQueue(env, offerAll),
    };
    this.retention = new Retention(store.segmentSize, store.trimRows, this.timers.trims);
  }

  onRowChanged(
    state: State,
    table: CachedTable,
    before: Rows[CachedTable] | null,
    after: Rows[CachedTable] | null,
    isRollback: boolean,
  ): void {
    if (table === 'task') {
      this.#task(state, before as TaskRow | null, after as TaskRow | null, isRollback);
      if (isRollback) tally(this.#counted, after as TaskRow | null, before as TaskRow | null, -1);
      else tally(this.#counted, before as TaskRow | null, after as TaskRow | null, 1);
    } else if (table === 'delayed') this.#delayed(state, before as DelayedRow | null, after as DelayedRow | null);
    else if (table === 'topic') {
      const row = after as Rows['topic'] | null;
      const topic = state.topic((row ?? (before as Rows['topic'])).topic);
      topic.row = row;
      // A shorter retention counts from now on.
      this.retention.arm(topic);
      this.#touch(topic);
    } else if (table === 'prefix') {
      const row = after as Rows['prefix'] | null;
      state.prefixes.configure((row ?? (before as Rows['prefix'])).prefix, row);
    }
  }

  #touch(topic: Topic): void {
    if (this.#touched.at(-1) !== topic) this.#touched.push(topic);
  }

  /** A decision is over: only now it is clear what the topics that it touched have to give. */
  onDecided(state: State): void {
    this.#markMoved();
    for (const topic of this.#touched) {
      this.setTimers(topic);
      this.offer(topic);
      state.updateTopicSize(topic);
    }
    this.#touched = [];
    if (this.#failures.length === 0) return;
    for (const { task, isLost } of this.#failures.splice(0)) this.#on.failed(task, isLost);
  }

  #markMoved(): void {
    if (this.#moved.length === 0) return;
    const now = this.#env.now();
    for (const log of this.#moved) this.retention.mark(log, now);
    this.#moved = [];
  }

  onRestored(log: Log): void {
    // All logs that have moved are restored, and their rows have their marks.
    this.#moved = [];
    this.retention.restore(log, this.#env.now());
    if (log.tier === DELAYED_TIER) this.#armDelayed(log);
    // It is not at rest any more.
    this.#touch(log.topic);
  }

  /** Nothing has changed, so no call is woken and no alarm rings. Otherwise work that lacks rows would start itself again. */
  onAbort(): void {
    // The cursors may still have passed settled tasks.
    this.#markMoved();
    this.#touched = [];
    this.#failures.length = 0;
  }

  /** Looks at a topic again: it may have tasks to give, or none any more. */
  offer(topic: Topic): void {
    this.#on.changed(topic);
    if (!topic.hasReady(null)) {
      this.readyTopics.delete(topic);
      return;
    }
    const { allowed, nextAt } = topic.allowance(this.#env);
    if (allowed >= 1) {
      this.readyTopics.add(topic);
      if (this.waiters.size > 0) this.waiters.offer(topic, Math.min(allowed, topic.counts().ready));
      return;
    }
    this.readyTopics.delete(topic);
    if (nextAt !== null) this.timers.gates.set(topic.name, nextAt);
    const { blockedUntil } = topic.settings;
    if (blockedUntil !== null && blockedUntil > this.#env.now()) this.timers.blocks.set(topic.name, blockedUntil);
  }

  /** Sets the alarms for the open and the waiting tasks of a topic, or clears them if there are none. */
  setTimers({ name, logs }: Topic): void {
    let openAt = Number.POSITIVE_INFINITY;
    let waitingAt = Number.POSITIVE_INFINITY;
    for (const { open, wakeAt, expiries, scanCursor, nextId } of logs) {
      if (open !== null) openAt = Math.min(openAt, open.nextAt);
      // Each run looks at all blocks of a long log, so its tasks expire in ticks.
      if (wakeAt !== null && scanCursor < nextId)
        waitingAt = Math.min(waitingAt, expiries === null ? wakeAt : nextTick(wakeAt));
    }
    if (openAt === Number.POSITIVE_INFINITY) this.timers.tasks.clear(name);
    else this.timers.tasks.set(name, openAt);
    if (waitingAt === Number.POSITIVE_INFINITY) this.timers.waiting.clear(name);
    else this.timers.waiting.set(name, waitingAt);
  }

  #armDelayed({ topic, wakeAt, delayed }: Log): void {
    if (wakeAt !== null && delayed > 0) this.timers.delayed.set(topic.name, nextTick(wakeAt));
  }

  /** Moves the cursors of a log past settled tasks that were just loaded. @returns how many tasks the scan cursor has passed */
  passSettled(state: State, log: Log): number {
    const { scanCursor } = log;
    const row = scanCursor < log.nextId ? taskIn(log, scanCursor) : undefined;
    if (row === undefined || (row !== null && isUntouched(row))) return 0;
    state.touch(log);
    passOver(log);
    this.#moved.push(log);
    return log.scanCursor - scanCursor;
  }

  /** A topic was loaded, with its tasks that were handed out and are not settled. */
  begin(topic: Topic, open: readonly TaskRow[]): void {
    for (const row of open) {
      const log = topic.log(row.tier);
      trackOpen(log, null, row);
      this.leasesByKey.count(row, 1);
      this.leases.follow(log, null, row);
    }
    const counts = topic.counts();
    for (const where of ['ready', 'delayed', 'leased', 'dead'] as const) sum(topic, where, counts[where]);
    for (const log of topic.logs) {
      if (log.trimMarks !== null || log.completionCursor > log.trimmed) this.retention.restore(log, this.#env.now());
      if (log.tier === DELAYED_TIER) this.#armDelayed(log);
    }
    this.setTimers(topic);
    this.offer(topic);
  }

  onEvicted({ name }: Topic): void {
    for (const timers of Object.values(this.timers)) timers.clear(name);
    this.runs.delete(name);
  }

  /** Another server decides about the topic from now on. */
  end(topic: Topic): void {
    this.leases.end(topic);
    this.readyTopics.delete(topic);
    const counts = topic.counts();
    if (counts.leased > 0) this.leasesByKey.forget(topic.name);
    for (const where of ['ready', 'delayed', 'leased', 'dead'] as const) sum(topic, where, -counts[where]);
  }

  stop(): void {
    this.waiters.stop();
    for (const timers of Object.values(this.timers)) timers.stop();
  }

  #task(state: State, before: TaskRow | null, after: TaskRow | null, isRollback: boolean): void {
    const row = (after ?? before)!;
    const topic = state.topic(row.topic);
    const log = topic.log(row.tier);
    state.touch(log);
    if (before !== null) this.leasesByKey.count(before, -1);
    if (after !== null) this.leasesByKey.count(after, 1);
    if (before !== null) count(state, log, before, -1);
    if (after !== null) {
      count(state, log, after, 1);
      if (isUntouched(after)) noteExpiry(log, after);
    }
    if (log.ready === 0) log.readySince = null;
    else if (log.readySince === null) log.readySince = row.changedAt;
    // The tasks behind this one have arrived later.
    else if (before !== null && isUntouched(before)) log.readySince = Math.max(log.readySince, before.changedAt);
    // A change that is taken back has older times. Limits would count from those after a restart (Q9).
    if (!isRollback && before?.status !== after?.status) {
      if (after?.status === 'leased') log.leasedAt = after.leasedAt;
      else if (before?.status === 'leased') log.settledAt = row.changedAt;
    }
    trackOpen(log, before, after);
    moveCursors(log, before, after);
    this.leases.follow(log, before, after);
    if (this.#moved.at(-1) !== log) this.#moved.push(log);
    this.#touch(topic);
    const isOver = after !== null && after.status !== 'moved' && (isSettled(after) || log.tier === DEAD_TIER);
    if (isOver) this.#on.settled(row.uid);
    if (!isRollback && before?.status === 'leased' && after !== null && hasFailed(before, after))
      this.#failures.push({ task: before, isLost: after.leaseId === null });
  }

  #delayed(state: State, before: DelayedRow | null, after: DelayedRow | null): void {
    const row = (after ?? before)!;
    const topic = state.topic(row.topic);
    const log = topic.log(DELAYED_TIER);
    state.touch(log);
    const more = Number(after !== null) - Number(before !== null);
    log.delayed += more;
    sum(topic, 'delayed', more);
    log.bytes += (after === null ? 0 : taskBytes(after)) - (before === null ? 0 : taskBytes(before));
    if (after !== null) {
      log.wakeAt = Math.min(log.wakeAt ?? Number.POSITIVE_INFINITY, after.dueAt);
      this.timers.delayed.set(topic.name, nextTick(after.dueAt));
      const run = this.runs.get(topic.name);
      if (run !== undefined) run.nextAt = Math.min(run.nextAt, after.dueAt);
    }
    this.#touch(topic);
  }
}

/** Keeps the ids of open tasks, their deadlines, and the line of retries. */
function trackOpen(log: Log, before: TaskRow | null, after: TaskRow | null): void {
  if (after !== null && isOpen(after)) {
    log.open ??= new OpenTasks();
    log.open.set(after.id, dueTime(after) ?? Number.POSITIVE_INFINITY);
    // In an ordered topic, the first task goes first.
    if (isRetry(after) && !isRetry(before))
      log.open.addRetry(after.id, log.topic.settings.ordered ? 0 : after.changedAt);
  } else if (before !== null && isOpen(before)) {
    log.open!.delete(before.id);
    if (log.open!.size === 0) log.open = null;
  }
}

/** Whether the task has come back, and can be handed out again now. */
export const isRetry = (row: TaskRow | null): row is TaskRow =>
  row?.status === 'ready' && row.leasedAt !== null && row.dueAt === null;

/** The waiting tasks of a log expire in blocks of ids. Each block is one step of `waitingDue`. */
export const blockOf = (id: number): number => Math.floor(id / STEP);

function noteExpiry(log: Log, row: TaskRow): void {
  const at = dueTime(row);
  if (at === null) return;
  if (log.wakeAt === null || at < log.wakeAt) log.wakeAt = at;
  if (log.expiries !== null && at < log.expiries.timeOf(blockOf(row.id))) log.expiries.set(blockOf(row.id), at);
}

function count(state: State, log: Log, row: TaskRow, by: 1 | -1): void {
  if (row.status === 'done') {
    for (let { prefix: folder } = log.topic; folder.parent !== null; folder = folder.parent) {
      folder.countDone(by);
      state.touch(folder);
    }
  }
  if (isSettled(row)) return;
  const where = row.status === 'leased' ? 'leased' : row.dueAt === null ? 'ready' : 'delayed';
  add(log, where, by);
  sum(log.topic, log.tier === DEAD_TIER ? 'dead' : where, by);
  if (where !== 'leased') log.bytes += by * taskBytes(row);
}

/** Adds to the sums of all folders around a topic. */
function sum(topic: Topic, where: 'ready' | 'delayed' | 'leased' | 'dead', by: number): void {
  for (let folder: Prefix | null = topic.prefix; folder !== null; folder = folder.parent) {
    if (where === 'dead') folder.dead += by;
    else add(folder, where, by);
  }
}

/** With `counts[where]`, V8 would look up the name at each call. */
function add(counts: Log | Prefix, where: 'ready' | 'delayed' | 'leased', by: number): void {
  if (where === 'ready') counts.ready += by;
  else if (where === 'leased') counts.leased += by;
  else counts.delayed += by;
}

export const nextTick = (at: number): number => Math.ceil(at / DUE_TICK_MS) * DUE_TICK_MS;

/** When the task needs attention without a call: its lease ends, it is due, or it expires. Null: never. */
export function dueTime(row: TaskRow): number | null {
  if (row.status === 'leased') return row.leaseUntil! + GRACE_MS;
  if (row.status !== 'ready') return null;
  if (row.tier === DEAD_TIER) return row.keepUntil;
  return row.dueAt === null || (row.expiresAt !== null && row.expiresAt < row.dueAt) ? row.expiresAt : row.dueAt;
}

/** Counts what has happened to a task. */
function tally({ counters, measures }: Counted, before: TaskRow | null, after: TaskRow | null, by: 1 | -1): void {
  if (before === null || after === null) {
    if (after?.tier === DEAD_TIER) counters.deadLettered += by;
  } else if (before.status === 'ready' && after.status === 'leased') {
    counters.delivered += by;
    measures.wait.observe(Math.max(0, after.changedAt - before.changedAt) / 1000, by);
    if (after.attempt > 1) counters.redelivered += by;
  } else if (after.status === 'done') {
    counters.succeeded += by;
    measures.ageAtSuccess.observe(Math.max(0, after.changedAt - after.enqueuedAt) / 1000, by);
  } else if (after.status === 'expired') counters.expired += by;
  else if (before.status === 'leased' && hasFailed(before, after)) counters.failed += by;
}

/** Whether the attempt of a leased task has failed. A release takes the attempt back. */
const hasFailed = ({ attempt }: TaskRow, after: TaskRow): boolean =>
  (after.status === 'ready' || after.status === 'moved') && after.attempt === attempt;

function moveCursors(log: Log, before: TaskRow | null, after: TaskRow | null): void {
  const { id } = (after ?? before)!;
  if (before === null) log.nextId = id + 1;
  else if (after === null) log.nextId = Math.min(log.nextId, id);
  // A task that is as it was before it was handed out: the change was taken back.
  if (after === null || isUntouched(after)) log.scanCursor = Math.min(log.scanCursor, id);
  if (after === null || !isSettled(after)) log.completionCursor = Math.min(log.completionCursor, id);
  passOver(log);
}

/** Moves the cursors behind tasks that were handed out, or are settled, as far as memory knows. */
function passOver(log: Log): void {
  if (log.ready === 0) log.scanCursor = log.nextId;
  while (log.scanCursor < log.nextId) {
    const row = taskIn(log, log.scanCursor);
    if (row === undefined || (row !== null && isUntouched(row))) break;
    log.scanCursor++;
  }
  while (log.completionCursor < log.scanCursor && !log.open?.has(log.completionCursor)) log.completionCursor++;
  if (log.scanCursor < log.nextId) return;
  log.wakeAt = null;
  log.expiries = null;
}
