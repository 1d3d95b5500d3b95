import { setMaxListeners } from 'node:events';
import { UnrecoverableError } from '../client/errors.ts';
import type { ActiveInput, InputOutcome, Requester } from './active-input.ts';
import { BatchReader, type ReadBatch } from './batch-reader.ts';
import { type Committed, Committer } from './committer.ts';
import { type Context, ownerOf, pauseMs, sleep } from './context.ts';
import { type Input, type InputState, keyOf, type Owner, type Standing } from './ports.ts';

/** How long a stopping worker tries to reach a database that does not answer. */
const GIVE_UP_MS = 10_000;
const ERROR_CHARACTERS = 2_000;
const NEVER = new AbortController().signal;
/** The abort reason for readers. It is shared, because creating an error for each input is slow. */
const READ_CANCELLED = new Error('no more of this input is wanted');

/** An input, and the message or call that asked for it. */
export interface InputRequest {
  readonly input: Input;
  readonly requester: Requester;
  /** A database time at which the input existed. Default: the argument `now` of `Worker.take`. */
  readonly since?: number | undefined;
}

/**
 * A worker reads inputs and commits their records. Each start of a pipeline has a new worker.
 *
 * `take` looks up the state of many inputs in one call. Readable inputs wait for one of `concurrency` readers. A reader
 * fills a batch, passes it to the committer, and waits for the commit. It does not wait for an input's last commit.
 */
export class Worker<R, T> {
  readonly #context: Context<R, T>;
  readonly #owner: Owner;
  readonly #committer: Committer<R, T>;
  readonly #inputs = new Map<string, ActiveInput>();
  readonly #ready: ActiveInput[] = [];
  readonly #stopping = new AbortController();
  readonly #givingUp = new AbortController();
  #readers = 0;
  #pausing = 0;
  #onChange: (() => void)[] = [];
  #cancelGiveUp = (): void => {};

  constructor(context: Context<R, T>) {
    this.#context = context;
    this.#owner = ownerOf(context);
    this.#committer = new Committer(context, this.#owner, this.#givingUp.signal);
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

  /**
   * The latest time that the database reported. A message that is received later was still in the queue at that time.
   */
  get at(): number {
    return this.#committer.at;
  }

  /**
   * Starts work on inputs, and reports the outcome of each to its requester.
   * @param now a time, by the clock of the database, at which the queue had the messages
   * @param revive also takes dead inputs
   */
  async take(asked: readonly InputRequest[], now: number, revive = false): Promise<void> {
    const opening: ActiveInput[] = [];
    for (const { input, requester, since = now } of asked) {
      const key = keyOf(input);
      const known = this.#inputs.get(key);
      if (known !== undefined) {
        known.since = Math.max(known.since, since);
        if (known.requesters.has(requester)) requester.ended({ is: 'done' });
        else known.requesters.add(requester);
        continue;
      }
      const work: ActiveInput = {
        key,
        input,
        requesters: new Set([requester]),
        since,
        standing: { is: 'new' },
        maxRecords: this.#context.batch.records,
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
    for (const work of opening) this.#dispatch(work, standings?.get(work.key) ?? null);
  }

  /** Renews the ownership of the worker's inputs, and reads the database's time. Call this four times per commit time-out. */
  async heartbeat(): Promise<void> {
    const keys = [...this.#inputs.values()].filter(({ standing }) => standing.is === 'mine').map(({ key }) => key);
    await this.#committer.ask(keys);
  }

  /** Stops taking inputs. Inputs in progress are committed up to their current position, and then released. */
  stop(): void {
    if (this.#stopping.signal.aborted) return;
    this.#stopping.abort();
    this.#cancelGiveUp = this.#context.environment.timer(GIVE_UP_MS, () => this.#givingUp.abort());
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
    this.#cancelGiveUp();
  }

  #notify(): void {
    for (const wake of this.#onChange.splice(0)) wake();
  }

  /** Queues or ends an input, depending on its state. `standing` is null if the worker gave up on the lookup. */
  #dispatch(work: ActiveInput, standing: Standing | null): void {
    if (standing === null) this.#end(work, { is: 'open', afterMs: 0 });
    else if (standing.is === 'taken') this.#end(work, { is: 'open', afterMs: standing.staleInMs });
    else if (standing.is === 'new' || standing.is === 'mine') {
      work.standing = standing;
      this.#ready.push(work);
      this.#read();
    } else this.#end(work, standing);
  }

  #end(work: ActiveInput, outcome: InputOutcome): void {
    this.#inputs.delete(work.key);
    for (const requester of work.requesters) requester.ended(outcome);
    this.#notify();
  }

  /** Starts readers for waiting inputs. */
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
      if (this.#stopping.signal.aborted) this.#release(work);
      // Another worker may have the message by now, so leave the input to that worker.
      else if ([...work.requesters].every(({ isGone }) => isGone)) this.#release(work);
      else await this.#readInput(work);
    }
    this.#readers--;
  }

  /** Reads an input and commits it batch by batch. It may resolve before the last batch is committed. */
  async #readInput(work: ActiveInput): Promise<void> {
    const { reader, batch, environment } = this.#context;
    // An AbortController costs more than reading a short input, so only readers that declare `signal` get one.
    const cancellation = reader.read.length > 2 ? new AbortController() : null;
    const from = work.standing.is === 'mine' ? work.standing.position : null;
    let steps: BatchReader<R> | null = null;
    try {
      steps = new BatchReader(
        reader.read(work.input, from, cancellation?.signal ?? NEVER),
        from,
        environment,
        this.#stopping.signal,
      );
      for (;;) {
        const filled = await steps.fill({ ...batch, records: work.maxRecords });
        const state = this.#stateAfter(filled);
        const committing = this.#commit(work, filled, state);
        if (state !== 'reading') {
          void committing.then((committed) => this.#after(work, filled, state, committed));
          return;
        }
        const committed = await committing;
        if (committed.is !== 'committed' || filled.after !== 'more') {
          this.#after(work, filled, state, committed);
          return;
        }
        this.#advance(work, filled);
      }
    } catch (error) {
      this.#fail(work, error);
    } finally {
      cancellation?.abort(READ_CANCELLED);
      void steps?.close();
    }
  }

  #stateAfter({ after }: ReadBatch<R>): InputState {
    if (after === 'end') return 'done';
    if (after !== 'more' && after.error instanceof UnrecoverableError) return 'dead';
    return this.#stopping.signal.aborted ? 'waiting' : 'reading';
  }

  #commit(work: ActiveInput, { records, bytes, next, after }: ReadBatch<R>, state: InputState): Promise<Committed> {
    const position = work.standing.is === 'mine' ? work.standing.position : null;
    const isNothing =
      records.length === 0 && (state === 'reading' || (state === 'waiting' && work.standing.is === 'new'));
    if (isNothing) return Promise.resolve({ is: 'committed' });
    const error = state === 'dead' && typeof after === 'object' ? textOf(after.error) : null;
    return this.#committer.commit({ work, records, bytes, to: next ?? position, state, error });
  }

  #advance(work: ActiveInput, { records, next }: ReadBatch<R>): void {
    if (next === null) return;
    work.standing = { is: 'mine', position: next };
    work.failingSince = null;
    work.failures = 0;
    work.maxRecords = Math.min(this.#context.batch.records, Math.max(work.maxRecords, 2 * records.length));
  }

  /** Decides how to continue after the last batch of a read. */
  #after(work: ActiveInput, filled: ReadBatch<R>, state: InputState, committed: Committed): void {
    const { metrics, log, name } = this.#context;
    if (committed.is === 'given up') this.#end(work, { is: 'open', afterMs: 0 });
    else if (committed.is === 'overtaken') this.#dispatch(work, committed.standing);
    else if (committed.is === 'refused') this.#bisect(work, filled, committed.error.cause);
    else if (state === 'done') {
      metrics.count('done');
      this.#end(work, { is: 'done' });
    } else if (state === 'dead') {
      metrics.count('dead');
      const error = typeof filled.after === 'object' ? filled.after.error : null;
      log.error(
        { err: error, pipeline: name, input: work.input.name, id: work.key },
        'failed to ingest an input, and marked it as dead; redrive it to continue',
      );
      this.#end(work, { is: 'dead' });
    } else if (state === 'waiting') this.#end(work, { is: 'open', afterMs: 0 });
    else {
      this.#advance(work, filled);
      this.#fail(work, typeof filled.after === 'object' ? filled.after.error : new Error('reading broke off'));
    }
  }

  /** Reads an input again with half the batch size after `write` threw. Repeating this isolates the bad record. */
  #bisect(work: ActiveInput, { records }: ReadBatch<R>, error: unknown): void {
    if (records.length <= 1) {
      this.#fail(work, error);
      return;
    }
    work.maxRecords = records.length >> 1;
    this.#ready.push(work);
    this.#read();
  }

  /** Retries an input after a back-off, or marks it as dead after `retryMs`. */
  #fail(work: ActiveInput, error: unknown): void {
    const { environment, retryMs, log, name } = this.#context;
    const now = environment.monotonic();
    work.failingSince ??= now;
    work.failures++;
    if (error instanceof UnrecoverableError || now - work.failingSince >= retryMs) {
      const filled: ReadBatch<R> = { records: [], bytes: 0, next: null, after: { error } };
      void this.#commit(work, filled, 'dead').then((committed) => this.#after(work, filled, 'dead', committed));
      return;
    }
    log.warn({ err: error, pipeline: name, input: work.input.name }, 'failed to ingest an input; will retry');
    this.#pausing++;
    this.#notify();
    void sleep(environment, pauseMs(work.failures, environment), this.#stopping.signal).then(() => {
      this.#pausing--;
      this.#ready.push(work);
      this.#read();
    });
  }

  /** Releases an input without reading it, so that another worker can take it at once. */
  #release(work: ActiveInput): void {
    const filled: ReadBatch<R> = { records: [], bytes: 0, next: null, after: 'more' };
    void this.#commit(work, filled, 'waiting').then((committed) => this.#after(work, filled, 'waiting', committed));
  }
}

const textOf = (error: unknown): string =>
  (error instanceof Error ? error.message : String(error)).slice(0, ERROR_CHARACTERS);
