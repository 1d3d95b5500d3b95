/**
 * Rankings and searches cannot read a hundred million topics, so they use a sample. It consists of:
 * - the resident topics, which are the busy ones;
 * - the first topics of the active index, by name;
 * - a few topics of each child prefix;
 * - the topics that most recently got their first dead letter.
 *
 * For a small prefix, the sample has all topics. Otherwise the answer says that it is based on a sample.
 */
import { DEAD_TIER } from '../../core/bounds.ts';
import { afterPrefix, hasSums } from '../../core/names.ts';
import type { Engine } from '../engine.ts';
import { activeEntries, activeNames, rangesOf } from '../parking/active-names.ts';
import { withTopics } from '../parking/with-topics.ts';
import { type Sums, sumOfShards } from '../state/prefixes.ts';
import type { Topic } from '../state/topic.ts';
import { TopK } from '../util/top-k.ts';
import { readSums } from './topic-info.ts';

/** About how many topics each of `firstNames`, `namesOfChildren` and `lastFailed` adds to a sample. */
const LOADED_TOPICS = 200;
const TOPICS_OF_CHILD = 20;
/** The page limit for each scan of the active index: in `firstNames`, `namesOfChildren` and `lastFailed`. */
const PAGES = 25;

export interface Coverage {
  readonly sampledTopics: number;
  readonly activeTopics: number;
  /** Whether the sample may lack some topics. */
  readonly isSampled: boolean;
  /** Whether `activeTopics` is only a lower bound. */
  readonly isLowerBound: boolean;
}

/**
 * Visits a sample of the topics below a prefix, in the order of their names.
 * @param only the prefixes of the caller's API key. Null: all topics
 */
export async function sampleTopics(
  engine: Engine,
  prefix: string,
  only: readonly string[] | null,
  visit: (topic: Topic) => void,
): Promise<Coverage> {
  const coverage = { sampledTopics: 0, activeTopics: 0, isSampled: false, isLowerBound: false };
  for (const begin of rangesOf(prefix, only)) {
    let visited = 0;
    const isWhole = await sampleRange(engine, begin, (topic) => {
      visited++;
      visit(topic);
    });
    const stored = isWhole ? null : await storedSums(engine, begin);
    coverage.sampledTopics += visited;
    coverage.activeTopics += stored?.topics ?? visited;
    coverage.isSampled ||= !isWhole;
    coverage.isLowerBound ||= !isWhole && stored === null;
  }
  return coverage;
}

/**
 * Returns the exact sums of the topics whose names start with `begin`. Returns null if the store keeps no sums for
 * `begin`, for example because `begin` does not end with a slash.
 */
export async function storedSums(engine: Engine, begin: string): Promise<Sums | null> {
  return hasSums(begin) ? sumOfShards((await readSums(engine, `${begin}*`))()) : null;
}

/**
 * Visits the topics whose names start with `begin`. If there are many, it visits only a sample.
 * @returns whether it has visited all of them
 */
export async function sampleRange(engine: Engine, begin: string, visit: (topic: Topic) => void): Promise<boolean> {
  if (engine.shards.areAllLoaded) {
    await engine.topicScan.each(visit, begin);
    // Reads `areAllLoaded` again: if a topic was evicted during the scan, the scan may have missed it.
    return engine.shards.areAllLoaded;
  }
  const { names, isWhole } = await firstNames(engine, begin);
  const others = isWhole ? [] : await Promise.all([namesOfChildren(engine, begin), lastFailed(engine, begin)]);
  const all = [...new Set([...names, ...others.flat()])];
  const loaded = await withTopics(engine, all, (topics) => topics.filter(({ isIdle }) => !isIdle));
  // Merges the topics in `loaded` with the resident ones, in name order. Some of `loaded` may be evicted during the
  // scan.
  loaded.sort((a, b) => (a.name < b.name ? 1 : -1));
  await engine.topicScan.each((topic) => {
    while (loaded.length > 0 && loaded.at(-1)!.name <= topic.name) {
      const earlier = loaded.pop()!;
      if (earlier.name !== topic.name) visit(earlier);
    }
    visit(topic);
  }, begin);
  for (const topic of loaded.reverse()) visit(topic);
  return isWhole;
}

/**
 * Cuts a name after the first slash that follows `prefix`. Empty: the name has no such slash.
 * For example, `childOf('crawl/a/b', 'cr')` is `crawl/`.
 */
export const childOf = (name: string, prefix: string): string => name.slice(0, name.indexOf('/', prefix.length) + 1);

async function firstNames(engine: Engine, begin: string) {
  const names: string[] = [];
  let pages = 0;
  for await (const page of activeNames(engine, { begin })) {
    if (names.push(...page) >= LOADED_TOPICS || ++pages === PAGES) return { names, isWhole: false };
  }
  return { names, isWhole: true };
}

/**
 * Returns a few topic names of each child prefix of `begin`. Once the scan has enough names of a child, it skips the
 * rest of that child. Otherwise one huge child could fill the sample.
 */
async function namesOfChildren(engine: Engine, begin: string): Promise<readonly string[]> {
  const found: string[] = [];
  const seen = new Map<string, number>();
  let pages = activeNames(engine, { begin });
  for (let page = 0; page < PAGES && found.length < 2 * LOADED_TOPICS; page++) {
    const { done, value: names } = await pages.next();
    if (done) break;
    let child = '';
    for (const name of names) {
      child = childOf(name, begin);
      const earlier = seen.get(child) ?? 0;
      seen.set(child, earlier + 1);
      const hasRoom = found.length < LOADED_TOPICS && (child === '' || earlier < TOPICS_OF_CHILD);
      if (hasRoom || earlier === 0) found.push(name);
    }
    if (child !== '' && seen.get(child)! >= TOPICS_OF_CHILD)
      pages = activeNames(engine, { begin, first: afterPrefix(`${child}*`) });
  }
  return found;
}

/** The topics that most recently got their first dead letter. */
async function lastFailed(engine: Engine, begin: string): Promise<readonly string[]> {
  const latest = new TopK<string>(LOADED_TOPICS);
  let pages = 0;
  for await (const entries of activeEntries(engine, { begin, lanes: 1 << DEAD_TIER })) {
    for (const { topic, listedAt } of entries) latest.add(topic, listedAt);
    if (++pages === PAGES) break;
  }
  return latest.take();
}
