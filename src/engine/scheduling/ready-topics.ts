/**
 * A ready topic has a task that can be leased now. This class keeps the ready topics in the order in which leases serve
 * them (Q8).
 *
 * The order is a weighted round robin: a topic gets `weight` turns in a row, and then goes to the back. `Topic.rank` is
 * its position. If a call asks for only some of the topic's ready tiers, the topic goes to the back only in those tiers
 * (`Log.rank`). Otherwise a worker that leases only urgent tasks would keep sending the whole topic to the back, and
 * other workers would never reach the topic's less urgent tasks.
 *
 * The topics of each tier are kept in search trees sorted by name, so the topics of a prefix form one range. A lease
 * call thus finds each topic in logarithmic time, whichever names or prefixes it asks for.
 */
import type { CheckedLease } from '../../api/validate.ts';
import { hasLimits } from '../../core/allowance.ts';
import { TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { isPrefetchOnly } from '../../core/quota.ts';
import type { TopicSettings } from '../../core/settings.ts';
import type { Log, Topic } from '../state/topic.ts';
import type { UndoLog } from '../state/undo-log.ts';
import { RankSearch, RankTree } from '../util/rank-tree.ts';

/** The part of a lease request that selects topics. */
export type Selection = Pick<CheckedLease, 'names' | 'prefixes' | 'tiers' | 'max' | 'ahead' | 'key'>;

/**
 * Whether a worker may prefetch tasks of a topic (`ahead`). A prefetched task is leased, but waits in the worker's
 * buffer. Meanwhile it would count against the topic's limits (Q9), and its `maxRunMs` would run down.
 */
export const allowsPrefetch = (settings: TopicSettings): boolean => !hasLimits(settings) && settings.maxRunMs === null;

const NO_RANK = 0;

const treesOf = (topic: Topic): number => topic.readyTiers << (allowsPrefetch(topic.settings) ? 0 : TIERS);

const rankIn = (topic: Topic, tree: number): number => Math.max(topic.rank, topic.find(tree % TIERS)?.rank ?? 0);

/**
 * Returns a topic's logs in `tiers`. A lease call for those tiers uses up the round-robin turns of these logs only.
 * @returns null if the call uses up the whole topic's turns instead. That happens if the topic is ordered, or has no
 * ready tasks outside `tiers`
 */
function logsWithin({ logs, settings }: Topic, tiers: Selection['tiers']): readonly Log[] | null {
  if (tiers === null || settings.ordered) return null;
  const excludesAny = logs.some(({ tier, ready }) => tier < TIERS && ready > 0 && !tiers.has(tier));
  return excludesAny ? logs.filter(({ tier }) => tiers.has(tier)) : null;
}

/** How many more turns in a row a topic gets in lease calls for `tiers`, before it goes to the back. At least 1. */
export function turnsLeft(topic: Topic, tiers: Selection['tiers']): number {
  const taken = (logsWithin(topic, tiers) ?? [topic]).map(({ turnsTaken }) => turnsTaken);
  return Math.max(1, topic.settings.weight - Math.max(0, ...taken));
}

export class ReadyTopics {
  /**
   * Two trees for each tier. The first `TIERS` trees hold the topics that allow prefetching. The remaining trees hold
   * the topics that do not.
   */
  readonly #trees = Array.from({ length: 2 * TIERS }, () => new RankTree<Topic>());
  readonly #topics: ReadonlyMap<string, Topic>;
  #additions = 0;

  constructor(topics: ReadonlyMap<string, Topic>) {
    this.#topics = topics;
  }

  /**
   * Adds a topic at the back, or updates its tiers. A topic keeps its position until `delete`.
   * @returns whether it is new
   */
  add(topic: Topic): boolean {
    const isNew = topic.rank === NO_RANK;
    if (isNew) topic.rank = ++this.#additions;
    this.#setTrees(topic, treesOf(topic));
    return isNew;
  }

  /** Whether a topic is in the tree of each tier in which it has ready tasks, and in no other tree. */
  has(topic: Topic): boolean {
    return topic.readyTrees === treesOf(topic);
  }

  /** Whether a topic is in a tree in which it does not belong, such as that of a tier without ready tasks. */
  hasStaleEntry(topic: Topic): boolean {
    return (topic.readyTrees & ~treesOf(topic)) !== 0;
  }

  /** Removes a topic. It keeps its round-robin position only if it is partway through its `weight` turns. */
  delete(topic: Topic): void {
    this.suspend(topic);
    if (topic.turnsTaken === 0) topic.rank = NO_RANK;
  }

  /** Removes a topic for a while, such as during a rate limit. It keeps its round-robin position (`Topic.rank`). */
  suspend(topic: Topic): void {
    this.#setTrees(topic, 0);
  }

  /** Counts the turns that a lease call for `tiers` has used. After `weight` turns, the topic goes to the back. */
  countTurns(topic: Topic, tiers: Selection['tiers'], turns: number, undo: UndoLog): void {
    const logs = logsWithin(topic, tiers);
    for (const served of logs ?? [topic]) {
      const taken = served.turnsTaken + turns;
      undo.set(served, 'turnsTaken', taken >= topic.settings.weight ? 0 : taken);
    }
    undo.afterDecision(() => (logs === null ? this.moveToBack(topic) : this.#moveLogsToBack(topic, logs)));
  }

  #moveLogsToBack(topic: Topic, logs: readonly Log[]): void {
    const trees = topic.readyTrees;
    this.suspend(topic);
    for (const log of logs) if (log.turnsTaken === 0) log.rank = ++this.#additions;
    this.#setTrees(topic, trees);
  }

  /** Moves a topic to the back, unless it has turns left in this round. */
  moveToBack(topic: Topic): void {
    this.delete(topic);
    this.add(topic);
  }

  /** Returns the next `count` ready topics of a selection, in order. */
  first(selection: Selection, count: number): readonly Topic[] {
    for (let width = count; ; width *= 2) {
      const topics = this.#search(selection, width);
      if (!topics.some((topic) => topic.isHandedOver)) return width === count ? topics : topics.slice(0, count);
      for (const topic of topics) if (topic.isHandedOver) this.delete(topic);
      if (2 * width > KNOBS.handedOverTopics) return topics.filter((topic) => !topic.isHandedOver).slice(0, count);
    }
  }

  #search(selection: Selection, count: number): readonly Topic[] {
    const { names, prefixes, tiers } = selection;
    const search = new RankSearch<Topic>();
    const treeCount = isPrefetchOnly(selection) ? TIERS : 2 * TIERS;
    let selected = 0;
    for (let index = 0; index < treeCount; index++) {
      if (tiers !== null && !tiers.has(index % TIERS)) continue;
      selected |= 1 << index;
      const tree = this.#trees[index]!;
      if (tree.root !== null) for (const prefix of prefixes) search.addRange(tree, prefix);
    }
    for (const name of names ?? []) {
      const topic = this.#topics.get(name);
      if (topic === undefined) continue;
      for (let index = 0, trees = topic.readyTrees & selected; trees !== 0; index++, trees >>= 1)
        if (trees & 1) search.add(topic, rankIn(topic, index));
    }
    return search.lowest(count);
  }

  /** Puts a topic into exactly these trees. @param trees a bit set */
  #setTrees(topic: Topic, trees: number): void {
    for (let index = 0, changed = topic.readyTrees ^ trees; changed !== 0; index++, changed >>= 1) {
      if ((changed & 1) === 0) continue;
      if (trees & (1 << index)) this.#trees[index]!.add(topic, rankIn(topic, index));
      else this.#trees[index]!.delete(topic);
    }
    topic.readyTrees = trees;
  }
}
