/**
 * The read budget limits the memory for large rows that calls have read from the store and still hold (Q10). It has one
 * pool for each kind of read. To prevent deadlocks, a call that needs several pools must reserve them in the order in
 * which they are declared below. Tenants take turns in each pool.
 */
import { FairSemaphore } from '../../core/fair-semaphore.ts';
import { STEP_BYTES } from './steps.ts';

const POOL_BYTES = 8 * STEP_BYTES;
/** The size of the pool `decoding`. It is small, because parsed JSON can be 20 times larger than its text. */
const DECODING_BYTES = 1024 * 1024;
/** The smallest read that reserves memory. Smaller reads skip the pool, so they never wait behind large ones. */
export const MIN_RESERVED_BYTES = 256 * 1024;

export class ReadBudget {
  /**
   * The pool for payloads and results that calls decode. Without it, a thousand calls that wait for the same result
   * would hold a thousand copies at once. Reserve it through `withDecoding`.
   */
  readonly decoding = new FairSemaphore(DECODING_BYTES);
  /** The pool for the pages that list queries build up over several reads. */
  readonly pages = new FairSemaphore(POOL_BYTES);
  /** The pool for the rows that decisions, services and lists read. */
  readonly rows = new FairSemaphore(POOL_BYTES);
  /** The pool for the open tasks that the load of a topic reads. */
  readonly topics = new FairSemaphore(POOL_BYTES);
}

/** Waits for bytes of a pool. @param topic decides the caller's turn @returns a function that releases the bytes */
export async function reserve(pool: FairSemaphore, topic: string, bytes: number): Promise<() => void> {
  await pool.reserve(topic, bytes);
  return () => pool.release(bytes);
}

/** Runs a read while it holds this many bytes of a pool. */
export async function withReserved<T>(
  pool: FairSemaphore,
  topic: string,
  bytes: number,
  read: () => Promise<T>,
): Promise<T> {
  const release = bytes < MIN_RESERVED_BYTES ? null : await reserve(pool, topic, bytes);
  try {
    return await read();
  } finally {
    release?.();
  }
}

/** Content up to this size bypasses the pool `decoding`. */
export const SMALL_CONTENT_BYTES = 16 * 1024;

interface Decoder {
  readonly loader: { readonly budget: ReadBudget };
  readonly env: { soon(call: () => void): void };
}

/**
 * Builds an answer while it holds this many bytes of the pool `decoding`. It releases them in the next turn of the event loop,
 * when the server has serialized the answer.
 */
export async function withDecoding<T>(
  { loader, env }: Decoder,
  topic: string,
  bytes: number,
  build: () => T | Promise<T>,
): Promise<T> {
  const release = bytes <= SMALL_CONTENT_BYTES ? null : await reserve(loader.budget.decoding, topic, bytes);
  try {
    return await build();
  } finally {
    if (release !== null) env.soon(release);
  }
}

/**
 * Thrown if a decision would load or write too many bytes. `Engine.executeInSteps` then decides fewer
 * items at once.
 */
export class DecisionTooLargeError extends Error {
  override readonly name = 'DecisionTooLargeError';
}
