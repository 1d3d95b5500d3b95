import { halvesOf } from '../core/halves.ts';
import type { ActiveInput } from './active-input.ts';
import { freshRecord } from './copies.ts';
import { type Context, pauseMs, sleep } from './pipeline-context.ts';
import { type BadStep, type InputState, type Move, type Owner, type Standing, type Step, WriteError } from './ports.ts';
import { committing } from './tracing.ts';
import { versionAdvice } from './versions.ts';

/** The changes of one input in the next commit. */
export interface Batch<R> {
  readonly work: ActiveInput;
  /** The records to commit. Read `step.record` only in the transaction, because a `LazyStep` parses at each access. */
  readonly records: readonly Step<R>[];
  readonly rejects: readonly BadStep[];
  readonly bytes: number;
  readonly to: string | null;
  readonly state: InputState;
  readonly error: string | null;
  readonly failingMs?: number;
  /**
   * True if the batch marks the input as dead, or rejects a record, because of an earlier failure. If this batch fails
   * too, the database is probably broken, and may have caused the earlier failure as well. So the committer answers
   * `postponed` instead of retrying, and the worker tries the record again.
   */
  readonly isVerdict: boolean;
}

/** The result of a batch. */
export type Committed =
  | { readonly is: 'committed' }
  /** The sink did not commit the batch, because another worker has taken or advanced the input. */
  | { readonly is: 'overtaken'; readonly standing: Standing }
  /** The batch fails even in a commit of its own, during or after the user's `write`. */
  | { readonly is: 'refused'; readonly error: WriteError }
  /** The batch was not committed, probably through a fault of the database. The worker rereads it after a pause. */
  | { readonly is: 'postponed' }
  /** The worker had to stop before it could reach the database. */
  | { readonly is: 'given up' };

interface Waiting<R> extends Batch<R> {
  readonly answer: (committed: Committed) => void;
}

/**
 * The committer writes the batches of many inputs in one transaction. Batches that arrive during a commit wait for the
 * next one.
 * The *guard* is the sink's check that an input's owner and position are unchanged (see `SinkPort.commit`).
 *
 *      commit ──▶ all batches passed the guard ──▶ done
 *         ├─────▶ some did not, or the outcome is unknown ──▶ look up their inputs, and retry the unchanged ones
 *         └─────▶ `write` threw, or ATTEMPTS commits failed ──▶ bisect, until the batch at fault is alone
 *
 * Between two attempts, the committer looks up the inputs, and retries that look-up until the database answers. So an
 * outage costs only one attempt, however long it lasts.
 */
export class Committer<R, T> {
  readonly #context: Context<R, T>;
  readonly #owner: Owner;
  /** Aborted when a stopping worker gives up on a database that does not answer. */
  readonly #givingUp: AbortSignal;
  readonly #waiting: Waiting<R>[] = [];
  /** The keys of the inputs that a pending batch is about to release. `renew` skips them. */
  readonly #releasing = new Set<string>();
  /** The latest timestamp that the database reported, on its own clock. */
  at = 0;
  #isRunning = false;
  #bytes = 0;
  /** When the committer last let the event loop run, on the monotonic clock. See `#yield`. */
  #yieldedAt = 0;
  #onRoom: (() => void)[] = [];

  constructor(context: Context<R, T>, owner: Owner, givingUp: AbortSignal) {
    this.#context = context;
    this.#owner = owner;
    this.#givingUp = givingUp;
  }

  commit(batch: Batch<R>): Promise<Committed> {
    this.#bytes += batch.bytes;
    if (batch.state === 'waiting') this.#releasing.add(batch.work.key);
    const committed = new Promise<Committed>((resolve) => {
      const answer = (committed: Committed): void => {
        this.#releasing.delete(batch.work.key);
        resolve(committed);
      };
      this.#waiting.push({ ...batch, answer });
    });
    if (!this.#isRunning) {
      this.#isRunning = true;
      // Defers the commit, so that it includes all batches of this event loop iteration.
      this.#context.environment.timer(0, () => void this.#run());
    }
    return committed;
  }

  /** Backpressure for readers: waits while the uncommitted batches use too much memory. */
  async room(): Promise<void> {
    while (this.#bytes > BATCHES_IN_MEMORY * this.#context.batch.bytes) {
      await new Promise<void>((resolve) => this.#onRoom.push(resolve));
    }
  }

  async #run(): Promise<void> {
    this.#yieldedAt = this.#context.environment.monotonic();
    for (let group = this.#take(); group.length > 0; group = this.#take()) {
      // A reduced `maxRecords` means that the input has failed before, and will probably fail again. So a group with
      // such an input is split after the first failed commit.
      const isSuspect = group.some(({ work }) => work.maxRecords < this.#context.batch.records);
      await this.#commit(group, isSuspect ? 1 : ATTEMPTS);
      for (const { bytes } of group) this.#bytes -= bytes;
      for (const wake of this.#onRoom.splice(0)) wake();
    }
    this.#isRunning = false;
  }

  /** Takes the oldest batches, as many as fit into one commit. */
  #take(): readonly Waiting<R>[] {
    const { batch } = this.#context;
    let [records, bytes, count] = [0, 0, 0];
    for (const waiting of this.#waiting) {
      records += waiting.records.length + waiting.rejects.length;
      bytes += waiting.bytes;
      if (count > 0 && (records > batch.records || bytes > batch.bytes || count >= MAX_MOVES)) break;
      count++;
    }
    return this.#waiting.splice(0, count);
  }

  async #commit(group: readonly Waiting<R>[], attempts: number): Promise<void> {
    await this.#yield();
    let left = group;
    for (let failures = 0; left.length > 0;) {
      const attempt = { hasWritten: false, error: null as unknown };
      let passed: ReadonlySet<string> | null = null;
      try {
        passed = await this.#transact(left, attempt);
        failures = 0;
      } catch (error) {
        this.#context.metrics.count('failedCommits');
        if (error instanceof WriteError) return this.#bisect(left, error, { is: 'refused', error });
        if (this.#givingUp.aborted) {
          this.#warn(error, 'failed to commit; leaving the inputs to another worker');
          for (const { answer } of left) answer({ is: 'given up' });
          return;
        }
        attempt.error = error;
        this.#warn(error, 'failed to commit; will look up the inputs and retry');
        await this.#pause(++failures);
      }
      const missed: Waiting<R>[] = [];
      for (const waiting of left) {
        if (passed?.has(waiting.work.key)) waiting.answer({ is: 'committed' });
        else missed.push(waiting);
      }
      left = missed.length === 0 ? missed : await this.#reopen(missed, passed !== null);
      if (failures >= attempts && left.length > 0) {
        const { hasWritten, error } = attempt;
        return this.#bisect(
          left,
          error,
          hasWritten ? { is: 'refused', error: new WriteError(error) } : { is: 'postponed' },
        );
      }
    }
  }

  /** Commits a group in one transaction. Sets `attempt.hasWritten` if the user's `write` was called. */
  async #transact(group: readonly Waiting<R>[], attempt: { hasWritten: boolean }): Promise<ReadonlySet<string>> {
    const { sink, write, metrics, environment, name, warnThrottled } = this.#context;
    const startedAt = environment.monotonic();
    const moves = group.map(moveOf);
    const passed = await committing(name, group, () =>
      sink.commit(this.#owner, moves, (transaction, keys) => {
        const records = group.flatMap((batch) => (keys.has(batch.work.key) ? batch.records : []));
        attempt.hasWritten = records.length > 0;
        return attempt.hasWritten ? write(records.map(freshRecord), transaction) : undefined;
      }),
    );
    metrics.committed((environment.monotonic() - startedAt) / 1000);
    for (const { work, records, rejects } of group) {
      if (!passed.has(work.key)) continue;
      metrics.count('records', records.length);
      metrics.count('rejected', rejects.length);
      for (const { error: reason } of rejects) {
        warnThrottled(
          { pipeline: name, input: work.input.name, reason, ...versionAdvice(this.#context) },
          'failed to ingest a record, and stored it in ebbmark_rejects',
        );
      }
    }
    return passed;
  }

  /**
   * Splits a failing group in two, and commits each half separately.
   * @param alone the answer if the group has only one batch, and so cannot be split
   */
  async #bisect(group: readonly Waiting<R>[], error: unknown, alone: Committed): Promise<void> {
    if (group.length > 1 || group[0]!.records.length > 1) this.#warn(error, 'failed to commit; will retry in halves');
    if (group.length === 1) return group[0]!.answer(alone);
    for (const half of halvesOf(group)) await this.#commit(half, 1);
  }

  /**
   * Looks up the inputs after a failed guard or a failed commit. Answers the batches that need no retry.
   * @param isRefused true if the batches failed the guard; false if the commit's outcome is unknown
   * @returns the batches to commit again
   */
  async #reopen(group: readonly Waiting<R>[], isRefused: boolean): Promise<readonly Waiting<R>[]> {
    const standings = await this.open(group.map(({ work }) => work.key));
    return group.filter((waiting) => {
      const { work, to, state, isVerdict, answer } = waiting;
      const retry = (): boolean => {
        if (isVerdict) answer({ is: 'postponed' });
        return !isVerdict;
      };
      const standing = standings?.get(work.key);
      if (standing === undefined) answer({ is: 'given up' });
      else if (standing.is === 'new' && work.standing.is === 'new') {
        if (!isRefused) return retry();
        // The sink refused to insert the input's row, because another worker may have finished the input before a
        // prune. Answers `taken`, which releases the message. The queue redelivers it only if no worker has
        // acknowledged it.
        answer({ is: 'overtaken', standing: { is: 'taken', staleInMs: 0 } });
      } else if (standing.is === 'dead' && state === 'dead' && !isRefused) answer({ is: 'committed' });
      else if (standing.is !== 'mine') answer({ is: 'overtaken', standing });
      else if (work.standing.is === 'mine' && standing.position === work.standing.position) return retry();
      // If the stored position is the end of the batch, the batch was committed. The exception is a batch that marks
      // the input as done or dead, because the lookup has found the input unfinished.
      else if (standing.position === to && state !== 'done' && state !== 'dead') answer({ is: 'committed' });
      else answer({ is: 'overtaken', standing });
      return false;
    });
  }

  /** Looks up inputs, and retries until the database answers. @returns null if the worker gives up */
  async open(keys: readonly string[], revive = false): Promise<ReadonlyMap<string, Standing> | null> {
    for (let failures = 1; ; failures++) {
      try {
        return await this.#ask(keys, revive);
      } catch (error) {
        this.#warn(error, 'failed to look up inputs; will retry');
        if (this.#givingUp.aborted) return null;
        await this.#pause(failures);
      }
    }
  }

  /**
   * Renews the ownership of inputs by calling `sink.open`. Skips the inputs that a pending commit releases, because
   * `sink.open` would acquire them again.
   */
  async renew(keys: readonly string[]): Promise<void> {
    await this.#ask(keys.filter((key) => !this.#releasing.has(key)));
  }

  /** Looks up inputs, with a single attempt. */
  async #ask(keys: readonly string[], revive = false): Promise<ReadonlyMap<string, Standing>> {
    const { at, standings } = await this.#context.sink.open(this.#owner, keys, revive);
    this.at = Math.max(this.at, at);
    return standings;
  }

  /** Gives the event loop a turn now and then. Otherwise a sink that answers at once would block all heartbeats. */
  async #yield(): Promise<void> {
    const { environment } = this.#context;
    if (environment.monotonic() - this.#yieldedAt < YIELD_MS) return;
    await sleep(environment, 0, this.#givingUp);
    this.#yieldedAt = environment.monotonic();
  }

  #pause(failures: number): Promise<void> {
    const { environment } = this.#context;
    return sleep(environment, pauseMs(failures, environment), this.#givingUp);
  }

  #warn(error: unknown, message: string): void {
    this.#context.warnThrottled({ err: error, pipeline: this.#context.name }, message);
  }
}

/** A group of batches is split in half after this many failed commits. A database outage counts as one failure. */
const ATTEMPTS = 3;
const YIELD_MS = 50;
/** Readers pause while the uncommitted batches exceed this multiple of `batch.bytes`. */
const BATCHES_IN_MEMORY = 4;
/** The maximum number of inputs in one commit, including inputs without records. */
const MAX_MOVES = 1_000;

const moveOf = ({ work, to, state, error, failingMs, records, rejects }: Batch<unknown>): Move => ({
  key: work.key,
  input: work.input,
  from: work.standing,
  since: work.since,
  to,
  state,
  error,
  failingMs,
  records: records.length,
  rejects,
});
