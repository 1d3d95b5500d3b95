export const NORMAL_PRIORITY = 1;
const MAX_PRIORITY = 9;

/** Maps Crawlee's `forefront` to priorities: each such batch gets a higher priority than the waiting ones of its topic. */
export class Forefront {
  /** The highest waiting priority of each topic that has `forefront` requests. */
  readonly #highest = new Map<string, number>();

  nextPriority(topic: string): number {
    const priority = Math.min(MAX_PRIORITY, (this.#highest.get(topic) ?? NORMAL_PRIORITY) + 1);
    this.#highest.set(topic, priority);
    return priority;
  }

  /** A lease takes the highest priority first, so the topic has no waiting task above this one. */
  onLeased(topic: string, priority: number): void {
    if (priority === NORMAL_PRIORITY) this.#highest.delete(topic);
    else if (this.#highest.has(topic)) this.#highest.set(topic, priority);
  }

  clear(): void {
    this.#highest.clear();
  }
}
