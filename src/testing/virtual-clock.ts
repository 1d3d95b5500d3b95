import * as timers from 'node:timers';
import { monotonicFactory } from 'ulid';
import type { Environment } from '../api/environment.ts';
import { SeededRandom } from './seeded-random.ts';
import { Timeline } from './timeline.ts';

// Captured at load, so that a test's fake timers do not affect this file.
const { setImmediate } = timers;

/**
 * An environment for a queue, with seeded randomness and a clock that only the caller moves. Its timers do not keep the
 * process alive.
 *
 * A timer of 0 ms does not need the clock. It runs in the next turn of the event loop.
 */
export class VirtualClock {
  readonly environment: Environment;
  readonly #start: number;
  readonly #time = new Timeline();
  /** Timers of 0 ms that have not run yet. */
  #immediates = 0;

  /** Creates a clock that starts at `start`, in milliseconds since 1970. */
  constructor(start: number, seed: number) {
    this.#start = start;
    const seeds = new SeededRandom(seed);
    const stream = () => new SeededRandom(seeds.next() * 2 ** 32);
    const [jitter, tokens, digits] = [stream(), stream(), stream()];
    this.environment = {
      now: () => this.now,
      monotonic: () => this.#time.now,
      random: () => jitter.next(),
      token: () => {
        for (;;) {
          const text = tokens.token();
          if (!text.startsWith('-')) return text;
        }
      },
      ulid: monotonicFactory(() => digits.next()),
      // Rounds up, because the clock shows only whole milliseconds.
      timer: (ms, call) => (ms <= 0 ? this.#inNextTurn(call) : this.#time.after(Math.ceil(ms), call)),
    };
  }

  /** Milliseconds since 1970. */
  get now(): number {
    return this.#start + this.#time.now;
  }

  /** The time of the next event, in milliseconds since 1970. Null: there is none. */
  get nextAt(): number | null {
    const { nextAt } = this.#time;
    return nextAt === null ? null : this.#start + nextAt;
  }

  #inNextTurn(call: () => void): () => void {
    let isOver = false;
    this.#immediates++;
    const end = (): boolean => {
      if (isOver) return false;
      isOver = true;
      this.#immediates--;
      return true;
    };
    setImmediate(() => {
      if (end()) call();
    });
    return end;
  }

  /** Moves the clock to a time. On the way, it runs all events in order. */
  async goTo(at: number, settle: () => Promise<void>): Promise<void> {
    for (let next = this.nextAt; next !== null && next <= at; next = this.nextAt) {
      this.#time.step();
      await settle();
    }
    this.#time.now = at - this.#start;
    await settle();
  }

  /** Waits for one turn of the event loop, and then until all timers of 0 ms have run. */
  async turn(): Promise<void> {
    do await new Promise<void>((resolve) => setImmediate(resolve));
    while (this.#immediates > 0);
  }
}
