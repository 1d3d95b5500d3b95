/**
 * Topics and their logs, as small objects that stay in memory while a topic is active. They have no `#methods`, because V8
 * adds eight bytes to each object for those.
 */

import { type Clock, settingsBy } from '../../api/environment.ts';
import type { TopicCounts } from '../../api/queue.ts';
import { DEAD_TIER, TIERS } from '../../core/bounds.ts';
import {
  type Allowance,
  afterLease,
  afterSettle,
  allowanceOf,
  closedBy,
  hasLimits,
  type LimitState,
} from '../../core/limits.ts';
import type { TopicSettings } from '../../core/settings.ts';
import { COLUMNS } from '../../storage/columns.ts';
import {
  type CheckpointRow,
  contentBytes,
  isActive,
  type Task,
  type TaskRow,
  type TopicRow,
} from '../../storage/tables.ts';
import type { Deadlines } from '../util/deadlines.ts';
import type { CachedRow } from './cached-row.ts';
import type { OpenTasks } from './open-tasks.ts';
import { ORDERED_TIER, waitsFor } from './ordered-topics.ts';
import { type Prefix, SettingsLayer } from './prefixes.ts';

/** Shared by the many logs that have none. */
export const NO_MARKS: readonly Mark[] = [];

export interface Mark {
  at: number;
  /** How far all was settled. */
  to: number;
  /** Segments above in which nothing was open; null: the window is not over yet. */
  closed: readonly number[] | null;
}

/** The columns that a `Log` has under the same name. */
const OF_LOG = COLUMNS.checkpoint.names.filter((name) => !['topic', 'tier', 'version'].includes(name));
type OfLog = Exclude<keyof CheckpointRow, 'topic' | 'tier' | 'version'>;

/**
 * The memory of a topic, of each of its logs, and of each open task. A topic with one log was measured at 680 bytes while its
 * task waits, and at up to 1,290 with a limit and a completed task. The budget leaves room for the difference.
 */
const BYTES = { topic: 450, log: 500, openLog: 450, openTask: 100 };

/** The tasks of one tier. Its counts and cursors follow from their rows. */
export class Log {
  readonly topic: Topic;
  readonly tier: number;
  nextId = 0;
  scanCursor = 0;
  completionCursor = 0;
  trimmed = 0;
  ready = 0;
  delayed = 0;
  leased = 0;
  bytes = 0;
  wakeAt: number | null = null;
  readySince: number | null = null;
  leasedAt: number | null = null;
  settledAt: number | null = null;
  openRanges: string | null = null;
  trimMarks: string | null = null;
  /** Tasks below the scan cursor that are not settled; null: none. A log at rest has to be small. */
  open: OpenTasks | null = null;
  /** For each block of waiting tasks, a time before which none of them expires. Null: `wakeAt` stands for all blocks. */
  expiries: Deadlines | null = null;
  /** How far all was settled at some times, the first one first. */
  marks: readonly Mark[] = NO_MARKS;
  /** Segments above the completion cursor that are deleted. */
  holes: Set<number> | null = null;
  /** Its tasks that are in memory, by their ids. */
  held: Map<string | number, CachedRow> | null = null;
  /** When it was last served, as a count of leases. */
  servedNth = 0;
  /** The row as the store has it; null: none. Undefined: it says what this object says. There may be a million of these. */
  stored: CheckpointRow | null | undefined;
  /** Of that row. */
  #version = 0;

  constructor(topic: Topic, tier: number, row: CheckpointRow | null) {
    this.topic = topic;
    this.tier = tier;
    this.stored = row;
    if (row !== null) this.restore();
  }

  /** Goes back to the row that the store has. */
  restore(): void {
    if (this.stored === undefined) return;
    const row = this.stored ?? new Log(this.topic, this.tier, null).rowOf(0);
    for (const column of OF_LOG as OfLog[]) this[column] = row[column] as never;
    this.#version = row.version;
    if (this.stored !== null) this.stored = undefined;
  }

  /** Has to be called before anything changes that the row says. */
  remember(): void {
    if (this.stored === undefined) this.stored = this.rowOf(this.#version);
  }

  toRow(): CheckpointRow {
    this.openRanges = this.open === null ? null : (this.open.ranges(this.scanCursor) ?? this.openRanges);
    return this.rowOf(this.#version + 1);
  }

  committed({ version }: CheckpointRow): void {
    this.#version = version;
    this.stored = undefined;
  }

  private rowOf(version: number): CheckpointRow {
    const { nextId, scanCursor, completionCursor, trimmed, ready, delayed, leased } = this;
    const { bytes, wakeAt, readySince, leasedAt, settledAt, openRanges, trimMarks } = this;
    return {
      topic: this.topic.name,
      tier: this.tier,
      version,
      nextId,
      scanCursor,
      completionCursor,
      trimmed,
      ready,
      delayed,
      leased,
      bytes,
      wakeAt,
      readySince,
      leasedAt,
      settledAt,
      openRanges,
      trimMarks,
    };
  }

  get table(): 'checkpoint' {
    return 'checkpoint';
  }

  get isActive(): boolean {
    return isActive(this);
  }

  /** Whether it ever had a task. */
  get isKnown(): boolean {
    return this.#version > 0 || this.isActive;
  }
}

export class Topic {
  readonly name: string;
  /** The closest one. */
  readonly prefix: Prefix;
  #row: TopicRow | null = null;
  /** The topic's own settings. Null: it has none. */
  #layer: SettingsLayer | null = null;
  /** Lowest tier first. Some may be empty, since a decision that needed them was taken back: see `isKnown`. */
  logs: readonly Log[];
  /** The state of the limits, by the monotonic clock. Null: no more than the logs say. There may be a million topics. */
  #limits: LimitState | null = null;
  /** Its place in the ring: the lowest is next. */
  rank = 0;
  /** The tiers under which the ring has it, as a bit set. */
  ringTiers = 0;
  /** The value of `estimatedBytes` that `State.topicBytes` includes. */
  countedBytes = 0;
  /** Turns of the present round that are over. */
  turnsTaken = 0;
  /** Lease calls that got tasks so far. Buckets and `tierShare` take their turns by it. */
  leaseTurn = 0;

  constructor(name: string, folder: Prefix, row: TopicRow | null, logs: readonly CheckpointRow[]) {
    this.name = name;
    this.prefix = folder;
    this.row = row;
    this.logs = logs.map((log) => new Log(this, log.tier, log));
  }

  get row(): TopicRow | null {
    return this.#row;
  }

  set row(row: TopicRow | null) {
    this.#row = row;
    this.#layer = row === null ? null : new SettingsLayer(row.settings);
  }

  get settings(): TopicSettings {
    return this.#layer === null ? this.prefix.settings : this.#layer.over(this.prefix.settings);
  }

  /** The topic's own settings. */
  get own(): Partial<TopicSettings> {
    return this.#layer?.own ?? {};
  }

  /** How often its message ids were forgotten. */
  get generation(): number {
    return (this.#row?.generation ?? 0) + this.prefix.generation;
  }

  /** How often it was purged. */
  get era(): number {
    return this.row?.era ?? 0;
  }

  /** Whether anything was ever put into it, or set. */
  get isKnown(): boolean {
    return this.row !== null || this.logs.some((log) => log.isKnown);
  }

  /** Whether there is nothing to keep in memory for it. */
  get isIdle(): boolean {
    return !this.logs.some((log) => log.isActive);
  }

  find(tier: number): Log | undefined {
    for (const log of this.logs) if (log.tier === tier) return log;
    return undefined;
  }

  log(tier: number): Log {
    const known = this.find(tier);
    if (known !== undefined) return known;
    const log = new Log(this, tier, null);
    // A list that has grown by one keeps room for sixteen, and there may be a million topics.
    this.logs = this.logs.concat(log).sort((a, b) => a.tier - b.tier);
    return log;
  }

  counts(): TopicCounts {
    const counts = { ready: 0, delayed: 0, leased: 0, dead: 0 };
    for (const log of this.logs) {
      if (log.tier === DEAD_TIER) counts.dead += log.ready;
      else {
        counts.ready += log.ready;
        counts.delayed += log.delayed;
        counts.leased += log.leased;
      }
    }
    return counts;
  }

  get unsettled(): number {
    const { ready, delayed, leased } = this.counts();
    return ready + delayed + leased;
  }

  /** Bytes of the tasks that are ready or delayed. */
  get waitingBytes(): number {
    return this.logs.reduce((sum, log) => sum + (log.tier === DEAD_TIER ? 0 : log.bytes), 0);
  }

  /** About how much memory the topic takes, without its cached rows. */
  get estimatedBytes(): number {
    let bytes = BYTES.topic + 2 * this.name.length + (this.#row === null ? 0 : 800 + this.#row.settings.length);
    for (const { open } of this.logs)
      bytes += BYTES.log + (open === null ? 0 : BYTES.openLog + open.size * BYTES.openTask);
    return bytes;
  }

  /** The tiers by which a lease can select its ready tasks, as a bit set. */
  get readyTiers(): number {
    let tiers = 0;
    for (const { tier, ready } of this.logs) if (tier < TIERS && ready > 0) tiers |= 1 << tier;
    return tiers !== 0 && this.settings.ordered ? 1 << ORDERED_TIER : tiers;
  }

  /** Whether one of these tiers has a task that can be handed out; null: any tier. */
  hasReady(tiers: ReadonlySet<number> | null): boolean {
    for (const { tier, ready } of this.logs) {
      if (tier >= TIERS || ready === 0) continue;
      if (tiers === null || tiers.has(this.settings.ordered ? ORDERED_TIER : tier)) return true;
    }
    return false;
  }

  allowance(clock: Clock): Allowance {
    if (waitsFor(this) !== null) return SHUT;
    if (!hasLimits(this.settings)) return OPEN;
    return allowanceOf(
      this.limitState(clock),
      this.counts().leased,
      settingsBy(clock, this.settings),
      clock.monotonic(),
    );
  }

  /** The limits by which the gate is shut, each with the time of the monotonic clock when that ends; null: not by itself. */
  closedBy(clock: Clock): ReturnType<typeof closedBy> {
    return closedBy(this.limitState(clock), this.counts().leased, settingsBy(clock, this.settings), clock.monotonic());
  }

  /** Tasks were leased. */
  countLeases(count: number, clock: Clock): void {
    const { settings } = this;
    this.#limits = hasLimits(settings) ? afterLease(this.limitState(clock), settings, count, clock.monotonic()) : null;
  }

  /** A lease ended. */
  countSettlement(clock: Clock): void {
    this.#limits = hasLimits(this.settings) ? afterSettle(this.limitState(clock), clock.monotonic()) : null;
  }

  private limitState(clock: Clock): LimitState {
    if (this.#limits !== null) return this.#limits;
    // A stored time lies in the future if the clock was ahead then. The event itself is in the past.
    const last = (times: readonly (number | null)[]): number =>
      Math.min(0, Math.max(...times.map((at) => at ?? Number.NEGATIVE_INFINITY)) - clock.now()) + clock.monotonic();
    const lastLeaseAt = last(this.logs.map(({ leasedAt }) => leasedAt));
    const lastSettledAt = last(this.logs.map(({ settledAt }) => settledAt));
    // How full the bucket of the rate was is not known. It was not below empty, so this never gives too much.
    this.#limits = { lastLeaseAt, lastSettledAt, tokens: 0, refilledAt: lastLeaseAt };
    return this.#limits;
  }
}

const OPEN: Allowance = { allowed: Number.POSITIVE_INFINITY, nextAt: null };
const SHUT: Allowance = { allowed: 0, nextAt: null };

/** Whether a row does not change any more. */
export const isSettled = ({ status }: Task): boolean => status !== 'ready' && status !== 'leased';

/** Whether the task was never handed out from where it stands, and still can be. */
export const isUntouched = (row: TaskRow): boolean => row.status === 'ready' && row.leasedAt === null;

/** Whether the task was handed out from where it stands, and is not settled. */
export const isOpen = (row: TaskRow): boolean =>
  row.status === 'leased' || (row.status === 'ready' && row.leasedAt !== null);

/** Bytes that a task takes of its topic's quota. */
export function taskBytes(task: Pick<Task, 'payload' | 'metadata' | 'messageId' | 'history'>): number {
  const { payload, metadata, messageId, history } = task;
  return 120 + contentBytes(payload) + textBytes(metadata) + textBytes(messageId) + textBytes(history);
}

const textBytes = (text: string | null): number => (text === null ? 0 : Buffer.byteLength(text));
