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
import type { HeldTable } from '../state/cached-row.ts';
import { OpenTasks } from '../state/open-tasks.ts';
import type { Folder } from '../state/prefixes.ts';
import { type Follower, type State, taskIn } from '../state/state.ts';
import { isOpen, isSettled, isUntouched, type Log, type Topic, taskBytes } from '../state/topic.ts';
import { STEP } from '../state/transitions.ts';
import { Leases } from './lease-index.ts';
import { Waiters } from './lease-waiters.ts';
import { KeyLeases } from './leases-by-key.ts';
import { Ring } from './ready-topics.ts';
import { Trimming } from './retention.ts';
import { AlarmClock } from './timer-queue.ts';

/** A lease really ends so much later, for workers whose ack is a little late. */
export const GRACE_MS = 100;

/** Something that falls due without a call. Each clock has at most one alarm for a topic, and none for a task. */
export interface Alarms {
  /** An open task of a topic needs attention: its lease runs out, its retry is due, or it expires. */
  readonly tasks: AlarmClock<string>;
  /** Delayed tasks of a topic are due. */
  readonly delayed: AlarmClock<string>;
  /** Some task of the topic that was never handed out expires, and it is not known which. */
  readonly waiting: AlarmClock<string>;
  /** Settled tasks of a topic can be deleted. */
  readonly trims: AlarmClock<string>;
  /** A topic's limits let tasks through again. */
  readonly gates: AlarmClock<string>;
  /** A topic's `blockedUntil` is over. Unlike the other limits, that is a time of day. */
  readonly blocks: AlarmClock<string>;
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

export class Following implements Follower {
  readonly ring: Ring;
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
    this.ring = new Ring(topics);
    const offerAgain = (topic: Topic): void => {
      if (topic.ringTiers !== 0) this.offer(topic);
    };
    this.waiters = new Waiters({ woken: on.woken, offerAgain });
    const offerAll = (names: readonly string[]): void => {
      for (const topic of names.flatMap((name) => topics.get(name) ?? [])) this.offer(topic);
    };
    this.alarms = {
      tasks: new AlarmClock(env, on.tasksDue),
      delayed: new AlarmClock(env, on.delayedDue),
      waiting: new AlarmClock(env, on.waitingDue),
      trims: new AlarmClock(env, on.trimsDue),
      gates: new AlarmClock({ now: env.monotonic, timer: env.timer }, offerAll),
      blocks: new AlarmClock(env, offerAll),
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
    this.#markMoved();
    for (const topic of this.#touched) {
      this.arm(topic);
      this.offer(topic);
      state.weighTopic(topic);
    }
    this.#touched = [];
    if (this.#failures.length === 0) return;
    for (const { task, isLost } of this.#failures.splice(0)) this.#on.failed(task, isLost);
  }

  #markMoved(): void {
    if (this.#moved.length === 0) return;
    const now = this.#env.now();
    for (const log of this.#moved) this.trimming.mark(log, now);
    this.#moved = [];
  }

  restored(log: Log): void {
    // All logs that have moved are restored, and their rows have their marks.
    this.#moved = [];
    this.trimming.restore(log, this.#env.now());
    if (log.tier === DELAYED_TIER) this.#armDelayed(log);
    // It is not at rest any more.
    this.#touch(log.topic);
  }

  /** Nothing has changed, so no call is woken and no alarm rings. Otherwise work that lacks rows would start itself again. */
  givenUp(): void {
    // The cursors may still have passed settled tasks.
    this.#markMoved();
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
    const { blockedUntil } = topic.settings;
    if (blockedUntil !== null && blockedUntil > this.#env.now()) this.alarms.blocks.set(topic.name, blockedUntil);
  }

  /** Sets the alarms for the open and the waiting tasks of a topic, or clears them if there are none. */
  arm({ name, logs }: Topic): void {
    let openAt = Number.POSITIVE_INFINITY;
    let waitingAt = Number.POSITIVE_INFINITY;
    for (const { open, wakeAt, expiries, scan, nextId } of logs) {
      if (open !== null) openAt = Math.min(openAt, open.nextAt);
      // Each run looks at all blocks of a long log, so its tasks expire in ticks.
      if (wakeAt !== null && scan < nextId)
        waitingAt = Math.min(waitingAt, expiries === null ? wakeAt : nextTick(wakeAt));
    }
    if (openAt === Number.POSITIVE_INFINITY) this.alarms.tasks.clear(name);
    else this.alarms.tasks.set(name, openAt);
    if (waitingAt === Number.POSITIVE_INFINITY) this.alarms.waiting.clear(name);
    else this.alarms.waiting.set(name, waitingAt);
  }

  #armDelayed({ topic, wakeAt, delayed }: Log): void {
    if (wakeAt !== null && delayed > 0) this.alarms.delayed.set(topic.name, nextTick(wakeAt));
  }

  /** Moves the cursors of a log past settled tasks that were just loaded. @returns how many tasks the scan cursor has passed */
  passSettled(state: State, log: Log): number {
    const { scan } = log;
    const row = scan < log.nextId ? taskIn(log, scan) : undefined;
    if (row === undefined || (row !== null && isUntouched(row))) return 0;
    state.touch(log);
    passOver(log);
    this.#moved.push(log);
    return log.scan - scan;
  }

  /** A topic was loaded, with its tasks that were handed out and are not settled. */
  begin(topic: Topic, open: readonly TaskRow[]): void {
    for (const row of open) {
      const log = topic.log(row.tier);
      trackOpen(log, null, row);
      this.keyLeases.count(row, 1);
      this.leases.follow(log, null, row);
    }
    const counts = topic.counts();
    for (const where of ['ready', 'delayed', 'leased', 'dead'] as const) sum(topic, where, counts[where]);
    for (const log of topic.logs) {
      if (log.trimMarks !== null || log.completion > log.trimmed) this.trimming.restore(log, this.#env.now());
      if (log.tier === DELAYED_TIER) this.#armDelayed(log);
    }
    this.arm(topic);
    this.offer(topic);
  }

  evicted({ name }: Topic): void {
    for (const alarms of Object.values(this.alarms)) alarms.clear(name);
    this.runs.delete(name);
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
      if (isUntouched(after)) noteExpiry(log, after);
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
    trackOpen(log, before, after);
    moveCursors(log, before, after);
    this.leases.follow(log, before, after);
    if (this.#moved.at(-1) !== log) this.#moved.push(log);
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
  // A task that is as it was before it was handed out: the change was taken back.
  if (after === null || isUntouched(after)) log.scan = Math.min(log.scan, id);
  if (after === null || !isSettled(after)) log.completion = Math.min(log.completion, id);
  passOver(log);
}

/** Moves the cursors behind tasks that were handed out, or are settled, as far as memory knows. */
function passOver(log: Log): void {
  if (log.ready === 0) log.scan = log.nextId;
  while (log.scan < log.nextId) {
    const row = taskIn(log, log.scan);
    if (row === undefined || (row !== null && isUntouched(row))) break;
    log.scan++;
  }
  while (log.completion < log.scan && !log.open?.has(log.completion)) log.completion++;
  if (log.scan < log.nextId) return;
  log.wakeAt = null;
  log.expiries = null;
}
