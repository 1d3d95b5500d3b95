/**
 * A standby extends the leases of a client while handlers block the event loop. Even short handlers can block it for
 * long: if they await the same event, Node resumes all of them before it serves a timer or a socket.
 *
 * Each lease has a *cover*: the period in which the standby extends it. Each regular extension postpones the cover, so
 * a standby is normally idle.
 *
 * An extension cannot save a task from its time-out. So the standby thread can also settle a task. It sends the outcome
 * of a finished handler, or releases a task whose handler has not begun.
 *
 * For a server, the standby is a thread (`standby-thread.ts`). For an embedded queue, see `core/local-leases.ts`.
 */
import { MessageChannel, type MessagePort, Worker } from 'node:worker_threads';
import type { SettleRequest } from '../api/queue.ts';
import { type Cover, localLeases } from '../core/local-leases.ts';
import type { Backend } from './backend.ts';
import { HttpQueue } from './http-queue.ts';
import type { PlainRoute } from './http-transport.ts';
import { PROGRAM } from './standby-program.ts';

export interface Standby {
  /**
   * Sets the period in which the standby extends a lease.
   * @param settlement one ack, nack or release, which the standby sends instead of extending the lease. The standby of
   *   an embedded queue ignores it
   */
  set(leaseId: string, cover: Cover, settlement?: SettleRequest): void;
  delete(leaseId: string): void;
  /** Applies all changes now, instead of in a microtask. Absent: they apply at once. */
  flush?(): void;
}

/**
 * Sizes in bytes for the standby thread's `settle` calls:
 * - `all`: the thread sends a call once it has reached this size, so that the body fits nginx's 1 MiB.
 * - `item`: an upper bound for the size of one extension.
 * - `settlement`: the size of the largest settlement that a standby accepts.
 */
export const CALL_BYTES = { all: 800_000, item: 2_000, settlement: 64 * 1024 } as const;
const ROUTE_MS = 1_000;

/** The message that registers a `ThreadStandby` with the shared thread. */
export interface Join {
  readonly port: MessagePort;
  readonly leaseMs: number;
  readonly callBytes: typeof CALL_BYTES;
}

/** The message that tells the thread which leases to extend or settle, and when. */
export interface Update {
  /**
   * Four values for each changed lease: `leaseId, from, until, body`. `body` is a settlement to send, or null. The list
   * is flat, because Node copies that four times as fast as a Map of objects.
   */
  readonly changes: (string | number | null)[];
  /** The request options with which the thread calls the server. Null: unchanged. Never null in the first update. */
  readonly route: PlainRoute | null;
}

/** All clients of a process share one thread. It starts with the first lease, and ends when its last client closes. */
let thread: Worker | null = null;
/** The error handler of each standby that uses the thread, by message port. */
const users = new Map<MessagePort, (error: unknown) => void>();

/** Starts the standby thread. If it fails, its clients get the error. A later client starts a new one. */
function startThread(): Worker {
  // Clears `execArgv` and NODE_OPTIONS, so that the thread does not load the program's preloaded modules.
  const started = new Worker(PROGRAM, { eval: true, execArgv: [], env: { ...process.env, NODE_OPTIONS: '' } });
  started.unref();
  return started.on('error', (error) => {
    if (thread !== started) return;
    thread = null;
    for (const onError of users.values()) onError(error);
    users.clear();
  });
}

class ThreadStandby implements Standby {
  readonly #queue: HttpQueue;
  readonly #leaseMs: number;
  readonly #closing: AbortSignal;
  readonly #onError: (error: unknown) => void;
  /** The changes that the thread has not been sent yet. */
  #changes: Update['changes'] = [];
  #port: MessagePort | null = null;
  #routeDueAt = 0;
  #hasFailed = false;

  constructor(queue: HttpQueue, leaseMs: number, closing: AbortSignal, onError: (error: unknown) => void) {
    this.#queue = queue;
    this.#leaseMs = leaseMs;
    this.#closing = closing;
    this.#onError = onError;
  }

  set(leaseId: string, cover: Cover | null, settlement?: SettleRequest): void {
    // Flushes in a microtask, so that the thread learns of new leases before their handlers can block the event loop.
    if (this.#changes.length === 0) queueMicrotask(() => this.flush());
    const body = settlement === undefined ? null : this.#queue.settleBody(settlement);
    this.#changes.push(leaseId, cover?.from ?? null, cover?.until ?? null, body);
  }

  delete(leaseId: string): void {
    this.set(leaseId, null);
  }

  flush(): void {
    try {
      if (this.#closing.aborted || this.#hasFailed || this.#changes.length === 0) return;
      this.#port ??= this.#connect();
      this.#port.postMessage({ changes: this.#changes, route: this.#routeIfDue() } satisfies Update);
    } catch (error) {
      this.#fail(error);
    } finally {
      this.#changes = [];
    }
  }

  readonly #fail = (error: unknown): void => {
    this.#hasFailed = true;
    this.#onError(error);
  };

  /**
   * Returns the request options at most once per `ROUTE_MS`, and otherwise null. The thread needs updates because
   * certificates can change, but copying them with each task would be slow.
   */
  #routeIfDue(): PlainRoute | null {
    if (performance.now() < this.#routeDueAt) return null;
    this.#routeDueAt = performance.now() + ROUTE_MS;
    return this.#queue.settleRoute();
  }

  #connect(): MessagePort {
    thread ??= startThread();
    const { port1, port2 } = new MessageChannel();
    thread.postMessage({ port: port2, leaseMs: this.#leaseMs, callBytes: CALL_BYTES } satisfies Join, [port2]);
    users.set(port1, this.#fail);
    this.#closing.addEventListener('abort', () => {
      port1.close();
      users.delete(port1);
      if (users.size > 0) return;
      void thread?.terminate();
      thread = null;
    });
    return port1;
  }
}

/**
 * Returns a function that gives the standby for a `leaseMs`. Subscribers with the same `leaseMs` share one standby.
 * Otherwise each subscriber that is never closed would leak a message port.
 */
export function standbysOf(
  backend: Backend,
  closing: AbortSignal,
  report: (error: Error) => void,
): (leaseMs: number) => Standby {
  if (!(backend instanceof HttpQueue)) return () => localLeases;
  const onError = (cause: unknown): void =>
    report(new Error('failed to run the standby thread; handlers that block can lose leases', { cause }));
  const standbys = new Map<number, Standby>();
  return (leaseMs) => {
    if (!standbys.has(leaseMs)) standbys.set(leaseMs, new ThreadStandby(backend, leaseMs, closing, onError));
    return standbys.get(leaseMs)!;
  };
}
