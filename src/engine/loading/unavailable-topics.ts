/**
 * On a large Cassandra ring, a few partitions can lack a quorum while all others work. A read for many topics then
 * fails as a whole. This file finds the topics that are affected, so that leases and timers can go on without them.
 */
import { type Change, PartitionUnavailableError, type Store } from '../../storage/store.ts';
import type { TaskRow } from '../../storage/tables.ts';

/** Names the topics whose rows cannot be read now. The other topics of the same read were loaded. */
export class TopicsUnavailableError extends PartitionUnavailableError {
  readonly topics: ReadonlySet<string>;

  constructor(topics: Iterable<string>, cause: Error) {
    super(cause.message, { cause });
    this.topics = new Set(topics);
  }
}

/**
 * Names topics that are still loading, so that the caller can go on without them (`slow-loads.ts`). The caller must use
 * each topic as soon as its promise in `loads` resolves, before the cache evicts it again.
 */
export class TopicsLoadingError extends TopicsUnavailableError {
  /** The load of each topic. It resolves to whether the topic has become resident, and never rejects. */
  readonly loads: ReadonlyMap<string, Promise<boolean>>;

  constructor(loads: ReadonlyMap<string, Promise<boolean>>) {
    super(loads.keys(), new Error('the topics are still loading'));
    this.loads = loads;
  }
}

/** Checks that the driver's write buffer has room for a decision's changes. @throws TopicsUnavailableError */
export function assertRoom({ hasNoRoomFor }: Pick<Store, 'hasNoRoomFor'>, changes: readonly Change[]): void {
  if (hasNoRoomFor === undefined || !changes.some(hasNoRoomFor)) return;
  const topics = changes.filter(hasNoRoomFor).map(({ before, after }) => ((after ?? before) as TaskRow).topic);
  throw new TopicsUnavailableError(topics, new Error('the memory is full of rows that the database has refused'));
}

/**
 * Loads items in one read. If a partition is unavailable, it loads the items of each topic separately.
 * @throws TopicsUnavailableError, and other errors of `load`
 */
export async function loadIsolated<T>(
  items: readonly T[],
  topicOf: (item: T) => string,
  load: (items: readonly T[]) => Promise<unknown>,
): Promise<void> {
  try {
    await load(items);
  } catch (cause) {
    if (!(cause instanceof PartitionUnavailableError)) throw cause;
    const groups = Map.groupBy(items, topicOf);
    const failed = new Set(groups.keys());
    const loadAlone = async ([topic, own]: [string, readonly T[]]): Promise<void> => {
      try {
        await load(own);
        failed.delete(topic);
      } catch (error) {
        if (!(error instanceof PartitionUnavailableError)) throw error;
      }
    };
    if (groups.size > 1) await Promise.all([...groups].map(loadAlone));
    if (failed.size > 0) throw new TopicsUnavailableError(failed, cause);
  }
}

/**
 * Waits for all loads, also if some fail.
 * @throws one TopicsUnavailableError for all unavailable topics, so that the caller need not wait for a separate
 * time-out to find each topic. Any other error takes precedence
 */
export async function allLoaded(loads: readonly Promise<unknown>[]): Promise<void> {
  const errors: TopicsUnavailableError[] = [];
  for (const outcome of await Promise.allSettled(loads)) {
    if (outcome.status === 'fulfilled') continue;
    if (!(outcome.reason instanceof TopicsUnavailableError)) throw outcome.reason;
    errors.push(outcome.reason);
  }
  const topics = errors.flatMap((error) => [...error.topics]);
  if (errors.length > 0) throw new TopicsUnavailableError(topics, errors[0]!.cause as Error);
}
