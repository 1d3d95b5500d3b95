import { setMaxListeners } from 'node:events';
import { UnrecoverableError } from '../client/errors.ts';
import { type ActiveInput, closeReader, type InputOutcome, positionOf, type Requester } from './active-input.ts';
import { BatchReader, isBad, type ReadBatch } from './batch-reader.ts';
import { type Committed, Committer } from './committer.ts';
import { FailingInputs } from './failing-inputs.ts';
import { type Context, ownerOf, pauseMs, type Settings, sleep } from './pipeline-context.ts';
import {
  type Input,
  type InputState,
  keyOf,
  SkippedError,
  type Standing,
  type Step,
  type WriteError,
} from './ports.ts';
import { rejectOf, storedError } from './rejects.ts';
import { decideToReject, isFinal, noteProgress } from './verdicts.ts';
import { versionAdvice, warnOfDeadInputs, warnOfEarlierVersions } from './versions.ts';

/** An input, and the message or call that asked for it. */
export interface InputRequest {
  readonly input: Input;
  readonly requester: Requester;
  /** The value for `Move.since`. A backfill passes `Listed.createdAt`. Default: `now` of `Worker.take`. */
  readonly since?: number | undefined;
}

/**
 * A worker reads inputs and commits their records. Each start of a pipeline has a new worker.
 *
 * `take` looks up many inputs in one call to the database, and queues those that this worker may read. Up to
 * `concurrency` read loops serve that queue. A loop reads a batch, passes it to the committer, and waits for the
 * commit. After an input's last batch, it starts the next input without waiting.
 */
export class Worker<R, T> {
  readonly #context: Context<R, T>;
  readonly #committer: Committer<R, T>;
  readonly #failing: FailingInputs;
  readonly #inputs = new Map<string, ActiveInput<R>>();
  readonly #ready: ActiveInput<R>[] = [];
  readonly #stopping = new AbortController();
  #readers = 0;
  #pausing = 0;
  #onChange: (() => void)[] = [];

  /** @param givingUp aborted when a stopping worker must give up on the database */
  constructor(context: Context<R, T>, givingUp: AbortSignal) {
    this.#context = context;
    this.#committer = new Committer(context, ownerOf(context), givingUp);
    this.#failing = new FailingInputs(context);
    // Lifts Node's limit of listeners, because each reader adds one to this signal.
    setMaxListeners(0, this.#stopping.signal);
  }

  /** The number of inputs that the worker has taken. */
  get size(): number {
    return this.#inputs.size;
  }

  /** The number of inputs, excluding those that wait for a retry. */
  get busy(): number {
    return this.#inputs.size - this.#pausing;
  }

  /** The latest time that the database has reported. It serves as `Move.since` for messages received afterwards. */
  get at(): number {
    return this.#committer.at;
  }

  /**
   * Starts work on inputs, and reports the outcome of each to its requester.
   * @param now a time, by the clock of the database, at which the queue had the messages
   * @param revive also takes dead inputs
   */
  async take(asked: readonly InputRequest[], now: number, revive = false): Promise<void> {
    const opening: ActiveInput<R>[] = [];
    for (const { input, requester, since = now } of asked) {
      const key = keyOf(input);
      const known = this.#inputs.get(key);
      if (known !== undefined) {
        known.since = Math.max(known.since, since);
        if (known.requesters.has(requester)) requester.ended({ is: 'done' });
        else known.requesters.add(requester);
        continue;
      }
      const work: ActiveInput<R> = {
        key,
        input,
        requesters: new Set([requester]),
        since,
        standing: { is: 'new' },
        reader: null,
        maxRecords: this.#context.batch.records,
        isRedriven: revive,
        suspectedFault: null,
        recordFaults: [],
        failingSince: null,
        failures: 0,
      };
      this.#inputs.set(key, work);
      opening.push(work);
    }
    const standings = await this.#committer.open(
      opening.map(({ key }) => key),
      revive,
    );
    const thatAre = (is: Standing['is']) => opening.filter(({ key }) => standings?.get(key)?.is === is);
    warnOfDeadInputs(this.#context, thatAre('dead'));
    if (this.#context.hasVersions) await warnOfEarlierVersions(this.#context, thatAre('new'));
    for (const work of opening) this.#dispatch(work, standings?.get(work.key) ?? null);
  }

  /**
   * Renews the ownership of the worker's inputs, and reads the database's time. Call this four times per commit
   * time-out.
   */
  async heartbeat(): Promise<void> {
    const keys = [...this.#inputs.values()].filter(({ standing }) => standing.is === 'mine').map(({ key }) => key);
    await this.#committer.renew(keys);
  }

  /** Stops taking inputs. Inputs in progress are committed up to their current position, and then released. */
  stop(): void {
    if (this.#stopping.signal.aborted) return;
    this.#stopping.abort();
    this.#read();
    this.#notify();
  }

  /** Resolves when there may be room for another input, or when the worker stops. */
  changed(): Promise<void> {
    return new Promise((resolve) => this.#onChange.push(resolve));
  }

  /** Resolves when the worker has no inputs left. */
  async idle(): Promise<void> {
    while (this.#inputs.size > 0) await this.changed();
  }

  #notify(): void {
    for (const wake of this.#onChange.splice(0)) wake();
  }

  /**
   * Queues an input for reading if this worker may read it. Otherwise reports its outcome to the requesters.
   * @param standing null if the lookup has failed
   */
  #dispatch(work: ActiveInput<R>, standing: Standing | null): void {
    closeReader(work);
    if (standing === null) this.#end(work, { is: 'open', afterMs: 0 });
    else if (standing.is === 'taken') this.#end(work, { is: 'open', afterMs: standing.staleInMs });
    else if (standing.is === 'new' || standing.is === 'mine') {
      work.standing = standing;
      if (standing.is === 'mine' && standing.failingMs !== undefined) {
        work.failingSince ??= this.#context.environment.monotonic() - standing.failingMs;
      }
      this.#ready.push(work);
      this.#read();
    } else this.#end(work, standing);
  }

  #end(work: ActiveInput<R>, outcome: InputOutcome): void {
    closeReader(work);
    this.#inputs.delete(work.key);
    this.#failing.remove(work);
    for (const requester of work.requesters) requester.ended(outcome);
    this.#notify();
  }

  /** Starts read loops for the ready inputs, up to `concurrency`. */
  #read(): void {
    while (this.#ready.length > 0 && this.#readers < this.#context.concurrency) {
      this.#readers++;
      void this.#readLoop();
    }
  }

  async #readLoop(): Promise<void> {
    for (;;) {
      await this.#committer.room();
      const work = this.#ready.shift();
      if (work === undefined) break;
      if (this.#stopping.signal.aborted) this.#finish(work, NOTHING, 'waiting');
      // Releases the input if the queue may have redelivered all its messages to other workers.
      else if ([...work.requesters].every(({ isGone }) => isGone)) this.#finish(work, NOTHING, 'waiting');
      else await this.#readInput(work);
    }
    this.#readers--;
  }

  /** Reads an input and commits it batch by batch. It may resolve before the last batch is committed. */
  async #readInput(work: ActiveInput<R>): Promise<void> {
    if (work.standing.is === 'new' && hasFailed(work, this.#context)) {
      const committed = await this.#committer.commit({ ...ROW_ONLY, work });
      if (committed.is !== 'committed') return this.#after(work, NOTHING, 'reading', committed);
      work.standing = { is: 'mine', position: null };
    }
    work.reader ??= new BatchReader(this.#context, work.input, positionOf(work), this.#stopping.signal);
    for (;;) {
      const filled = await work.reader.fill(work.maxRecords);
      const error = errorOf(filled);
      if (error instanceof SkippedError && positionOf(work) === null) return this.#skip(work, error);
      if (filled.after === 'stalled') return this.#stall(work);
      const state = this.#stateAfter(filled);
      if (state !== 'reading') return this.#finish(work, filled, state);
      const committed = await this.#commit(work, filled, state, false);
      if (committed.is !== 'committed' || filled.after !== 'more') return this.#after(work, filled, state, committed);
      this.#advance(work, filled);
    }
  }

  /**
   * Skips a missing input that has no stored records. Its row, if it has one, becomes `waiting`, so that a later
   * message can retry the input. In a redrive, the row becomes `done` instead.
   */
  #skip(work: ActiveInput<R>, err: unknown): void {
    const { log, name } = this.#context;
    log.warn({ err, pipeline: name, input: work.input.name }, 'skipped a missing input');
    const isUnread = work.standing.is === 'new' || !work.isRedriven;
    const state = isUnread ? 'waiting' : 'done';
    void this.#commit(work, NOTHING, state, false).then((committed) => {
      if (isUnread && committed.is === 'committed') this.#end(work, { is: 'done' });
      else this.#after(work, NOTHING, state, committed);
    });
  }

  #stateAfter(filled: ReadBatch<R>): InputState {
    if (filled.after === 'end') return 'done';
    if (errorOf(filled) instanceof UnrecoverableError) return 'dead';
    return this.#stopping.signal.aborted ? 'waiting' : 'reading';
  }

  /** Commits a batch in the background, so that the calling read loop can go on with another input. */
  #finish(work: ActiveInput<R>, filled: ReadBatch<R>, state: InputState, isVerdict = false): void {
    void this.#commit(work, filled, state, isVerdict).then((committed) => this.#after(work, filled, state, committed));
  }

  #commit(work: ActiveInput<R>, filled: ReadBatch<R>, state: InputState, isVerdict: boolean): Promise<Committed> {
    const { steps, bytes } = filled;
    const isNothing =
      steps.length === 0 && (state === 'reading' || (state === 'waiting' && work.standing.is === 'new'));
    if (isNothing) return Promise.resolve({ is: 'committed' });
    const records = steps.filter((step): step is Step<R> => !isBad(step));
    const to = steps.at(-1)?.next ?? positionOf(work);
    const error = state === 'dead' ? storedError(errorOf(filled)) : null;
    return this.#committer.commit({ work, records, rejects: steps.filter(isBad), bytes, to, state, error, isVerdict });
  }

  #advance(work: ActiveInput<R>, { steps }: ReadBatch<R>): void {
    if (steps.length === 0) return;
    work.standing = { is: 'mine', position: steps.at(-1)!.next };
    this.#failing.remove(work);
    noteProgress(work, !steps.every(isBad));
    work.maxRecords = Math.min(this.#context.batch.records, Math.max(work.maxRecords, 2 * steps.length));
  }

  /** Handles the result of a commit after the read loop has left the input: ends, retries or resumes the input. */
  #after(work: ActiveInput<R>, filled: ReadBatch<R>, state: InputState, committed: Committed): void {
    const { metrics, log, name, warnThrottled } = this.#context;
    const fields = { pipeline: name, input: work.input.name };
    if (committed.is === 'given up') this.#end(work, { is: 'open', afterMs: 0 });
    else if (committed.is === 'overtaken') this.#dispatch(work, committed.standing);
    else if (committed.is === 'postponed') this.#pause(work);
    else if (committed.is === 'refused') this.#bisect(work, filled, committed.error);
    else if (state === 'done') {
      metrics.count('done');
      // Warns of an input without records. It may be a one-line error page that was parsed as a CSV header.
      if (filled.steps.length === 0 && positionOf(work) === null) warnThrottled(fields, 'an input has no records');
      this.#end(work, { is: 'done' });
    } else if (state === 'dead') {
      metrics.count('dead');
      const message = 'failed to ingest an input, and marked it as dead; redrive it to continue';
      log.error({ ...fields, err: errorOf(filled), id: work.key, ...versionAdvice(this.#context) }, message);
      this.#end(work, { is: 'dead' });
    } else if (state === 'waiting') this.#end(work, { is: 'open', afterMs: 0 });
    else {
      this.#advance(work, filled);
      if (filled.after === 'more') this.#resume(work);
      else this.#fail(work, errorOf(filled));
    }
  }

  /**
   * Handles a batch that `write` has refused. It halves the batch until one record is left. Then it retries or rejects
   * that record, or marks the input as dead.
   */
  #bisect(work: ActiveInput<R>, filled: ReadBatch<R>, error: WriteError): void {
    const [step, ...others] = filled.steps;
    if (others.length > 0) {
      work.maxRecords = filled.steps.length >> 1;
      work.reader!.unread(filled);
      this.#resume(work);
    } else if (this.#context.badRecords === 'dead' || step === undefined || isBad(step))
      this.#fail(work, error.cause, error.isBadData);
    else if (!decideToReject(this.#context, work, error)) this.#retry(work, error.cause);
    else this.#finish(work, { ...NOTHING, steps: [rejectOf(step, error.cause)] }, 'reading', true);
  }

  /** Retries an input after a back-off, or marks it as dead. */
  #fail(work: ActiveInput<R>, error: unknown, isBadData = false): void {
    if (isBadData || isFinal(this.#context, work, error))
      this.#finish(work, { ...NOTHING, after: { error } }, 'dead', true);
    else this.#retry(work, error);
  }

  #retry(work: ActiveInput<R>, err: unknown): void {
    const { log, name, warnThrottled } = this.#context;
    const fields = { err, pipeline: name, input: work.input.name };
    if (this.#failing.hold(work)) {
      log.warn(fields, 'failed to ingest an input; will retry');
      this.#pause(work);
      return;
    }
    warnThrottled(fields, 'failed to ingest an input; leaving its retry to the queue, because many inputs fail');
    this.#giveBack(work, this.#failing.awayMs(work));
  }

  /** Releases an input whose reader has stalled. Another worker may be able to reach the source. */
  #stall(work: ActiveInput<R>): void {
    const { log, name, callTimeoutMs, commitTimeoutMs } = this.#context;
    const error = new Error(`no data for ${callTimeoutMs} ms`);
    if (isFinal(this.#context, work, error)) {
      this.#fail(work, error);
      return;
    }
    const fields = { pipeline: name, input: work.input.name, reason: error.message };
    log.warn(fields, 'failed to read an input; leaving it to any worker');
    this.#giveBack(work, commitTimeoutMs);
  }

  /**
   * Returns a failing input to the queue. It first stores the input's row as `waiting`, so that a redrive can find the
   * input even if the queue drops its message.
   */
  #giveBack(work: ActiveInput<R>, afterMs: number): void {
    const failingMs = this.#context.environment.monotonic() - work.failingSince!;
    const row = { ...ROW_ONLY, work, to: positionOf(work), state: 'waiting', failingMs } as const;
    void this.#committer.commit(row).then((committed) => {
      if (committed.is === 'committed') this.#end(work, { is: 'open', afterMs });
      else this.#after(work, NOTHING, 'waiting', committed);
    });
  }

  #pause(work: ActiveInput<R>): void {
    const { environment } = this.#context;
    closeReader(work);
    this.#pausing++;
    this.#notify();
    void sleep(environment, pauseMs(++work.failures, environment), this.#stopping.signal).then(() => {
      this.#pausing--;
      this.#ready.push(work);
      this.#read();
    });
  }

  /** Puts an input first in the queue for reading, so that its reader does not stay open and idle for long. */
  #resume(work: ActiveInput<R>): void {
    this.#ready.unshift(work);
    this.#read();
  }
}

const NOTHING: ReadBatch<never> = { steps: [], bytes: 0, after: 'more' };

/**
 * An empty batch that only writes the database row of a failing input. During long retries, newer inputs may finish and
 * be pruned. Then `SinkPort.commit` would refuse an input that has no row, and its retries would start over.
 */
const ROW_ONLY = {
  records: [],
  rejects: [],
  bytes: 0,
  to: null,
  state: 'reading',
  error: null,
  isVerdict: false,
} as const;

const hasFailed = ({ failures, maxRecords }: ActiveInput, { batch }: Settings): boolean =>
  failures > 0 || maxRecords < batch.records;

const errorOf = ({ after }: ReadBatch<unknown>): unknown => (typeof after === 'object' ? after.error : null);
