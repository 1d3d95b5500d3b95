import { setMaxListeners } from 'node:events';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { integer } from '../core/numbers.ts';
import type { Requester } from './active-input.ts';
import { Intake } from './intake.ts';
import { sizeOf } from './messages/decode-payload.ts';
import type { IngestCounts } from './metrics.ts';
import { checkBadRecords, contextOf, type PipelineOptions } from './options.ts';
import { type BadRecords, type Context, sleep } from './pipeline-context.ts';
import { INPUT_STATES, type InputInfo, type InputState, type Listed, type Reader } from './ports.ts';
import { PAGE, pages, prune, unfinished } from './table-walks.ts';
import { TimedPorts } from './time-outs.ts';
import { Worker } from './worker.ts';

export interface RunOptions {
  /** Aborting this signal drains the pipeline. */
  readonly signal?: AbortSignal;
}

export interface RedriveOptions {
  /**
   * `reject` sets bad records aside in `ebbmark_rejects`, and goes on after them. Default: the option of the pipeline.
   */
  readonly badRecords?: BadRecords;
}

export interface InputsRequest {
  /** Only inputs in this state. Default: all. */
  readonly state?: InputState;
  /** The `after` of the previous page. */
  readonly after?: string;
  /** The maximum number of inputs on the page, up to 1,000. Default: 100. */
  readonly limit?: number;
}

export interface InputPage {
  readonly inputs: readonly InputInfo[];
  /** The cursor of the next page, to pass as `after`. Absent on the last page. */
  readonly after?: string;
}

/** The counts of inputs that `redrive` or `backfill` has seen, by outcome. */
export interface Ingested {
  /** Finished, now or earlier, or skipped as missing. */
  readonly done: number;
  /** Marked as dead, now or earlier. */
  readonly dead: number;
  /** Left to another worker, interrupted by a drain, or skipped as too old (see `Listed.createdAt`). */
  readonly open: number;
}

const INPUTS: ReadonlySet<string> = new Set<keyof InputsRequest>(['state', 'after', 'limit']);

/**
 * Stores each record of each input in a database exactly once, even if the queue repeats messages, or workers crash.
 *
 *     const pipeline = new Pipeline({
 *       name: 'hits',
 *       from: topic(queue, 'hits/a'),
 *       messages: 'inline',
 *       into: sqlite(database),
 *       write: (hits, database) => insertHits(database, hits),
 *     });
 *     await pipeline.run({ signal });
 */
// biome-ignore lint/suspicious/noExplicitAny: as with JSON.parse, a pipeline that declares no record type must compile without casts
export class Pipeline<R = any, T = unknown, Q = never> {
  readonly #context: Context<R, T>;
  readonly #reader: Reader<R, Q> | undefined;
  readonly #messages: PipelineOptions<R, T, Q>['messages'];
  readonly #jobs = new Set<Job>();
  #isRunning = false;
  /** Whether `run` has closed the connection to the queue. If so, the pipeline cannot run again. */
  #isOver = false;
  #isPrepared = false;

  /** Validates the options. Ingestion starts with `run`. @throws QueueError `invalid-input` */
  constructor(options: PipelineOptions<R, T, Q>) {
    this.#context = contextOf(options);
    this.#reader = options.read;
    this.#messages = options.messages;
  }

  /** Counts since this pipeline was created in this process. */
  get counts(): IngestCounts {
    return { ...this.#context.metrics.counts };
  }

  /**
   * Ingests until the pipeline is drained. It retries after failures of the queue or the database.
   *
   * @returns resolves when all messages are committed or released. Rejects if the tables cannot be created
   * @throws QueueError `invalid-input` if the pipeline is running, or an earlier run has closed its queue
   */
  async run({ signal }: RunOptions = {}): Promise<void> {
    if (this.#isRunning || this.#isOver)
      throw invalid('run', this.#context.name, 'a pipeline that has not run before', 'new Pipeline({ … })');
    this.#isRunning = true;
    try {
      const run: Run<R, T> = async (context, worker, stopping, job) => {
        const intake = new Intake(context, worker);
        job.heartbeat = () => intake.deliveries.extend();
        const pruning = prune(context, stopping);
        await intake.run(stopping);
        await worker.idle();
        await Promise.all([intake.deliveries.flushed(), pruning]);
        this.#isOver = context.queue.close !== undefined;
        await context.queue
          .close?.()
          .catch((err: unknown) => context.log.warn({ err, pipeline: context.name }, 'failed to close the queue'));
      };
      await this.#work(this.#context, run, signal);
    } finally {
      this.#isRunning = false;
    }
  }

  /**
   * Stops `run`, `redrive` and `backfill`. Resolves when all their work is committed or released. The worker commits a
   * partly read input up to its current position, and another worker continues it. The drain waits at most 10 seconds
   * for the database, and 15 for the queue. A time-out loses no record, but other workers must then wait up to twice
   * `commitTimeoutMs` before they can take over the inputs.
   */
  async drain(): Promise<void> {
    const jobs = [...this.#jobs];
    for (const { stop } of jobs) stop();
    await Promise.allSettled(jobs.map(({ over }) => over));
  }

  /** Lists the inputs that the database knows, page by page. */
  async inputs(request: InputsRequest = {}): Promise<InputPage> {
    checkFields(request, '', 'a list of inputs', INPUTS, '{"state": "dead"}');
    const { state, after, limit = 100 } = request;
    if (state !== undefined && !INPUT_STATES.includes(state)) {
      throw invalid('/state', state, `one of ${INPUT_STATES.join(', ')}`, '"dead"');
    }
    integer(limit, '/limit', 1, PAGE);
    const { context } = new TimedPorts(this.#context);
    await this.#prepare(context);
    const inputs = await context.sink.list(context.name, { state, after, limit });
    return inputs.length < limit ? { inputs } : { inputs, after: inputs.at(-1)!.id };
  }

  /**
   * Resumes dead inputs, and other unfinished inputs without a live owner, at their last position. This process reads
   * them, even if `run` is not active.
   *
   * @param ids ids from `inputs`. Default: all unfinished inputs
   */
  async redrive(ids?: readonly string[], options: RedriveOptions = {}): Promise<Ingested> {
    checkFields(options, '', 'the options of a redrive', new Set(['badRecords']), '{"badRecords": "reject"}');
    const badRecords = checkBadRecords(options.badRecords ?? this.#context.badRecords, '/badRecords');
    const wanted = ids === undefined ? null : new Set(ids);
    return this.#ingest({ ...this.#context, badRecords }, (context) => unfinished(context, wanted), true);
  }

  /**
   * Lists existing inputs and ingests them, without waiting for notifications from the queue. For example, `s3Objects`
   * lists all objects under `{ bucket, prefix }`. A backfill skips finished inputs, so it is safe to repeat, even while
   * the pipeline runs.
   */
  async backfill(request: Q): Promise<Ingested> {
    const reader = this.#reader;
    if (reader?.list === undefined) {
      throw invalid('read', 'this reader', 'one that can list inputs', 's3Objects({ client, format: ndjson() })');
    }
    // Refuses `raw-uri`. Such a message gives an object another identity than a listing does, so the object's records
    // would be stored twice.
    if (this.#messages === 'raw-uri') {
      throw invalid('messages', 'raw-uri', 'a form whose inputs can be listed', '"s3-notification"');
    }
    return this.#ingest(this.#context, (_, signal) => reader.list!(request, signal), false);
  }

  /** Ingests the inputs that `list` yields, without messages. This implements `redrive` and `backfill`. */
  async #ingest(
    settings: Context<R, T>,
    list: (context: Context<R, T>, stopping: AbortSignal) => AsyncIterable<Listed | readonly Listed[]>,
    revive: boolean,
  ): Promise<Ingested> {
    const ingested = { done: 0, dead: 0, open: 0 };
    let heldBytes = 0;
    const requesterOf = ({ source }: Listed): Requester => {
      const bytes = sizeOf(source ?? null);
      heldBytes += bytes;
      const ended: Requester['ended'] = ({ is }) => {
        ingested[is]++;
        heldBytes -= bytes;
      };
      return { isGone: false, message: null, bytes, metadata: {}, ended };
    };
    const isFull = ({ size }: Worker<R, T>): boolean => size >= settings.prefetch || heldBytes >= settings.heldBytes;
    await this.#work(settings, async (context, worker, stopping) => {
      for await (const listed of pages(context, list(context, stopping), stopping)) {
        const inputs = revive ? listed : listed.filter((input) => context.filter(input));
        await worker.take(
          inputs.map((input) => ({ input, requester: requesterOf(input), since: input.createdAt })),
          worker.at,
          revive,
        );
        while (isFull(worker) && !stopping.aborted) await worker.changed();
      }
      await worker.idle();
    });
    return ingested;
  }

  /** Runs a job with a worker of its own, and sends that worker's heartbeats until the job ends. */
  async #work(settings: Context<R, T>, run: Run<R, T>, signal?: AbortSignal): Promise<void> {
    const ports = new TimedPorts(settings);
    const { context } = ports;
    const worker = new Worker(context, ports.givingUp);
    const [stopping, over] = [new AbortController(), new AbortController()];
    setMaxListeners(0, stopping.signal);
    const stop = (): void => {
      stopping.abort();
      ports.startDraining();
      worker.stop();
    };
    const job: Job = { stop, over: Promise.resolve(), heartbeat: async () => {} };
    /**
     * Sends a heartbeat periodically. Heartbeats to the queue and to the database use separate loops, so a slow
     * database cannot delay the extension of message deadlines.
     */
    const repeat = async (what: () => Promise<void>): Promise<void> => {
      for (;;) {
        await sleep(context.environment, context.commitTimeoutMs / 4, over.signal);
        if (over.signal.aborted) return;
        // One failed heartbeat is harmless, because the next one still comes before the deadline.
        await what().catch((err: unknown) =>
          context.warnThrottled({ err, pipeline: context.name }, 'failed to send a heartbeat; will retry'),
        );
      }
    };
    if (signal?.aborted) stop();
    signal?.addEventListener('abort', stop, { once: true });
    this.#jobs.add(job);
    const heartbeats: Promise<void>[] = [];
    job.over = (async () => {
      try {
        await this.#prepare(context);
        heartbeats.push(
          repeat(() => worker.heartbeat()),
          repeat(() => job.heartbeat()),
        );
        // An empty lookup fetches the database's time (`worker.at`), which the first inputs need as `Move.since`.
        await worker.take([], 0);
        await run(context, worker, stopping.signal, job);
      } catch (error) {
        stop();
        await worker.idle();
        throw error;
      } finally {
        over.abort();
        await Promise.all(heartbeats);
        signal?.removeEventListener('abort', stop);
        this.#jobs.delete(job);
        ports.close();
      }
    })();
    await job.over;
  }

  async #prepare({ sink, name }: Context<R, T>): Promise<void> {
    if (!this.#isPrepared) await sink.prepare(name);
    this.#isPrepared = true;
  }
}

type Run<R, T> = (context: Context<R, T>, worker: Worker<R, T>, stopping: AbortSignal, job: Job) => Promise<void>;

/** A running call of `run`, `redrive` or `backfill`. */
interface Job {
  readonly stop: () => void;
  over: Promise<void>;
  /** Extends the deadlines of the job's messages. Called four times per commit time-out. */
  heartbeat: () => Promise<void>;
}
