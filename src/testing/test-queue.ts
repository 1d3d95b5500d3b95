import type { Environment } from '../api/environment.ts';
import { silentLogger } from '../api/logger.ts';
import { invoke, OPERATIONS } from '../api/operations/index.ts';
import { QueueBase } from '../api/operations/queue-base.ts';
import type {
  EnqueueOptions,
  EnqueueResult,
  LeaseRequest,
  Queue,
  SettingsPatch,
  TaskInfo,
  TaskInput,
} from '../api/queue.ts';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { integer, optionalInteger } from '../core/numbers.ts';
import { EngineQueue } from '../engine/engine-queue.ts';
import { MemoryStore, MemoryTables } from '../storage/memory.ts';
import { Drain, type DrainHandler, type DrainOptions, type DrainReport } from './drain.ts';
import { allTopics, unsettledOf } from './listing.ts';
import { Pace } from './pace.ts';
import { VirtualClock } from './virtual-clock.ts';
import { type TaskFilter, TaskSearch, type WaitOptions, waitUntil } from './wait-for.ts';

export interface TestQueueOptions {
  /** The start time of the queue's clock: a Date, or milliseconds since 1970. Default: 1 January 2024, UTC. */
  readonly now?: Date | number;
  /** Settings by topic, as for `configure`. */
  readonly settings?: Readonly<Record<string, SettingsPatch>>;
  /** The integer seed of all ids and all jitter. The same seed and calls give the same ids. Default 1. */
  readonly seed?: number;
}

const OPTIONS: ReadonlySet<string> = new Set<keyof TestQueueOptions>(['now', 'settings', 'seed']);
const BEGINNING = Date.UTC(2024, 0, 1);
/** The clock's upper bound. It leaves room to add delays without leaving the range of a Date. */
const LAST_TIME = Date.UTC(9999, 0, 1);

/**
 * A queue for tests: the real queue, in memory, with a clock that only the test moves.
 *
 *     const queue = await TestQueue.start();
 *     await queue.enqueue('mail/welcome', { payload: { to: 'ada@example.org' }, delayMs: 60_000 });
 *     await queue.drain(async (task) => send(task.payload));
 *
 * Delayed tasks, back-offs, leases and waits follow this clock. `advance` does not wait for workers, so leases can run
 * out. `waitFor` and `drain` move the clock as far as needed, but not while a task is leased.
 *
 * The queue never keeps a process alive. `stop` ends calls that still wait.
 */
export class TestQueue extends QueueBase implements Queue {
  readonly #queue: EngineQueue;
  readonly #pace: Pace;

  private constructor(queue: EngineQueue, pace: Pace) {
    super((name, args) => {
      const call = invoke(queue, name, args);
      return OPERATIONS[name].writes ? this.#change(call) : call;
    });
    this.#queue = queue;
    this.#pace = pace;
  }

  /** Starts an empty queue. @throws QueueError `invalid-input` */
  static async start(options: TestQueueOptions = {}): Promise<TestQueue> {
    checkFields(options, '', 'the options of a test queue', OPTIONS, '{"seed": 7}');
    const { now = BEGINNING, settings = {} } = options;
    const seed = optionalInteger(options.seed, '/seed', 0, 2 ** 32 - 1) ?? 1;
    const clock = new VirtualClock(checkTime(now, '/now', 0), seed);
    const queue = await start(clock);
    const pace = new Pace(clock, () => queue.status().leased > 0);
    const testQueue = new TestQueue(queue, pace);
    for (const [topic, patch] of Object.entries(settings)) await testQueue.configure(topic, patch);
    return testQueue;
  }

  /** The time of the queue's clock, in milliseconds since 1970. */
  get now(): number {
    return this.#pace.clock.now;
  }

  /** The clock, timers and randomness of the queue, for other parts of the test. */
  get environment(): Environment {
    return this.#pace.clock.environment;
  }

  /**
   * Moves the clock. The timers of delayed tasks, back-offs, waits and leases fire in order. Pending promises continue
   * between timers, but `advance` does not wait for I/O. Parallel calls run one by one.
   *
   * @param ms a whole number of milliseconds. With 0, only pending promises continue
   * @throws QueueError `invalid-input`
   */
  async advance(ms: number): Promise<void> {
    integer(ms, '/ms', 0, LAST_TIME - this.now);
    await this.#pace.moveTo(() => this.now + ms);
  }

  /** Moves the clock to a time, which must not be in the past. */
  async advanceTo(time: Date | number): Promise<void> {
    const at = checkTime(time, '/time', this.now);
    await this.#pace.moveTo(() => at);
  }

  /**
   * Waits for a task, or until a function returns a truthy value. Moves the clock only as far as needed. While a task
   * is leased, the clock stops, and the worker has `realMs` of real time to settle the task.
   * @returns the task, or the value of the function
   * @throws TestTimeoutError
   */
  waitFor(task: TaskFilter, options?: WaitOptions): Promise<TaskInfo>;
  waitFor<T>(condition: () => T | Promise<T>, options?: WaitOptions): Promise<T>;
  async waitFor<T>(what: TaskFilter | (() => T | Promise<T>), options: WaitOptions = {}): Promise<TaskInfo | T> {
    if (typeof what === 'function') {
      return waitUntil(this.#queue, this.#pace, () => 'the condition', what, options);
    }
    const search = new TaskSearch(what);
    const found = await waitUntil(
      this.#queue,
      this.#pace,
      () => `${search}`,
      () => search.find(this.#queue),
      options,
    );
    return found!;
  }

  /**
   * Works until no task is ready, delayed or leased. With a handler, `drain` leases the tasks and settles them.
   * Otherwise the test's own workers must. Moves the clock past delays, back-offs and limits, by at most `withinMs`
   * (default: a week). While a task is leased, the clock stops, and the worker has `realMs` of real time to settle it.
   *
   * @throws TestTimeoutError if tasks are left. The error lists them
   */
  async drain(handler?: DrainHandler | null, options: DrainOptions = {}): Promise<DrainReport> {
    return new Drain(this, this.#pace, handler ?? null, options).run();
  }

  /** The tasks that are not settled, of one topic or of all: leased, then ready, then delayed ones. */
  async pending(topic?: string): Promise<readonly TaskInfo[]> {
    return unsettledOf(this.#queue, topic === undefined ? allTopics(this.#queue) : [{ topic }]);
  }

  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
  enqueue(topic: string, task: TaskInput, options?: EnqueueOptions): Promise<EnqueueResult>;
  enqueue(
    topic: string,
    input: TaskInput & readonly TaskInput[],
    options?: EnqueueOptions,
  ): Promise<EnqueueResult | readonly EnqueueResult[]> {
    return this.#change(this.#queue.enqueue(topic, input, options));
  }

  enqueueMany: Queue['enqueueMany'] = (tasks, options) => this.#change(this.#queue.enqueueMany(tasks, options));
  lease: Queue['lease'] = (request) => this.#queue.lease(request);
  settle: Queue['settle'] = (request) => this.#change(this.#queue.settle(request));
  endLeasesOfKeys: Queue['endLeasesOfKeys'] = (ids) => this.#change(this.#queue.endLeasesOfKeys(ids));
  /** Rejects with `unsupported`: this queue has no file. */
  backup: Queue['backup'] = () => this.#queue.backup();
  status: Queue['status'] = () => this.#queue.status();
  metrics: Queue['metrics'] = () => this.#queue.metrics();
  servers: Queue['servers'] = () => this.#queue.servers();
  busiest: Queue['busiest'] = () => this.#queue.busiest();
  readiness: Queue['readiness'] = () => this.#queue.readiness();
  stop: Queue['stop'] = () => this.#change(this.#queue.stop());

  /** For `Client`: waits until another long poll may find a task. @returns false if the signal has aborted */
  whenReady = async ({ signal, ...request }: LeaseRequest): Promise<boolean> => {
    // Treats an error as a ready task, so that the worker polls again and gets the error itself.
    const hasTask = () =>
      this.#queue.ready({ ...request, waitMs: 0 }).then(
        ({ length }) => length > 0,
        () => true,
      );
    await this.#pace.sleep(hasTask, signal);
    return !signal?.aborted;
  };

  /** Wakes `waitFor` and `drain` after a write. */
  async #change<T>(call: Promise<T>): Promise<T> {
    const value = await call;
    this.#pace.changed();
    return value;
  }
}

function start({ environment }: VirtualClock): Promise<EngineQueue> {
  const store = new MemoryStore(new MemoryTables(), environment.now);
  const soon = (call: () => void): void => void environment.timer(0, call);
  return EngineQueue.start(store, { ...environment, soon, scanner: false }, silentLogger);
}

function checkTime(time: unknown, path: string, earliest: number): number {
  const at = time instanceof Date ? time.getTime() : time;
  if (typeof at === 'number' && Number.isSafeInteger(at) && at >= earliest && at <= LAST_TIME) return at;
  const shown = time instanceof Date && !Number.isNaN(at) ? time.toISOString() : String(time);
  const from = new Date(earliest).toISOString();
  throw invalid(
    path,
    shown,
    `a Date or milliseconds since 1970, not before ${from} (the clock cannot go back)`,
    `new Date('${new Date(Math.max(earliest, BEGINNING) + 60_000).toISOString()}')`,
  );
}
