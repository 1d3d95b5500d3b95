import { Semaphore } from '../core/semaphore.ts';
import { ANSWER_MS, abortedBy, LONGEST_TIMER_MS } from './abort.ts';
import type { Connection } from './connection.ts';
import { ConnectionError, isTransient } from './errors.ts';

/**
 * When all connections for long polls are busy, further calls take turns with *short polls*. This is the maximum
 * duration of one. With up to 80 calls on four connections, each call gets a turn about this often.
 */
const LONGEST_SHORT_MS = 250;
/** The minimum duration of a short poll. It limits a connection to about 80 polls a second, unless polls end early. */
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
  /** When the server last answered a non-waiting first poll (`#firstPolls`), by `performance.now()`. */
  firstAnsweredAt = Number.NEGATIVE_INFINITY;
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
    if (!isFirst) return this.#short.run(() => wait(this.#shortMs()), signal);
    return this.#firstPolls.run(async () => {
      const answer = await wait(0);
      this.firstAnsweredAt = performance.now();
      return answer;
    }, signal);
  }

  /**
   * The duration of a poll on the round-robin connections. It shrinks as more calls wait, so that each call gets a turn
   * about once in `LONGEST_SHORT_MS`. The minimum is `SHORTEST_MS`.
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
  /**
   * Supplies the result if the server has not answered when `forMs` is over. Without this function, the wait goes on
   * until an answer or an error arrives.
   */
  readonly unanswered?: () => T;
}

const UNANSWERED = Symbol('unanswered');

/**
 * Polls until an answer ends the wait, or for `forMs`.
 *
 * With `unanswered`, the time can run out while the call is still queued for a connection. Its task may have ended by
 * then, so the call makes one last poll, which does not wait at the server. That poll stays queued for a connection as
 * long as the server keeps answering other non-waiting polls.
 * @returns the last answer, or the result of `unanswered`
 * @throws the reason of an aborted signal
 */
export async function pollUntil<T>(context: Context, wait: Wait<T>): Promise<T> {
  const { controller, unlink } = abortedBy(...wait.signals);
  const giveUpAt = performance.now() + Math.max(wait.forMs, ANSWER_MS);
  const turn: Turn = { beganAt: null };
  let timer: NodeJS.Timeout | undefined;
  const giveUpInTime = (): void => {
    const movedAt = turn.beganAt ?? (wait.forMs > 0 ? Number.NEGATIVE_INFINITY : context.polls.firstAnsweredAt);
    const leftMs = Math.max(giveUpAt, movedAt + ANSWER_MS) - performance.now();
    if (leftMs > 0) timer = setTimeout(giveUpInTime, Math.min(leftMs, LONGEST_TIMER_MS));
    else controller.abort(UNANSWERED);
  };
  if (wait.unanswered !== undefined) giveUpInTime();
  try {
    return await pollInTurns(context, wait, controller.signal, turn);
  } catch (error) {
    if (controller.signal.reason !== UNANSWERED) throw error;
  } finally {
    clearTimeout(timer);
    unlink();
  }
  return turn.beganAt === null && wait.forMs > 0 ? pollUntil(context, { ...wait, forMs: 0 }) : wait.unanswered!();
}

interface Turn {
  /** When the wait got its connection, by `performance.now()`. Null: it has none. */
  beganAt: number | null;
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
      turn.beganAt = askedAt;
      // Subtracts the wait for a connection from `retryMs`, if another poll ran out of retries meanwhile. Otherwise, in
      // an outage, the third poll in line would fail only after 3 × `retryMs`.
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
      turn.beganAt = null;
      return { answer, isEarly: performance.now() - askedAt < ms / 2 };
    });
    if (isOver(answer) || performance.now() >= deadline) return answer;
    if (isEarly) await connection.pauseBriefly(signal);
  }
}
