/**
 * A topic is a named queue. A log is the sequence of its tasks in one tier. Both classes hold the state that is derived
 * from rows. Their read-only fields change only through the undo log.
 *
 * A server may hold a million of each, so both save memory. Empty collections are null, and there are no `#private`
 * methods, which would cost eight bytes for each object in V8.
 */

import type { TopicCounts } from '../../api/queue.ts';
import { type Allowance, allowanceOf, closedBy, hasLimits, type LimitState } from '../../core/allowance.ts';
import { DEAD_TIER, ORDERED_TIER, TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { TopicSettings } from '../../core/settings.ts';
import { type CheckpointRow, DELAYED_TIER, isActive, type TaskRow, type TopicRow } from '../../storage/tables.ts';
import type { CacheEntry } from './cache-entry.ts';
import type { Expiries } from './expiries.ts';
import type { LimitClock } from './limit-clock.ts';
import type { OpenTasks } from './open-tasks.ts';
import { waitsFor } from './ordered-topics.ts';
import { type Prefix, SettingsLayer } from './prefixes.ts';
import type { TrimMark } from './trim-marks.ts';
import { NO_MARKS } from './trim-marks.ts';

/**
 * The estimated memory of each part of a topic. A topic with one log was measured at 680 to 1,290 bytes. `lease`
 * assumes the longest possible worker name.
 */
const BYTES = { topic: 500, config: 800, log: 550, openLog: 450, openTask: 100, lease: 400, trimMark: 90 };
export const OPEN_TASK_BYTES = BYTES.openTask;
export const LEASED_TASK_BYTES = BYTES.openTask + BYTES.lease;
/** The estimated memory of a topic before it is loaded. It assumes two logs. */
export const TYPICAL_TOPIC_BYTES = BYTES.topic + 2 * BYTES.log;

/** The number of steps that a lease call may spend on a topic's purged tasks. Each step is one commit. */
const PURGE_STEPS_PER_LEASE = 10;

export class Log {
  readonly topic: Topic;
  readonly tier: number;
  readonly #wasLoaded: boolean;

  // The columns of the log's checkpoint. `CheckpointRow` explains them, and `State.edit` makes them writable.
  readonly version: number = 0;
  readonly nextId: number = 0;
  readonly scanCursor: number = 0;
  readonly completionCursor: number = 0;
  readonly trimmed: number = 0;
  readonly ready: number = 0;
  readonly delayed: number = 0;
  readonly leased: number = 0;
  readonly purgedReady: number = 0;
  readonly purgedDelayed: number = 0;
  readonly purgedLeased: number = 0;
  readonly bytes: number = 0;
  readonly largeBytes: number = 0;
  readonly largeUntil: number = 0;
  readonly wakeAt: number | null = null;
  readonly readySince: number | null = null;
  readonly leasedAt: number | null = null;
  readonly settledAt: number | null = null;
  readonly lastLeaseCall: number = 0;
  readonly createdAt: number | null = null;
  readonly lane: number | null = null;
  readonly listedAt: number | null = null;
  readonly timerAt: number | null = null;
  readonly openRanges: string | null = null;
  readonly trimMarks: string | null = null;

  /** The unsettled tasks below the scan cursor. */
  readonly open: OpenTasks | null = null;
  /**
   * For each block of ids (see `blockOf`), the earliest time at which one of its waiting tasks may expire. Null: that
   * time is `wakeAt` for all blocks.
   */
  readonly expiries: Expiries | null = null;
  /** The parsed form of `trimMarks`, the oldest first. */
  readonly marks: readonly TrimMark[] = NO_MARKS;
  /**
   * The segments (runs of `Store.segmentSize` ids) that the log trimmer has deleted out of order. They lie above
   * `trimmed`, the id below which all tasks are deleted.
   */
  readonly holes: ReadonlySet<number> | null = null;
  /**
   * `turnsTaken` and `rank` are the log's own round-robin state, like those of `Topic`. A lease call that asks only for
   * tier 9 moves only that log to the back of the round robin. If it moved the whole topic, the topic's tasks in tier 0
   * could starve.
   */
  readonly turnsTaken: number = 0;
  rank = 0;
  /** The cached tasks by id. `RowCache` owns this map. */
  cached: Map<string | number, CacheEntry> | null = null;
  /** Whether the running decision has changed the checkpoint. `State` owns this field. */
  isInDecision = false;

  constructor(topic: Topic, tier: number, row: CheckpointRow | null) {
    this.topic = topic;
    this.tier = tier;
    this.#wasLoaded = row !== null;
    if (row !== null) this.restore(row);
  }

  get table(): 'checkpoint' {
    return 'checkpoint';
  }

  get isActive(): boolean {
    return isActive(this);
  }

  /** Whether no commit has written the checkpoint yet. The version alone cannot tell: a damaged row may have 0 too. */
  get isNew(): boolean {
    return !this.#wasLoaded && this.version === 0;
  }

  /** Whether the log has ever had a task. A query or an aborted decision can create a log that never had one. */
  get isKnown(): boolean {
    return !this.isNew || this.isActive;
  }

  /** The number of open tasks that can be leased again now. */
  get readyRetries(): number {
    return this.open === null ? 0 : this.open.size - this.leased - this.delayed;
  }

  /** Sets all columns from a row, for a load or a rollback. */
  restore({ topic: _name, ...columns }: CheckpointRow): void {
    Object.assign(this, columns);
  }

  /** Raises the version, and returns the row for a commit. */
  nextRow(): CheckpointRow {
    const openRanges = this.open === null ? null : (this.open.ranges(this) ?? this.openRanges);
    Object.assign(this, { version: this.version + 1, openRanges });
    return this.toRow();
  }

  toRow(): CheckpointRow {
    return {
      topic: this.topic.name,
      tier: this.tier,
      version: this.version,
      nextId: this.nextId,
      scanCursor: this.scanCursor,
      completionCursor: this.completionCursor,
      trimmed: this.trimmed,
      ready: this.ready,
      delayed: this.delayed,
      leased: this.leased,
      purgedReady: this.purgedReady,
      purgedDelayed: this.purgedDelayed,
      purgedLeased: this.purgedLeased,
      bytes: this.bytes,
      largeBytes: this.largeBytes,
      largeUntil: this.largeUntil,
      wakeAt: this.wakeAt,
      readySince: this.readySince,
      leasedAt: this.leasedAt,
      settledAt: this.settledAt,
      lastLeaseCall: this.lastLeaseCall,
      createdAt: this.createdAt,
      lane: this.lane,
      listedAt: this.listedAt,
      timerAt: this.timerAt,
      openRanges: this.openRanges,
      trimMarks: this.trimMarks,
    };
  }
}

/** Returns a task of a log. Null: the row does not exist. Undefined: a cache miss. */
export function taskIn(log: Log, id: number): TaskRow | null | undefined {
  if (id < log.trimmed) return null;
  const cached = log.cached?.get(id);
  if (cached !== undefined) return cached.row as TaskRow | null;
  return id >= log.nextId ? null : undefined;
}

/** A topic's row, with its settings parsed. */
interface TopicConfig {
  readonly row: TopicRow;
  readonly layer: SettingsLayer;
}

export const configOf = (row: TopicRow | null): TopicConfig | null =>
  row === null ? null : { row, layer: new SettingsLayer(row.settings) };

/** The group that decides when a resident topic is evicted. `residents.ts` explains each group. */
export type ResidentGroup = 'spare' | 'used' | 'due' | 'leaving' | 'pinned';

export class Topic {
  readonly name: string;
  /** The longest prefix that contains the topic. */
  readonly prefix: Prefix;
  /** Null: the topic was never configured or purged. */
  readonly config: TopicConfig | null;
  /**
   * The state of the topic's rate limit, minimum interval and cooldown (Q9), in monotonic time. Null: `limitState` has
   * not derived it from the checkpoints yet.
   */
  readonly limits: LimitState | null = null;
  /**
   * The number of lease calls that got tasks of the topic. With the setting `buckets` or `tierShare`, this number
   * selects the tier that a call tries first.
   */
  readonly leaseCalls: number;
  /** How many turns the topic has had in the current round of the round robin. It gets `weight` turns in each round. */
  readonly turnsTaken: number = 0;
  /** The violated invariant for which the topic is quarantined. Null: the topic is healthy. */
  damage: string | null = null;
  /** The topic's position among the ready topics. `ReadyTopics` owns this field. */
  rank = 0;
  /** The trees of `ReadyTopics` (see `scheduling/ready-topics.ts`) that contain the topic, as a bit set. */
  readyTrees = 0;
  /**
   * Whether the topic is parked: it has ready tasks, but lease calls get them only through the feeder, not through
   * `ReadyTopics`. `Scheduler` owns this field.
   */
  isParked = false;
  /** The number of commits that have changed the topic since its load. */
  commits = 0;

  // `Residents` owns the next five fields.
  /** Null: the topic was evicted. */
  group: ResidentGroup | null = null;
  older: Topic | null = null;
  newer: Topic | null = null;
  /** The bytes that the topic adds to the total of `group`: its `estimatedBytes` at the time when it joined. */
  countedBytes = 0;
  /** The number of the latest commit that may hold a change of the topic. Eviction waits until that one is durable. */
  lastCommit = 0;

  /** Whether the running decision has changed the topic. `State` owns this field. */
  isInDecision = false;
  #logs: readonly Log[];

  constructor(name: string, prefix: Prefix, row: TopicRow | null, checkpoints: readonly CheckpointRow[]) {
    this.name = name;
    this.prefix = prefix;
    this.config = configOf(row);
    this.#logs = checkpoints.map((checkpoint) => new Log(this, checkpoint.tier, checkpoint));
    this.leaseCalls = Math.max(0, ...checkpoints.map(({ lastLeaseCall }) => lastLeaseCall));
  }

  get shard(): number {
    return this.prefix.key.shard;
  }

  /** The logs, the lowest tier first. */
  get logs(): readonly Log[] {
    return this.#logs;
  }

  get row(): TopicRow | null {
    return this.config?.row ?? null;
  }

  /** The settings in force: the topic's own, then those of its prefixes, then the defaults. */
  get settings(): TopicSettings {
    return this.config === null ? this.prefix.settings : this.config.layer.over(this.prefix.settings);
  }

  /** The settings that were set on the topic itself. */
  get own(): Partial<TopicSettings> {
    return this.config?.layer.own ?? {};
  }

  /** The number of purges that have freed the topic's message ids, including purges of its prefixes. */
  get generation(): number {
    return (this.row?.generation ?? 0) + this.prefix.generation;
  }

  /** The number of purges of the topic. */
  get era(): number {
    return this.row?.era ?? 0;
  }

  /** Whether the topic has ever had a task or a setting. */
  get isKnown(): boolean {
    return this.config !== null || this.logs.some((log) => log.isKnown);
  }

  get isIdle(): boolean {
    return !this.logs.some((log) => log.isActive);
  }

  get hasLeases(): boolean {
    return this.logs.some(({ leased }) => leased > 0);
  }

  /** The time of the last lease. 0: there was none. */
  get leasedAt(): number {
    return this.logs.reduce((last, { leasedAt }) => Math.max(last, leasedAt ?? 0), 0);
  }

  /** Whether the topic's shard has gone to another server since this object was loaded. */
  get isHandedOver(): boolean {
    return this.prefix.isHandedOver;
  }

  find(tier: number): Log | undefined {
    for (const log of this.#logs) if (log.tier === tier) return log;
    return undefined;
  }

  /**
   * Returns the log of a tier, and creates an empty one if there is none. A rollback leaves that log in place, because
   * an empty log is harmless.
   */
  log(tier: number): Log {
    const known = this.find(tier);
    if (known !== undefined) return known;
    const log = new Log(this, tier, null);
    // Uses `concat`, because V8's `push` would reserve room for sixteen more logs in each topic.
    this.#logs = this.#logs.concat(log).sort((a, b) => a.tier - b.tier);
    return log;
  }

  /** The counts that callers see. They exclude purged tasks whose rows are not cancelled yet. */
  counts(): TopicCounts {
    const counts = { ready: 0, delayed: 0, leased: 0, dead: 0 };
    for (const log of this.logs) {
      if (log.tier === DEAD_TIER) counts.dead += log.ready - log.purgedReady;
      else {
        counts.ready += log.ready - log.purgedReady;
        counts.delayed += log.delayed - log.purgedDelayed;
        counts.leased += log.leased - log.purgedLeased;
      }
    }
    return counts;
  }

  /**
   * The number of ready rows, without dead letters. Unlike `counts`, it includes purged tasks that are not cancelled
   * yet.
   */
  get readyRows(): number {
    return this.logs.reduce((sum, { tier, ready }) => sum + (tier < TIERS ? ready : 0), 0);
  }

  /** Like `readyRows`, for the leased rows. They count against `maxInFlight`. */
  get leasedRows(): number {
    return this.logs.reduce((sum, { leased }) => sum + leased, 0);
  }

  get unsettled(): number {
    const { ready, delayed, leased } = this.counts();
    return ready + delayed + leased;
  }

  /** The size of the ready and delayed tasks, which `maxWaitingBytes` limits. */
  get waitingBytes(): number {
    return this.logs.reduce((sum, log) => sum + (log.tier === DEAD_TIER ? 0 : log.bytes), 0);
  }

  /** The estimated memory of the topic, without its cached rows. */
  get estimatedBytes(): number {
    let bytes = BYTES.topic + 2 * this.name.length + (this.row === null ? 0 : BYTES.config + this.row.settings.length);
    for (const { open, marks, leased } of this.logs) {
      bytes += BYTES.log + marks.length * BYTES.trimMark;
      if (open === null) continue;
      // Caps `leased` at `open.size`. A damaged checkpoint with a huge `leased` would otherwise use up the whole
      // budget.
      bytes += BYTES.openLog + open.size * BYTES.openTask + Math.min(leased, open.size) * BYTES.lease;
    }
    return bytes;
  }

  /**
   * An upper bound for the memory of this topic and its prefixes while a lease keeps them resident. It allows for
   * settings and logs that the topic may still get, but not for future trim marks. Leases are counted separately.
   */
  get maxPinnedBytes(): number {
    const growth = (DELAYED_TIER + 1 - this.logs.length) * BYTES.log + (this.row === null ? BYTES.config : 0);
    const leases = this.logs.reduce((sum, { leased, open }) => sum + Math.min(leased, open?.size ?? 0), 0);
    return this.estimatedBytes - leases * LEASED_TASK_BYTES + growth + this.prefix.chainBytes;
  }

  /** The tiers in which a lease finds ready tasks of the topic, as a bit set. */
  get readyTiers(): number {
    let tiers = 0;
    for (const { tier, ready } of this.logs) if (tier < TIERS && ready > 0) tiers |= 1 << tier;
    return tiers !== 0 && this.settings.ordered ? 1 << ORDERED_TIER : tiers;
  }

  /** Whether one of these tiers has a ready task. @param tiers null: any tier */
  hasReady(tiers: ReadonlySet<number> | null): boolean {
    for (const { tier, ready } of this.logs) {
      if (tier >= TIERS || ready === 0) continue;
      if (tiers === null || tiers.has(this.settings.ordered ? ORDERED_TIER : tier)) return true;
    }
    return false;
  }

  /** Whether this server serves the topic: it is not evicted, quarantined or handed over to another server. */
  get isServed(): boolean {
    return this.group !== null && this.damage === null && !this.isHandedOver;
  }

  /**
   * Whether the topic's highest ready tier has too many purged tasks for one lease call to cancel. Lease calls skip
   * such a topic until the purge has caught up, so that they still get to other topics.
   */
  get isBehindPurge(): boolean {
    if (this.row?.purging !== 1) return false;
    const next = this.logs.findLast(({ tier, ready }) => tier < TIERS && ready > 0);
    return (next?.purgedReady ?? 0) > PURGE_STEPS_PER_LEASE * KNOBS.stepRows;
  }

  /** How many more tasks may be leased now, given the topic's limits (Q9), its setting `ordered`, and a purge. */
  allowance(clock: LimitClock): Allowance {
    if (waitsFor(this) !== null || this.isBehindPurge) return NO_LEASES;
    if (!hasLimits(this.settings)) return UNLIMITED;
    return allowanceOf(this.limitState(clock), this.leasedRows, clock.convert(this.settings), clock.now());
  }

  /** The limits that prevent a lease now, each with the monotonic time at which it ends. */
  closedBy(clock: LimitClock): ReturnType<typeof closedBy> {
    return closedBy(this.limitState(clock), this.leasedRows, clock.convert(this.settings), clock.now());
  }

  limitState(clock: LimitClock): LimitState {
    if (this.limits !== null) return this.limits;
    const last = (times: readonly (number | null)[]): number =>
      clock.pastTime(Math.max(...times.map((at) => at ?? Number.NEGATIVE_INFINITY)));
    const lastLeaseAt = last(this.logs.map(({ leasedAt }) => leasedAt));
    const lastSettledAt = last(this.logs.map(({ settledAt }) => settledAt));
    // The store does not keep the token bucket of the rate limit. So this assumes that the last lease emptied the
    // bucket, which keeps the topic within its rate.
    const limits = { lastLeaseAt, lastSettledAt, tokens: 0, refilledAt: lastLeaseAt };
    // Caches the result. A `leasedAt` in the future counts as now, so computing it again would keep restarting the
    // limit.
    Object.assign(this, { limits });
    return limits;
  }
}

const UNLIMITED: Allowance = { allowed: Number.POSITIVE_INFINITY, nextAt: null };
const NO_LEASES: Allowance = { allowed: 0, nextAt: null };
