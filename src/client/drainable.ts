import { setMaxListeners } from 'node:events';
import type { ClientContext } from './context.ts';
import { ClientClosedError, ClientDrainingError, DrainTimeoutError, handled } from './errors.ts';

/** A client, publisher or subscriber. Each can finish its work before it closes, or close at once. */
export interface TwoPhase {
  /** Whether it refuses new work. Once true, this stays true. */
  readonly draining: boolean;
  /** Refuses new publishes and subscriptions from now on: they throw `ClientDrainingError`. Running work goes on. */
  startDraining(): void;
  /**
   * Finishes the running work, then closes. Use this to stop a worker: `process.once('SIGTERM', () => client.drain())`.
   *
   * Tasks that no handler has begun are released, and other workers get them at once. Further calls return the same promise. It
   * rejects if the connection is lost, or if `close()` is called first.
   *
   * A handler must not await it, because the drain waits for that handler.
   *
   * @throws DrainTimeoutError if work is still running after `drainTimeoutMs`. The drain then closes as `close()` does.
   */
  drain(): Promise<void>;
  /** Closes at once. Running calls reject with `ClientClosedError`, and leased tasks return when their leases end. */
  close(): void;
}

interface Drain {
  readonly over: Promise<void>;
  /** Resolves `over`, or rejects it if an error is given. */
  readonly end: (error?: unknown) => void;
}

/**
 * The common part of publishers and subscribers:
 *
 *     open ──startDraining()──▶ draining ──(drain() was called, and no work is left)─────▶ closed
 *       └─────────────────────────┴──close(), or drain() times out or is disconnected─────▶ closed
 */
export abstract class Drainable implements TwoPhase {
  readonly #context: ClientContext;
  readonly #onClosed: () => void;
  readonly #closing = new AbortController();
  #phase: 'open' | 'draining' | 'closed' = 'open';
  #inFlight = 0;
  #drain: Drain | null = null;

  constructor(context: ClientContext, onClosed: () => void) {
    this.#context = context;
    // Lifts Node's limit of listeners, because each running call adds one to this signal.
    setMaxListeners(0, this.#closing.signal);
    this.#onClosed = onClosed;
  }

  get draining(): boolean {
    return this.#phase !== 'open';
  }

  startDraining(): void {
    if (this.#phase !== 'open') return;
    this.#phase = 'draining';
    this.stopAccepting();
  }

  drain(): Promise<void> {
    this.#drain ??= this.#beginDrain();
    return this.#drain.over;
  }

  close(): void {
    this.#end(new ClientClosedError());
  }

  /** Stops taking new work. Called once. */
  protected abstract stopAccepting(): void;
  /** Releases work that has not begun. Called once, after `stopAccepting`. */
  protected abstract releaseUnstarted(): void;

  /** A signal that is aborted when this publisher or subscriber closes. */
  protected get closing(): AbortSignal {
    return this.#closing.signal;
  }

  protected get isClosed(): boolean {
    return this.#phase === 'closed';
  }

  /** Whether a `drain()` is pending. */
  protected get isDrainPending(): boolean {
    return this.#drain !== null && this.#phase === 'draining';
  }

  /** Refuses new work once draining has begun. @throws ClientDrainingError, ClientClosedError */
  protected checkOpen(): void {
    if (this.#phase === 'closed') throw new ClientClosedError();
    if (this.#phase === 'draining') throw new ClientDrainingError();
  }

  /** Counts a piece of work in flight. A drain waits for the matching `endWork`. */
  protected beginWork(): void {
    this.#inFlight++;
  }

  protected endWork(): void {
    this.#inFlight--;
    this.#endIfEmpty();
  }

  /** Rejects a pending drain, and closes. */
  protected failDrain(error: unknown): void {
    if (this.isDrainPending) this.#end(error);
  }

  #beginDrain(): Drain {
    let end: (error?: unknown) => void = () => {};
    const over = handled(
      new Promise<void>((resolve, reject) => {
        end = (error) => (error === undefined ? resolve() : reject(error));
      }),
    );
    const drain = { over, end };
    if (this.#phase === 'closed') {
      end(new ClientClosedError());
      return drain;
    }
    this.#drain = drain;
    const { connection, drainTimeoutMs, report } = this.#context;
    const unsubscribe = connection.onLost((error) => this.failDrain(error));
    // The time-out breaks deadlocks that the client cannot detect, such as a handler that awaits this drain.
    const timer = setTimeout(() => {
      const error = new DrainTimeoutError(drainTimeoutMs);
      report(error, { during: 'drain' });
      this.failDrain(error);
    }, drainTimeoutMs);
    this.#closing.signal.addEventListener('abort', () => {
      unsubscribe();
      clearTimeout(timer);
    });
    this.startDraining();
    this.releaseUnstarted();
    this.#endIfEmpty();
    return drain;
  }

  #endIfEmpty(): void {
    if (this.#inFlight === 0 && this.isDrainPending) this.#end();
  }

  /** Closes, and ends a pending drain. @param error the reason if work is left unfinished */
  #end(error?: unknown): void {
    if (this.#phase === 'closed') return;
    this.startDraining();
    this.#phase = 'closed';
    this.#drain?.end(error);
    this.#closing.abort(error ?? new ClientClosedError());
    this.#onClosed();
  }
}
