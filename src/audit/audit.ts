/**
 * An audit compares the tables of a store with each other. The task rows are the source of truth, and checkpoints and
 * message rows must agree with them. So a repair rewrites checkpoints and message rows. It changes a task only
 * if the task would keep its topic in quarantine.
 *
 * No server may have the store open. An earlier crash does no harm, because each commit leaves the store consistent.
 */

import { pMapIterable } from 'p-map';
import { timetableOf } from '../api/cron.ts';
import { DEAD_TIER } from '../core/bounds.ts';
import { messageIdKey, uidKey } from '../core/message-keys.ts';
import { FALLBACK_SETTINGS, parseSettings } from '../core/settings.ts';
import { entryFault, laneOf } from '../engine/parking/index-entries.ts';
import { nextTick } from '../engine/scheduling/scheduler.ts';
import { areCursorsInOrder, hasWholeLease } from '../engine/state/invariants.ts';
import { openRangesOf } from '../engine/state/open-tasks.ts';
import { PREFIXES_VERSION } from '../engine/state/prefix-slots.ts';
import { rowsWithinBytes } from '../engine/state/steps.ts';
import { decode } from '../engine/state/task-content.ts';
import { type AnyTask, parsePlace, placeOf } from '../engine/state/task-id.ts';
import { dueTime, isPurged, isSettled, isUntouched, taskBytes } from '../engine/state/task-row.ts';
import { isDelayed } from '../engine/state/transitions.ts';
import { areMarksValid } from '../engine/state/trim-marks.ts';
import { type AuditableStore, scanPages, scanRows } from '../storage/auditable-store.ts';
import { assertNotCopying, readSeal } from '../storage/seal.ts';
import { type Change, delayedAfter, pagesOf } from '../storage/store.ts';
import {
  type CheckpointRow,
  DELAYED_TIER,
  isActive,
  isContentRef,
  type KeyOf,
  LOST_CONTENT,
  type MessageRow,
  type Rows,
  type TaskRow,
} from '../storage/tables.ts';
import { type Gap, GapFinder } from './gaps.ts';
import { wrongSums } from './prefix-sums.ts';
import { type AuditReport, type Fault, Findings, type Rules } from './report.ts';

/** docs/audit.md explains these rules. */
export const RULES = {
  'missing-checkpoint': ['lost', 'a log has tasks but no checkpoint, so no server loads it'],
  'unlisted-log': ['lost', 'an index lacks a log with tasks, so no server loads it in time'],
  'missing-tasks': ['lost', 'ids were given out, but their tasks are missing'],
  'missing-content': ['lost', 'the payload or the result of a task is missing'],
  'lost-chunks': ['lost', 'a part of a large value is missing, so servers cannot read its task'],
  'damaged-task': ['lost', 'a task has content that is not JSON'],
  'incomplete-lease': ['lost', 'a leased or retried task lacks a part of its lease, so its topic is quarantined'],
  'unfound-task': ['lost', 'a task cannot be found by its id, or its message id is free'],
  'taken-id': ['lost', 'a message id is taken by a task that has ended or is gone'],
  'late-timer': ['lost', 'a task is due, or expires, before the timer of its checkpoint'],
  'unreadable-settings': ['disorder', 'the settings of a topic or prefix cannot be read'],
  'unreadable-schedule': ['disorder', 'the pattern or the time zone of a schedule cannot be read, so it does not run'],
  'cursor-order': ['disorder', 'the order trimmed ≤ completion ≤ scan ≤ next id is broken'],
  'wrong-cursor': ['disorder', 'a cursor has passed a task that waits or is leased'],
  'wrong-ranges': ['disorder', 'the open ranges or the trim marks of a checkpoint are wrong'],
  'wrong-count': ['disorder', 'the counts of a checkpoint differ from its tasks'],
  'wrong-sum': ['lost', 'the sums of a prefix differ from its checkpoints, so leases may skip its topics'],
} as const satisfies Rules;
type Rule = keyof typeof RULES;

export interface AuditOptions {
  /** Whether to repair faults where possible. Default: only report them. */
  readonly repair?: boolean;
  /** The number of examples for each rule in the report. Default: 5. */
  readonly limit?: number;
  /** Called with the number of rows that were read so far. */
  readonly progress?: (rows: number) => void;
}

const PAGE_ROWS = 1_000;
/** The number of logs or message ids that the audit checks at once. Each check holds at most one page. */
const CONCURRENCY = 16;
/** A check that may read more bytes of large tasks than this runs alone. */
const SHARED_BYTES = 1024 * 1024;

/** How many tasks to fetch in a read that starts at `id`. Bytes limit it too, because Cassandra rows hold payloads. */
const pageRowsAt = (log: CheckpointRow, id: number): number => Math.min(PAGE_ROWS, rowsWithinBytes(log, id));

export const auditStore = (store: AuditableStore, options: AuditOptions = {}): Promise<AuditReport> =>
  new StoreAudit(store, options).run();

/** The counts and cursors of a log, recomputed from its task rows. */
type Tally = {
  readonly counts: Counts;
  /** The id after the last task. */
  readonly end: number;
  /** The id of the first task that was never leased. Null: there is none. */
  readonly untouched: number | null;
  /** The id of the first unsettled task. Null: there is none. */
  readonly unsettled: number | null;
  /** The id of the first open task that the checkpoint's `openRanges` omit. Null: there is none. */
  readonly uncovered: number | null;
  readonly gap: Gap | null;
};

class StoreAudit {
  readonly #store: AuditableStore;
  readonly #options: AuditOptions;
  readonly #findings: Findings;
  #entries = 0;
  #messages = 0;
  /** The checkpoints that were read again, for the sums of prefixes. */
  #recounted = 0;
  #areCheckpointsRight = true;

  constructor(store: AuditableStore, options: AuditOptions) {
    this.#store = store;
    this.#options = options;
    this.#findings = new Findings(RULES, options.limit);
  }

  async run(): Promise<AuditReport> {
    // An unfinished `ebbmark copy` can resume only if both of its stores are unchanged.
    if (this.#options.repair) assertNotCopying(this.#store.description, await readSeal(this.#store));
    this.#store.tolerateLostContent?.();
    for await (const page of scanPages(this.#store, 'checkpoint')) {
      await this.#checkIndex(page);
      await this.#checkBySize(
        page,
        (log) => log.largeBytes * (log.tier === DELAYED_TIER ? log.delayed : log.nextId - log.trimmed),
        (log) => (log.tier === DELAYED_TIER ? this.#checkDelayed(log) : this.#checkLog(log)),
      );
    }
    await this.#checkEach(this.#store.logsOfTasks(), ({ topic, tier }) => this.#checkCheckpointExists(topic, tier));
    await this.#checkSums();
    for await (const page of scanPages(this.#store, 'message')) {
      await this.#checkMessages(page.filter(({ settledAt }) => settledAt === null));
      this.#messages += page.length;
      this.#showProgress();
    }
    for await (const row of scanRows(this.#store, 'topic')) await this.#checkSettings('topic', row.topic, row);
    for await (const row of scanRows(this.#store, 'prefix')) await this.#checkSettings('prefix', row.prefix, row);
    for await (const page of pagesOf(this.#store, 'schedule')) for (const row of page) this.#checkSchedule(row);
    const { description } = this.#store;
    return { store: description, entries: this.#entries, messages: this.#messages, ...this.#findings.report() };
  }

  /**
   * Runs checks concurrently on a remote store, to hide latency. Runs them serially with `repair`, because two repairs
   * may change one row, and on SQLite, where the size of large content is unknown.
   */
  async #checkEach<T>(items: Iterable<T> | AsyncIterable<T>, check: (item: T) => Promise<void>): Promise<void> {
    const concurrency = this.#options.repair || this.#store.file ? 1 : CONCURRENCY;
    for await (const _ of pMapIterable(items, check, { concurrency }));
  }

  /** Like `#checkEach`, but runs the checks that read many bytes one by one. */
  async #checkBySize<T>(
    items: readonly T[],
    bytesOf: (item: T) => number,
    check: (item: T) => Promise<void>,
  ): Promise<void> {
    await this.#checkEach(
      items.filter((item) => bytesOf(item) <= SHARED_BYTES),
      check,
    );
    for (const item of items) if (bytesOf(item) > SHARED_BYTES) await check(item);
  }

  #checkSchedule({ name, topic, pattern, timeZone }: Rows['schedule']): void {
    const fault = faultOf(() => timetableOf(pattern, timeZone).next(0));
    if (fault !== null) this.#report('unreadable-schedule', { topic, key: name }, fault, 'set the schedule again');
  }

  /**
   * Checks the settings of a topic or prefix. Unreadable settings quarantine a topic, which then refuses `configure`.
   * So only the audit can replace them.
   */
  async #checkSettings<T extends 'topic' | 'prefix'>(table: T, name: string, before: Rows[T]): Promise<void> {
    if (parseSettings(before.settings) !== null) return;
    this.#report('unreadable-settings', { topic: name }, 'a repair pauses it; then set its settings again', null);
    const after = { ...before, version: before.version + 1, settings: JSON.stringify(FALLBACK_SETTINGS) };
    await this.#repair({ table, before, after } as Change);
    // Servers rely on this row to count each change of a prefix.
    const [count] = table === 'prefix' ? await this.#store.read('prefix', [PREFIXES_VERSION]) : [];
    if (count) await this.#repair({ table: 'prefix', before: count, after: { ...count, version: count.version + 1 } });
  }

  /** Checks that each active checkpoint has its entries in the indexes. */
  async #checkIndex(logs: readonly CheckpointRow[]): Promise<void> {
    const { checkpoints } = this.#store;
    for (const { topic, tier } of await checkpoints.unindexed(logs.filter(isActive))) {
      this.#report('unlisted-log', { topic, tier }, 'the index does not have it', null);
      if (this.#options.repair) await checkpoints.reindex({ topic, tier });
    }
  }

  #showProgress(): void {
    this.#options.progress?.(this.#entries + this.#recounted + this.#messages);
  }

  /** Checks the sums of prefixes against the checkpoints. Skips the check while any checkpoint is wrong. */
  async #checkSums(): Promise<void> {
    if (!this.#areCheckpointsRight) return;
    const onLog = (): void => {
      this.#recounted++;
      this.#showProgress();
    };
    for await (const { before, after } of wrongSums(this.#store, onLog)) {
      const { topics, ready, delayed, leased, dead } = after;
      const detail = `in shard ${after.shard} they are ${JSON.stringify({ topics, ready, delayed, leased, dead })}`;
      this.#report('wrong-sum', { topic: after.prefix }, detail, null);
      await this.#repair({ table: 'prefixCount', before, after });
    }
  }

  async #checkLog(log: CheckpointRow): Promise<void> {
    const { topic, tier, nextId, scanCursor, completionCursor, trimmed } = log;
    const tally = await this.#count(log);
    const faults = [...orderFaults(log)];
    if (tally.end > nextId)
      faults.push(['cursor-order', `there is a task ${tally.end - 1}, but the next id is ${nextId}`]);
    if (tally.untouched !== null && tally.untouched < scanCursor) {
      faults.push(['wrong-cursor', `task ${tally.untouched} was never leased, but the scan cursor is ${scanCursor}`]);
    }
    if (tally.unsettled !== null && tally.unsettled < completionCursor) {
      faults.push([
        'wrong-cursor',
        `task ${tally.unsettled} is open, but the completion cursor is ${completionCursor}`,
      ]);
    }
    // The ranges depend on the cursors, so a wrong cursor would be reported twice.
    if (faults.length === 0 && tally.uncovered !== null)
      faults.push(['wrong-ranges', `task ${tally.uncovered} is open, but outside the ranges ${log.openRanges}`]);
    faults.push(...markFaults(log), ...countFaults(log, tally.counts));
    if (tally.gap !== null) {
      const [from, to] = tally.gap;
      this.#report('missing-tasks', { topic, tier, id: from }, `tasks ${from} to ${to - 1}`, 'restore a backup');
    }
    if (faults.length === 0) return this.#write(log, {}, []);
    const end = Math.max(nextId, tally.end);
    const untouched = Math.min(tally.untouched ?? end, end);
    const unsettled = Math.min(tally.unsettled ?? untouched, untouched);
    const cursors = {
      nextId: end,
      scanCursor: untouched,
      completionCursor: unsettled,
      trimmed: Math.max(0, Math.min(trimmed, unsettled)),
    };
    await this.#write(log, { ...cursors, ...tally.counts }, faults);
  }

  async #checkDelayed(log: CheckpointRow): Promise<void> {
    const { topic } = log;
    const tally: Counts = { ...NO_COUNTS };
    const limit = pageRowsAt(log, 0);
    for (let from = { topic, dueAt: 0, uid: '' }; ; ) {
      const rows = await this.#readTasks('delayed', from, limit);
      tally.wakeAt ??= rows[0]?.dueAt ?? null;
      tally.delayed += rows.length;
      tally.purgedDelayed += (await this.#purgedAmong(rows)).length;
      tally.bytes += rows.reduce((sum, row) => sum + taskBytes(row), 0);
      await this.#checkTasks(rows);
      if (rows.length < limit) break;
      from = delayedAfter(rows.at(-1)!);
    }
    const faults = [...orderFaults(log), ...markFaults(log), ...countFaults(log, tally)];
    await this.#write(log, faults.length === 0 ? {} : { ...tally, ...NO_CURSORS }, faults);
  }

  /** Checks that a log with tasks has a checkpoint. */
  async #checkCheckpointExists(topic: string, tier: number): Promise<void> {
    const [known] = await this.#store.read('checkpoint', [{ topic, tier }]);
    if (known !== null) return;
    const row: CheckpointRow = {
      ...{ topic, tier, version: 1, ...NO_CURSORS, ...NO_COUNTS },
      ...{ largeBytes: 0, largeUntil: 0, leasedAt: null, settledAt: null, openRanges: null, trimMarks: null },
      ...{ lastLeaseCall: 0, lane: null, listedAt: null, timerAt: null },
    };
    this.#report('missing-checkpoint', { topic, tier }, 'it has no row', null);
    await this.#repair({ table: 'checkpoint', before: null, after: row });
    if (!this.#options.repair) return;
    await (tier === DELAYED_TIER ? this.#checkDelayed(row) : this.#checkLog(row));
  }

  async #count(log: CheckpointRow): Promise<Tally> {
    const { topic, tier } = log;
    const tally: Counts = { ...NO_COUNTS };
    let untouched: number | null = null;
    let unsettled: number | null = null;
    let uncovered: number | null = null;
    const ranges = openRangesOf(log);
    const gaps = new GapFinder(log, this.#store.segmentSize);
    for (let id = 0; ; ) {
      const limit = pageRowsAt(log, id);
      const rows = await this.#readTasks('task', { topic, tier, id }, limit);
      for (const stored of rows) {
        const row = await this.#checkLease(log, stored);
        gaps.add(row);
        if (isSettled(row)) continue;
        unsettled ??= row.id;
        if (isUntouched(row)) untouched ??= row.id;
        else if (!ranges.some(({ from, to }) => from <= row.id && row.id < to)) uncovered ??= row.id;
        if (row.status === 'leased') tally.leased++;
        else {
          tally[row.dueAt === null ? 'ready' : 'delayed']++;
          tally.bytes += taskBytes(row);
          if (row.dueAt === null) tally.readySince = Math.min(tally.readySince ?? row.changedAt, row.changedAt);
        }
        const due = isUntouched(row) ? dueTime(row) : null;
        if (due !== null) tally.wakeAt = Math.min(tally.wakeAt ?? due, due);
      }
      for (const { dueAt } of await this.#purgedAmong(rows)) tally[dueAt === null ? 'purgedReady' : 'purgedDelayed']++;
      await this.#checkTasks(rows);
      if (rows.length < limit)
        return { counts: tally, end: gaps.end, untouched, unsettled, uncovered, gap: gaps.finish() };
      id = rows.at(-1)!.id + 1;
    }
  }

  /** Reads a page of tasks. A repair clears their lost values, and lets a task without a payload expire. */
  async #readTasks<T extends 'task' | 'delayed'>(table: T, from: KeyOf<T>, limit: number): Promise<readonly Rows[T][]> {
    const rows: AnyTask[] = [...(await this.#store.readRange(table, from, limit))];
    for (const [index, before] of rows.entries()) {
      const lost = (['payload', 'result', 'progress'] as const).filter((name) => before[name] === LOST_CONTENT);
      if (lost.length === 0) continue;
      const { topic, uid, messageId, changedAt, version } = before;
      const patches = {
        payload: { payload: 'null', expiresAt: changedAt },
        result: { result: null },
        progress: { progress: null },
      };
      this.#report('lost-chunks', { topic, uid, key: messageId }, `its ${lost.join(' and ')}`, null);
      const after = Object.assign({ ...before, version: version + 1 }, ...lost.map((name) => patches[name]));
      await this.#repair({ table, before, after } as Change);
      if (this.#options.repair) rows[index] = after;
    }
    return rows as Rows[T][];
  }

  /** Returns the tasks that were purged, but are not cancelled yet. @param tasks must belong to the same topic */
  async #purgedAmong(tasks: readonly AnyTask[]): Promise<readonly AnyTask[]> {
    const waiting = tasks.find(({ status }) => status === 'ready');
    const [topic] = waiting === undefined ? [] : await this.#store.read('topic', [{ topic: waiting.topic }]);
    return topic == null ? [] : tasks.filter((task) => isPurged(topic, task));
  }

  async #write(
    log: CheckpointRow,
    patch: Partial<CheckpointRow>,
    faults: readonly (readonly [Rule, string])[],
  ): Promise<void> {
    const { topic, tier } = log;
    const ofEntries = faults.length === 0 ? entryFault(log) : null;
    if (faults.length === 0 && ofEntries === null) return;
    for (const [rule, detail] of faults) this.#report(rule, { topic, tier }, detail, null);
    if (ofEntries !== null) this.#report('unlisted-log', { topic, tier }, ofEntries, null);
    const row = { ...log, ...patch, openRanges: null, version: log.version + 1 };
    // Without marks, the retention of the log's settled tasks begins again.
    if (!areMarksValid(row.trimMarks, row.completionCursor)) row.trimMarks = null;
    // Sets the timer to now. So the next owner loads the topic at once, and corrects its index entries.
    const now = isActive(row) ? this.#store.now() : null;
    await this.#repair({
      table: 'checkpoint',
      before: log,
      after: { ...row, lane: laneOf(row, false), listedAt: now, timerAt: now },
    });
  }

  /**
   * Checks the content and `message` rows of tasks. A `message` row must point to each unsettled task that has
   * a message id or a `taskId` (its id from before a move).
   */
  async #checkTasks(tasks: readonly AnyTask[]): Promise<void> {
    this.#entries += tasks.length;
    this.#showProgress();
    const named = tasks.filter((task) => !isOver(task) && (task.messageId !== null || task.taskId !== null));
    const keys = named.map(({ topic, uid, messageId }) => ({
      topic,
      key: messageId === null ? uidKey(uid) : messageIdKey(messageId),
    }));
    for (const task of tasks) await this.#checkContent(task);
    const rows = await this.#store.read('message', keys);
    for (const [index, task] of named.entries()) {
      const row = rows[index]!;
      const isDead = !isDelayed(task) && task.tier === DEAD_TIER;
      // Not a fault: a new task may reuse the message id of a dead letter, or an id that a purge has freed.
      if (row?.uid !== task.uid && (isDead || (row?.generation ?? 0) > 0)) continue;
      if (row?.uid !== task.uid && task.messageId !== null && (await this.#isFoundByUid(task))) continue;
      const place = placeOf(task);
      if (row?.uid === task.uid && row.place === place && (row.settledAt !== null) === isDead) continue;
      const detail = row === null ? 'it has no row' : `its row names task ${row.uid} at ${row.place}`;
      const settled = isDead
        ? { settledAt: task.changedAt, keepUntil: task.keepUntil }
        : { settledAt: null, keepUntil: null };
      const after: MessageRow = {
        ...keys[index]!,
        uid: task.uid,
        place,
        version: (row?.version ?? 0) + 1,
        ...settled,
        generation: row?.generation ?? 0,
        heldBy: row?.heldBy ?? null,
        heldDueAt: row?.heldDueAt ?? null,
      };
      const at = { topic: task.topic, tier: isDelayed(task) ? null : task.tier, uid: task.uid, key: after.key };
      this.#report('unfound-task', at, detail, null);
      await this.#repair({ table: 'message', before: row, after });
    }
  }

  /**
   * Whether a `message` row keyed by the task's uid points to the task. A task gets such a row when, for example,
   * another task takes over its message id.
   */
  async #isFoundByUid(task: AnyTask): Promise<boolean> {
    const [row] = await this.#store.read('message', [{ topic: task.topic, key: uidKey(task.uid) }]);
    return row?.place === placeOf(task);
  }

  /**
   * An incomplete lease quarantines its topic. The repair fills it in, so that the lease runs out and the task returns.
   * @returns the task as the repair leaves it
   */
  async #checkLease(log: CheckpointRow, task: TaskRow): Promise<TaskRow> {
    const { topic, tier, id, uid, version, changedAt, leaseId, leasedAt, leaseUntil } = task;
    const isLeased = task.status === 'leased';
    // A retry in its own row has a history, and was changed by a lease and by the end of that lease.
    const wasLeased = id < log.scanCursor && tier !== DEAD_TIER && task.history !== null && version > 2;
    if (isLeased ? hasWholeLease(task) : !(wasLeased && isUntouched(task))) return task;
    this.#report('incomplete-lease', { topic, tier, id, uid }, 'its id, its start or its end is missing', null);
    const lease = isLeased && { leaseId: leaseId ?? 'unknown', leaseUntil: leaseUntil ?? changedAt };
    const after = { ...task, ...lease, leasedAt: leasedAt ?? changedAt, version: version + 1 };
    await this.#repair({ table: 'task', before: task, after });
    return after;
  }

  async #checkContent(task: AnyTask): Promise<void> {
    const { topic, uid } = task;
    for (const name of ['payload', 'result', 'metadata', 'progress'] as const) {
      const isLarge = (name === 'payload' || name === 'result') && isContentRef(task[name]);
      const value = isLarge ? (await this.#store.read('content', [{ topic, uid, name }]))[0]?.value : task[name];
      if (value === undefined || (isLarge && value === LOST_CONTENT))
        this.#report('missing-content', { topic, uid }, `its ${name}`, 'restore a backup');
      else if (!isOver(task) && value !== LOST_CONTENT && faultOf(() => decode(value)) !== null)
        this.#report('damaged-task', { topic, uid }, `its ${name} is not JSON`, 'restore a backup');
    }
  }

  /**
   * Checks unsettled `message` rows. Each check reads a task, so the checkpoint's `largeBytes` limits how many run at
   * once.
   */
  async #checkMessages(rows: readonly MessageRow[]): Promise<void> {
    const logOf = ({ topic, place }: MessageRow): KeyOf<'checkpoint'> => {
      const parsed = parsePlace(place);
      return { topic, tier: parsed !== null && 'tier' in parsed ? parsed.tier : DELAYED_TIER };
    };
    const nameOf = ({ topic, tier }: KeyOf<'checkpoint'>): string => `${tier}/${topic}`;
    const keys = new Map(rows.map(logOf).map((key) => [nameOf(key), key]));
    const logs = (await this.#store.read('checkpoint', [...keys.values()])).filter((log) => log !== null);
    const sizes = new Map(logs.map((log) => [nameOf(log), log.largeBytes]));
    await this.#checkBySize(
      rows,
      (row) => sizes.get(nameOf(logOf(row))) ?? 0,
      (row) => this.#checkMessage(row),
    );
  }

  /** Checks that an unsettled `message` row points to a task that exists and has not ended. */
  async #checkMessage(row: MessageRow): Promise<void> {
    const { topic, key, uid } = row;
    const place = parsePlace(row.place);
    let task: AnyTask | null = null;
    if (place !== null && 'tier' in place)
      [task] = (await this.#store.read('task', [{ topic, ...place }])) as [AnyTask];
    else if (place !== null) [task] = (await this.#store.read('delayed', [{ topic, uid, ...place }])) as [AnyTask];
    if (task?.uid === uid && !isOver(task)) return;
    const detail = `its task at ${row.place} ${task === null ? 'is gone' : 'has ended'}`;
    this.#report('taken-id', { topic, uid, key }, detail, null);
    await this.#repair({ table: 'message', before: row, after: null });
  }

  /**
   * Records a finding.
   * @param left the manual remedy, if the audit cannot repair the fault. Null: the audit rewrites the row
   */
  #report(rule: Rule, at: Partial<Fault>, detail: string, left: string | null): void {
    const { repair = false } = this.#options;
    this.#findings.add({
      ...{ topic: '', tier: null, id: null, uid: null, key: null, ...at, rule, detail },
      did: repair && left === null ? 'rewritten' : null,
      left: repair ? left : null,
    });
  }

  async #repair(change: Change): Promise<void> {
    if (this.#options.repair) await this.#store.commit([change], []);
    else if (change.table === 'checkpoint') this.#areCheckpointsRight = false;
  }
}

/** Whether a task is settled, or has moved to another row. */
const isOver = ({ status }: AnyTask): boolean => status !== 'ready' && status !== 'leased';

const COUNTS = ['ready', 'delayed', 'leased', 'purgedReady', 'purgedDelayed', 'bytes'] as const;
type Counts = { -readonly [C in (typeof COUNTS)[number] | 'wakeAt' | 'readySince']: CheckpointRow[C] };
const NO_COUNTS: Readonly<Counts> = {
  ...{ ready: 0, delayed: 0, leased: 0, purgedReady: 0, purgedDelayed: 0 },
  ...{ bytes: 0, wakeAt: null, readySince: null },
};

const NO_CURSORS = { nextId: 0, scanCursor: 0, completionCursor: 0, trimmed: 0 };

function orderFaults(log: CheckpointRow): readonly [Rule, string][] {
  const { tier, trimmed, completionCursor, scanCursor, nextId } = log;
  // Delayed tasks have no ids.
  if (areCursorsInOrder(log) && (tier !== DELAYED_TIER || nextId === 0)) return [];
  return [['cursor-order', `they are ${trimmed}, ${completionCursor}, ${scanCursor}, ${nextId}`]];
}

function countFaults(log: CheckpointRow, found: Counts): readonly [Rule, string][] {
  const faults = COUNTS.filter((name) => log[name] !== found[name]).map((name): [Rule, string] => [
    'wrong-count',
    `${name} is ${found[name]}, but the checkpoint says ${log[name]}`,
  ]);
  const isLate = found.wakeAt !== null && (log.wakeAt === null || log.wakeAt > nextTick(found.wakeAt));
  return isLate
    ? [...faults, ['late-timer', `a task is due at ${found.wakeAt}, but the timer is at ${log.wakeAt}`]]
    : faults;
}

const markFaults = ({ trimMarks, completionCursor }: CheckpointRow): readonly [Rule, string][] =>
  areMarksValid(trimMarks, completionCursor) ? [] : [['wrong-ranges', `the trim marks are ${trimMarks}`]];

function faultOf(read: () => unknown): string | null {
  try {
    read();
    return null;
  } catch (error) {
    return (error as Error).message;
  }
}
