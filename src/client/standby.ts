/**
 * A standby extends the leases of a client while handlers block the event loop. Even short handlers can block it for
 * long: if they await the same event, Node resumes all of them before it serves a timer or a socket.
 *
 * Each lease has a *cover*: the period in which the standby extends it. Each regular extension postpones the cover, so
 * a standby is normally idle. An extension cannot save a task from its time-out. So a standby thread settles such a
 * task instead: it sends the outcome of a finished handler, or a release if the handler has not begun.
 *
 * For a server, the standby is a thread. For an embedded queue, see `core/local-leases.ts`.
 */
import { MessageChannel, type MessagePort, Worker } from 'node:worker_threads';
import type { SettleRequest } from '../api/queue.ts';
import { type Cover, localLeases } from '../core/local-leases.ts';
import type { Backend } from './backend.ts';
import { HttpQueue } from './http-queue.ts';
import type { PlainRoute } from './http-transport.ts';

export interface Standby {
  /** @param settlement a request with one item, to send in place of an extension. Ignored for an embedded queue */
  set(leaseId: string, cover: Cover, settlement?: SettleRequest): void;
  delete(leaseId: string): void;
  /** Applies all changes now, instead of in a microtask. Absent: they apply at once. */
  flush?(): void;
}

/**
 * - `all`: the thread sends a call once it has reached this size, so that the body fits nginx's 1 MiB.
 * - `item`: an upper bound for the size of one extension.
 * - `settlement`: the size of the largest settlement that a standby accepts.
 */
export const CALL_BYTES = { all: 800_000, item: 2_000, settlement: 64 * 1024 } as const;
/** The shortest time between two calls with settlements, so that those due at nearly the same time share a call. */
const LINGER_MS = 25;
const ROUTE_MS = 1_000;

/**
 * The source of the standby thread. It is a string, because a bundler would miss a separate file. The thread ignores
 * answers and errors. It repeats its calls anyway, and `LeaseExtender` checks each lease once the event loop is free.
 */
const PROGRAM = `
const open = (options, signal) =>
  require(options.protocol === 'https:' ? 'node:https' : 'node:http').request({ ...options, signal }).on('error', () => {});

function send({ request, tunnel }, body, signal) {
  const post = (more) => open({ ...request, ...more }, signal).on('response', (answer) => answer.resume()).end(body);
  if (tunnel === null) return post({ agent: false });
  open(tunnel, signal).end().on('connect', ({ statusCode }, socket) => {
    if (statusCode !== 200) return socket.destroy();
    post({ defaultPort: 443, createConnection: () => require('node:tls').connect({ ...request, path: null, socket }) });
  });
}

const { parentPort, receiveMessageOnPort } = require('node:worker_threads');

parentPort.on('message', ({ port, leaseMs }) => {
  const periodMs = Math.min(leaseMs / 10, 3000);
  const covers = new Map();
  let route, timer, ticksAt = Infinity, isClosed = false;
  const tickBy = (at) => {
    if (at >= ticksAt || isClosed) return;
    clearTimeout(timer);
    timer = setTimeout(tick, (ticksAt = at) - Date.now());
  };
  function tick() {
    // Reads waiting messages first, because they may take a settlement back.
    for (let next; (next = receiveMessageOnPort(port)); ) apply(next.message);
    const now = Date.now();
    let [call, bytes, next] = [{}, 0, now + periodMs];
    const flush = () => {
      if (bytes > 0) send(route, JSON.stringify(call), AbortSignal.timeout(10000));
      [call, bytes] = [{}, 0];
    };
    for (const [leaseId, cover] of covers) {
      if (now >= cover.until) continue;
      if (cover.from <= now) {
        const [[kind, items]] = Object.entries(cover.body ? JSON.parse(cover.body) : { extend: [{ leaseId, leaseMs }] });
        (call[kind] ??= []).push(...items);
        cover.from = now + periodMs / 2;
        if ((bytes += ${CALL_BYTES.item} + Buffer.byteLength(cover.body ?? '')) >= ${CALL_BYTES.all}) flush();
      }
      if (cover.body) next = Math.min(next, Math.max(cover.from, now + ${LINGER_MS}));
    }
    flush();
    ticksAt = Infinity;
    tickBy(next);
  }
  function apply({ changes, route: latest }) {
    route = latest ?? route;
    for (let at = 0; at < changes.length; at += 4) {
      const [leaseId, from, until, body] = changes.slice(at, at + 4);
      if (from === null) covers.delete(leaseId);
      else covers.set(leaseId, { from, until, body });
      if (body !== null) tickBy(from);
    }
  }
  port.on('message', apply).on('close', () => {
    isClosed = true;
    clearTimeout(timer);
  });
  tick();
});`;

/** All clients of a process share one thread. It starts with the first lease, and ends when its last client closes. */
let thread: Worker | null = null;
/** The error handler of each standby that uses the thread. */
const users = new Map<MessagePort, (error: unknown) => void>();

/** If the thread fails, each of its users reports that. A later client starts a new thread. */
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
  /**
   * The changes that the thread has not been sent yet, as `[leaseId, from, until, body, …]`. Node copies a flat list
   * to a thread four times as fast as a Map of objects.
   */
  #changes: (string | number | null)[] = [];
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
      this.#port.postMessage({ changes: this.#changes, route: this.#routeIfDue() });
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

  /** Returns the route once per `ROUTE_MS`, else null. Its certificates can change, but a copy per task is slow. */
  #routeIfDue(): PlainRoute | null {
    if (performance.now() < this.#routeDueAt) return null;
    this.#routeDueAt = performance.now() + ROUTE_MS;
    return this.#queue.settleRoute();
  }

  #connect(): MessagePort {
    thread ??= startThread();
    const { port1, port2 } = new MessageChannel();
    thread.postMessage({ port: port2, leaseMs: this.#leaseMs }, [port2]);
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
 * Returns a function that gives the standby for a lease time. Subscribers with the same lease time share a standby, so
 * a subscriber that is never closed leaks no message port.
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
