/**
 * Derived state is everything that follows from rows: checkpoints, sums of prefixes, limits, the lease index and
 * counters.
 *
 * `State` reports each changed row to this class, which updates the derived state through the undo log. So a command
 * only puts rows, and a rollback restores rows and derived state together.
 */
import assert from 'node:assert';
import { afterLease, afterSettle, hasLimits } from '../core/allowance.ts';
import { DEAD_TIER } from '../core/bounds.ts';
import { FALLBACK_SETTINGS } from '../core/settings.ts';
import { DELAYED_TIER, type DelayedRow, type Task, type TaskRow, type TopicRow } from '../storage/tables.ts';
import { countTransition, type Statistics } from './counters.ts';
import type { Activity } from './history/activity.ts';
import type { LoadedOpenTasks } from './loading/loader.ts';
import type { Feeder } from './parking/feeder.ts';
import type { IndexEntries } from './parking/index-entries.ts';
import type { ParkingContext } from './parking/parking-context.ts';
import type { Shards } from './parking/shards.ts';
import type { TimerReader } from './parking/timer-reader.ts';
import type { LeaseIndex } from './scheduling/lease-index.ts';
import type { Listeners } from './scheduling/scheduler.ts';
import {
  advanceCursors,
  applyDelayedChange,
  applyPurge,
  applyTaskChange,
  canAdvanceScan,
  countNameOf,
} from './state/checkpoints.ts';
import { assertCheckpoint, assertComplete, invariant } from './state/invariants.ts';
import type { RowChange, StateObserver } from './state/state.ts';
import { isFailure, isPurged, isSettled } from './state/task-row.ts';
import { configOf, type Log, type Topic } from './state/topic.ts';
import { areMarksValid } from './state/trim-marks.ts';

/** The parts of the engine that hold derived state. */
interface Parts extends Statistics, Pick<ParkingContext, 'env' | 'limitClock' | 'state' | 'scheduler'> {
  readonly leases: LeaseIndex;
  readonly activity: Activity;
  readonly shards: Shards;
  readonly feeder: Feeder;
  readonly timerReader: TimerReader;
  readonly indexEntries: IndexEntries;
  readonly queryCache: { onEvicted(topic: Topic): void };
}

type TaskChange = RowChange & { readonly table: 'task'; readonly after: TaskRow; readonly topic: Topic };

/** Whether the sums of a topic's prefixes include this row. */
const isCounted = <T extends Task>(topic: Topic, row: T | null): row is T =>
  row !== null && !isSettled(row) && !isPurged(topic, row);

export class DerivedState implements StateObserver {
  readonly #engine: Parts;
  readonly #on: Listeners;

  constructor(engine: Parts, on: Listeners) {
    this.#engine = engine;
    this.#on = on;
  }

  onRowChanged(change: RowChange): void {
    const { table, before, after } = change;
    const { state } = this.#engine;
    if (table === 'delayed') this.#onDelayedChanged(before, after);
    if (table !== 'task' && table !== 'topic' && table !== 'prefix') return;
    assert(after !== null, 'a decision deleted a task, a topic or a prefix');
    if (table === 'task') this.#onTaskChanged(change as TaskChange);
    else if (table === 'topic') this.#onTopicRowChanged(after);
    else {
      state.undo.record(() => state.prefixes.configure(after.slot, before));
      state.prefixes.configure(after.slot, after);
    }
  }

  onRowDecided({ table, before, after }: RowChange): void {
    if (table !== 'task' || after === null) return;
    if (after.status !== 'moved' && (isSettled(after) || after.tier === DEAD_TIER)) this.#on.settled(after.uid);
    if (before?.status === 'leased' && after.status !== 'leased') this.#on.leaseEnded(before);
    if (before !== null && isFailure(before, after)) this.#on.failed(before, after.leaseId === null);
  }

  onTopicChanged(topic: Topic): void {
    this.#engine.leases.recharge(topic);
    // Tells the scheduler about the change. If only index entries have changed, that matters only for a parked topic,
    // which the feeder may have missed under its old entry.
    if (topic.isParked || !this.#engine.indexEntries.isUpdating) this.#engine.scheduler.update(topic);
  }

  onTopicRolledBack(topic: Topic): void {
    this.#engine.scheduler.restore(topic);
    this.#engine.timerReader.track(topic);
  }

  onQuarantined(topic: Topic): void {
    this.#engine.scheduler.remove(topic);
    // Stops counting the topic's leases against their API keys, because a quarantined topic's leases can never end.
    this.#engine.leases.deleteTopic(topic);
    this.#engine.timerReader.track(topic);
    this.#on.damaged(topic);
  }

  onEvicted(topic: Topic): void {
    const { scheduler, leases, shards, feeder, queryCache, counters } = this.#engine;
    scheduler.remove(topic);
    leases.deleteTopic(topic);
    shards.onEvicted(topic);
    feeder.onEvicted(topic);
    queryCache.onEvicted(topic);
    counters.evictions++;
  }

  /**
   * Builds the derived state of a loaded topic, and quarantines the topic if its rows disagree.
   * @param open its open tasks by tier
   */
  onLoaded(topic: Topic, open: ReadonlyMap<number, LoadedOpenTasks>): void {
    const { state, scheduler, leases, timerReader, indexEntries, counters } = this.#engine;
    counters.loads++;
    try {
      for (const log of topic.logs) this.#onLogLoaded(log, open.get(log.tier));
      invariant(topic.own !== FALLBACK_SETTINGS, { topic: topic.name }, 'its settings are not a JSON object');
    } catch (error) {
      state.quarantine(topic, (error as Error).message);
    }
    // Parks a topic that was loaded with ready tasks, so that it cannot overtake other parked topics. Topics of a fully
    // loaded shard are never parked, because the feeder does not search such a shard.
    topic.isParked = topic.hasReady(null) && !this.#engine.shards.loaded.has(topic.shard);
    state.residents.update(topic);
    leases.recharge(topic);
    scheduler.restore(topic);
    timerReader.track(topic);
    if (topic.damage !== null) return;
    if (topic.row?.purging === 1) this.#on.purgesDue([topic.name]);
    if (topic.logs.some(indexEntries.isMisplaced)) indexEntries.correct(topic);
  }

  /**
   * Moves the cursors of a log past settled tasks, as far as the rows of those tasks are in the cache.
   * @returns how far the scan cursor moved
   */
  skipSettled(log: Log): number {
    if (!canAdvanceScan(log)) return 0;
    const { state, scheduler, env } = this.#engine;
    const from = log.scanCursor;
    advanceCursors(state, log);
    scheduler.retention.mark(log, env.now());
    return log.scanCursor - from;
  }

  #onLogLoaded(log: Log, loaded: LoadedOpenTasks | undefined): void {
    const { scheduler, leases, env } = this.#engine;
    const open = loaded?.open.size ? loaded.open : null;
    if (log.topic.settings.ordered) open?.sortRetriesById();
    for (const task of loaded?.leased ?? []) leases.add(log, task);
    const row = log.toRow();
    assertComplete(row);
    invariant(!loaded?.lacksLastTask, row, `the next id is ${log.nextId}, but the task before it is missing`);
    assertCheckpoint(row, log, open?.size ?? 0);
    invariant(!loaded?.hasSkippedTask, row, 'the scan cursor has passed a task that was never leased');
    const areCountsRight = !loaded || (loaded.leased.length === log.leased && loaded.delayed === log.delayed);
    invariant(areCountsRight, row, 'the counts of leased and delayed tasks do not match their rows');
    invariant(areMarksValid(log.trimMarks, log.nextId), row, 'the trim marks of a checkpoint are unreadable');
    open?.noteLoad(row);
    // Assigns these read-only fields without the undo log. No decision has seen the log yet, so there is nothing to
    // roll back.
    Object.assign(log, { open });
    Object.assign(log, { marks: scheduler.retention.storedMarks(log, env.now()) });
  }

  #onTopicRowChanged(row: TopicRow): void {
    const { state } = this.#engine;
    const topic = state.topic(row.topic);
    const { era } = topic;
    state.undo.set(topic, 'config', configOf(row));
    if (row.era === era) return;
    const counts = topic.counts();
    for (const log of topic.logs) applyPurge(state, log);
    for (const name of ['ready', 'delayed', 'leased', 'dead'] as const)
      state.editPrefixes(topic).add(name, -counts[name]);
  }

  #onTaskChanged(change: TaskChange): void {
    const { topic, before, after } = change;
    const { state, scheduler, env } = this.#engine;
    const log = topic.log(after.tier);
    const { scanCursor } = log;
    const wasLeased = before?.status === 'leased';
    if (wasLeased !== (after.status === 'leased')) this.#updateLimits(topic, wasLeased);
    applyTaskChange(state, log, before, after);
    const needsMark = isSettled(after) || log.scanCursor > scanCursor + 1;
    if (needsMark && !scheduler.retention.covers(log, after)) scheduler.retention.mark(log, env.now(), after.id);
    this.#updateSums(log, before, after);
    this.#replaceLease(log, before, after);
    countTransition(this.#engine, before, after, 1);
    this.#engine.activity.count(topic, before, after, 1);
    state.undo.record(this.#restoreTotals, change);
  }

  readonly #restoreTotals = ({ topic, before, after }: TaskChange): void => {
    // Undoes the change in the lease index, unless the topic was handed over or quarantined. The index has already
    // dropped all leases of such a topic.
    if (!topic.isHandedOver && topic.damage === null) this.#replaceLease(topic.log(after.tier), after, before);
    countTransition(this.#engine, before, after, -1);
    this.#engine.activity.count(topic, before, after, -1);
  };

  #updateSums({ topic, tier }: Log, before: TaskRow | null, after: TaskRow): void {
    const nameOf = (row: TaskRow | null) =>
      !isCounted(topic, row) ? null : tier === DEAD_TIER ? 'dead' : countNameOf(row);
    const from = nameOf(before);
    const to = nameOf(after);
    if (from === to) return;
    const prefix = this.#engine.state.editPrefixes(topic);
    if (from !== null) prefix.add(from, -1);
    if (to !== null) prefix.add(to, 1);
  }

  /** Updates the lease index for the change of a task. Calling it with `from` and `to` swapped undoes the update. */
  #replaceLease(log: Log, from: TaskRow | null, to: TaskRow | null): void {
    if (from?.status === to?.status) return;
    if (from?.status === 'leased') this.#engine.leases.delete(log, from.id);
    if (to?.status === 'leased') this.#engine.leases.add(log, to);
  }

  /** Counts the start or the end of a lease against the topic's limits (Q9). */
  #updateLimits(topic: Topic, hasLeaseEnded: boolean): void {
    const { state, limitClock } = this.#engine;
    const { settings } = topic;
    if (!hasLimits(settings)) {
      if (topic.limits !== null) state.undo.set(topic, 'limits', null);
      return;
    }
    const [limits, now] = [topic.limitState(limitClock), limitClock.stamp()];
    state.undo.set(topic, 'limits', hasLeaseEnded ? afterSettle(limits, now) : afterLease(limits, settings, 1, now));
  }

  #onDelayedChanged(before: DelayedRow | null, after: DelayedRow | null): void {
    const { state, scheduler } = this.#engine;
    const row = after ?? before;
    assert(row !== null);
    const topic = state.topic(row.topic);
    applyDelayedChange(state, topic.log(DELAYED_TIER), before, after);
    state.editPrefixes(topic).add('delayed', Number(isCounted(topic, after)) - Number(isCounted(topic, before)));
    if (before === null) {
      this.#engine.activity.count(topic, null, row, 1);
      state.undo.record(() => this.#engine.activity.count(topic, null, row, -1));
    }
    if (after !== null) state.undo.afterDecision(() => scheduler.addDelayed(topic, after.dueAt));
  }
}
