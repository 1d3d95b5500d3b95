/**
 * When a row changes, this file updates everything that depends on it: the counts and cursors of logs, the ring of topics
 * that have tasks to give, and the timers. It also wakes calls that wait. No other file does this. To undo a change, the
 * engine reports the opposite change.
 */

import { DEAD_TIER, DUE_TICK_MS } from '../core/bounds.ts';
import type { Environment } from '../queue/environment.ts';
import type { Measures } from '../queue/measures.ts';
import { Workers } from '../queue/workers.ts';
import type { Store } from '../storage/store.ts';
import type { DelayedRow, Rows, TaskRow } from '../storage/tables.ts';
import { DELAYED_TIER } from '../storage/tables.ts';
import { AlarmClock } from './alarm.ts';
import type { Counters } from './counters.ts';
import type { Folder } from './folders.ts';
import type { HeldTable } from './held.ts';
import { KeyLeases } from './key-leases.ts';
import { Leases } from './leases.ts';
import { Ring } from './ring.ts';
import { type Follower, type State, taskIn } from './state.ts';
import { isOpen, isSettled, isUntouched, type Log, type Topic, taskBytes } from './topics.ts';
import { Trimming } from './trimming.ts';
import { Waiters } from './waiters.ts';

/** A lease really ends so much later, for workers whose ack is a little late. */
export const GRACE_MS = 100;
/** The delay before a refused change is tried again. Without it, a full disk would keep the server busy. */
const AGAIN_MS = 500;

/** Something that falls due without a call. */
export interface Alarms {
  /** The lease of a task runs out, its retry is due, or it expires. */
  readonly tasks: AlarmClock<DueTasks>;
  /** Delayed tasks of a topic are due. */
  readonly delayed: AlarmClock<string>;
  /** Some task of the topic that was never handed out expires, and it is not known which. */
  readonly waiting: AlarmClock<string>;
  /** Settled tasks of a topic can be deleted. */
  readonly trims: AlarmClock<string>;
  /** A topic's limits let tasks through again. */
  readonly gates: AlarmClock<string>;
}

/** Delayed tasks of a topic are being moved to its logs. */
export interface DelayedRun {
  /** No task that came in since the last read is due before. */
  nextAt: number;
  isCalledAgain: boolean;
}

/** Tasks of one log for which the same time was set, one after the other. */
export interface DueTasks {
  readonly log: Log;
  readonly ids: number[];
}

interface Counted {
  readonly counters: Counters;
  readonly measures: Measures;
}

/** Events that the queue acts on. */
export interface Listeners {
  /** There are lease calls to serve. */
  woken(): void;
  tasksDue(tasks: readonly DueTasks[]): void;
  delayedDue(topics: readonly string[]): void;
  waitingDue(topics: readonly string[]): void;
  trimsDue(topics: readonly string[]): void;
  gatesDue(topics: readonly string[]): void;
  /** The task of this uid is settled, or dead. */
  settled(uid: string): void;
  /** An attempt has failed. @param task as it was then @param isLost its lease ran out; else the worker has reported it */
  failed(task: TaskRow, isLost: boolean): void;
  /** Counts or settings of a topic may have changed. */
  changed(topic: Topic): void;
}

export class Following implements Follower {
  readonly ring = new Ring();
  readonly waiters: Waiters;
  readonly alarms: Alarms;
  readonly trimming: Trimming;
  readonly workers = new Workers();
  readonly keyLeases = new KeyLeases();
  readonly leases = new Leases();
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
  /** The tasks for which an alarm was set last: the others of a lease join them. */
  #armed: DueTasks | null = null;
  /** Alarms that the present decision has set. */
  #newAlarms: DueTasks[] = [];

  constructor(
    env: Pick<Environment, 'monotonic' | 'now' | 'timer'>,
    store: Pick<Store, 'segmentSize' | 'trimRows'>,
    counted: Counted,
    on: Listeners,
  ) {
    this.#counted = counted;
    this.#env = env;
    this.#on = on;
    this.waiters = new Waiters(on.woken);
    this.alarms = {
      tasks: new AlarmClock(env, on.tasksDue),
      delayed: new AlarmClock(env, on.delayedDue),
      waiting: new AlarmClock(env, on.waitingDue),
      trims: new AlarmClock(env, on.trimsDue),
      gates: new AlarmClock({ now: env.monotonic, timer: env.timer }, on.gatesDue),
    };
    this.trimming = new Trimming(store.segmentSize, store.trimRows, this.alarms.trims);
  }

  follow(
    state: State,
    table: HeldTable,
    before: Rows[HeldTable] | null,
    after: Rows[HeldTable] | null,
    isTakenBack: boolean,
  ): void {
    if (table === 'task') {
      this.#task(state, before as TaskRow | null, after as TaskRow | null, isTakenBack);
      if (isTakenBack) tally(this.#counted, after as TaskRow | null, before as TaskRow | null, -1);
      else tally(this.#counted, before as TaskRow | null, after as TaskRow | null, 1);
    } else if (table === 'delayed') this.#delayed(state, before as DelayedRow | null, after as DelayedRow | null);
    else if (table === 'topic') {
      const row = after as Rows['topic'] | null;
      const topic = state.topic((row ?? (before as Rows['topic'])).topic);
      topic.row = row;
      // A shorter retention counts from now on.
      this.trimming.arm(topic);
      this.#touch(topic);
    } else if (table === 'prefix') {
      const row = after as Rows['prefix'] | null;
      state.folders.configure((row ?? (before as Rows['prefix'])).prefix, row);
    }
  }

  #touch(topic: Topic): void {
    if (this.#touched.at(-1) !== topic) this.#touched.push(topic);
  }

  /** A decision is over: only now it is clear what the topics that it touched have to give. */
  decided(state: State): void {
    for (const topic of this.#touched) {
      this.offer(topic);
      state.weighTopic(topic);
    }
    this.#touched = [];
    this.#newAlarms = [];
    if (this.#failures.length === 0) return;
    for (const { task, isLost } of this.#failures.splice(0)) this.#on.failed(task, isLost);
  }

  restored(log: Log, trimmed: number): void {
    const now = this.#env.now();
    this.trimming.restored(log, trimmed, now, now + AGAIN_MS);
    // It is not at rest any more.
    this.#touch(log.topic);
  }

  /** Nothing has changed, so no call is woken and no alarm rings. Otherwise work that lacks rows would start itself again. */
  givenUp(): void {
    for (const alarm of this.#newAlarms.splice(0)) this.alarms.tasks.clear(alarm);
    this.#touched = [];
    this.#failures.length = 0;
  }

  /** Looks at a topic again: it may have tasks to give, or none any more. */
  offer(topic: Topic): void {
    this.#on.changed(topic);
    if (!topic.hasReady(null)) {
      this.ring.delete(topic);
      return;
    }
    const { allowed, nextAt } = topic.gate(this.#env);
    if (allowed >= 1) {
      this.ring.add(topic);
      if (this.waiters.size > 0) this.waiters.offer(topic, Math.min(allowed, topic.counts().ready));
      return;
    }
    this.ring.delete(topic);
    if (nextAt !== null) this.alarms.gates.set(topic.name, nextAt);
  }

  /** A topic was loaded, with its tasks that were handed out and are not settled. */
  begin(topic: Topic, open: readonly TaskRow[]): void {
    for (const row of open) {
      const log = topic.log(row.tier);
      log.open ??= new Set();
      log.open.add(row.id);
      this.keyLeases.count(row, 1);
      this.leases.follow(log, null, row);
      if (row.status === 'ready' && row.dueAt === null) log.giveAgain(row);
      this.arm(log, row);
    }
    const counts = topic.counts();
    for (const where of ['ready', 'delayed', 'leased', 'dead'] as const) sum(topic, where, counts[where]);
    for (const log of topic.logs) {
      if (log.completion > log.trimmed) this.trimming.mark(log, this.#env.now());
      // The alarm of a log without tasks would load its topic again after each eviction.
      if (log.wakeAt === null || log.ready + log.delayed === 0) continue;
      if (log.tier === DELAYED_TIER) this.alarms.delayed.set(topic.name, nextTick(log.wakeAt));
      else this.alarms.waiting.set(topic.name, log.wakeAt);
    }
    this.offer(topic);
  }

  /** Another server decides about the topic from now on. */
  end(topic: Topic): void {
    this.leases.end(topic);
    this.ring.delete(topic);
    const counts = topic.counts();
    if (counts.leased > 0) this.keyLeases.forget(topic.name);
    for (const where of ['ready', 'delayed', 'leased', 'dead'] as const) sum(topic, where, -counts[where]);
  }

  stop(): void {
    this.waiters.stop();
    for (const alarms of Object.values(this.alarms)) alarms.stop();
  }

  #task(state: State, before: TaskRow | null, after: TaskRow | null, isTakenBack: boolean): void {
    const row = (after ?? before)!;
    const topic = state.topic(row.topic);
    const log = topic.log(row.tier);
    state.touch(log);
    if (before !== null) this.keyLeases.count(before, -1);
    if (after !== null) this.keyLeases.count(after, 1);
    if (before !== null) count(state, log, before, -1);
    if (after !== null) {
      count(state, log, after, 1);
      const armed = this.#armed;
      this.arm(log, after, isTakenBack ? this.#env.now() + AGAIN_MS : 0);
      if (this.#armed !== armed) this.#newAlarms.push(this.#armed!);
      // Only of tasks that were never handed out: the others are all read at a start.
      const at = isUntouched(after) ? dueTime(after) : null;
      if (at !== null && (log.wakeAt === null || at < log.wakeAt)) log.wakeAt = at;
    }
    if (log.ready === 0) log.readySince = null;
    else if (log.readySince === null) log.readySince = row.changedAt;
    // The tasks behind this one have arrived later.
    else if (before !== null && isUntouched(before)) log.readySince = Math.max(log.readySince, before.changedAt);
    // A change that is taken back has older times. Limits would count from those after a restart (Q9).
    if (!isTakenBack && before?.status !== after?.status) {
      if (after?.status === 'leased') log.leasedAt = after.leasedAt;
      else if (before?.status === 'leased') log.settledAt = row.changedAt;
    }
    moveCursors(log, before, after);
    this.leases.follow(log, before, after);
    this.trimming.mark(log, row.changedAt);
    this.#touch(topic);
    const isOver = after !== null && after.status !== 'moved' && (isSettled(after) || log.tier === DEAD_TIER);
    if (isOver) this.#on.settled(row.uid);
    if (!isTakenBack && before?.status === 'leased' && after !== null && hasFailed(before, after))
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
      this.alarms.delayed.set(topic.name, nextTick(after.dueAt));
      const run = this.runs.get(topic.name);
      if (run !== undefined) run.nextAt = Math.min(run.nextAt, after.dueAt);
    }
    this.#touch(topic);
  }

  /** Sets a timer for the next thing that happens to the task by itself, but not before `earliest`. */
  arm(log: Log, row: TaskRow, earliest = 0): void {
    const due = dueTime(row);
    if (due === null) return;
    const at = Math.max(due, earliest);
    if (this.#armed?.log === log && this.alarms.tasks.timeOf(this.#armed) === at) {
      this.#armed.ids.push(row.id);
      return;
    }
    this.#armed = { log, ids: [row.id] };
    this.alarms.tasks.set(this.#armed, at);
  }
}

function count(state: State, log: Log, row: TaskRow, by: 1 | -1): void {
  if (row.status === 'done') {
    for (let { folder } = log.topic; folder.around !== null; folder = folder.around) {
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
  for (let folder: Folder | null = topic.folder; folder !== null; folder = folder.around) {
    if (where === 'dead') folder.dead += by;
    else add(folder, where, by);
  }
}

/** With `counts[where]`, V8 would look up the name at each call. */
function add(counts: Log | Folder, where: 'ready' | 'delayed' | 'leased', by: number): void {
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
  const wasOpen = before !== null && isOpen(before);
  const isNowOpen = after !== null && isOpen(after);
  if (isNowOpen && !wasOpen) {
    log.open ??= new Set();
    log.open.add(id);
  } else if (wasOpen && !isNowOpen && log.open!.delete(id) && log.open!.size === 0) log.open = null;
  if (isNowOpen && after!.status === 'ready' && after!.dueAt === null) log.giveAgain(after!);
  // A task that is as it was before it was handed out: the change was taken back.
  if (after === null || isUntouched(after)) log.scan = Math.min(log.scan, id);
  if (after === null || !isSettled(after)) log.completion = Math.min(log.completion, id);
  passOver(log);
}

/** Moves the cursors behind tasks that were handed out, or are settled, as far as memory knows. */
export function passOver(log: Log): void {
  if (log.ready === 0) log.scan = log.nextId;
  while (log.scan < log.nextId) {
    const row = taskIn(log, log.scan);
    if (row === undefined || (row !== null && isUntouched(row))) break;
    log.scan++;
  }
  while (log.completion < log.scan && !log.open?.has(log.completion)) log.completion++;
}
