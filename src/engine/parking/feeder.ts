/**
 * The feeder gives parked topics their turns (Q8). A *parked* topic has ready tasks, but is not in `ReadyTopics`, where
 * lease calls look. It is either not resident, or was loaded and has not been unparked yet.
 *
 * If a lease call names a parked topic, the topic is simply loaded. If the call asks for a prefix, a *feed*
 * (`prefix-feed.ts`) searches the active index for parked topics. Each read is a *step*. The topics that the feed finds
 * wait in its queue, `Feed.line`.
 *
 * Lease calls take from these queues and from the ready topics in turn. So no parked topic starves, and a new task in a
 * ready topic does not wait behind ten million parked topics.
 */
import { LRUCache } from 'lru-cache';
import type { CheckedLease } from '../../api/validate.ts';
import { ALL_TIERS, TIERS } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { shardOf } from '../../core/message-keys.ts';
import { tierBits } from '../../core/priority.ts';
import { isPrefetchOnly } from '../../core/quota.ts';
import { pause } from '../../core/runtime.ts';
import type { Waiter } from '../scheduling/lease-waiters.ts';
import type { Selection } from '../scheduling/ready-topics.ts';
import { TimerQueue } from '../scheduling/timer-queue.ts';
import { forAll } from '../state/cache-miss.ts';
import type { Log, Topic } from '../state/topic.ts';
import { FeedCache } from './feed-cache.ts';
import type { ParkingContext } from './parking-context.ts';
import { Feed, isUsableBy } from './prefix-feed.ts';

/** The delay before waiting calls try again after a failed read. */
const RETRY_MS = 500;

/** How long a feed keeps searching after the last call that needed it, so that the caller's next call finds a topic. */
const KEEP_READING_MS = 500;

/** Feeds stop reading ahead while this share of `KNOBS.selections` feeds is pausing between two reads. */
const READ_AHEAD_SHARE = 1 / 4;

type ReadyLog = Pick<Log, 'tier' | 'ready' | 'purgedReady' | 'lane'>;
type Request = Selection & Pick<CheckedLease, 'order'>;

export class Feeder {
  readonly #engine: ParkingContext;
  readonly #feeds: FeedCache;
  readonly #onFailure: (error: unknown) => void;
  /**
   * Counts the lease calls for each combination of topics, prefixes and tiers. `first` uses the count to alternate
   * between parked and ready topics.
   */
  readonly #calls = new LRUCache<string, number>({
    maxSize: KNOBS.selectionBytes,
    sizeCalculation: (_, name) => 100 + name.length,
  });
  #turns = 0;
  /**
   * The feeds that are reading the index, or pausing after a read. Each read has its own entry, because the next read
   * can begin before the previous entry is removed.
   */
  readonly #searches = new Set<{ readonly feed: Feed }>();
  readonly retryTimer: TimerQueue<'all'>;

  constructor(engine: ParkingContext, onFailure: (error: unknown) => void) {
    this.#engine = engine;
    this.#feeds = new FeedCache(engine.state.residents.limits.topicBytes, engine.store.shards);
    const { monotonic, timer } = engine.env;
    this.retryTimer = new TimerQueue({ now: monotonic, timer }, () => engine.scheduler.waiters.wakeAll());
    this.#onFailure = onFailure;
  }

  /** Refuses a lease by prefix if its caller has queued too many index reads. @throws QueueError `busy` */
  checkRoom({ key, prefixes }: Selection): void {
    if (prefixes.length > 0) this.#feeds.checkRoom(key?.id);
  }

  /** Keeps the feeds of a request in the cache while its call searches. @returns a function that ends the pin */
  pin(request: Request): () => void {
    return this.#feeds.pin(this.#feedsOf(request), request.key?.id);
  }

  /**
   * Starts an index read for each feed of a request that has too few topics queued in `Feed.line`. Call `checkRoom`
   * first, each time a call begins or wakes up.
   * @returns a promise that waits only for the reads of feeds with an empty queue. Null: no such feed is reading
   */
  fill(request: Request): Promise<unknown> | null {
    const steps: Promise<void>[] = [];
    // Divides one page of topics among the request's prefixes. If each prefix loaded a full page, the topics could be
    // evicted again before they get their turns.
    const share = (topics: number): number => Math.ceil(topics / request.prefixes.length);
    for (const feed of this.#feedsOf(request)) {
      if (feed.line.size >= share(Math.min(request.max, KNOBS.indexPageTopics)) || feed.isComplete) continue;
      feed.wantedAt = this.#engine.env.monotonic();
      const step = this.#step(feed, share(KNOBS.indexPageTopics / 2));
      if (feed.line.size === 0) steps.push(step);
    }
    if (steps.length === 0) return null;
    const all = Promise.all(steps);
    all.catch(() => {});
    return all;
  }

  /**
   * Whether one of the feeds that serve a lease request is empty, but is likely to find a topic soon.
   * @param steps after this many index reads in a row without a find, a feed is considered unlikely to find one
   */
  isSearching(request: Request, steps: number): boolean {
    return this.#feedsOf(request).some((feed) => feed.line.size === 0 && feed.isPromising(steps));
  }

  /**
   * Whether the feeder is likely to find more topics of a selection soon. If so, a lease by priority does not move on
   * to a lower tier yet.
   */
  expectsMore(selection: Selection): boolean {
    if (this.#engine.shards.areAllLoaded) return false;
    return this.#feedsOfTiers(selection).some((feed) => feed.isPromising(KNOBS.prioritySteps));
  }

  /** Whether `parked(selection, count)` may leave out topics: the feeds have queued more, or expect to find more. */
  hasMore(selection: Selection, count: number): boolean {
    if (this.#engine.shards.areAllLoaded) return false;
    const inLine = this.#feedsOfTiers(selection).reduce((sum, { line }) => sum + line.size, 0);
    return inLine > count || this.expectsMore(selection);
  }

  /**
   * Returns parked topics that a lease call with this selection can take tasks from. These are all topics that the
   * selection lists by name, and the first `count` or so that the feeds of its prefixes have queued.
   * @throws CacheMiss
   */
  parked(selection: Selection, count: number): readonly Topic[] {
    const feeds = this.#engine.shards.areAllLoaded ? [] : this.#feedsOfTiers(selection);
    return [...this.#parkedByName(selection), ...this.#frontOfLines(feeds, selection, count)];
  }

  /** Returns the next `count` leasable topics of a selection, both ready and parked ones. @throws CacheMiss */
  first(selection: Selection, count: number): readonly Topic[] {
    const { state, scheduler, shards, env } = this.#engine;
    const ready = scheduler.readyTopics.first(selection, count);
    const named = this.#parkedByName(selection).toSorted(byLastLease);
    const feeds = shards.areAllLoaded ? [] : this.#feedsOfTiers(selection);
    if (feeds.length === 0) return named.length === 0 ? ready : [...ready, ...named].sort(byLastLease).slice(0, count);
    const inLine = this.#frontOfLines(feeds, selection, count);
    // Parked and ready topics take turns at coming first, by a counter of calls. Calls that only prefetch have their
    // own counter, so that they cannot take all turns of one kind.
    const kind = isPrefetchOnly(selection) ? 'ahead' : '';
    const name = [kind, ...feeds.map((feed) => feed.name), ...(selection.names ?? [])].join('\n');
    // A new counter starts at random. Otherwise a worker that asks for different topics in each call would always get
    // the same order.
    const call = this.#calls.get(name) ?? Math.floor(env.random() * 4);
    this.#calls.set(name, call);
    state.undo.afterDecision(() => this.#calls.set(name, call + 1));
    if (ready.length + named.length < count) this.noteShortage(selection);
    // Alternates which kind of topic comes first, so that no kind starves: ready or parked with each call, and named or
    // found by a feed with every second call.
    const parked = interleave(call % 4 < 2 ? [named, inLine] : [inLine, named], count);
    return interleave(call % 2 === 0 ? [parked, ready] : [ready, parked], count);
  }

  /** Predicts the next `count` topics of a request. Unlike `first`, it loads no topic and counts no turn. */
  upcoming(request: Request, count: number): readonly string[] {
    if (request.order !== 'priority') return this.#upcomingIn(request, count);
    const names: string[] = [];
    for (const tier of [...(request.tiers ?? ALL_TIERS)].sort((a, b) => b - a)) {
      if (names.length < count)
        names.push(...this.#upcomingIn({ ...request, tiers: new Set([tier]) }, count - names.length));
    }
    return [...new Set(names)];
  }

  #upcomingIn(selection: Selection, count: number): readonly string[] {
    const { state, scheduler, shards } = this.#engine;
    const named = (selection.names ?? []).flatMap((name) => state.topics.get(name) ?? []);
    const parked = named.filter((topic) => topic.isParked && scheduler.isLeasable(topic, selection.tiers));
    const resident = [scheduler.readyTopics.first(selection, count), parked.sort(byLastLease)];
    const lines = shards.areAllLoaded ? [] : this.#feedsOfTiers(selection).map(({ line }) => [...line.keys()]);
    const names = interleave([...resident.map((topics) => topics.map(({ name }) => name)), ...lines], count);
    return names.filter((name) => !scheduler.isBackingOff(name));
  }

  /**
   * Notes that a lease call has found too few ready topics. Each of its feeds may then unpark `KNOBS.admittedTopics`
   * topics early (see `admits`). Call it inside the decision.
   */
  noteShortage(selection: Selection): void {
    const { state, shards } = this.#engine;
    if (shards.areAllLoaded) return;
    state.undo.afterDecision(() => {
      for (const feed of this.#feedsOfTiers(selection)) feed.room = KNOBS.admittedTopics;
    });
  }

  /** Loads the topics that a selection names, and returns those that are parked and leasable. @throws CacheMiss */
  #parkedByName(selection: Selection): readonly Topic[] {
    const engine = this.#engine;
    if (selection.names === null || engine.hasLoadedAll) return [];
    const names = selection.names.filter(
      (topic) => engine.owns('topic', { topic }) && !engine.hasNoTasks(topic) && !engine.scheduler.isBackingOff(topic),
    );
    return forAll(names, (name) => engine.state.topic(name)).filter(
      (topic) => topic.isParked && engine.scheduler.isLeasable(topic, selection.tiers) && isUsableBy(topic, selection),
    );
  }

  /**
   * Records that a topic has used some round-robin turns. It updates both the feeds' queues and the ready topics. Call
   * it inside the decision.
   */
  countTurns(selection: Selection, topic: Topic, turns: number): void {
    const { state, scheduler, shards } = this.#engine;
    if (!shards.areAllLoaded) {
      for (const feed of this.#feeds.of(topic.name)) {
        state.undo.afterDecision(() => feed.newcomers.delete(topic.name));
        if (!feed.line.has(topic.name) || !selects(selection, feed)) continue;
        feed.countTurns(topic, turns);
        state.undo.afterDecision(() => (feed.servedAt = ++this.#turns));
      }
    }
    if (!topic.isParked) scheduler.readyTopics.countTurns(topic, selection.tiers, turns, state.undo);
    else if (selection.names?.includes(topic.name)) state.undo.afterDecision(() => scheduler.admit(topic));
  }

  /**
   * Decides whether to unpark a leasable topic at once, before a feed reaches it. The topic would overtake other parked
   * topics. That is acceptable only if one of the topic's feeds lacks work, or knows that few topics are parked.
   */
  admits(topic: Topic): boolean {
    const feeds = this.#feedsMissing(topic).filter((feed) => !feed.rejoin(topic));
    const admitting = feeds.find(
      (feed) => feed.room > 0 || feed.emptySteps > 0 || feed.isOneOfFew(topic) || feed.isCompleteIn(topic.shard),
    );
    if (admitting !== undefined) admitting.room--;
    else for (const feed of feeds) feed.invalidate(topic.shard, topic.name);
    return admitting !== undefined;
  }

  /**
   * Unparks a topic that gets a new task, if it has few ready tasks or changes often. So the new task need not wait
   * until a feed reaches the topic. Call it inside the decision.
   */
  onEnqueued(topic: Topic): void {
    const { state, scheduler } = this.#engine;
    if (topic.readyRows <= KNOBS.smallTopicRows || topic.commits >= KNOBS.busyTopicCommits)
      state.undo.afterDecision(() => scheduler.admit(topic));
  }

  /** Tells the feeds that a topic has just joined the ready topics, so they can serve it early (`newcomers.ts`). */
  onNewcomer(topic: Topic): void {
    if (this.#engine.shards.areAllLoaded) return;
    for (const feed of this.#feedsMissing(topic)) {
      feed.newcomers.add(topic.name);
      this.#feeds.onGrown(feed);
    }
  }

  /** Tells the feeds and the waiting calls about an evicted topic that is still leasable. */
  onEvicted(topic: Topic): void {
    const { scheduler } = this.#engine;
    if (!scheduler.isLeasable(topic, null)) return;
    for (const feed of this.#feedsMissing(topic)) feed.invalidate(topic.shard, topic.name);
    // Wakes all calls that wait for the topic, not just one, because a woken call may lease from another topic instead.
    scheduler.waiters.offer(topic, Number.POSITIVE_INFINITY);
  }

  /** Whether a feed has finished its search without finding this log's ready tasks. Used to detect lost wake-ups. */
  hasPassedOver(topic: string, log: ReadyLog, shard: number): boolean {
    const lane = this.#searchedLaneOf(topic, log);
    if (lane === null) return false;
    // Feeds never search a fully loaded shard, so they have missed any parked log there.
    if (this.#engine.shards.loaded.has(shard)) return true;
    return this.#feeds
      .of(topic)
      .some((feed) => (feed.tiers?.has(lane) ?? true) && feed.isCompleteIn(shard) && !feed.line.has(topic));
  }

  /**
   * Detects a lost wake-up. Returns a waiting lease call that no search or retry will wake, although a parked log has
   * ready tasks for it.
   */
  strandedWaiter(topic: string, log: ReadyLog): Waiter | null {
    const { scheduler, commits } = this.#engine;
    const lane = this.#searchedLaneOf(topic, log);
    if (lane === null) return null;
    if (commits.isLate || scheduler.waiters.hasWoken || this.retryTimer.size > 0) return null;
    const [waiter] = scheduler.waiters.of(topic, 1 << lane);
    if (waiter === undefined) return null;
    const isSearched = this.#searches.values().some(({ feed }) => topic.startsWith(feed.prefix));
    // A running search will wake the calls that wait for its prefix, but not a call that lists the topic by name.
    return !isSearched || waiter.request.names?.includes(topic) ? waiter : null;
  }

  /**
   * Empties the queues of a request's feeds, and restarts their scans from the stored positions (`round-positions.ts`).
   * Call it when a lease call fails to read such a position. The feeds then skip that shard, and later calls succeed.
   */
  resume(request: Request): void {
    const { scheduler, shards } = this.#engine;
    for (const feed of this.#feedsOf(request)) for (const shard of shards.served) feed.leave(shard);
    scheduler.waiters.wakeAll();
  }

  /** Makes the feeds and the waiting calls look again for non-resident topics that they have skipped. */
  retry(topics: readonly string[]): void {
    const { scheduler, store } = this.#engine;
    for (const topic of topics) {
      for (const feed of this.#feeds.of(topic)) feed.invalidate(shardOf(topic, store.shards), topic);
      scheduler.waiters.wakeFor(topic);
    }
  }

  /**
   * Restarts the search below a prefix such as `crawl/*`, because its new settings may have made topics leasable. It
   * works in steps, because callers decide how many feeds and waiting calls there are (Q10).
   */
  async onSettingsChanged(prefix: string): Promise<void> {
    const { shards, scheduler, topicScan } = this.#engine;
    const begin = prefix.slice(0, -1);
    const overlaps = (other: string): boolean => other.startsWith(begin) || begin.startsWith(other);
    await topicScan.visitAll(begin, [...this.#feeds.all()], (feed) => {
      if (overlaps(feed.prefix)) feed.invalidateAll(prefix);
    });
    if (shards.areAllLoaded) return;
    await topicScan.visitAll(begin, scheduler.waiters.current(), (waiter) => {
      const { names, prefixes } = waiter.request;
      if (prefixes.some(overlaps) || names?.some((name) => name.startsWith(begin))) scheduler.waiters.wake(waiter);
    });
  }

  leave(shard: number): void {
    for (const feed of this.#feeds.all()) feed.leave(shard);
  }

  stop(): void {
    this.retryTimer.stop();
  }

  /** The lane of the index in which a search should find a log now. Null: leases need not find the log. */
  #searchedLaneOf(topic: string, { tier, ready, purgedReady, lane }: ReadyLog): number | null {
    return tier >= TIERS || ready <= purgedReady || this.#engine.scheduler.isBackingOff(topic) ? null : lane;
  }

  /** The feeds that match a topic's name and ready tiers, but have not queued it. */
  #feedsMissing(topic: Topic): readonly Feed[] {
    return this.#feeds.of(topic.name).filter((feed) => topic.hasReady(feed.tiers) && !feed.line.has(topic.name));
  }

  /** Returns up to `count` topics from the feeds' queues, round robin. The least recently served feed comes first. */
  #frontOfLines(feeds: readonly Feed[], selection: Selection, count: number): readonly Topic[] {
    const waiting = feeds.filter(({ line }) => line.size > 0).sort((a, b) => a.servedAt - b.servedAt);
    const search = { selection, share: Math.ceil(count / waiting.length), readAhead: 0, unusable: 0 };
    const fronts: (readonly Topic[])[] = [];
    // Tries the next feed if none of a feed's queued topics is still leasable.
    while (waiting.length > 0 && fronts.length < count && search.unusable < KNOBS.skippedTopics) {
      const batch = waiting.splice(0, count - fronts.length);
      search.readAhead = Math.floor(KNOBS.indexPageTopics / batch.length);
      fronts.push(...forAll(batch, (feed) => feed.front(search)).filter(({ length }) => length > 0));
    }
    return interleave(fronts, count);
  }

  /**
   * Starts an index read of a feed, unless one is running. If the feed has no topic queued afterwards, more reads
   * follow for as long as lease calls need the feed.
   */
  #step(feed: Feed, topics: number): Promise<void> {
    if (feed.stepping !== null) return feed.stepping;
    const { env, scheduler, topicScan } = this.#engine;
    const step = async (): Promise<void> => {
      // Lets other calls run first if any tenant has called lately. One lease call can queue thousands of index reads,
      // which must not delay that tenant (Q10).
      if (env.isTenantActive?.()) await topicScan.pause(feed.prefix);
      // Fails at once during a shutdown. The shutdown waits for all lease calls, and they may have queued thousands of
      // index reads.
      if (scheduler.waiters.isStopped) throw new QueueError('shutting-down');
      await feed.step(topics);
    };
    feed.stepping = this.#feeds.run(feed, step).finally(() => {
      feed.stepping = null;
      this.#feeds.onStepEnded(feed);
    });
    const retryLater = (error: unknown): void => {
      if (scheduler.waiters.isStopped) return;
      this.#onFailure(error);
      this.retryTimer.set('all', env.monotonic() + RETRY_MS);
    };
    const search = { feed };
    this.#searches.add(search);
    void feed.stepping
      .then(() => this.#afterStep(feed, topics), retryLater)
      .finally(() => this.#searches.delete(search));
    return feed.stepping;
  }

  /**
   * Pauses after a feed's index read. Then, if the feed has queued a topic, wakes the lease calls that wait for the
   * feed. Otherwise starts the next read, if calls still need the feed.
   */
  async #afterStep(feed: Feed, topics: number): Promise<void> {
    const { env, scheduler, topicScan } = this.#engine;
    if (feed.isComplete || this.#feeds.isPausing(feed)) return;
    // If no lease call waits, the feed only reads ahead, and only while few feeds are pausing (Q10).
    const mayReadAhead = feed.line.size === 0 && this.#feeds.pausing < KNOBS.selections * READ_AHEAD_SHARE;
    if (!mayReadAhead && !scheduler.waiters.askFor(feed.prefix)) return;
    await this.#feeds.whilePausing(feed, topicScan.pause(feed.prefix));
    const isWanted = env.monotonic() < feed.wantedAt + KEEP_READING_MS || scheduler.waiters.askFor(feed.prefix);
    const [found] = feed.line.keys();
    if (found !== undefined) await this.#wakeCallsOf(feed, found);
    else if (!feed.isComplete && isWanted && !scheduler.waiters.isStopped) void this.#step(feed, topics);
  }

  /**
   * Wakes the lease calls that wait for a feed, after the feed has queued the topic `found`. Wakes one call first, and
   * the others only if the feed has begun no new index read within `KNOBS.wokenCallMs`.
   *
   * It wakes a call even if `found` is empty by now, because only a call makes the feed search on.
   */
  async #wakeCallsOf(feed: Feed, found: string): Promise<void> {
    const { env, scheduler } = this.#engine;
    const { steps } = feed;
    const usesFeed = (request: Request): boolean => isServedBy(request, feed);
    if (!scheduler.waiters.wakeFirstFor(found, usesFeed)) return;
    await pause(env, KNOBS.wokenCallMs);
    if (feed.steps === steps) scheduler.waiters.wakeFor(found, usesFeed);
  }

  /** Returns the feeds of a request: one for each prefix, or with `order: 'priority'` one for each prefix and tier. */
  #feedsOf(request: Request): readonly Feed[] {
    if (this.#engine.shards.areAllLoaded) return [];
    if (request.order !== 'priority') return this.#feedsOfTiers(request);
    const tiers = [...(request.tiers ?? ALL_TIERS)];
    return tiers.flatMap((tier) => this.#feedsOfTiers({ ...request, tiers: new Set([tier]) }));
  }

  #feedsOfTiers({ prefixes, tiers, key }: Selection): readonly Feed[] {
    const lanes = this.#engine.state.prefixes.lanes;
    if (tiers !== null && (lanes & tierBits(tiers)) === 0) return [];
    const ofTiers = nameOfTiers(tiers);
    return prefixes.map((prefix) => {
      const name = `${ofTiers}:${prefix}`;
      return this.#feeds.get(name, key?.id, () => new Feed(this.#engine, name, prefix, tiers));
    });
  }
}

const byLastLease = (a: Topic, b: Topic): number => a.leasedAt - b.leasedAt;

const nameOfTiers = (tiers: Selection['tiers']): string => (tiers === null ? '' : [...tiers].sort().join(''));

const selects = ({ prefixes, tiers }: Selection, feed: Feed): boolean =>
  prefixes.includes(feed.prefix) && nameOfTiers(tiers) === nameOfTiers(feed.tiers);

/** Whether a request uses a feed. With `order: 'priority'`, it uses one feed for each of its tiers. */
function isServedBy(request: Request, feed: Feed): boolean {
  if (request.order !== 'priority') return selects(request, feed);
  const isOfTier = feed.tiers?.size === 1 && [...feed.tiers].every((tier) => request.tiers?.has(tier) ?? true);
  return isOfTier && request.prefixes.includes(feed.prefix);
}

/** Interleaves several lists, and returns the first `count` distinct topics. */
function interleave<T extends Topic | string>(lists: readonly (readonly T[])[], count: number): readonly T[] {
  const topics = new Set<T>();
  for (let index = 0; lists.some(({ length }) => index < length); index++) {
    for (const list of lists) if (index < list.length && topics.size < count) topics.add(list[index]!);
  }
  return [...topics];
}
