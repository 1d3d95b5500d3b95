/** A weighted semaphore: callers reserve an amount of a shared budget, and wait in arrival order while it is used up. */
export class Semaphore {
  #free: number;
  readonly #waiting: (() => void)[] = [];

  constructor(budget: number) {
    this.#free = budget;
  }

  /** Whether a caller is waiting. */
  get isContended(): boolean {
    return this.#waiting.length > 0;
  }

  /**
   * Waits until some of the budget is free. The last reservation may overdraw the budget, so no amount waits for ever.
   * @returns a function that releases the amount. Call it exactly once
   */
  reserve(amount: number): Promise<() => void> {
    return new Promise((resolve) => {
      this.#waiting.push(() => {
        this.#free -= amount;
        resolve(() => this.#add(amount));
      });
      this.#add(0);
    });
  }

  #add(amount: number): void {
    this.#free += amount;
    while (this.#free > 0 && this.#waiting.length > 0) this.#waiting.shift()?.();
  }
}
