import type { ServerResponse } from 'node:http';
import type { Budgets } from './budgets.ts';

/** A client must receive an answer within this time, plus the same again for each MiB. */
const TAKEN_MS = 30_000;
const MIB = 1024 ** 2;
const LOOK_EVERY_MS = 1_000;

interface Answer {
  since: number;
  readonly bytes: number;
}

/**
 * Answers that are being sent. If a client does not receive its answer in time, its connection is closed. That frees the
 * memory of the answer, and the tasks that were leased for it are released.
 */
export class SlowReaders {
  readonly #budgets: Budgets;
  readonly #takenMs: number;
  readonly #open = new Map<ServerResponse, Answer>();
  readonly #timer: NodeJS.Timeout;

  /** @param takenMs how long a client has for a small answer, in milliseconds */
  constructor(budgets: Budgets, takenMs = TAKEN_MS) {
    this.#budgets = budgets;
    this.#takenMs = takenMs;
    this.#timer = setInterval(() => this.#look(), Math.min(LOOK_EVERY_MS, takenMs)).unref();
  }

  begins(response: ServerResponse, bytes: number): void {
    // An answer that waits behind others does not learn that their connection is closed. It has ended already.
    if (!response.destroyed && !response.req.socket.destroyed)
      this.#open.set(response, { since: performance.now(), bytes });
  }

  ended(response: ServerResponse): void {
    this.#open.delete(response);
  }

  stop(): void {
    clearInterval(this.#timer);
  }

  #look(): void {
    const now = performance.now();
    for (const [response, answer] of this.#open) {
      // It waits for the answer to an earlier request on the same connection.
      if (response.socket === null) answer.since = now;
      else if (now - answer.since > this.#takenMs * (1 + answer.bytes / MIB)) {
        this.#budgets.countRefusal('slow-reader');
        response.socket.destroy();
      }
    }
  }
}
