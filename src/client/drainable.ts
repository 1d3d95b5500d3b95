import { setMaxListeners } from 'node:events';
import type { Connection } from './connection.ts';
import { ClientClosedError, ClientDrainingError, DrainInHandlerError, handled } from './errors.ts';
import { isInHandlerOf } from './handler-context.ts';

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
   * @throws DrainInHandlerError if a handler awaits it, because the drain waits for that handler. Draining has begun all the same.
   */
  drain(): Promise<void>;
  /** Closes at once. Running calls reject with `ClientClosedError`, and leased tasks return when their leases end. */
  close(): void;
}

interface Drain {
  readonly over: Promise<void>;
  /** @param error why the drain failed; absent if it succeeded */
  readonly end: (error?: unknown) => void;
}

/**
 * The common part of publishers and subscribers:
 *
 *     open ──startDraining()──▶ draining ──(drain() was called, and no work is left)─────▶ closed
 *       └─────────────────────────┴──close(), or a connection lost while drain() waits─────▶ closed
 */
export abstract class Drainable implements TwoPhase {
  readonly #connection: Connection;
  readonly #onClosed: () => void;
  readonly #closing = new AbortController();
  #phase: 'open' | 'draining' | 'closed' = 'open';
  #inHand = 0;
  #drain: Drain | null = null;

  constructor(connection: Connection, onClosed: () => void) {
    this.#connection = connection;
    // Each running call adds a listener.
    setMaxListeners(0, this.#closing.signal);
    this.#onClosed = onClosed;
  }

  get draining(): boolean {
    return this.#phase !== 'open';
  }

  startDraining(): void {
    if (this.#phase !== 'open') return;
    this.#phase = 'draining';
    this.stopTaking();
  }

  drain(): Promise<void> {
    const over = this.finish();
    return isInHandlerOf([this]) ? handled(Promise.reject(new DrainInHandlerError())) : over;
  }

  /** Drains, also when a handler asks. */
  finish(): Promise<void> {
    this.#drain ??= this.#beginDrain();
    return this.#drain.over;
  }

  close(): void {
    this.#end(new ClientClosedError());
  }

  /** Stops taking new work. Called once. */
  protected abstract stopTaking(): void;
  /** Releases work that has not begun. Called once, after `stopTaking`. */
  protected abstract giveBack(): void;

  /** Aborted when this is closed. */
  protected get closing(): AbortSignal {
    return this.#closing.signal;
  }

  protected get isClosed(): boolean {
    return this.#phase === 'closed';
  }

  /** Whether `drain()` was called, and waits. */
  protected get isEmptying(): boolean {
    return this.#drain !== null && this.#phase === 'draining';
  }

  /** @throws ClientDrainingError, ClientClosedError */
  protected checkOpen(): void {
    if (this.#phase === 'closed') throw new ClientClosedError();
    if (this.#phase === 'draining') throw new ClientDrainingError();
  }

  /** Begins a piece of work. A drain waits until `letGo` is called for it. */
  protected hold(): void {
    this.#inHand++;
  }

  protected letGo(): void {
    this.#inHand--;
    this.#endIfEmpty();
  }

  /** Makes a running drain fail. */
  protected failDrain(error: unknown): void {
    if (this.isEmptying) this.#end(error);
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
    const forget = this.#connection.onLost((error) => this.failDrain(error));
    this.#closing.signal.addEventListener('abort', forget, { once: true });
    this.startDraining();
    this.giveBack();
    this.#endIfEmpty();
    return drain;
  }

  #endIfEmpty(): void {
    if (this.#inHand === 0 && this.isEmptying) this.#end();
  }

  /** @param error why the work was not finished; absent if it was */
  #end(error?: unknown): void {
    if (this.#phase === 'closed') return;
    this.startDraining();
    this.#phase = 'closed';
    this.#drain?.end(error);
    this.#closing.abort(error ?? new ClientClosedError());
    this.#onClosed();
  }
}
