/** Loads the topics that an index names. One unreadable topic must not hold up the others. */

import { KNOBS } from '../../core/knobs.ts';
import { commonPrefixOf } from '../../core/names.ts';
import { within } from '../../core/runtime.ts';
import { StoreDamagedError } from '../../storage/store.ts';
import { TopicsLoadingError, TopicsUnavailableError } from '../loading/unavailable-topics.ts';
import { CacheMiss, forAll } from '../state/cache-miss.ts';
import type { Topic } from '../state/topic.ts';
import type { ParkingContext } from './context.ts';

/**
 * Loads topics by name, and runs a decision on them. It skips the topics of other servers, and those whose rows are
 * damaged.
 * @param maySkip see `TopicRequest`
 */
export async function withTopics<A>(
  engine: ParkingContext,
  names: readonly string[],
  decide: (topics: readonly Topic[]) => A,
  maySkip = false,
): Promise<A> {
  const { state } = engine;
  const resident = (name: string): Topic => {
    const topic = state.topics.get(name);
    if (topic === undefined) throw new CacheMiss([{ topic: name, maySkip }]);
    return topic;
  };
  const run = <R>(some: readonly string[], use: (topics: readonly Topic[]) => R): Promise<R> => {
    const owned = () => some.filter((topic) => engine.owns('topic', { topic }));
    return engine.execute(
      () => use(forAll(owned(), resident)),
      () => false,
    );
  };
  try {
    return await run(names, decide);
  } catch (error) {
    if (!(error instanceof StoreDamagedError)) throw error;
    const readable: string[] = [];
    for (const name of names) await run([name], () => readable.push(name)).catch(ignoreDamage);
    return run(readable, decide);
  }
}

/**
 * Like `withTopics`, but also skips the topics whose rows are unavailable, or whose load is slow.
 * @param onSkipped runs before the decision. The caller must come back to the error's topics
 */
export async function withAvailableTopics<A>(
  engine: ParkingContext,
  names: readonly string[],
  decide: (topics: readonly Topic[]) => A,
  onSkipped: (error: TopicsUnavailableError) => void,
): Promise<A> {
  for (let left = names; ;) {
    try {
      return await withTopics(engine, left, decide, true);
    } catch (error) {
      if (!(error instanceof TopicsUnavailableError)) throw error;
      onSkipped(error);
      left = left.filter((name) => !error.topics.has(name));
    }
  }
}

/**
 * Loads the topics of due timers. While a tenant is active, topics load together only if they have the same parent
 * prefix, and the call waits for at most `KNOBS.slowLoadMs`. A tenant can make its own loads wait for long, and must not
 * delay the timers of others with that (Q10).
 * @param onSkipped see `withAvailableTopics`. It gets a `TopicsLoadingError` for the topics that take longer
 */
export async function loadDueTopics(
  engine: ParkingContext,
  names: readonly string[],
  onSkipped: (error: TopicsUnavailableError) => void,
): Promise<void> {
  const { env } = engine;
  if (!env.isTenantActive?.()) return withAvailableTopics(engine, names, () => {}, onSkipped);
  const unfinished = new Map<string, Promise<boolean>>();
  let isOverdue = false;
  const loadGroup = (group: readonly string[]): Promise<void> => {
    const skipped = new Map<string, Promise<boolean> | false>();
    const skip = (error: TopicsUnavailableError): void => {
      if (!isOverdue) onSkipped(error);
      for (const topic of error.topics) {
        skipped.set(topic, error instanceof TopicsLoadingError && error.loads.get(topic)!);
        if (!isOverdue) unfinished.delete(topic);
      }
    };
    const loading = withAvailableTopics(engine, group, () => {}, skip);
    for (const topic of group)
      unfinished.set(
        topic,
        loading.then(
          () => skipped.get(topic) ?? true,
          () => false,
        ),
      );
    return loading.then(() => {
      if (!isOverdue) for (const topic of group) unfinished.delete(topic);
    });
  };
  const groups = Map.groupBy(names, (name) => commonPrefixOf(name, name));
  await within(env, KNOBS.slowLoadMs, Promise.all(groups.values().map(loadGroup)), null);
  isOverdue = true;
  if (unfinished.size > 0) onSkipped(new TopicsLoadingError(unfinished));
}

/** A `catch` callback that ignores damaged rows, and rethrows any other error. */
export function ignoreDamage(error: unknown): undefined {
  if (!(error instanceof StoreDamagedError)) throw error;
}
