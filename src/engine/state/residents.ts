/**
 * A resident topic is a topic in memory. Memory is only a cache: the indexes of the store find all other topics.
 *
 * Each resident topic is in one of these groups. Within a group, the topic that has been unchanged for longest is
 * evicted first.
 *
 * | group   | topics                                             | evicted                                     |
 * | ------- | -------------------------------------------------- | ------------------------------------------- |
 * | spare   | idle ones, and parked ones (see `Topic.isParked`)  | above `spareTopics`, or above `topicBytes`  |
 * | used    | other active ones                                  | above half of `topicBytes` (`USED_SHARE`)   |
 * | due     | those that an eviction has found to have due work  | above `topicBytes`, after all others        |
 * | leaving | those whose index entries the next commit corrects | after that commit                           |
 * | pinned  | those with leases, and active quarantined ones     | never                                       |
 *
 * Calls can add due work faster than the services finish it. So if only the group `due` is left to evict, its oldest
 * topics are *shed*: evicted with their due work. The timer reader loads them again later.
 */

import { KNOBS } from '../../core/knobs.ts';
import { LinkedList } from '../util/linked-list.ts';
import { NameIndex } from './name-index.ts';
import { Prefixes } from './prefixes.ts';
import { type Owns, RowCache } from './row-cache.ts';
import { type ResidentGroup, type Topic, TYPICAL_TOPIC_BYTES } from './topic.ts';

/**
 * The share of `topicBytes` that is reserved for idle and parked topics (the group `spare`). Without this reserve, a
 * topic that was loaded for a lease call could be evicted before the call uses it.
 */
const SPARE_SHARE = 1 / 8;
/**
 * The share of `topicBytes` that the group `used` may take. The rest stays free unless leases or due work need it. A
 * smaller heap shortens pauses: garbage collection can stall a busy server for about 1.5 ms per megabyte of live
 * objects.
 */
const USED_SHARE = 1 / 2;

export interface ResidentLimits {
  readonly shards: number;
  readonly cacheBytes: number;
  readonly topicBytes: number;
  readonly spareTopics: number;
}

/** Whether a topic can be evicted now. `soon`: only after the next commit, which corrects the topic's index entries. */
export type Verdict = 'yes' | 'soon' | 'no';

export interface EvictionEvents {
  /**
   * Whether a topic can be evicted. Its index entries must be correct first, so that the server finds its work again.
   * @param mayWrite whether the method may start a commit to correct the entries
   * @returns `no` if the topic has work that is due now or soon. Also `no` if stale entries need a commit, but
   * `mayWrite` is false
   */
  mayEvict(topic: Topic, mayWrite: boolean): Verdict;
  /** Whether the services can postpone their work on a topic. Only then can the topic be shed. */
  canPostpone(topic: string): boolean;
  /** Like `mayEvict`, but ignores due work. */
  mayShed(topic: Topic, mayWrite: boolean): Verdict;
  onEvicted(topic: Topic): void;
  /** Runs before `onEvicted` for a topic that is shed. */
  onShed(topic: Topic): void;
}

export class Residents {
  readonly topics = new NameIndex();
  readonly prefixes: Prefixes;
  readonly cache: RowCache;
  readonly limits: ResidentLimits;
  /**
   * How often this server has handed shards over to another server. If this number changes during a read, the rows that
   * were read may be outdated.
   */
  handovers = 0;
  readonly #groups = {
    spare: new Group(),
    used: new Group(),
    due: new Group(),
    leaving: new Group(),
    pinned: new Group(),
  };
  readonly #on: EvictionEvents;

  constructor(limits: ResidentLimits, on: EvictionEvents, owns: Owns) {
    this.limits = limits;
    this.prefixes = new Prefixes(limits.shards);
    this.cache = new RowCache(this.topics, limits.cacheBytes, owns);
    this.#on = on;
  }

  /**
   * The estimated memory of the resident topics and their prefixes. It excludes cached rows and the group `leaving`.
   */
  get bytes(): number {
    const { spare, used, due, pinned } = this.#groups;
    return spare.bytes + used.bytes + due.bytes + pinned.bytes + this.prefixes.bytes;
  }

  /** The estimated memory of the topics that wait for a service, without their prefixes. */
  get dueBytes(): number {
    return this.#groups.due.bytes;
  }

  get leavingBytes(): number {
    return this.#groups.leaving.bytes;
  }

  /** The estimated memory of the pinned topics, and of the prefixes that they keep resident. */
  get pinnedBytes(): number {
    return this.#groups.pinned.bytes + this.prefixes.pinnedBytes;
  }

  /** The number of resident topics outside the group `spare`, which holds the idle and parked ones. */
  get usedCount(): number {
    return this.topics.size - this.#groups.spare.size;
  }

  /** Whether this many active topics of a typical size can stay resident. */
  hasRoomFor(topics: number): boolean {
    return topics * TYPICAL_TOPIC_BYTES <= USED_SHARE * this.limits.topicBytes;
  }

  /** Whether `evict` has work. */
  get isOverBudget(): boolean {
    return this.#groups.spare.size > this.limits.spareTopics || this.#mustEvictUsed;
  }

  get #mustEvictUsed(): boolean {
    const { topicBytes } = this.limits;
    return this.bytes > topicBytes || this.#groups.used.bytes > USED_SHARE * topicBytes;
  }

  /**
   * Registers a loaded topic. An outdated copy may still be resident, if the shard went to another server and came
   * back. That copy is evicted first.
   */
  add(topic: Topic): void {
    const outdated = this.topics.handedOver(topic.name);
    if (outdated !== undefined) this.#evict(outdated);
    this.topics.set(topic.name, topic);
  }

  /** Updates the size and the group of a topic that was loaded or changed. */
  update(topic: Topic): void {
    const { isIdle } = topic;
    // Counts a newly loaded topic in `addedBytes`. Its size is known only now, after its open tasks were attached.
    if (topic.group === null) this.cache.addedBytes += topic.estimatedBytes + topic.prefix.chainBytes;
    topic.lastCommit = this.cache.commits + 1;
    if (!isIdle && (topic.hasLeases || topic.damage !== null)) this.#move(topic, 'pinned');
    else if (topic.group === 'leaving') this.#move(topic, 'leaving');
    else this.#move(topic, isIdle || topic.isParked ? 'spare' : 'used');
  }

  /**
   * Evicts topics and rows until both are within their limits.
   * @param oldestInFlight the number of the first commit that is not durable yet, or null. Topics that this commit or a
   * later one has changed stay resident, because a rollback would need them
   * @param mayWrite whether eviction may start a commit. Pass false after a refused commit, to avoid a loop of refusals
   * @param maxKept eviction gives up on the group `spare` or `used` after finding this many topics that must stay
   */
  evict(oldestInFlight: number | null, mayWrite: boolean, maxKept: number): void {
    const { spare, used, due, leaving } = this.#groups;
    this.cache.breakLargePins();
    const durable = oldestInFlight === null ? this.cache.commits : oldestInFlight - 1;
    const upTo = Math.min(durable, this.cache.oldestPin?.commits ?? durable);
    this.#evictFrom(leaving, upTo, mayWrite, () => true);
    const { spareTopics, topicBytes } = this.limits;
    const hasSurplus = (): boolean => spare.size > spareTopics || spare.bytes > SPARE_SHARE * topicBytes;
    this.#evictFrom(spare, upTo, mayWrite, (kept) => kept < maxKept && this.isOverBudget && hasSurplus());
    this.#evictFrom(used, upTo, mayWrite, (kept) => kept < maxKept && this.#mustEvictUsed);
    this.#evictFrom(spare, upTo, mayWrite, (kept) => kept < maxKept && this.bytes > topicBytes);
    // Evicts topics with due work last. Gives up after `KNOBS.stepRows` topics that must stay resident, because walking
    // the whole group after each commit would be slow.
    this.#evictFrom(due, upTo, mayWrite, (kept) => kept < KNOBS.stepRows && this.bytes > topicBytes);
    this.cache.evict();
  }

  /**
   * Evicts the oldest topics of a group, for as long as `isNeeded` returns true.
   * @param upTo the number of a commit. Topics that may have changed in a later commit stay resident
   */
  #evictFrom({ order }: Group, upTo: number, mayWrite: boolean, isNeeded: (kept: number) => boolean): void {
    let kept = 0;
    for (let topic = order.oldest; topic !== null && topic.lastCommit <= upTo && isNeeded(kept); topic = order.oldest) {
      const sheds = this.#sheds(topic);
      const answer = topic.isHandedOver ? 'yes' : this.#on[sheds ? 'mayShed' : 'mayEvict'](topic, mayWrite);
      if (answer === 'yes' && sheds) this.#on.onShed(topic);
      if (answer === 'yes') this.#evict(topic);
      else {
        kept++;
        topic.lastCommit = this.cache.commits + 1;
        this.#move(topic, answer === 'soon' ? 'leaving' : mayWrite ? 'due' : 'used');
      }
    }
  }

  /** Whether eviction should shed this topic. */
  #sheds(topic: Topic): boolean {
    if (topic.group !== 'due' && topic.group !== 'leaving') return false;
    return this.bytes + this.leavingBytes > this.limits.topicBytes && this.#on.canPostpone(topic.name);
  }

  /**
   * Hides the topics of shards that another server owns from now on. The caller must first send all changes to the
   * store.
   * @returns an iterator that evicts those topics. Each `next` checks `topicsPerStep` resident topics
   */
  handOver(isLost: (shard: number) => boolean, topicsPerStep: number): Iterator<void> {
    this.handovers++;
    this.prefixes.handOver(isLost);
    // Evicts the rows of all shards, not only of the lost ones. Reading rows again is simpler than finding each row's
    // shard.
    this.cache.evictAllButTasks();
    return this.#evictHandedOver(topicsPerStep);
  }

  *#evictHandedOver(topicsPerStep: number): Generator<void> {
    let checked = 0;
    for (const topic of this.topics.values()) {
      if (topic.isHandedOver) this.#evict(topic);
      if (++checked % topicsPerStep === 0) yield;
    }
  }

  #move(topic: Topic, to: ResidentGroup | null): void {
    if (topic.group !== null) this.#groups[topic.group].delete(topic);
    if (topic.group !== 'pinned' && to === 'pinned') this.prefixes.pin(topic.prefix);
    if (topic.group === 'pinned' && to !== 'pinned') this.prefixes.unpin(topic.prefix);
    topic.group = to;
    if (to !== null) this.#groups[to].add(topic);
  }

  #evict(topic: Topic): void {
    this.#move(topic, null);
    this.topics.delete(topic.name);
    this.#on.onEvicted(topic);
    this.prefixes.removeTopic(topic.prefix);
    this.cache.evictTasksOf(topic);
  }
}

class Group {
  readonly order = new LinkedList<Topic>();
  size = 0;
  bytes = 0;

  add(topic: Topic): void {
    topic.countedBytes = topic.estimatedBytes;
    this.order.push(topic);
    this.size++;
    this.bytes += topic.countedBytes;
  }

  delete(topic: Topic): void {
    this.order.delete(topic);
    this.size--;
    this.bytes -= topic.countedBytes;
  }
}
