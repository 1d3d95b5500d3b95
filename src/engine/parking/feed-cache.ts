/**
 * The feed cache holds the recently used feeds (`prefix-feed.ts`). It also limits their concurrent steps (reads of the
 * active index).
 *
 * One lease call can need a thousand feeds. So each API key gets only a share of the cache and of the concurrent steps
 * (Q10). A feed counts towards the key whose call created it.
 *
 * A lease call *pins* its feeds while it searches. Without pins, concurrent calls could evict each other's finished
 * feeds, and none would ever have all its feeds at once.
 */
import { TIERS } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { Semaphore } from '../../core/semaphore.ts';
import { MAX_TOPIC_BYTES } from '../state/memory-budget.ts';
import { PrefixIndex } from '../util/prefix-index.ts';
import type { Feed } from './prefix-feed.ts';

/** The maximum number of feeds that read at the same time: in all, and for one API key. */
const CONCURRENT_STEPS = { all: 4, ofKey: 2 };
/**
 * `bytes` is the most memory that a feed needs for one topic name. All feeds together may take `share` of the budget
 * for resident topics.
 */
const NAMES = { bytes: 660, share: 1 / 4 };
/** The estimated memory of a feed without names: a fixed part, and the position of its scan in each shard. */
const EMPTY_FEED_BYTES = { base: 1_500, shard: 100 };
/** The share of the capacity that pins protect from eviction. The oldest pins come first. */
const PINNED_SHARE = 1 / 2;
/** The cache recounts the sizes of its feeds when they may have grown by this share of its capacity. */
const RECOUNT_SHARE = 1 / 16;

/** One API key's share of the concurrent index reads (`steps`) and of the cache. */
interface KeyShare {
  readonly key: string;
  readonly steps: Semaphore;
  /** The number of the key's feeds in the cache. */
  feeds: number;
}

export class FeedCache {
  readonly #feeds = new Map<string, Feed>();
  readonly #byPrefix = new PrefixIndex<Feed>();
  /** The feeds removed from `#byPrefix` until their index read ends, so that topic changes skip them. */
  readonly #detached = new Set<Feed>();
  readonly #byKey = new Map<string, KeyShare>();
  /** The API key that each feed counts towards. An evicted feed keeps its entry, because it may still be reading. */
  readonly #shareOf = new WeakMap<Feed, KeyShare>();
  readonly #steps = new Semaphore(CONCURRENT_STEPS.all);
  /** When each feed was last used, as a value of `#uses`. */
  readonly #usedAt = new WeakMap<Feed, number>();
  #uses = 0;
  /** The number of calls that have pinned each feed, the oldest pin first. */
  readonly #pins = new Map<Feed, number>();
  /** The capacity, in topic names. Names need their own budget, because feeds keep those of evicted topics. */
  readonly #capacity: number;
  /** The least size of a feed, in topic names. */
  readonly #emptySize: number;
  /** An upper bound for the number of names that were added since `makeRoom` last added up the feeds' sizes. */
  #growth = 0;

  /** @param topicBytes the budget for resident topics */
  constructor(topicBytes: number, shards: number) {
    this.#capacity = Math.max(KNOBS.feedNames, (Math.min(topicBytes, MAX_TOPIC_BYTES) * NAMES.share) / NAMES.bytes);
    const emptyBytes = EMPTY_FEED_BYTES.base + shards * EMPTY_FEED_BYTES.shard;
    this.#emptySize = Math.min(emptyBytes / NAMES.bytes, this.#capacity / KNOBS.selections);
  }

  all(): Iterable<Feed> {
    return this.#feeds.values();
  }

  /**
   * Returns the feeds whose prefix matches a topic. Each change of the topic may have to update all of them. To bound
   * that work, this method evicts feeds if there are more than `KNOBS.feedsPerTopic` (Q10). A feed with a running or
   * queued read is detached instead, because calls need its result.
   */
  of(topic: string): readonly Feed[] {
    const feeds = [...this.#byPrefix.of(topic)];
    if (feeds.length <= KNOBS.feedsPerTopic) return feeds;
    // Evicts from the API keys with the most feeds. Each key keeps `TIERS` feeds, because a lease by priority needs one
    // for each tier.
    const surplus = this.#oldestFirst(feeds, () => 1)
      .filter(({ ofKey }) => ofKey > TIERS)
      .sort((a, b) => b.ofKey - a.ofKey);
    for (const { feed } of surplus.slice(0, feeds.length - KNOBS.feedsPerTopic)) {
      if (feed.stepping === null) this.#evict(feed);
      else this.#detach(feed);
    }
    return [...this.#byPrefix.of(topic)];
  }

  /** Returns the feed with a name, and creates it if necessary. @param key the id of the caller's API key */
  get(name: string, key: string | undefined, create: () => Feed): Feed {
    const feed = this.#feeds.get(name) ?? this.#add(create(), key);
    this.#usedAt.set(feed, ++this.#uses);
    return feed;
  }

  pin(feed: Feed): void {
    this.#pins.set(feed, (this.#pins.get(feed) ?? 0) + 1);
  }

  unpin(feed: Feed): void {
    const pins = this.#pins.get(feed)!;
    if (pins > 1) this.#pins.set(feed, pins - 1);
    else this.#pins.delete(feed);
  }

  /**
   * Evicts feeds until their topic names fit the capacity (Q10). It ignores feeds that read the index or wait to read
   * it, because `checkRoom` limits their number.
   * @param growth an upper bound for the number of names that the caller adds
   */
  makeRoom(growth: number): void {
    this.#growth += growth;
    if (this.#growth < this.#capacity * RECOUNT_SHARE) return;
    this.#growth = 0;
    const idle = [...this.#feeds.values()].filter(({ stepping }) => stepping === null);
    let excess = idle.reduce((sum, feed) => sum + this.sizeOf(feed), -this.#capacity);
    if (excess <= 0) return;
    const pinned = this.#protectedByPins();
    const oldestFirst = this.#oldestFirst(idle, this.sizeOf).filter(({ feed }) => !pinned.has(feed));
    // First evicts the feeds of an API key that holds over half of the cache, so that it cannot push out other feeds.
    const overShare = oldestFirst.filter(({ feed, ofKey }) => this.#shareOf.has(feed) && ofKey > this.#capacity / 2);
    for (const { feed } of new Set([...overShare, ...oldestFirst])) {
      if (excess <= 0) return;
      excess -= this.sizeOf(feed);
      this.#evict(feed);
    }
  }

  /** A feed's size, in topic names. */
  readonly sizeOf = ({ line, newcomers }: Feed): number => Math.max(line.size + newcomers.size, this.#emptySize);

  /** Runs a feed's index read within the concurrency limits of its API key and of the server. */
  run(feed: Feed, step: () => Promise<void>): Promise<void> {
    const run = () => this.#steps.run(step);
    return this.#shareOf.get(feed)?.steps.run(run) ?? run();
  }

  /** Call it as soon as a feed's index read has ended. A detached feed may have missed topics, so it scans again. */
  onStepEnded(feed: Feed): void {
    if (this.#detached.delete(feed)) {
      this.#byPrefix.add(feed.prefix, feed);
      feed.invalidateAll();
    }
    this.makeRoom(this.sizeOf(feed));
  }

  /**
   * Refuses a caller if too many feeds wait to read the index. A waiting feed cannot be evicted, so these feeds would
   * overfill the cache. With an API key, only that key's feeds count. Without a key, all feeds in `#steps` count.
   * @throws QueueError `busy`
   */
  checkRoom(key: string | undefined): void {
    const waiting = (key === undefined ? this.#steps : this.#byKey.get(key)?.steps)?.waiting ?? 0;
    if (waiting < (key === undefined ? KNOBS.waitingFeeds : KNOBS.selections)) return;
    throw new QueueError(
      'busy',
      `The server still has to search ${waiting} prefixes${key === undefined ? '' : ' for this key'}; try again in a moment, or lease from fewer prefixes`,
    );
  }

  #protectedByPins(): ReadonlySet<Feed> {
    const feeds = new Set<Feed>();
    let room = this.#capacity * PINNED_SHARE;
    for (const feed of this.#pins.keys()) {
      room -= this.sizeOf(feed);
      if (room < 0) break;
      feeds.add(feed);
    }
    return feeds;
  }

  #add(feed: Feed, key: string | undefined): Feed {
    this.makeRoom(this.sizeOf(feed));
    this.#feeds.set(feed.name, feed);
    this.#byPrefix.add(feed.prefix, feed);
    if (key === undefined) return feed;
    const share = this.#byKey.get(key) ?? { key, feeds: 0, steps: new Semaphore(CONCURRENT_STEPS.ofKey) };
    share.feeds++;
    this.#byKey.set(key, share);
    this.#shareOf.set(feed, share);
    return feed;
  }

  /**
   * Sorts feeds, the least recently used first. Each feed's `ofKey` is the total size of that feed and of the more
   * recently used feeds of the same API key.
   */
  #oldestFirst(feeds: readonly Feed[], sizeOf: (feed: Feed) => number): { feed: Feed; ofKey: number }[] {
    const sizes = new Map<KeyShare | undefined, number>();
    const withSize = (feed: Feed) => {
      const share = this.#shareOf.get(feed);
      sizes.set(share, (sizes.get(share) ?? 0) + sizeOf(feed));
      return { feed, ofKey: sizes.get(share)! };
    };
    return feeds
      .toSorted((a, b) => this.#usedAt.get(b)! - this.#usedAt.get(a)!)
      .map(withSize)
      .reverse();
  }

  #detach(feed: Feed): void {
    this.#byPrefix.delete(feed.prefix, feed);
    this.#detached.add(feed);
  }

  #evict(feed: Feed): void {
    this.#feeds.delete(feed.name);
    this.#byPrefix.delete(feed.prefix, feed);
    const share = this.#shareOf.get(feed);
    if (share !== undefined && --share.feeds === 0) this.#byKey.delete(share.key);
  }
}
