/**
 * The read budget limits the memory for large rows that calls have read from the store and still hold (Q10). It has one
 * pool for each kind of read. To prevent deadlocks, a call that needs several pools must reserve them in the order in
 * which they are declared below. Tenants take turns in each pool.
 */
import { KNOBS } from '../../core/knobs.ts';
import { KeyedMutex } from '../util/keyed-mutex.ts';
import { ReadPool, SPARES } from './read-pool.ts';

export class ReadBudget {
  /** The pool for the tasks that schedules are enqueuing. */
  readonly firings = new ReadPool(KNOBS.decodingBytes);
  /** The pool for the tasks that a search collects from the pages of many topics. */
  readonly searches = new ReadPool(KNOBS.readPoolBytes);
  /** The pool for the pages that list queries build up over several reads. */
  readonly pages = new ReadPool(KNOBS.readPoolBytes);
  /**
   * The pool for payloads and results that calls decode. Without it, a thousand calls that wait for the same result
   * would hold a thousand copies at once. Reserve it through `withDecoding`.
   */
  readonly decoding = new ReadPool(KNOBS.decodingBytes);
  /**
   * Like `decoding`, for leased tasks whose payloads are already in memory. With a pool of their own, these leases
   * never wait for calls that read content from the store.
   */
  readonly leasing = new ReadPool(KNOBS.decodingBytes);
  /**
   * The pool for rows that decisions, services and list queries read. It also covers the topics that decisions load.
   */
  readonly rows = new ReadPool(KNOBS.readPoolBytes);
  /** The pool for the ids of open tasks, while a topic with many of them loads (`loading/slow-loads.ts`). */
  readonly slowLoads = new ReadPool(KNOBS.readPoolBytes);
  /** Like `slowLoads`, for topics with few open tasks. Loads use only `tryReserve` here, so they never wait. */
  readonly quickLoads = new ReadPool(KNOBS.readPoolBytes, SPARES.large);
  /**
   * The pool for the checkpoints of slow loads, including loads that wait for `slowLoads`. If this pool is full, a slow
   * load is refused instead of waiting.
   */
  readonly pendingLoads = new ReadPool(KNOBS.pendingLoadBytes, SPARES.large);
  /** The pool for the pages of task rows that the loader reads to find a topic's open tasks. */
  readonly topics = new ReadPool(KNOBS.readPoolBytes);
  /** The size of the leased rows that wait to be decoded. While it is high, lease calls get fewer tasks. */
  grantedBytes = 0;
  /** Runs each tenant's searches one at a time, so that one tenant's long searches cannot fill the pool `searches`. */
  readonly searchTurns = new KeyedMutex();
}

/**
 * Waits until it can reserve bytes of a pool.
 * @param topic identifies the tenant, because tenants take turns
 * @returns a function that releases the bytes
 */
export async function reserve(pool: ReadPool, topic: string, bytes: number): Promise<() => void> {
  const { turn, release } = pool.reserve(topic, bytes);
  await turn;
  return release;
}

/** Reserves `bytes` of a pool while `read` runs. A small read needs no reservation. */
export async function withReserved<T>(
  pool: ReadPool,
  topic: string,
  bytes: number,
  read: () => Promise<T>,
): Promise<T> {
  const release = bytes < KNOBS.leastReservedBytes ? null : await reserve(pool, topic, bytes);
  try {
    return await read();
  } finally {
    release?.();
  }
}

export interface Decoder {
  readonly loader: { readonly budget: ReadBudget };
  readonly steps: { turn(): Promise<void> };
  readonly env: { soon(call: () => void): void };
}

/**
 * Reserves bytes of a pool, and builds an answer. The bytes are released in the next turn of the event loop, when the
 * server has serialized the answer. A large answer first waits for a turn of the step scheduler, so that other calls
 * can run between large answers.
 * @param bytes the `decodedBytes` of the answer's tasks
 */
export async function withDecoding<T>(
  { loader, steps, env }: Decoder,
  topic: string,
  bytes: number,
  build: () => T | Promise<T>,
  pool = loader.budget.decoding,
): Promise<T> {
  const release = bytes <= KNOBS.smallContentBytes ? null : await reserve(pool, topic, bytes);
  try {
    if (bytes >= KNOBS.stepBytes / 4) await steps.turn();
    return await build();
  } finally {
    if (release !== null) env.soon(release);
  }
}
