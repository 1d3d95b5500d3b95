import { Timeline } from '../../../src/testing/timeline.ts';

/** The number of steps queued with `setImmediate` at a time. Node drains the microtask queue after each. */
const STEPS_AT_ONCE = 64;
const POLL_MS = 500;

/**
 * An event loop in virtual time. It runs one step and all of its promise callbacks, then jumps to the next step. So the
 * times of the steps determine the order of all events. Times are fractional milliseconds since the start.
 */
export class EventLoop extends Timeline {
  sleep(ms: number): Promise<void> {
    return new Promise((resolve) => this.after(ms, resolve));
  }

  /** Whether the work ends within `ms`. */
  within(ms: number, work: Promise<unknown>): Promise<boolean> {
    return new Promise((resolve, reject) => {
      const cancel = this.after(ms, () => resolve(false));
      work.then(() => resolve(true), reject).finally(cancel);
    });
  }

  /** Repeats a check until it returns an empty list, or `ms` have passed. @returns its last result */
  async until<F>(ms: number, check: () => readonly F[] | Promise<readonly F[]>): Promise<readonly F[]> {
    for (const deadline = this.now + ms; ; await this.sleep(POLL_MS)) {
      const faults = await check();
      if (faults.length === 0 || this.now >= deadline) return faults;
    }
  }

  /** Runs until `done` returns true or no step is left. Returns false if it reached `maxSteps`. */
  run(done: () => boolean, maxSteps: number): Promise<boolean> {
    return new Promise((resolve, reject) => {
      let left = 0;
      let over = false;
      const finish = (value: boolean): void => {
        over = true;
        resolve(value);
      };
      const one = (): void => {
        left--;
        if (!over) {
          try {
            if (done()) finish(true);
            else if (this.steps >= maxSteps) finish(false);
            else if (!this.step()) finish(true);
          } catch (error) {
            over = true;
            reject(error);
          }
        }
        if (left === 0 && !over) schedule();
      };
      const schedule = (): void => {
        left = STEPS_AT_ONCE;
        for (let index = 0; index < STEPS_AT_ONCE; index++) setImmediate(one);
      };
      schedule();
    });
  }
}
