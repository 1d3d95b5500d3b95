import * as timers from 'node:timers';
import { whenOver } from '../api/environment.ts';
import type { VirtualClock } from './virtual-clock.ts';

// Captured at load, so that a test's fake timers do not affect this file.
const { clearTimeout, setTimeout } = timers;

/** While a task is leased, the clock moves only after this many turns of the event loop without a write. */
const QUIET_TURNS = 10;
/** How often a wait checks for changes outside the queue, in milliseconds of real time. */
const POLL_MS = 5;

/** Decides when the virtual clock of a queue may move. Before each step, it lets pending promises and writes finish. */
export class Pace {
  readonly clock: VirtualClock;
  readonly #isLeased: () => boolean;
  /** The idle workers in `sleep`. Maps each worker's wake-up function to its check for a ready task. */
  readonly #sleepers = new Map<() => void, () => Promise<boolean>>();
  #changes = 0;
  readonly #waiting = new Set<() => void>();
  #moving: Promise<void> = Promise.resolve();

  /** @param isLeased returns whether any task is leased */
  constructor(clock: VirtualClock, isLeased: () => boolean) {
    this.clock = clock;
    this.#isLeased = isLeased;
  }

  /** The number of changes so far: writes to the queue, ended handlers, and tasks found for idle workers. */
  get changes(): number {
    return this.#changes;
  }

  /** The number of workers that wait for a task without a long poll. */
  get sleeping(): number {
    return this.#sleepers.size;
  }

  changed(): void {
    this.#changes++;
    for (const wake of [...this.#waiting]) wake();
    for (const wake of this.#sleepers.keys()) wake();
  }

  /**
   * Blocks an idle worker until `hasTask` returns true, a write changes the queue, or the signal aborts. This method
   * makes the first call of `hasTask`, and `Pace.settle` makes the later calls.
   */
  async sleep(hasTask: () => Promise<boolean>, signal: AbortSignal | undefined): Promise<void> {
    const { promise, resolve: wake } = Promise.withResolvers<void>();
    this.#sleepers.set(wake, hasTask);
    const removeListener = whenOver(this.clock.environment, null, signal, () => wake());
    if (!(await hasTask())) await promise;
    this.#sleepers.delete(wake);
    removeListener();
  }

  /** Moves the clock. Parallel calls run one after another. */
  moveTo(at: () => number): Promise<void> {
    const settle = () => this.settle();
    const moved = this.#moving.then(async () => {
      await settle();
      await this.clock.goTo(Math.max(this.clock.now, at()), settle);
    });
    this.#moving = moved.catch(() => {});
    return moved;
  }

  /** Moves the clock to the next event, but at most to `latest`. */
  step(latest: number): Promise<void> {
    return this.moveTo(() => Math.min(this.clock.nextAt ?? latest, latest));
  }

  /** Waits until the writes to the queue stop. The clock does not move. */
  async settle(): Promise<void> {
    let quiet = 0;
    do {
      const seen = this.#changes;
      await this.clock.turn();
      for (const hasTask of [...this.#sleepers.values()]) if (await hasTask()) this.changed();
      quiet = this.#changes === seen ? quiet + 1 : 0;
    } while (quiet < (this.#isLeased() ? QUIET_TURNS : 1));
  }

  /** Waits up to `POLL_MS` of real time for a write to the queue. @returns whether one came */
  change(): Promise<boolean> {
    return new Promise((resolve) => {
      const end = (isChanged: boolean): void => {
        clearTimeout(timer);
        this.#waiting.delete(wake);
        resolve(isChanged);
      };
      const wake = (): void => end(true);
      const timer = setTimeout(() => end(false), POLL_MS);
      this.#waiting.add(wake);
    });
  }
}

/** A time-out in real time. Each write to the queue restarts it. */
export class Patience {
  readonly #pace: Pace;
  readonly #realMs: number;
  #waitedMs = 0;

  /** @param realMs the time-out, in milliseconds of real time */
  constructor(pace: Pace, realMs: number) {
    this.#pace = pace;
    this.#realMs = realMs;
  }

  get isOver(): boolean {
    return this.#waitedMs >= this.#realMs;
  }

  /** Waits briefly for a write to the queue. The virtual clock does not move. */
  async wait(): Promise<void> {
    const isChanged = await this.#pace.change();
    this.#waitedMs = isChanged ? 0 : this.#waitedMs + POLL_MS;
  }
}
