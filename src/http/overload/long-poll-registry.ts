import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import type { FastifyReply } from 'fastify';
import { UNWANTED } from '../../core/errors.ts';
import type { Account } from './key-accounts.ts';

/** For this long after the process has stalled, the server may still be handling calls that arrived in the stall. */
const BACKLOG_MS = 10_000;

/**
 * Tracks long polls, and aborts each when its client disconnects or the server stops.
 *
 * It listens for `close` on the socket, because the response to a pipelined request does not always emit that event.
 * All requests on a socket share one listener.
 */
export class LongPolls {
  readonly #open = new Map<AbortController, Account>();
  readonly #onClose = new WeakMap<Socket, Set<() => void>>();
  readonly #onLoss = new WeakMap<ServerResponse, () => void>();
  readonly #msSinceStall: () => number;
  #stopping = false;

  constructor(msSinceStall = () => Number.POSITIVE_INFINITY) {
    this.#msSinceStall = msSinceStall;
  }

  get isStopping(): boolean {
    return this.#stopping;
  }

  /** Runs `wait` as a long poll. Aborts its signal when the server stops, or with `UNWANTED` on a disconnect. */
  async during<T>(reply: FastifyReply, wait: (signal: AbortSignal) => Promise<T>): Promise<T> {
    const { socket } = reply.request.raw;
    const controller = new AbortController();
    if (socket.destroyed) controller.abort(UNWANTED);
    else if (this.#stopping) controller.abort();
    this.#open.set(controller, reply.request.caller.account);
    const removeListener = this.#whenGone(socket, () => controller.abort(UNWANTED));
    try {
      return await wait(controller.signal);
    } finally {
      removeListener();
      this.#open.delete(controller);
      // During a shutdown, tells the client not to reuse this connection, which is about to close.
      if (this.#stopping) reply.header('connection', 'close');
    }
  }

  /**
   * If the process has stalled recently, yields to the event loop, so that Node notices closed sockets. Await this
   * before sending leased tasks. A client may have disconnected during the stall. If Node has not noticed that yet, the
   * answer counts as sent, and the server does not release its tasks.
   */
  async noticeDisconnects(): Promise<void> {
    if (this.#msSinceStall() < BACKLOG_MS) await setImmediate();
  }

  /** Calls back if the connection closes before the kernel has accepted the whole response. */
  whenUnsent(response: ServerResponse, callback: () => void): void {
    this.#onLoss.set(response, callback);
    this.whenOver(response, (isSent) => {
      if (!isSent) this.lose(response);
    });
  }

  /** Runs the `whenUnsent` callback of a response that the server has decided not to send. */
  lose(response: ServerResponse): void {
    const callback = this.#onLoss.get(response);
    this.#onLoss.delete(response);
    callback?.();
  }

  /** Calls back once, when the kernel has accepted the whole response or the connection has closed. */
  whenOver(response: ServerResponse, callback: (isSent: boolean) => void): void {
    const { socket } = response.req;
    if (socket.destroyed) {
      callback(false);
      return;
    }
    const removeListener = this.#whenGone(socket, () => callback(false));
    response.once('finish', () => {
      // Checks the socket, because Node also emits `finish` if the connection was destroyed with unsent data.
      if (!socket.destroyed && removeListener()) callback(true);
    });
  }

  /**
   * Calls back once when the socket closes.
   * @returns a function that removes the callback, and tells whether it was still pending
   */
  #whenGone(socket: Socket, callback: () => void): () => boolean {
    const callbacks = this.#onClose.get(socket) ?? new Set();
    if (!this.#onClose.has(socket)) {
      this.#onClose.set(socket, callbacks);
      socket.once('close', () => {
        for (const call of callbacks) call();
        callbacks.clear();
      });
    }
    callbacks.add(callback);
    return () => callbacks.delete(callback);
  }

  /** Aborts all long polls of an API key. */
  endAll(account: Account): void {
    for (const [controller, of] of this.#open) if (of === account) controller.abort();
  }

  /** Aborts all long polls, including those that begin later. */
  stop(): void {
    this.#stopping = true;
    for (const controller of this.#open.keys()) controller.abort();
  }
}
