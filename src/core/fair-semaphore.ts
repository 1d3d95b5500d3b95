/**
 * A fair semaphore shares a capacity among tenants (Q10). While the capacity is used up, callers wait in a queue in
 * which tenants take turns.
 */
import { FairLine } from './fair-line.ts';

export class FairSemaphore {
  readonly #line = new FairLine<() => void>();
  #free: number;

  constructor(capacity: number) {
    this.#free = capacity;
  }

  get isFull(): boolean {
    return this.#free <= 0;
  }

  get hasWaiters(): boolean {
    return !this.#line.isEmpty;
  }

  /**
   * Reserves an amount once any capacity is free. The amount may exceed the free capacity, so large ones never starve.
   * @param name the topic or prefix that the caller works for. Empty: no tenant
   * @param turns how many turns the reservation costs its tenant, if it must wait
   * @returns null if the amount is reserved now, or else a promise for the caller's turn
   */
  reserve(name: string, amount: number, turns = 1): Promise<void> | null {
    if (!this.isFull) {
      this.#free -= amount;
      return null;
    }
    return new Promise((resolve) => {
      const grant = (): void => {
        this.#free -= amount;
        resolve();
      };
      this.#line.add(name, grant, turns);
    });
  }

  /** Runs `work` while it holds one unit of the capacity. */
  async run<T>(name: string, work: () => Promise<T>): Promise<T> {
    const turn = this.reserve(name, 1);
    if (turn !== null) await turn;
    try {
      return await work();
    } finally {
      this.release(1);
    }
  }

  release(amount: number): void {
    this.#free += amount;
    while (!this.isFull && this.hasWaiters) this.#line.take()();
  }
}
