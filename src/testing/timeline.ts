import TinyQueue from 'tinyqueue';

interface Step {
  readonly at: number;
  readonly order: number;
  run: (() => void) | null;
}

/**
 * A clock that jumps to the next event at each `step`. An hour of virtual time costs only the work of its events.
 * Events with the same time run in insertion order.
 */
export class Timeline {
  /** Milliseconds since the start. */
  now = 0;
  /** The number of events that have run. */
  steps = 0;
  readonly #heap = new TinyQueue<Step>([], (a, b) => a.at - b.at || a.order - b.order);
  #order = 0;

  /** Runs a function after `ms` milliseconds. The returned function cancels it. */
  after(ms: number, run: () => void): () => void {
    const step: Step = { at: this.now + Math.max(0, ms), order: this.#order++, run };
    this.#heap.push(step);
    return () => {
      step.run = null;
    };
  }

  /** The time of the next event. Null: there is none. */
  get nextAt(): number | null {
    for (let step = this.#heap.peek(); step !== undefined; step = this.#heap.peek()) {
      if (step.run !== null) return step.at;
      this.#heap.pop();
    }
    return null;
  }

  /** Jumps to the next event and runs it. @returns false if there is none */
  step(): boolean {
    for (let step = this.#heap.pop(); step !== undefined; step = this.#heap.pop()) {
      if (step.run === null) continue;
      this.now = step.at;
      this.steps++;
      step.run();
      return true;
    }
    return false;
  }
}
