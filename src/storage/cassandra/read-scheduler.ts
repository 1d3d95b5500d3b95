/**
 * The read scheduler limits the concurrent reads of a server, and shares them among tenants (Q10). One call can need a
 * thousand reads. In a single FIFO queue, a few hundred such calls would delay all other reads for minutes.
 *
 * Reads over the limit wait in a tree that follows the slashes in their topics' names. The branches of each node take turns. So
 * `shop/` gets as many reads as `crawl/`, however many topics and reads wait below `crawl/`.
 */
import { PREFIX_DEPTH } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { StoreUnavailableError } from '../store.ts';

/**
 * A read fails if it has waited longer than this for its turn. Otherwise, during an outage, each read would be sent and
 * time out, and the backlog would clear very slowly.
 */
const MAX_WAIT_MS = 10_000;

/** A node of the tree. Each entry is a branch or a waiting read, in the order of their turns. */
type Line = Map<string | symbol, Line | (() => void)>;

export class ReadScheduler {
  readonly #waiting: Line = new Map();
  readonly #monotonic: () => number;
  #running = 0;

  constructor(monotonic: () => number) {
    this.#monotonic = monotonic;
  }

  /**
   * Runs a read in its turn. Below the limit, the read starts synchronously.
   * @param name the topic or prefix that the read is for. Empty: it belongs to no tenant
   * @throws StoreUnavailableError after a long wait; any error of the read
   */
  async run<T>(name: string, read: () => Promise<T>): Promise<T> {
    const queuedAt = this.#monotonic();
    if (this.#running < KNOBS.concurrentReads) this.#running++;
    else await new Promise<void>((begin) => add(this.#waiting, name.split('/', PREFIX_DEPTH + 1), begin));
    try {
      if (this.#monotonic() - queuedAt <= MAX_WAIT_MS) return await read();
      throw new StoreUnavailableError(`a read has waited for more than ${MAX_WAIT_MS} ms behind other reads`);
    } finally {
      if (this.#waiting.size === 0) this.#running--;
      else takeNext(this.#waiting)();
    }
  }
}

function add(root: Line, path: readonly string[], begin: () => void): void {
  let line = root;
  for (const part of path) {
    if (!line.has(part)) line.set(part, new Map());
    line = line.get(part) as Line;
  }
  line.set(Symbol(), begin);
}

/** Removes the next read from a non-empty node of the tree. The branch that had the turn moves to the back. */
function takeNext(line: Line): () => void {
  const [part, next] = line.entries().next().value!;
  line.delete(part);
  if (typeof next === 'function') return next;
  const begin = takeNext(next);
  if (next.size > 0) line.set(part, next);
  return begin;
}
