/** Loads the topics that an index names. One unreadable topic must not hold up the others. */
import { StoreDamagedError } from '../../storage/store.ts';
import { TopicsUnavailableError } from '../loading/unavailable-topics.ts';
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

/** A `catch` callback that ignores damaged rows, and rethrows any other error. */
export function ignoreDamage(error: unknown): undefined {
  if (!(error instanceof StoreDamagedError)) throw error;
}
