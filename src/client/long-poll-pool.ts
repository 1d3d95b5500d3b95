import { Semaphore } from '../core/semaphore.ts';
import { ANSWER_MS, abortedBy, LONGEST_TIMER_MS } from './abort.ts';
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
  /** When a poll last got an answer, by `performance.now()`. */
  answeredAt = Number.NEGATIVE_INFINITY;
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

interface Context {
  readonly connection: Connection;
  readonly polls: LongPollPool;
  readonly retryMs: number;
}

export interface Wait<T> {
  /** Makes one poll, which may last `ms` milliseconds. */
  ask(ms: number, signal: AbortSignal): Promise<T>;
  isOver(answer: T): boolean;
  readonly forMs: number;
  /** Each of these ends the wait. */
  readonly signals: readonly (AbortSignal | undefined)[];
  /** Gives the outcome if `forMs` is over, and the server does not answer. Absent: the wait needs an answer. */
  readonly unanswered?: () => T;
}

const UNANSWERED = Symbol('unanswered');

/**
 * Polls until an answer ends the wait, or for `forMs`. A wait that stands in line for a connection goes on beyond
 * `forMs` while the line moves, because its task may have ended long ago.
 * @returns the last answer
 * @throws the reason of an aborted signal
 */
export async function pollUntil<T>(context: Context, wait: Wait<T>): Promise<T> {
  const { controller, unlink } = abortedBy(...wait.signals);
  const giveUpAt = performance.now() + Math.max(wait.forMs, ANSWER_MS);
  const turn: Turn = { answeredAt: null };
  let timer: NodeJS.Timeout | undefined;
  const giveUpInTime = (): void => {
    const leftMs = Math.max(giveUpAt, (turn.answeredAt ?? context.polls.answeredAt) + ANSWER_MS) - performance.now();
    if (leftMs > 0) timer = setTimeout(giveUpInTime, Math.min(leftMs, LONGEST_TIMER_MS));
    else controller.abort(UNANSWERED);
  };
  if (wait.unanswered !== undefined) giveUpInTime();
  try {
    return await pollInTurns(context, wait, controller.signal, turn);
  } catch (error) {
    if (controller.signal.reason === UNANSWERED) return wait.unanswered!();
    throw error;
  } finally {
    clearTimeout(timer);
    unlink();
  }
}

interface Turn {
  /** The value of `LongPollPool.answeredAt` when the wait got its connection. Null: it has no connection. */
  answeredAt: number | null;
}

async function pollInTurns<T>(
  { connection, polls, retryMs }: Context,
  { ask, isOver, forMs }: Wait<T>,
  signal: AbortSignal,
  turn: Turn,
): Promise<T> {
  const deadline = performance.now() + forMs;
  for (let isFirst = true; ; isFirst = false) {
    const [queuedAt, earlierOutage] = [performance.now(), polls.outage];
    const { answer, isEarly } = await polls.take(signal, isFirst, async (longestMs) => {
      const askedAt = performance.now();
      turn.answeredAt = polls.answeredAt;
      // If another poll ran out of retries while this poll waited for a connection, subtracts that wait from `retryMs`.
      // Otherwise, in an outage, the third poll in line for a connection would fail only after 3 × `retryMs`.
      const outage = polls.outage === earlierOutage ? null : polls.outage;
      const retryLeftMs = outage === null ? retryMs : retryMs - (askedAt - queuedAt);
      if (retryLeftMs <= 0 && outage instanceof ConnectionError) throw outage;
      const leftMs = (): number => Math.max(0, Math.ceil(deadline - performance.now()));
      let ms = Math.min(longestMs, leftMs());
      const send = () =>
        ask(Math.min(ms, leftMs()), signal).catch((error: unknown) => {
          // Makes the retry a poll that returns at once. If a proxy cuts long polls, each long retry would fail too,
          // and the client would report an outage although the server is up.
          if (error instanceof ConnectionError) ms = 0;
          throw error;
        });
      const answer = await connection.call(send, { forMs: retryLeftMs, signal }).catch((error: unknown) => {
        if (isTransient(error) && !signal.aborted) polls.outage = error;
        throw error;
      });
      [turn.answeredAt, polls.answeredAt] = [null, performance.now()];
      return { answer, isEarly: performance.now() - askedAt < ms / 2 };
    });
    if (isOver(answer) || performance.now() >= deadline) return answer;
    if (isEarly) await connection.pauseBriefly(signal);
  }
}
