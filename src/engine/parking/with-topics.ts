/** Loads the topics that an index names. One unreadable topic must not hold up the others. */

import { KNOBS } from '../../core/knobs.ts';
import { parentPrefixOf } from '../../core/names.ts';
import { within } from '../../core/runtime.ts';
import { StoreDamagedError } from '../../storage/store.ts';
import { TopicsLoadingError, TopicsUnavailableError } from '../loading/unavailable-topics.ts';
import { CacheMiss, forAll } from '../state/cache-miss.ts';
import type { Topic } from '../state/topic.ts';
import type { ParkingContext } from './parking-context.ts';

/**
 * Loads topics by name, and runs a decision on them. It skips the topics of other servers, and those whose rows are
 * damaged.
 * @param maySkip whether to throw instead of waiting if a topic is slow to load (see `TopicRequest`)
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
 * @param onSkipped gets an error that names the skipped topics, before the decision runs. The caller must retry those
 * topics later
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

/** The topics that a load has left out. Each promise tells whether its topic has become resident, and never rejects. */
type UnloadedTopics = ReadonlyMap<string, Promise<boolean>>;

/**
 * Loads the topics of due timers. One tenant's slow loads must not delay the timers of other tenants (Q10). So while a
 * tenant is active, each parent prefix gets its own load, and the call waits for at most `KNOBS.slowLoadMs`.
 */
export async function loadDueTopics(engine: ParkingContext, names: readonly string[]): Promise<UnloadedTopics> {
  if (!engine.env.isTenantActive?.()) return loadTogether(engine, names);
  const groups = Map.groupBy(names, parentPrefixOf);
  const unloaded = await Promise.all(groups.values().map((group) => loadBriefly(engine, group)));
  return new Map(unloaded.flatMap((topics) => [...topics]));
}

/**
 * Like `loadTogether`, but waits at most `KNOBS.slowLoadMs`. After that, it returns all topics as unloaded, and the
 * load continues in the background.
 */
async function loadBriefly(engine: ParkingContext, names: readonly string[]): Promise<UnloadedTopics> {
  const load = loadTogether(engine, names);
  const inTime = await within(engine.env, KNOBS.slowLoadMs, load, null);
  if (inTime !== null) return inTime;
  load.catch(engine.logFailedRead);
  const becomesResident = (name: string) => load.then((unloaded) => unloaded.get(name) ?? true).catch(() => false);
  return new Map(names.map((name) => [name, becomesResident(name)]));
}

async function loadTogether(engine: ParkingContext, names: readonly string[]): Promise<UnloadedTopics> {
  const unloaded = new Map<string, Promise<boolean>>();
  const leaveOut = (error: TopicsUnavailableError): void => {
    engine.backOff(error);
    for (const topic of error.topics)
      unloaded.set(topic, error instanceof TopicsLoadingError ? error.loads.get(topic)! : Promise.resolve(false));
  };
  await withAvailableTopics(engine, names, () => {}, leaveOut);
  return unloaded;
}

/** A `catch` callback that ignores damaged rows, and rethrows any other error. */
export function ignoreDamage(error: unknown): undefined {
  if (!(error instanceof StoreDamagedError)) throw error;
}
