/**
 * The completion scanner is a slow walk over the checkpoint table. For each active log, it reads the tasks between the
 * completion cursor and the scan cursor. It finds stalled tasks, stuck cursors, and logs that the indexes lack. The
 * table is divided into *slices*, as many as there are shards. A *pass* is one walk through all slices of a server.
 *
 * Timers and wake-ups normally keep tasks moving, but they live in memory, and a bug can lose one. The scanner reads
 * only the store, so it still finds the overdue work. See docs/adr/0012-the-completion-scanner.md.
 *
 * The scanner repairs nothing itself, because the tables can be a second behind. It reports each active log to
 * the topic's owner, which decides in `rescuer.ts`.
 */

import type { ScannerOptions } from '../../api/environment.ts';
import { MAX_PAYLOAD_BYTES, SCANNER } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { CheckpointPage } from '../../storage/checkpoint-walk.ts';
import {
  type DelayedPage,
  PartitionUnavailableError,
  StoreDamagedError,
  StoreUnavailableError,
} from '../../storage/store.ts';
import { type CheckpointRow, DELAYED_TIER, isActive, type ScannerRow, type TaskRow } from '../../storage/tables.ts';
import { isBeforeWakeUp, isOverdue, type ScannedLog } from '../scanner-protocol.ts';
import { openRangesOf } from '../state/open-tasks.ts';
import { largeBytesAt, stepSize } from '../state/steps.ts';
import { dueTime, isOpen } from '../state/task-row.ts';
import { isNotOwner, toQueueError } from '../store-errors.ts';
import { PeriodicJob } from './periodic-job.ts';
import { changeSlice, ownedSlices } from './scanner-progress.ts';
import type { Service, ServiceContext } from './service.ts';

/** The pause before the first page and after a failed page, unless the option `intervalMs` is shorter. */
const START_DELAY_MS = 10_000;

/** The scanner's budget (`rowsPerSecond`) counts one query as this many rows, which take about the same CPU time. */
const QUERY_ROWS = 10;

/**
 * Returns how many rows a query for tasks counts against the budget `rowsPerSecond`. A large row counts as several. The
 * bytes are capped, because `rowBytes` comes from a checkpoint, where a damaged value could make the scanner sleep for
 * days.
 */
const costOfQuery = (rows: number, rowBytes: number): number =>
  Math.ceil(Math.max(QUERY_ROWS, rows, Math.min(rows * rowBytes, MAX_PAYLOAD_BYTES.max) / KNOBS.largeRowBytes));

type Findings = Pick<ScannedLog, 'stalledIds' | 'isCursorStuck' | 'hidden'>;
const NO_FINDINGS: Findings = { stalledIds: [], isCursorStuck: false };

/** The scanner's interface to the rescuers (`rescuer.ts`), which do the repairs. */
export interface Rescuers {
  /** Sends each scanned log to the rescuer on its topic's owner. */
  rescue(scannedLogs: readonly ScannedLog[]): Promise<unknown>;
  /** Makes this server's rescuer check that its timer queues and services have not lost their callbacks. */
  checkTimers(): Promise<void>;
}

export class CompletionScanner implements Service {
  readonly #context: ServiceContext;
  readonly #options: Required<ScannerOptions>;
  readonly #rescuers: Rescuers;
  readonly #job: PeriodicJob;
  /** The rows read for the current page. They are added to `counters.scannedRows` only when the page is finished. */
  #pageRows = 0;
  /**
   * For each slice of the checkpoint table whose latest page failed: the time of that failure, by the slice's number.
   */
  readonly #failedAt = new Map<number, number>();

  constructor(context: ServiceContext, options: ScannerOptions, rescuers: Rescuers) {
    const { rowsPerSecond = SCANNER.rowsPerSecond.default, intervalMs = SCANNER.intervalMs.default } = options;
    this.#context = context;
    this.#options = { rowsPerSecond, intervalMs };
    this.#rescuers = rescuers;
    const pauseMs = Math.min(START_DELAY_MS, intervalMs);
    const step = () => this.#scanNextPage().catch((error: unknown) => Promise.reject(toQueueError(error)));
    const job = { action: 'scan the checkpoints', pauseMs, step };
    this.#job = new PeriodicJob(job, context.engine.env, context.warn);
  }

  start(): void {
    this.#job.start();
  }

  stop(): void {
    this.#job.stop();
  }

  /**
   * Scans one page of the slice that is due first, and stores the position.
   * @returns the pause before the next page
   */
  async #scanNextPage(): Promise<number> {
    const { engine, run } = this.#context;
    const slices = await run(() => ownedSlices(engine));
    const [slice] = slices.toSorted((a, b) => this.#dueAt(a) - this.#dueAt(b));
    const waitMs = slice === undefined ? this.#options.intervalMs : this.#dueAt(slice) - engine.env.now();
    if (slice === undefined || waitMs > 0) return waitMs;
    try {
      await this.#scanPageOf(slice, passStartOf(slice, slices, engine.env.now()));
      this.#failedAt.delete(slice.shard);
      return 0;
    } catch (error) {
      this.#failedAt.set(slice.shard, engine.env.now());
      throw error;
    }
  }

  async #scanPageOf(progress: ScannerRow, startedAt: number): Promise<void> {
    const { engine, run } = this.#context;
    const { env } = engine;
    this.#pageRows = 0;
    const after = progress.afterTopic === '' ? null : progress.afterTopic;
    const { rows, next } = await this.#readPage(progress.shard, after, startedAt);
    const scannedLogs = await this.#scanLogs(rows.filter(isActive));
    if (scannedLogs.length > 0) await this.#rescuers.rescue(scannedLogs);
    // After a slice's last page, checks this server for lost timers. This covers a server that has schedules, but no
    // active log.
    if (next === null) await this.#rescuers.checkTimers();

    const position = {
      ...{ afterTopic: next ?? '', startedAt },
      ...(next === null && { lastStartedAt: startedAt, lastFinishedAt: env.now() }),
    };
    const advance = (stored: ScannerRow) =>
      stored.afterTopic === progress.afterTopic && stored.startedAt === progress.startedAt ? position : null;
    await run(() =>
      engine.execute(() => {
        // If the shard has moved meanwhile, its new owner scans this page again.
        if (engine.owns('scanner', progress)) changeSlice(engine, progress.shard, advance);
      }),
    );
    engine.counters.scannedRows += this.#pageRows;
  }

  /**
   * Reads the next checkpoints of a pass. Logs that were created after `startedAt` are left to the next pass, and cost
   * no budget. Otherwise a steady stream of new topics could keep the pass from ever ending.
   */
  async #readPage(slice: number, after: string | null, startedAt: number): Promise<CheckpointPage> {
    const { store, env, loader } = this.#context.engine;
    const isOld = ({ createdAt }: CheckpointRow) =>
      createdAt === null || createdAt <= startedAt || createdAt > env.now();
    for (let [from, pages] = [after, 1]; ; pages++) {
      const { rows, next } = await store.checkpoints.page(slice, from, KNOBS.scannerPageRows);
      const old = rows.filter(isOld);
      const isAllNew = rows.length > 0 && old.length === 0;
      if (!isAllNew) {
        // A page before the last costs its full size, because the store also reads rows that it does not return.
        const readRows = next === null ? rows.length : KNOBS.scannerPageRows;
        await this.#spend(readRows - (rows.length - old.length));
      }
      if (!isAllNew || next === null || pages === KNOBS.skippedPages) return { rows: old, next };
      from = next;
      await loader.yieldIfTurnIsLong('');
    }
  }

  /**
   * Returns when a slice of the checkpoint table is due to be scanned. The earliest slice goes first.
   * - If its last page failed: the time of the failure, so that a failing slice cannot starve the others.
   * - Else if it is partly scanned: 0, to go first.
   * - Else if `lastFinishedAt` is null or in the future: 1, to go next.
   * - Otherwise: `intervalMs` after `lastFinishedAt`.
   */
  #dueAt({ shard, afterTopic, lastFinishedAt }: ScannerRow): number {
    const [now, failedAt] = [this.#context.engine.env.now(), this.#failedAt.get(shard)];
    if (failedAt !== undefined) return Math.min(failedAt, now);
    if (afterTopic !== '') return 0;
    const isKnown = lastFinishedAt !== null && lastFinishedAt <= now;
    return isKnown ? lastFinishedAt + this.#options.intervalMs : 1;
  }

  /**
   * Examines each log, and returns a report for the log's owner. Healthy-looking logs get a report too, because only
   * the owner can see whether a timer or a wake-up is missing.
   */
  async #scanLogs(logs: readonly CheckpointRow[]): Promise<readonly ScannedLog[]> {
    if (logs.length === 0) return [];
    const { engine } = this.#context;
    const unindexed = await engine.store.checkpoints.unindexed(logs).catch((error: unknown) => {
      if (!(error instanceof PartitionUnavailableError)) throw error;
      // The index is unavailable, so this reports all logs as unindexed. Their owners check the index again.
      return logs;
    });
    // Charges the budget two reads for each log: the check of its index entries here, and the owner's own read of its
    // checkpoint. On a remote store, each of these reads is a query.
    await this.#spend(2 * logs.length * (engine.commits.isRemote ? QUERY_ROWS : 1));
    const scannedLogs: ScannedLog[] = [];
    for (const log of logs) {
      const { topic, tier } = log;
      const isUnindexed = unindexed.some((key) => key.topic === topic && key.tier === tier);
      const reading = tier === DELAYED_TIER ? this.#readFirstDelayed(log) : this.#walkBetweenCursors(log);
      const findings = await reading.catch((error: unknown) => this.#skipUnreadable(log, error));
      scannedLogs.push({ topic, tier, isUnindexed, ...findings });
    }
    return scannedLogs;
  }

  /** Lets the scan go on after a log whose tasks are unavailable or damaged. Rethrows any other error. */
  #skipUnreadable(log: CheckpointRow, error: unknown): Findings {
    const { engine, warn } = this.#context;
    // `not-owner` means that content is missing from another server's log. That server may be deleting it right now.
    if (isNotOwner(error)) return NO_FINDINGS;
    // A stopping queue closes its store, which is no fault.
    if (engine.scheduler.waiters.isStopped) return NO_FINDINGS;
    if (error instanceof StoreUnavailableError) {
      warn({ err: toQueueError(error), topic: log.topic }, 'failed to scan an unavailable topic; will retry');
      return NO_FINDINGS;
    }
    if (!(error instanceof StoreDamagedError)) throw error;
    warn({ err: error, topic: log.topic }, 'failed to scan a damaged topic; skipped it');
    return NO_FINDINGS;
  }

  /**
   * Looks for an overdue delayed task that the promoter would miss, because the promoter starts to read at
   * `log.wakeAt`. If `wakeAt` is set, this reads one page. If it is null, this reads until it finds a task or the end.
   */
  async #readFirstDelayed(log: CheckpointRow): Promise<Findings> {
    const { loader, env } = this.#context.engine;
    let page: DelayedPage = { rows: [], next: { topic: log.topic, dueAt: 0, uid: '' } };
    for (let count = 1; page.next !== null && page.rows.length === 0; count = KNOBS.stepRows) {
      page = await loader.readDelayed(log, page.next, count);
      await this.#spend(costOfQuery(count, largeBytesAt(log, 0)));
      if (log.wakeAt !== null) break;
    }
    const [first] = page.rows;
    if (first === undefined || !isOverdue(first.dueAt, env.now()) || !isBeforeWakeUp(first, log)) return NO_FINDINGS;
    return { ...NO_FINDINGS, hidden: { topic: first.topic, dueAt: first.dueAt, uid: first.uid } };
  }

  async #walkBetweenCursors(log: CheckpointRow): Promise<Findings> {
    const stalledIds: number[] = [];
    let isCursorStuck = log.completionCursor < log.scanCursor;
    for await (const task of this.#openTasksOf(log)) {
      if (task.id === log.completionCursor) isCursorStuck = false;
      if (isOverdue(dueTime(task), this.#context.engine.env.now())) stalledIds.push(task.id);
      // Reports at most `stepRows` ids. That suffices: the rescuer starts the lease reaper, which finds the rest.
      if (stalledIds.length === KNOBS.stepRows) break;
    }
    return { stalledIds, isCursorStuck };
  }

  async *#openTasksOf(log: CheckpointRow): AsyncGenerator<TaskRow> {
    const { engine } = this.#context;
    for (const { from, to } of rangesToRead(log, engine.env.random)) {
      const { rows } = await engine.loader.readTasks(log, from, to - from);
      yield* rows.filter(isOpen);
      await this.#spend(costOfQuery(to - from, largeBytesAt(log, from)));
    }
  }

  /** Counts scanned rows, and sleeps long enough to stay within `rowsPerSecond`. */
  #spend(rows: number): Promise<void> {
    this.#pageRows += rows;
    return this.#context.sleep((rows * 1000) / this.#options.rowsPerSecond);
  }
}

/**
 * Returns the start time of the pass to which a slice's next page belongs. All slices share that time: a slice joins
 * the latest pass, and begins a new one only if it has already taken part in the latest.
 */
function passStartOf(slice: ScannerRow, slices: readonly ScannerRow[], now: number): number {
  if (slice.afterTopic !== '') return Math.min(slice.startedAt, now);
  const latest = Math.max(...slices.map(({ startedAt }) => startedAt));
  return slice.startedAt < latest ? Math.min(latest, now) : now;
}

/**
 * Returns the ranges of ids between a log's cursors that the scanner reads in one pass. If there are too many ranges,
 * it returns the first and a random sample. A stalled task outside the sample is found in a later pass: in another
 * sample, or when the completion cursor reaches that task.
 */
function rangesToRead(log: CheckpointRow, random: () => number): readonly { from: number; to: number }[] {
  const size = stepSize(log, log.completionCursor);
  const ranges = openRangesOf(log).map((range) => ({ ...range, steps: Math.ceil((range.to - range.from) / size) }));
  const total = ranges.reduce((sum, { steps }) => sum + steps, 0);
  return Array.from({ length: Math.min(total, KNOBS.scannerReadsPerLog) }, (_, read) => {
    let step = read === 0 || total <= KNOBS.scannerReadsPerLog ? read : 1 + Math.floor(random() * (total - 1));
    let index = 0;
    while (step >= ranges[index]!.steps) step -= ranges[index++]!.steps;
    const from = ranges[index]!.from + step * size;
    return { from, to: Math.min(from + size, ranges[index]!.to) };
  });
}
