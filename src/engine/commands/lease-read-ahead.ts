/**
 * The lease read-ahead prevents a cache stampede. Concurrent lease calls all pick the same next task. If it is not
 * cached, they share its read, one call gets it, and all others miss the task after it. So n calls would need n reads
 * in a row, and n²/2 decisions.
 *
 * When several calls miss the same topic, the read-ahead therefore loads the next tasks for all of them in parallel. It
 * only warms the cache: no call waits for it, or relies on it.
 */
import type { CheckedLease } from '../../api/validate.ts';
import { LEASE_TASKS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { Engine } from '../engine.ts';
import { withAvailableTopics } from '../parking/with-topics.ts';
import { CacheMiss, type LoadRequest } from '../state/cache-miss.ts';
import { withinBytes } from '../state/steps.ts';
import { type Log, type Topic, taskIn } from '../state/topic.ts';
import { logsInOrder, uncachedRetries } from './lease.ts';

/**
 * Runs the decision of a lease call. Reports each cache miss to `countMiss`, which may start a read-ahead.
 * @param decide the decision. Its argument is the number of earlier runs: 0 at first, 1 after one cache miss, and so on
 * @throws the errors of `Engine.execute`
 */
export async function executeLease(
  engine: Engine,
  request: CheckedLease,
  decide: (loads: number) => void,
): Promise<void> {
  let loads = 0;
  let endMiss: (() => void) | undefined;
  const decideOrCount = (): void => {
    endMiss?.();
    try {
      decide(loads++);
    } catch (error) {
      if (error instanceof CacheMiss) endMiss = countMiss(engine, error.topic, request);
      throw error;
    }
  };
  try {
    await engine.execute(decideOrCount, () => false);
  } finally {
    endMiss?.();
  }
}

/**
 * Counts the lease calls that wait for a topic's rows. When the count reaches 2, 4, 8 and so on, reads ahead enough
 * rows for twice that many calls.
 * @returns a function that resets the count. Call it when the read has ended
 */
function countMiss(engine: Engine, topic: string, request: CheckedLease): () => void {
  const calls = engine.leaseMisses.getOrInsertComputed(topic, () => ({ count: 0 }));
  const count = ++calls.count;
  // Starts the read-ahead after the running decision. Ignores its errors, because a call that needs these rows will run
  // into the same error, and report it.
  if (count > 1 && Number.isInteger(Math.log2(count)))
    queueMicrotask(() => readAhead(engine, request, 2 * count).catch(() => {}));
  return () => {
    if (engine.leaseMisses.get(topic) === calls) engine.leaseMisses.delete(topic);
  };
}

/** Loads the topics and the tasks that the next calls with this request will probably lease. */
async function readAhead(engine: Engine, request: CheckedLease, calls: number): Promise<void> {
  const tasks = Math.min(LEASE_TASKS, calls * request.max);
  const names = engine.feeder.upcoming(request, Math.min(tasks, KNOBS.indexPageTopics));
  let hasRead = false;
  const read = (topics: readonly Topic[]): void => {
    if (hasRead) return;
    hasRead = true;
    const requests = topics.flatMap((topic) => {
      if (!engine.scheduler.isLeasable(topic, request.tiers)) return [];
      const log = logsInOrder(topic, request.tiers).find(({ ready }) => ready > 0);
      const count = Math.min(Math.ceil(tasks / topics.length), topic.allowance(engine.limitClock).allowed);
      return log === undefined ? [] : uncachedFrontOf(log, count);
    });
    if (requests.length > 0) throw new CacheMiss(withinBytes(requests, (one) => engine.loader.largeBytesOf([one])));
  };
  await withAvailableTopics(engine, names, read, () => {});
}

/** Requests the uncached rows among a log's next `count` retries, and among its next `count` new tasks. */
function uncachedFrontOf(log: Log, count: number): readonly LoadRequest[] {
  const retries = uncachedRetries(log, count);
  const requests: LoadRequest[] = retries.keys.length > 0 ? [retries] : [];
  const to = Math.min(log.scanCursor + count, log.nextId);
  let from = log.scanCursor;
  while (from < to && taskIn(log, from) !== undefined) from++;
  if (from < to) requests.push({ log, from, limit: to - from });
  return requests;
}
