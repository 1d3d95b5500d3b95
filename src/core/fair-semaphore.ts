/**
 * A fair semaphore shares a capacity among tenants (Q10). In a single line, a few hundred calls of one tenant would delay all
 * others.
 *
 * While the capacity is used up, callers wait in a tree that follows the slashes in their topics' names. The branches of each
 * node take turns. So `shop/` gets as many turns as `crawl/`, however many topics and callers wait below `crawl/`.
 */
import { PREFIX_DEPTH } from './bounds.ts';

/** A node of the tree. Each entry is a branch or a waiting caller, in the order of their turns. */
type Line = Map<string | symbol, Line | (() => void)>;

export class FairSemaphore {
  readonly #line: Line = new Map();
  #free: number;

  constructor(capacity: number) {
    this.#free = capacity;
  }

  get hasWaiters(): boolean {
    return this.#line.size > 0;
  }

  /**
   * Reserves an amount as soon as any capacity is free. The amount may exceed the free capacity, so no caller waits for ever.
   * @param name the topic or prefix that the caller works for. Empty: it belongs to no tenant
   * @returns null if the amount is reserved now, or else a promise for the caller's turn
   */
  reserve(name: string, amount: number): Promise<void> | null {
    if (this.#free > 0) {
      this.#free -= amount;
      return null;
    }
    return new Promise((resolve) =>
      add(this.#line, name.split('/', PREFIX_DEPTH + 1), () => {
        this.#free -= amount;
        resolve();
      }),
    );
  }

  release(amount: number): void {
    this.#free += amount;
    while (this.#free > 0 && this.hasWaiters) takeNext(this.#line)();
  }
}

function add(root: Line, path: readonly string[], grant: () => void): void {
  let line = root;
  for (const part of path) {
    if (!line.has(part)) line.set(part, new Map());
    line = line.get(part) as Line;
  }
  line.set(Symbol(), grant);
}

/** Removes the next caller of a line that is not empty. The branch that had the turn moves to the back. */
function takeNext(line: Line): () => void {
  const [part, next] = line.entries().next().value!;
  line.delete(part);
  if (typeof next === 'function') return next;
  const grant = takeNext(next);
  if (next.size > 0) line.set(part, next);
  return grant;
}
