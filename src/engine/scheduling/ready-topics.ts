/**
 * The topics that have tasks to lease now, in the order in which they are served (promise Q8).
 *
 * The order is a weighted round robin: each topic has as many turns in a row as it weighs, then it goes behind all others.
 * Its place in that order is a number, `Topic.rank`. Each tier has a tree of its topics, sorted by name, so a prefix is a
 * range. A lease finds each of its topics in logarithmic time, whatever it selects and however many other topics there are.
 */

import type { CheckedLease } from '../../api/validate.ts';
import { minimalPrefixes } from '../../core/api-key.ts';
import { TIERS } from '../../core/bounds.ts';
import type { Topic } from '../state/topic.ts';
import { RankSearch, RankTree } from '../util/rank-tree.ts';

/** Which topics a lease asks for. */
export type Selection = Pick<CheckedLease, 'names' | 'prefixes' | 'tiers'>;

/** A topic that has begun its turns gets a negative rank, so it comes first. V8 stores numbers of this size unboxed. */
const NEGATIVE_RANKS = 2 ** 30;

export class ReadyTopics {
  readonly #trees = Array.from({ length: TIERS }, () => new RankTree<Topic>());
  readonly #topics: ReadonlyMap<string, Topic>;
  #added = 0;

  /** @param topics all topics in memory, by their names */
  constructor(topics: ReadonlyMap<string, Topic>) {
    this.#topics = topics;
  }

  /** The topic has something to give: it goes behind all others, unless it is there already. */
  add(topic: Topic): void {
    if (topic.ringTiers === 0) {
      this.#added++;
      topic.rank = topic.turnsTaken === 0 ? this.#added : (this.#added % NEGATIVE_RANKS) - NEGATIVE_RANKS;
    }
    this.#place(topic, topic.readyTiers);
  }

  delete(topic: Topic): void {
    this.#place(topic, 0);
  }

  /** A lease took tasks of the topic for so many turns. If its turns are over, the topic goes behind all others. */
  served(topic: Topic, turns: number): void {
    this.delete(topic);
    topic.turnsTaken += turns;
    if (topic.turnsTaken >= topic.settings.weight) topic.turnsTaken = 0;
    this.add(topic);
  }

  /** At most `count` topics of a selection, the next one first. */
  first({ names, prefixes, tiers }: Selection, count: number): readonly Topic[] {
    const search = new RankSearch<Topic>();
    const ranges = prefixes.length > 1 ? minimalPrefixes(prefixes) : prefixes;
    let wanted = 0;
    for (let tier = 0; tier < TIERS; tier++) {
      if (tiers !== null && !tiers.has(tier)) continue;
      wanted |= 1 << tier;
      for (const prefix of ranges) search.addRange(this.#trees[tier]!, prefix);
    }
    for (const name of names ?? []) {
      const topic = this.#topics.get(name);
      if (topic !== undefined && topic.ringTiers & wanted) search.add(topic);
    }
    return search.lowest(count);
  }

  /** Puts a topic into the trees of these tiers, and takes it out of the others. @param tiers a bit set */
  #place(topic: Topic, tiers: number): void {
    for (let [tier, changed] = [0, topic.ringTiers ^ tiers]; changed !== 0; tier++, changed >>= 1) {
      if ((changed & 1) === 0) continue;
      if (tiers & (1 << tier)) this.#trees[tier]!.add(topic);
      else this.#trees[tier]!.delete(topic);
    }
    topic.ringTiers = tiers;
  }
}
