/**
 * A drain finishes the work of some publishers and subscribers, and then closes them. It goes through these steps:
 *
 * 1. The subscribers stop leasing, and finish their tasks. Their handlers can still publish.
 * 2. The publishers refuse new tasks, and finish their calls.
 * 3. At the deadline, handlers are aborted and give their tasks back, and waits for results end.
 * 4. If work is left GIVE_BACK_MS after the deadline, the drain fails.
 *
 * During an outage of the queue, the drain keeps waiting, and each call retries as usual.
 */
import { checkFields } from '../core/fields.ts';
import { optionalInteger } from '../core/numbers.ts';
import type { Duration } from '../core/units.ts';
import { LONGEST_TIMER_MS, untilAborted } from './abort.ts';
import type { ClientContext } from './client-context.ts';
import { ABORT_GRACE_MS } from './delivery.ts';
import { DrainTimeoutError } from './errors.ts';
import { type HandlerScope, runningHandler } from './handler-scope.ts';
import { withoutUnits } from './with-units.ts';

export interface DrainOptions {
  /**
   * The time for running handlers to finish, in milliseconds. Default: 25,000, which fits into the 30 seconds that
   * Kubernetes allows. A later call can bring the deadline forward.
   */
  readonly timeoutMs?: number | Duration | undefined;
}

/** A publisher or a subscriber, as a drain sees it. */
export interface DrainPart {
  readonly runsHandlers: boolean;
  /** The number of operations in flight, such as calls, tasks and handlers. 0 once the part is closed. */
  work(): number;
  /** Resolves when `work` next falls to 0. Call it only while `work` is above 0, or it may never resolve. */
  idle(): Promise<void>;
  /** Refuses new work, and releases work that has not begun. It can be called again. */
  windDown(): void;
  /** Whether it refuses new work. */
  isDraining(): boolean;
  /** Called at the drain's deadline. Aborts running handlers, and ends waits for results. */
  interrupt(): void;
  /** The first error that left work unfinished during the drain. */
  failure(): { readonly error: unknown } | null;
}

interface DrainHost extends Pick<ClientContext, 'report'> {
  parts(): readonly DrainPart[];
  /** Aborted by `close()`, which fails the drain. */
  readonly closing: AbortSignal;
  close(): void;
}

const DEFAULT_TIMEOUT_MS = 25_000;
/** The time after the deadline for handlers to stop, and for the queue to take their tasks back. */
const GIVE_BACK_MS = ABORT_GRACE_MS + 2_000;
const OPTIONS: ReadonlySet<string> = new Set<keyof DrainOptions>(['timeoutMs']);

export class Drain {
  readonly #host: DrainHost;
  readonly #timedOut = new AbortController();
  /** The handlers that wait for this drain. */
  readonly #waiting = new Set<HandlerScope>();
  #over: Promise<void> | null = null;
  #isOver = false;
  #deadline = Number.POSITIVE_INFINITY;
  #timer: NodeJS.Timeout | undefined;

  constructor(host: DrainHost) {
    this.#host = host;
  }

  get hasStarted(): boolean {
    return this.#over !== null;
  }

  get isPastDeadline(): boolean {
    return this.#deadline === Number.NEGATIVE_INFINITY;
  }

  /** Starts the drain, or brings its deadline forward. @throws QueueError `invalid-input` */
  start(options: DrainOptions): Promise<void> {
    checkFields(options, '', 'the options of drain()', OPTIONS, '{"timeoutMs": 25000}');
    const timeoutMs = optionalInteger(withoutUnits<DrainOptions>(options).timeoutMs, '/timeoutMs', 0, LONGEST_TIMER_MS);
    if (timeoutMs !== null || this.#over === null) this.#setDeadline(timeoutMs ?? DEFAULT_TIMEOUT_MS);
    this.#over ??= DrainPromise.of(this.#run(), (scope, over) => this.#allBut(scope, over));
    return this.#over;
  }

  #setDeadline(timeoutMs: number): void {
    const deadline = performance.now() + timeoutMs;
    if (this.#isOver || deadline >= this.#deadline) return;
    this.#deadline = deadline;
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => {
      this.#deadline = Number.NEGATIVE_INFINITY;
      this.#timer = setTimeout(() => this.#timedOut.abort(new DrainTimeoutError(timeoutMs)), GIVE_BACK_MS);
      for (const part of this.#host.parts()) part.interrupt();
    }, timeoutMs);
  }

  async #run(): Promise<void> {
    const { closing } = this.#host;
    try {
      closing.throwIfAborted();
      await untilAborted(untilAborted(this.#finishWork(), this.#timedOut.signal), closing);
    } catch (error) {
      if (!closing.aborted) this.#host.report(error, { during: 'drain' });
      throw error;
    } finally {
      this.#isOver = true;
      clearTimeout(this.#timer);
      this.#host.close();
    }
  }

  async #finishWork(): Promise<void> {
    await finish(() => this.#host.parts().filter(({ runsHandlers }) => runsHandlers));
    await finish(() => this.#host.parts());
    const [failure] = this.#host.parts().flatMap((part) => part.failure() ?? []);
    if (failure !== undefined) throw failure.error;
  }

  /**
   * Returns the promise that a handler gets when it awaits this drain. It resolves once only such waiting handlers are
   * left. Waiting for the whole drain would deadlock, because the drain waits for the handler. The drain itself goes on
   * until the handler returns.
   */
  #allBut(scope: HandlerScope, over: Promise<void>): Promise<void> {
    if (!this.#host.parts().some((part) => part === scope.owner)) return over;
    this.#waiting.add(scope);
    const total = (pieces: Iterable<{ work(): number }>) => [...pieces].reduce((sum, piece) => sum + piece.work(), 0);
    return new Promise((resolve, reject) => {
      // Checks only after one interval, not at once. A handler may call `drain().then(callback)` and return without
      // waiting. By the first check its `scope.work()` is 0, so `callback` runs only after the whole drain.
      const timer = setInterval(() => {
        if (scope.work() > 0 && total(this.#host.parts()) <= total(this.#waiting)) resolve();
      }, ABORT_GRACE_MS);
      over.then(resolve, reject).finally(() => clearInterval(timer));
    });
  }
}

/**
 * Makes publishers and subscribers refuse new work, and waits until all are idle at the same time. One pass is not
 * enough, because the work of one can create work for another.
 */
async function finish(parts: () => readonly DrainPart[]): Promise<void> {
  for (const part of parts()) part.windDown();
  const findBusy = () => parts().find((part) => part.work() > 0);
  for (let busy = findBusy(); busy !== undefined; busy = findBusy()) await busy.idle();
}

type WaitInHandler = (scope: HandlerScope, over: Promise<void>) => Promise<void>;

/**
 * The promise that `drain()` returns. It subclasses Promise to detect whether a handler awaits it. This works because
 * `await` calls the `then` of a subclass, and does so in the async context of the awaiting code.
 */
class DrainPromise extends Promise<void> {
  static override readonly [Symbol.species] = Promise;
  #wait!: () => Promise<void>;

  static of(over: Promise<void>, waitInHandler: WaitInHandler): DrainPromise {
    const promise = new DrainPromise((resolve, reject) => over.then(resolve, reject));
    promise.#wait = () => {
      const scope = runningHandler();
      return scope === null ? over : waitInHandler(scope, over);
    };
    // Prevents an unhandled rejection.
    Promise.prototype.then.call(promise, null, () => {});
    return promise;
  }

  // biome-ignore lint/suspicious/noThenProperty: this class is a promise
  override then<A = void, B = never>(
    // biome-ignore lint/suspicious/noConfusingVoidType: the signature is that of Promise<void>
    onDone?: ((value: void) => A | PromiseLike<A>) | null,
    onFailed?: ((reason: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    return this.#wait().then(onDone, onFailed);
  }
}
