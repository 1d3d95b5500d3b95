import type { IngestEnvironment } from '../../../src/ingest/pipeline-context.ts';
import type { SeededRandom } from '../../../src/testing/seeded-random.ts';
import type { Timeline } from '../../../src/testing/timeline.ts';

/** A simulated process that can be paused or killed. All of its code runs through `run`, which defers or drops it. */
export class Host {
  readonly environment: IngestEnvironment;
  readonly #time: Timeline;
  isDead = false;
  /** The simulation time at which the current pause ends. */
  pausedUntil = 0;
  /** The last time at which the process was paused or cut off from the queue. */
  troubledAt = Number.NEGATIVE_INFINITY;

  constructor(time: Timeline, random: SeededRandom) {
    this.#time = time;
    this.environment = {
      monotonic: () => time.now,
      random: () => random.next(),
      token: () => random.token(),
      timer: (ms, call) => this.run(ms, call),
    };
  }

  /** Sets a timer in this process. Returns a function that cancels it. */
  run(ms: number, call: () => void): () => void {
    let isOff = false;
    const runWhenAwake = (): void => {
      if (isOff || this.isDead) return;
      if (this.#time.now < this.pausedUntil) this.#time.after(this.pausedUntil - this.#time.now, runWhenAwake);
      else call();
    };
    this.#time.after(ms, runWhenAwake);
    return () => {
      isOff = true;
    };
  }

  pause(ms: number): void {
    this.pausedUntil = Math.max(this.pausedUntil, this.#time.now + ms);
    this.troubledAt = Math.max(this.troubledAt, this.pausedUntil);
  }

  /** Simulates a remote call, with a latency for the request and one for the answer. */
  call<A>(requestMs: number, answerMs: number, work: () => A | Promise<A>): Promise<A> {
    return new Promise((resolve, reject) => {
      this.#time.after(requestMs, async () => {
        try {
          const answer = await work();
          this.run(answerMs, () => resolve(answer));
        } catch (error) {
          this.run(answerMs, () => reject(error));
        }
      });
    });
  }
}
