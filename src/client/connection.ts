import { backoffMs } from '../core/backoff.ts';
import { QueueError } from '../core/errors.ts';
import { sleep, untilAborted } from './abort.ts';
import { ClientClosedError, ConnectionError, isTransient } from './errors.ts';

/**
 * The back-off between retries. It starts at 100–200 ms, and doubles with each failure up to 1–2 s. The maximum leaves
 * room for a retry in the 3 s that a drain waits after its deadline.
 */
const PAUSES = { backoffMs: 200, maxBackoffMs: 2_000 } as const;

const pauseMs = (failures: number): number => backoffMs(failures, PAUSES, Math.random());

export interface RetryOptions {
  /** How long to retry the call, in milliseconds from its first failure. */
  readonly forMs: number;
  /** Aborts the call and its back-off. */
  readonly signal: AbortSignal;
  /** Aborts the back-off, but not a request in flight. Default: `signal`. */
  readonly backoffSignal?: AbortSignal;
  /** Whether the call can be repeated after this error. Default: always. */
  readonly isRepeatable?: (error: unknown) => boolean;
}

/**
 * Retries a client's calls after transient errors. While the queue is unreachable, all calls share one back-off:
 *
 *      connected ──(a call cannot reach the queue)──▶ back-off ──(it ends: all waiting calls retry)──▶ …
 *          ▲                                                                                          │
 *          └────────────────────────(any call succeeds: the back-off is reset)────────────────────────┘
 *
 * A broken socket fails all calls in flight at once, and they count as one failure. Only a call that began after the
 * last back-off makes the next one longer.
 */
export class Connection {
  /** Whether the queue can restart after a shutdown. A server can; an embedded queue cannot. */
  readonly #canRestart: boolean;
  readonly #onPause: (error: ConnectionError) => void;
  #failures = 0;
  #round = 0;
  #pause: { readonly over: Promise<void>; readonly end: () => void } | null = null;
  #closed = false;

  /** @param onPause called when a back-off begins */
  constructor(canRestart: boolean, onPause: (error: ConnectionError) => void) {
    this.#canRestart = canRestart;
    this.#onPause = onPause;
  }

  /**
   * Runs `send` with retries.
   * @throws a permanent error at once; the last transient error after `forMs`; the signal's reason
   */
  async call<T>(
    send: () => Promise<T>,
    { forMs, signal, backoffSignal = signal, isRepeatable = () => true }: RetryOptions,
  ): Promise<T> {
    // The deadline of this call. At first it only limits the wait for a back-off that another call has caused. This
    // call's first failure resets it, so the retries get the full `forMs`.
    let until = performance.now() + forMs;
    let hasFailed = false;
    let refusals = 0;
    let mayBeIdle = true;
    for (;;) {
      while (this.#pause !== null && performance.now() < until)
        await waitForBackoff(until, this.#pause.over, backoffSignal);
      backoffSignal.throwIfAborted();
      if (this.#closed) throw new ClientClosedError();
      const round = this.#round;
      try {
        const answer = await untilAborted(send(), signal);
        this.#failures = 0;
        return answer;
      } catch (error) {
        signal.throwIfAborted();
        if (!this.#isTransient(error) || !isRepeatable(error)) throw error;
        const isLost = error instanceof ConnectionError;
        if (isLost && error.wasIdle && mayBeIdle) {
          mayBeIdle = false;
          continue;
        }
        const now = performance.now();
        if (!hasFailed) until = now + forMs;
        hasFailed = true;
        if (now >= until) throw error;
        if (isLost) this.#lose(error, round);
        else await sleep(Math.min(pauseMs(++refusals), until - now), backoffSignal);
      }
    }
  }

  #isTransient(error: unknown): boolean {
    const isGone = !this.#canRestart && error instanceof QueueError && error.code === 'shutting-down';
    return !isGone && isTransient(error);
  }

  /** Pauses briefly after a long poll has returned early, as it does when a server shuts down. */
  pauseBriefly(signal: AbortSignal): Promise<void> {
    return sleep(pauseMs(1), signal);
  }

  /** Ends the current back-off, and all retries. */
  close(): void {
    this.#closed = true;
    this.#pause?.end();
  }

  #lose(error: ConnectionError, round: number): void {
    if (this.#pause !== null || round !== this.#round || this.#closed) return;
    this.#onPause(error);
    let end = (): void => {};
    const over = new Promise<void>((resolve) => {
      const timer = setTimeout(() => end(), pauseMs(++this.#failures));
      end = () => {
        clearTimeout(timer);
        this.#pause = null;
        this.#round++;
        resolve();
      };
    });
    this.#pause = { over, end };
  }
}

/** Waits until the back-off is over or the call's deadline is reached. */
async function waitForBackoff(until: number, over: Promise<void>, signal: AbortSignal): Promise<void> {
  const left = until - performance.now();
  // Skips the deadline's timer if the back-off is sure to end first. A huge `left` would overflow `setTimeout`.
  if (left > 60_000) return untilAborted(over, signal);
  const rested = new AbortController();
  try {
    await untilAborted(Promise.race([over, sleep(left, rested.signal).catch(() => {})]), signal);
  } finally {
    rested.abort();
  }
}
