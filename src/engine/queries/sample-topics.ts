/**
 * Rankings and searches cannot read a hundred million topics. They use a sample: the resident topics, which are the busy ones,
 * and the first topics of the active index. The sample of a small prefix has all its topics.
 */
import { DEAD_TIER } from '../../core/bounds.ts';
import type { Engine } from '../engine.ts';
import { activeNames, rangesOf } from '../parking/active-names.ts';
import { withTopics } from '../parking/with-topics.ts';
import type { Topic } from '../state/topic.ts';

/** A sample loads about this many topics, and as many with dead letters. */
const LOADED_TOPICS = 200;

/**
 * Visits the sample of a prefix, in the order of names.
 * @param only the prefixes of the caller's API key. Null: all topics
 * @returns whether the sample had all topics
 */
export async function sampleTopics(
  engine: Engine,
  prefix: string,
  only: readonly string[] | null,
  visit: (topic: Topic) => void,
): Promise<boolean> {
  let isWhole = true;
  for (const begin of rangesOf(prefix, only)) {
    const loaded: Topic[] = [];
    if (!engine.shards.areAllLoaded) {
      const names = new Set([
        ...(await firstNames(engine, begin, -1)),
        ...(await firstNames(engine, begin, 1 << DEAD_TIER)),
      ]);
      isWhole &&= names.size < LOADED_TOPICS;
      loaded.push(...(await withTopics(engine, [...names], (topics) => topics.filter(({ isIdle }) => !isIdle))));
    }
    // The scan may not meet a loaded topic, because it can be evicted meanwhile.
    loaded.sort((a, b) => (a.name < b.name ? 1 : -1));
    await engine.topicScan.each((topic) => {
      while (loaded.length > 0 && loaded.at(-1)!.name <= topic.name) {
        const earlier = loaded.pop()!;
        if (earlier.name !== topic.name) visit(earlier);
      }
      visit(topic);
    }, begin);
    for (const topic of loaded.reverse()) visit(topic);
  }
  return isWhole;
}

async function firstNames(engine: Engine, begin: string, lanes: number): Promise<readonly string[]> {
  const found: string[] = [];
  for await (const names of activeNames(engine, { begin, lanes })) if (found.push(...names) >= LOADED_TOPICS) break;
  return found;
}
