/**
 * The read budget limits the memory for large rows that calls have read from the store and still hold (Q10). It has one
 * pool for each kind of read. To prevent deadlocks, a call that needs several pools must reserve them in the order in
 * which they are declared below.
 */
import { Semaphore } from '../../core/semaphore.ts';
import { STEP_BYTES } from './steps.ts';

const POOL_BYTES = 8 * STEP_BYTES;
/** The size of the pool `decoding`. It is small, because parsed JSON can be 20 times larger than its text. */
const DECODING_BYTES = 1024 * 1024;
/** The smallest read that reserves memory. Smaller reads skip the pool, so they never wait behind large ones. */
export const MIN_RESERVED_BYTES = 256 * 1024;

export class ReadBudget {
  /**
   * The pool for payloads and results that queries decode. Without it, a thousand calls that wait for the same result
   * would hold a thousand copies at once.
   */
  readonly decoding = new Semaphore(DECODING_BYTES);
  /** The pool for the pages that list queries build up over several reads. */
  readonly pages = new Semaphore(POOL_BYTES);
  /** The pool for the rows that decisions, services and lists read. */
  readonly rows = new Semaphore(POOL_BYTES);
  /** The pool for the open tasks that the load of a topic reads. */
  readonly topics = new Semaphore(POOL_BYTES);
}

/** Runs a read while it holds this many bytes of a pool. */
export async function withReserved<T>(pool: Semaphore, bytes: number, read: () => Promise<T>): Promise<T> {
  const release = bytes < MIN_RESERVED_BYTES ? null : await pool.reserve(bytes);
  try {
    return await read();
  } finally {
    release?.();
  }
}

/**
 * Thrown if a decision needs more bytes of large rows than it may load. `Engine.executeInSteps` then decides fewer
 * items at once.
 */
export class DecisionTooLargeError extends Error {
  override readonly name = 'DecisionTooLargeError';
}
