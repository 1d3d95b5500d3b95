import { setMaxListeners } from 'node:events';
import type { ClientContext } from './client-context.ts';
import { Drain, type DrainOptions, type DrainPart } from './drain.ts';
import { ClientClosedError, ClientDrainingError } from './errors.ts';
import { runningHandler } from './handler-scope.ts';

/** A client, publisher or subscriber. Each can finish its work before it closes, or close at once. */
export interface TwoPhase {
  /** Whether this client, publisher or subscriber refuses new work. Once true, this stays true. */
  readonly draining: boolean;
  /**
   * Stops leasing, and refuses new publishes, runs and iterations with `ClientDrainingError`. Running work goes on. A
   * client still accepts publishes while any of its tasks is running, because a handler may need to publish.
   */
  startDraining(): void;
  /**
   * Finishes the running work, then closes. Use this to stop a worker: `process.once('SIGTERM', () => client.drain())`.
   *
   * Tasks that no handler has begun are released at once. After `timeoutMs`, the signals of running handlers abort, and
   * their tasks are released too. None of that uses an attempt. Further calls return the same promise.
   *
   * In a handler, `await drain()` waits for all other work, and the drain ends after that handler.
   *
   * @throws DrainTimeoutError if the queue has not confirmed all publishes and settlements three seconds after
   *   `timeoutMs`
   * @throws ConnectionError if a settlement could not reach the queue for an hour
   * @throws ClientClosedError if `close()` is called first
   */
  drain(options?: DrainOptions): Promise<void>;
  /** Closes at once. Running calls reject with `ClientClosedError`, and leased tasks return when their leases end. */
  close(): void;
}

/** A client, as its publishers and subscribers see it. */
export interface Parent {
  readonly report: ClientContext['report'];
  phase(): 'open' | 'draining' | 'closed';
  /** Whether the client's drain has reached its deadline. */
  isPastDeadline(): boolean;
  /** Whether a subscriber has handed out a task that is unsettled, or whose handler still runs. */
  hasRunningTasks(): boolean;
  /** The client's own `drain`. */
  drain(options: DrainOptions): Promise<void>;
  /** The publishers and subscribers that drain and close with the client. Each adds and removes itself. */
  readonly parts: Set<Drainable>;
}

/**
 * The base class of publishers and subscribers. It counts their work, for their own drain and for that of their client.
 *
 * The client holds a reference to an instance only while it is in use. So a program can make one for each request
 * without a leak. An idle instance adopts the client's phase at its next use.
 *
 *     open ──startDraining()──▶ draining ──drain()──▶ winding down ──(the drain ends)──▶ closed
 *       └──────────────────────────┴──────────────────────┴──────────close()───────────▶ closed
 */
export abstract class Drainable implements TwoPhase {
  /** @internal The interface through which a drain counts, winds down and interrupts this object's work. */
  readonly part: DrainPart;
  readonly #parent: Parent;
  readonly #closing = new AbortController();
  readonly #interrupted = new AbortController();
  readonly #drain: Drain;
  readonly #onIdle: (() => void)[] = [];
  #phase: 'open' | 'draining' | 'winding-down' | 'closed' = 'open';
  #inFlight = 0;
  #failure: ReturnType<DrainPart['failure']> = null;

  constructor(parent: Parent, runsHandlers = false) {
    // Lifts Node's limit of listeners, because each running call adds one to these signals.
    setMaxListeners(0, this.#closing.signal, this.#interrupted.signal);
    this.#parent = parent;
    this.part = {
      runsHandlers,
      work: () => (this.#phase === 'closed' ? 0 : this.#inFlight),
      failure: () => this.#failure,
      idle: () => new Promise((resolve) => this.#onIdle.push(resolve)),
      windDown: () => this.#windDown(),
      isDraining: () => this.#phase !== 'open',
      interrupt: () => this.#interrupted.abort(new ClientClosedError()),
    };
    const { report } = parent;
    this.#drain = new Drain({ report, parts: () => [this.part], closing: this.closing, close: () => this.close() });
  }

  get draining(): boolean {
    this.followParent();
    return this.#phase !== 'open';
  }

  startDraining(): void {
    if (this.#phase !== 'open') return;
    this.#phase = 'draining';
    this.stopAccepting();
  }

  drain(options: DrainOptions = {}): Promise<void> {
    this.followParent();
    // If the client is closed, returns the outcome of the client's drain. So shutdown hooks can run in any order.
    if (this.#parent.phase() === 'closed' && !this.#drain.hasStarted) return this.#parent.drain(options);
    return this.#drain.start(options);
  }

  close(): void {
    if (this.#phase === 'closed') return;
    this.startDraining();
    this.#phase = 'closed';
    this.#closing.abort(new ClientClosedError());
    this.part.interrupt();
    this.#notifyIdle();
    this.#parent.parts.delete(this);
  }

  /** Adopts the client's phase: starts draining if the client drains, and closes if the client is closed. */
  protected followParent(): void {
    const phase = this.#parent.phase();
    if (phase === 'closed') this.close();
    else if (phase === 'draining') this.startDraining();
  }

  /** Stops taking new work. Called once. */
  protected abstract stopAccepting(): void;
  /** Releases work that has not begun. Called once, when a drain reaches this object, after `stopAccepting`. */
  protected abstract releaseUnstarted(): void;

  /** A signal that is aborted when this publisher or subscriber closes. */
  protected get closing(): AbortSignal {
    return this.#closing.signal;
  }

  /** A signal that is aborted at the deadline of a drain, or on close, right after `closing`. */
  protected get interrupted(): AbortSignal {
    return this.#interrupted.signal;
  }

  protected get isClosed(): boolean {
    return this.#phase === 'closed' || this.#parent.phase() === 'closed';
  }

  /** Whether a `drain()` has told this object to finish its work, and has not closed it yet. */
  protected get isDrainPending(): boolean {
    return this.#phase === 'winding-down';
  }

  /**
   * Refuses new work once draining has begun, except publishes that may come from a task (`#mayComeFromTask`).
   * @throws ClientDrainingError, ClientClosedError
   */
  protected checkOpen(): void {
    if (this.isClosed) throw new ClientClosedError();
    if (this.draining && (this.part.runsHandlers || !this.#mayComeFromTask())) throw new ClientDrainingError();
  }

  /**
   * Whether the call may come from code that works on a task. A drain allows such calls, or the task would fail.
   *
   * `runningHandler` cannot detect calls from `for await` loops, or from callbacks of shared pools or emitters. So a
   * draining client allows every call while any task is running.
   */
  #mayComeFromTask(): boolean {
    return runningHandler() !== null || (this.#parent.phase() === 'draining' && this.#parent.hasRunningTasks());
  }

  /** Counts a piece of work in flight. A drain waits for the matching `endWork`. */
  protected beginWork(): void {
    if (this.#inFlight++ > 0 || this.isClosed) return;
    this.#parent.parts.add(this);
    if (this.#parent.isPastDeadline()) this.part.interrupt();
  }

  protected endWork(): void {
    if (--this.#inFlight > 0) return;
    this.updateParent();
    this.#notifyIdle();
  }

  /** Whether to stay in the client's `parts` even without work in flight. */
  protected get isInUse(): boolean {
    return false;
  }

  /** Adds this object to the client's `parts`, or removes it. Call this when `isInUse` may have changed. */
  protected updateParent(): void {
    if (!this.isClosed && (this.#inFlight > 0 || this.isInUse)) this.#parent.parts.add(this);
    else this.#parent.parts.delete(this);
  }

  /** Makes a pending drain reject, once the other work is done. */
  protected failDrain(error: unknown): void {
    if (this.isDrainPending) this.#failure ??= { error };
  }

  #windDown(): void {
    this.startDraining();
    if (this.#phase !== 'draining') return;
    this.#phase = 'winding-down';
    this.releaseUnstarted();
  }

  #notifyIdle(): void {
    if (this.#onIdle.length > 0) for (const resolve of this.#onIdle.splice(0)) resolve();
  }
}
