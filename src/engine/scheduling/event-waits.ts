/**
 * An event wait is a call that waits for a named event, such as the settlement of a task or the draining of a topic.
 */
import { type Environment, whenOver } from '../../api/environment.ts';
import { addTo, deleteFrom } from '../util/set-index.ts';

/**
 * Makes a woken call wait for its turn. One event can wake thousands of calls, which must not all run at once (Q10).
 */
type Turn = (topic: string) => Promise<void>;

interface Waiter {
  /**
   * Resolves the promise that the call waits on. It is set to null after the first event, because resolving a promise
   * again is slow, and a purge can fire 1,000 events for one call.
   */
  wake: (() => void) | null;
}

export class EventWaits {
  readonly #env: Pick<Environment, 'timer' | 'monotonic'>;
  readonly #waiting = new Map<string, Set<Waiter>>();
  readonly #turn: Turn;
  #isStopped = false;

  constructor(env: Pick<Environment, 'timer' | 'monotonic'>, turn: Turn) {
    this.#turn = turn;
    this.#env = env;
  }

  get isIdle(): boolean {
    return this.#waiting.size === 0;
  }

  /**
   * Calls `read` now and after each of the events, until `isDone` accepts the value, the time is over, or the caller
   * aborts.
   * @param topic decides in which tenant's queue the woken call waits for its turn
   * @param timeoutMs null: no time limit
   * @returns the last value that was read
   */
  async until<T>(
    topic: string,
    events: readonly string[],
    timeoutMs: number | null,
    signal: AbortSignal | undefined,
    read: () => Promise<T>,
    isDone: (value: T) => boolean,
  ): Promise<T> {
    const deadline = timeoutMs === null ? null : this.#env.monotonic() + timeoutMs;
    for (;;) {
      const left = deadline === null ? null : Math.max(0, deadline - this.#env.monotonic());
      if (left === 0 || signal?.aborted || this.#isStopped) return read();
      // The call subscribes before it reads, so it cannot miss an event in between.
      const { promise, resolve } = Promise.withResolvers<void>();
      const waiter: Waiter = { wake: resolve };
      for (const event of events) addTo(this.#waiting, event, waiter);
      const cancel = whenOver(this.#env, left, signal, resolve);
      try {
        const value = await read();
        if (isDone(value)) return value;
        await promise;
        // Yields to the step scheduler before `finally` unsubscribes. Unsubscribing from 1,000 events is slow, so calls
        // that wake together must not all do it at once.
        await this.#turn(topic);
      } finally {
        for (const event of events) deleteFrom(this.#waiting, event, waiter);
        cancel();
      }
    }
  }

  notify(event: string): void {
    if (this.isIdle) return;
    for (const waiter of this.#waiting.get(event) ?? []) {
      waiter.wake?.();
      waiter.wake = null;
    }
  }

  /** Ends all waits. Later calls read once and return. */
  stop(): void {
    this.#isStopped = true;
    this.interrupt();
  }

  /** Makes all calls read again, because their topics may have another owner now. */
  interrupt(): void {
    for (const event of this.#waiting.keys()) this.notify(event);
  }
}
