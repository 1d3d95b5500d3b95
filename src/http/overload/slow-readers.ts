import type { ServerResponse } from 'node:http';
import type { Budgets } from './budgets.ts';

/** A client has this long to receive an answer, plus this long for each MiB. */
const ANSWER_TIMEOUT_MS = 30_000;
const MIB = 1024 ** 2;
const CHECK_EVERY_MS = 1_000;

interface Answer {
  since: number;
  readonly bytes: number;
}

/**
 * Closes the connection of a client that does not receive its answer in time. That frees the memory of the answer, and
 * releases the tasks that were leased for it.
 */
export class SlowReaders {
  readonly #budgets: Budgets;
  readonly #timeoutMs: number;
  readonly #open = new Map<ServerResponse, Answer>();
  readonly #timer: NodeJS.Timeout;

  /** @param timeoutMs how long a client has for a small answer, in milliseconds */
  constructor(budgets: Budgets, timeoutMs = ANSWER_TIMEOUT_MS) {
    this.#budgets = budgets;
    this.#timeoutMs = timeoutMs;
    this.#timer = setInterval(() => this.#closeOverdue(), Math.min(CHECK_EVERY_MS, timeoutMs)).unref();
  }

  begins(response: ServerResponse, bytes: number): void {
    // Checks the socket too, because Node does not destroy a pipelined response together with its socket.
    if (!response.destroyed && !response.req.socket.destroyed)
      this.#open.set(response, { since: performance.now(), bytes });
  }

  ended(response: ServerResponse): void {
    this.#open.delete(response);
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #closeOverdue(): void {
    const now = performance.now();
    for (const [response, answer] of this.#open) {
      // The time limit of a pipelined response starts once the earlier responses are sent.
      if (response.socket === null) answer.since = now;
      else if (now - answer.since > this.#timeoutMs * (1 + answer.bytes / MIB)) {
        this.#budgets.countRefusal('slow-reader');
        response.socket.destroy();
      }
    }
  }
}
