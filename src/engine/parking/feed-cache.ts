/**
 * The feed cache holds the recently used feeds (`prefix-feed.ts`). It also limits their concurrent steps (reads of the
 * active index).
 *
 * One lease call can need a thousand feeds. So each API key gets only a share of the cache, of the pins and of the
 * concurrent steps (Q10). A feed counts towards the key whose call created it.
 *
 * A lease call *pins* its feeds while it searches, and eviction takes such feeds last. Without pins, concurrent calls
 * could evict each other's finished feeds, and none would ever have all its feeds at once.
 */

import { TIERS } from '../../core/bounds.ts';
import { CountsByKey } from '../../core/counts-by-key.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { Semaphore } from '../../core/semaphore.ts';
import { MAX_TOPIC_BYTES } from '../state/memory-budget.ts';
import { type Linked, LinkedList } from '../util/linked-list.ts';
import { PrefixIndex } from '../util/prefix-index.ts';
import type { Feed } from './prefix-feed.ts';

/** The maximum number of feeds that read at the same time: in all, and for one API key. */
const CONCURRENT_STEPS = { all: 4, ofKey: 2 };
/**
 * The memory for the topic names that feeds hold:
 * - `bytes`: the most memory that one name takes.
 * - `share`: the limit for the names of all feeds together, as a share of the budget for resident topics.
 */
const NAMES = { bytes: 660, share: 1 / 4 };
/** The estimated memory of a feed without names: a fixed part, and the position of its scan in each shard. */
const EMPTY_FEED_BYTES = { base: 1_500, shard: 100 };
/** Caps the number of feeds even on a large heap, because each handover or change of settings visits every feed. */
const MAX_FEEDS = 20_000;
/** The share of the cache that pinned feeds may fill: in all, and for one API key. */
const PINNED_SHARE = { all: 1 / 2, ofKey: 1 / 4 };

/** The part of the cache that belongs to one API key, or to the calls without a key. */
interface KeyShare {
  readonly key: string | undefined;
  readonly steps: Semaphore;
  /** The key's feeds that are not reading, the least recently used first. */
  readonly order: LinkedList<KeyNode>;
  /** The total size of the feeds in `order`. */
  size: number;
  /** The number of the key's feeds in the cache. */
  feeds: number;
}

interface KeyNode extends Linked<KeyNode> {
  readonly feed: Feed;
}

interface Entry extends Linked<Entry> {
  readonly feed: Feed;
  readonly share: KeyShare;
  readonly keyNode: KeyNode;
  /** How much the feed adds to `FeedCache.#size`. 0 while the feed is reading the index, and after its eviction. */
  size: number;
  /** When the feed was last used, as a value of `#uses`. */
  usedAt: number;
  /** Active while a lease call uses this feed (`FeedCache.pin`). A pinned feed is evicted last. */
  pin: { isActive: boolean } | null;
  isPausing: boolean;
}

export class FeedCache {
  readonly #feeds = new Map<string, Feed>();
  /** An evicted feed keeps its entry, because it may still be reading. */
  readonly #entries = new WeakMap<Feed, Entry>();
  readonly #byPrefix = new PrefixIndex<Feed>();
  /** The feeds that get no updates until their index read ends (see `of`). */
  readonly #detached = new Set<Feed>();
  readonly #byKey = new Map<string | undefined, KeyShare>();
  /** The idle feeds (those not reading the index), the least recently used first. Only they count towards `#size`. */
  readonly #order = new LinkedList<Entry>();
  /** The total size of the feeds in `#order`, in topic names. */
  #size = 0;
  /** The API key that most recently held more than half of the cache. */
  #largest: KeyShare | null = null;
  #uses = 0;
  /** The number of feeds that lease calls have pinned, by the API key of the call. */
  readonly #pinned = new CountsByKey();
  /** The number of feeds that pause between two index reads, by API key. It includes evicted feeds. */
  readonly #pausing = new CountsByKey();
  readonly #steps = new Semaphore(CONCURRENT_STEPS.all);
  /**
   * How many topic names all feeds together may hold. The names need their own budget, because a feed keeps a name
   * after the topic is evicted.
   */
  readonly #capacity: number;
  /** The least size of a feed, in topic names. */
  readonly #emptySize: number;

  /** @param topicBytes the budget for resident topics */
  constructor(topicBytes: number, shards: number) {
    this.#capacity = Math.max(KNOBS.feedNames, (Math.min(topicBytes, MAX_TOPIC_BYTES) * NAMES.share) / NAMES.bytes);
    const fitting = (this.#capacity * NAMES.bytes) / (EMPTY_FEED_BYTES.base + shards * EMPTY_FEED_BYTES.shard);
    this.#emptySize = this.#capacity / Math.max(KNOBS.selections, Math.min(fitting, MAX_FEEDS));
  }

  all(): Iterable<Feed> {
    return this.#feeds.values();
  }

  /**
   * Returns the feeds whose prefix matches a topic. Each change of the topic must update them all, so their number is
   * limited to `KNOBS.feedsPerTopic` (Q10). A surplus feed is evicted. If it is reading the index, it is only
   * *detached*: left out of the result until the read ends.
   */
  of(topic: string): readonly Feed[] {
    const feeds = [...this.#byPrefix.of(topic)];
    if (feeds.length <= KNOBS.feedsPerTopic) return feeds;
    for (const entry of this.#surplusOf(feeds).slice(0, feeds.length - KNOBS.feedsPerTopic)) {
      if (entry.feed.stepping === null) this.#evict(entry);
      else this.#detach(entry.feed);
    }
    return [...this.#byPrefix.of(topic)];
  }

  /** Returns the feed with a name, and creates it if necessary. @param key the id of the caller's API key */
  get(name: string, key: string | undefined, create: () => Feed): Feed {
    const feed = this.#feeds.get(name) ?? this.#add(create(), key);
    const entry = this.#entries.get(feed)!;
    entry.usedAt = ++this.#uses;
    if (feed.stepping === null) this.#enlist(entry);
    return feed;
  }

  /**
   * Pins the feeds of a lease call, so that eviction takes them last. It pins none if other calls have already used up
   * `PINNED_SHARE`.
   * @param key the id of the caller's API key
   * @returns a function that ends the pin. Call it once
   */
  pin(feeds: readonly Feed[], key: string | undefined): () => void {
    const fitting = this.#capacity / this.#emptySize;
    const hasRoom =
      this.#pinned.all < fitting * PINNED_SHARE.all && this.#pinned.of(key) < fitting * PINNED_SHARE.ofKey;
    const [pin, count] = [{ isActive: true }, hasRoom ? feeds.length : 0];
    for (let at = 0; at < count; at++) {
      const entry = this.#entries.get(feeds[at]!)!;
      if (!entry.pin?.isActive) entry.pin = pin;
    }
    this.#pinned.add(key, count);
    return () => {
      pin.isActive = false;
      this.#pinned.add(key, -count);
    };
  }

  /** Call it after adding names to a feed. It may evict feeds. */
  onGrown(feed: Feed): void {
    const entry = this.#entries.get(feed)!;
    if (entry.size === 0) return;
    this.#resize(entry, this.#sizeOf(feed));
    this.#makeRoom(entry);
  }

  /** Runs a feed's index read within the concurrency limits of its API key and of the server. */
  run(feed: Feed, step: () => Promise<void>): Promise<void> {
    const entry = this.#entries.get(feed)!;
    this.#delist(entry);
    const run = () => this.#steps.run(step);
    return entry.share.key === undefined ? run() : entry.share.steps.run(run);
  }

  /** Call it as soon as a feed's index read ends. A feed in `#detached` may have missed changes, so it rescans. */
  onStepEnded(feed: Feed): void {
    if (this.#detached.delete(feed)) {
      this.#byPrefix.add(feed.prefix, feed);
      feed.invalidateAll('*');
    }
    if (this.#feeds.get(feed.name) === feed) this.#enlist(this.#entries.get(feed)!);
  }

  /** The number of feeds in `whilePausing`. */
  get pausing(): number {
    return this.#pausing.all;
  }

  isPausing(feed: Feed): boolean {
    return this.#entries.get(feed)!.isPausing;
  }

  /**
   * Waits for a feed's pause between two index reads. Meanwhile the feed counts towards the limit in `checkRoom`,
   * because even eviction cannot free a pausing feed.
   */
  async whilePausing(feed: Feed, pause: Promise<unknown>): Promise<void> {
    const entry = this.#entries.get(feed)!;
    entry.isPausing = true;
    this.#pausing.add(entry.share.key, 1);
    await pause;
    entry.isPausing = false;
    this.#pausing.add(entry.share.key, -1);
  }

  /**
   * Refuses a lease call if too many feeds are waiting to read the index, or are pausing between two reads. Eviction
   * cannot free such feeds, so only this limit bounds their memory.
   * @param key the id of the caller's API key. Only that key's feeds count. Undefined: all feeds count
   * @throws QueueError `busy`
   */
  checkRoom(key: string | undefined): void {
    const waiting =
      key === undefined
        ? this.#steps.waiting + this.#pausing.all
        : (this.#byKey.get(key)?.steps.waiting ?? 0) + this.#pausing.of(key);
    if (waiting < (key === undefined ? KNOBS.waitingFeeds : KNOBS.selections)) return;
    throw new QueueError(
      'busy',
      `The server still has to search ${waiting} prefixes${key === undefined ? '' : ' for this key'}; try again in a moment, or lease from fewer prefixes`,
    );
  }

  #add(feed: Feed, key: string | undefined): Feed {
    const share = this.#byKey.getOrInsertComputed(key, newShare);
    share.feeds++;
    const keyNode = { feed, older: null, newer: null };
    this.#entries.set(feed, {
      feed,
      share,
      keyNode,
      size: 0,
      usedAt: 0,
      pin: null,
      isPausing: false,
      older: null,
      newer: null,
    });
    this.#feeds.set(feed.name, feed);
    this.#byPrefix.add(feed.prefix, feed);
    return feed;
  }

  /** Marks a feed that is not reading as the most recently used one, and updates its size. It may evict feeds. */
  #enlist(entry: Entry): void {
    this.#moveToBack(entry);
    this.#resize(entry, this.#sizeOf(entry.feed));
    this.#makeRoom(entry);
  }

  #moveToBack(entry: Entry): void {
    this.#order.push(entry);
    entry.share.order.push(entry.keyNode);
  }

  #delist(entry: Entry): void {
    this.#order.delete(entry);
    entry.share.order.delete(entry.keyNode);
    this.#resize(entry, 0);
  }

  #sizeOf({ line, newcomers }: Feed): number {
    return Math.max(line.size + newcomers.size, this.#emptySize);
  }

  #resize(entry: Entry, size: number): void {
    const { share } = entry;
    share.size += size - entry.size;
    this.#size += size - entry.size;
    entry.size = size;
    if (share.key !== undefined && share.size > this.#capacity / 2) this.#largest = share;
    else if (this.#largest === share) this.#largest = null;
  }

  /**
   * Evicts the least recently used feeds until the rest fit (Q10). If an API key holds over half of the cache, its
   * feeds go first, so that it cannot push out the feeds of other keys. Pinned feeds are spared, up to a total of
   * `PINNED_SHARE.all` of the cache.
   * @param kept a feed that the caller still needs
   */
  #makeRoom(kept: Entry): void {
    let pinnedRoom = this.#capacity * PINNED_SHARE.all;
    while (this.#size > this.#capacity) {
      const ofLargest = this.#largest?.order.oldest?.feed;
      const entry = ofLargest && ofLargest !== kept.feed ? this.#entries.get(ofLargest)! : this.#order.oldest!;
      if (entry === kept && entry.newer === null) return;
      const isProtected = entry.pin?.isActive && entry.size <= pinnedRoom;
      if (isProtected) pinnedRoom -= entry.size;
      if (isProtected || entry === kept) this.#moveToBack(entry);
      else this.#evict(entry);
    }
  }

  /**
   * Sorts feeds for eviction. The API key with the most feeds comes first, with its least recently used feed. Omits
   * each key's `TIERS` most recently used feeds, because a lease call by priority needs one feed for each tier.
   */
  #surplusOf(feeds: readonly Feed[]): readonly Entry[] {
    const newestFirst = feeds.map((feed) => this.#entries.get(feed)!).sort((a, b) => b.usedAt - a.usedAt);
    const ofKeys = Map.groupBy(newestFirst, ({ share }) => share).values();
    const ranked = ofKeys.flatMap((entries) => entries.slice(TIERS).map((entry, rank) => ({ entry, rank })));
    return [...ranked].sort((a, b) => b.rank - a.rank || a.entry.usedAt - b.entry.usedAt).map(({ entry }) => entry);
  }

  #detach(feed: Feed): void {
    this.#byPrefix.delete(feed.prefix, feed);
    this.#detached.add(feed);
  }

  #evict(entry: Entry): void {
    const { feed, share } = entry;
    this.#delist(entry);
    this.#feeds.delete(feed.name);
    this.#byPrefix.delete(feed.prefix, feed);
    if (--share.feeds === 0) this.#byKey.delete(share.key);
  }
}

const newShare = (key: string | undefined): KeyShare => ({
  key,
  steps: new Semaphore(CONCURRENT_STEPS.ofKey),
  order: new LinkedList(),
  size: 0,
  feeds: 0,
});
