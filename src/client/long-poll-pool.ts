import { Semaphore } from '../core/semaphore.ts';
import type { Connection } from './connection.ts';
import { ConnectionError, isTransient } from './errors.ts';

/** About the longest delay of a result, while at most 80 calls wait for four connections. */
const LONGEST_SHORT_MS = 250;
/** Limits each connection to about 80 polls a second, unless their tasks finish. */
const SHORTEST_MS = 12;

/**
 * Shares a limited number of connections among the waits of a client, such as `result()`. Each poll occupies one
 * connection.
 *
 * - Half of the connections serve long polls. Every call uses one of these while any is free.
 * - A quarter serves the first poll of each call that finds those busy. This poll returns at once, so a task that has
 *   already finished is found without delay.
 * - A quarter serves short polls, round-robin. They get shorter as more calls wait.
 */
export class LongPollPool {
  /** The error of the latest poll that ran out of retries. */
  outage: unknown = null;
  readonly #longMs: number;
  readonly #long: Semaphore;
  readonly #firstPolls: Semaphore;
  readonly #short: Semaphore;
  readonly #shortLimit: number;

  /**
   * Divides the connections into the three groups.
   * @param limit the total number of connections, at least 4
   * @param longMs the duration of a long poll
   */
  constructor(limit: number, longMs: number) {
    this.#longMs = longMs;
    this.#shortLimit = limit / 4;
    this.#long = new Semaphore(limit / 2);
    this.#firstPolls = new Semaphore(this.#shortLimit);
    this.#short = new Semaphore(this.#shortLimit);
  }

  /** Whether polls wait for a connection. A wait can then reach its time-out without a recent answer. */
  get isCrowded(): boolean {
    return this.#short.waiting > 0;
  }

  /**
   * Runs one poll as soon as a connection is free.
   * @param isFirst whether this is the caller's first poll
   * @param wait makes the poll, which may last `ms` milliseconds
   * @throws the signal's reason, if it is aborted before a connection is free
   */
  take<T>(signal: AbortSignal, isFirst: boolean, wait: (ms: number) => Promise<T>): Promise<T> {
    if (!this.#long.isFull) return this.#long.run(() => wait(this.#longMs), signal);
    if (isFirst) return this.#firstPolls.run(() => wait(0), signal);
    return this.#short.run(() => wait(this.#shortMs()), signal);
  }

  /**
   * The duration of a short poll. It shrinks as more calls wait, so that each call gets a turn about once in
   * `LONGEST_SHORT_MS`. The minimum is `SHORTEST_MS`.
   */
  #shortMs(): number {
    const turns = (this.#short.waiting + 1) / this.#shortLimit;
    return Math.round(Math.max(SHORTEST_MS, LONGEST_SHORT_MS / Math.max(1, turns)));
  }
}

interface Wait<T> {
  /** Makes one poll, which may last `ms` milliseconds. */
  ask(ms: number): Promise<T>;
  isOver(answer: T): boolean;
  readonly forMs: number;
  readonly signal: AbortSignal;
}

/** Polls until an answer ends the wait, or for `forMs`. @returns the last answer @throws the signal's reason */
export async function pollUntil<T>(
  {
    connection,
    polls,
    retryMs,
  }: { readonly connection: Connection; readonly polls: LongPollPool; readonly retryMs: number },
  { ask, isOver, forMs, signal }: Wait<T>,
): Promise<T> {
  const deadline = performance.now() + forMs;
  for (let isFirst = true; ; isFirst = false) {
    const [queuedAt, earlierOutage] = [performance.now(), polls.outage];
    const { answer, isEarly } = await polls.take(signal, isFirst, async (longestMs) => {
      const askedAt = performance.now();
      // If another poll ran out of retries while this poll waited for a connection, subtracts that wait from `retryMs`.
      // Otherwise, in an outage, the third poll in line for a connection would fail only after 3 × `retryMs`.
      const outage = polls.outage === earlierOutage ? null : polls.outage;
      const retryLeftMs = outage === null ? retryMs : retryMs - (askedAt - queuedAt);
      if (retryLeftMs <= 0 && outage instanceof ConnectionError) throw outage;
      const leftMs = (): number => Math.max(0, Math.ceil(deadline - performance.now()));
      let ms = Math.min(longestMs, leftMs());
      const send = () =>
        ask(Math.min(ms, leftMs())).catch((error: unknown) => {
          // Makes the retry a poll that returns at once. If a proxy cuts long polls, each long retry would fail too,
          // and the client would report an outage although the server is up.
          if (error instanceof ConnectionError) ms = 0;
          throw error;
        });
      const answer = await connection.call(send, { forMs: retryLeftMs, signal }).catch((error: unknown) => {
        if (isTransient(error) && !signal.aborted) polls.outage = error;
        throw error;
      });
      return { answer, isEarly: performance.now() - askedAt < ms / 2 };
    });
    if (isOver(answer) || performance.now() >= deadline) return answer;
    if (isEarly) await connection.pauseBriefly(signal);
  }
}
