/**
 * The shards that a server serves. Taking over a shard needs only two reads, however many topics it has: one for the
 * sums of its counts, and one for its first timers.
 *
 * If all active topics fit into memory, the server then loads them; this is the *warm-up*. A shard is *loaded* while
 * all its active topics are resident and none is parked. Leases in a loaded shard need no index.
 */
import { KNOBS } from '../../core/knobs.ts';
import { within } from '../../core/runtime.ts';
import type { Loader } from '../loading/loader.ts';
import type { Topic } from '../state/topic.ts';
import { activeEntries } from './active-names.ts';
import type { Feeder } from './feeder.ts';
import type { ParkingContext } from './parking-context.ts';
import { deleteSurplus } from './surplus-entries.ts';
import type { TimerReader } from './timer-reader.ts';
import { withAvailableTopics } from './with-topics.ts';

/**
 * How long a failover waits for the preload of active topics (`#warmUp`), and then again for the first timers. After
 * that, the work goes on in the background. Otherwise one partition that times out would hold up all topics of the
 * shards.
 */
const ENTER_WAIT_MS = 2_000;

interface Context extends ParkingContext {
  readonly loader: Loader;
  readonly timerReader: TimerReader;
  readonly feeder: Feeder;
}

export class Shards {
  readonly served = new Set<number>();
  readonly loaded = new Set<number>();
  /**
   * The shards that `#warmUp` is loading. The value identifies the run, because a shard may leave and return while an
   * old run goes on.
   */
  readonly #warming = new Map<number, readonly number[]>();
  /**
   * The served shards whose first timers are not read yet. As in `#warming`, each value identifies one `enter` call.
   */
  readonly #entering = new Map<number, readonly number[]>();
  readonly #engine: Context;

  constructor(engine: Context) {
    this.#engine = engine;
  }

  get areAllLoaded(): boolean {
    return this.loaded.size === this.served.size;
  }

  /** Whether this server serves a shard and has read its first timers. Until then, overdue tasks are not a fault. */
  isEntered(shard: number): boolean {
    return this.served.has(shard) && !this.#entering.has(shard);
  }

  /**
   * Begins to serve shards that this server has taken over.
   * @param onBehind gets each shard that may have more due timers. It must run `TimerReader.step` for that shard
   */
  async enter(shards: readonly number[], onBehind: (shard: number) => void): Promise<void> {
    const { state, loader, timerReader, scheduler, commits, env } = this.#engine;
    const waitBriefly = (work: Promise<unknown>) => (commits.isRemote ? within(env, ENTER_WAIT_MS, work, null) : work);
    await Promise.all(shards.map((shard) => loader.loadRoot(shard)));
    const roots = shards.flatMap((shard) => state.prefixes.rootOf(shard) ?? []);
    const entered = roots.map(({ key }) => key.shard);
    for (const root of roots) {
      const { shard } = root.key;
      this.served.add(shard);
      this.#entering.set(shard, entered);
      timerReader.enter(shard, root);
    }
    const { topics } = state.prefixes.sums;
    if (state.residents.hasRoomFor(topics)) {
      // Preloads all active topics. Errors are ignored, because the feeder finds any topics that were not loaded.
      const isAwaited = topics <= KNOBS.awaitedTopics;
      const pageTopics = isAwaited || !commits.isRemote ? KNOBS.indexPageTopics : KNOBS.backgroundTopics;
      const warmUp = this.#warmUp(entered, pageTopics).catch(() => {});
      if (isAwaited) await waitBriefly(warmUp);
    }
    scheduler.waiters.wakeAll();
    // Divides `KNOBS.serviceBacklog` timers among the shards. A full page for each of 1,000 shards would not fit into
    // memory.
    const maxTimers = Math.min(KNOBS.indexPageTopics, Math.ceil(KNOBS.serviceBacklog / entered.length));
    // Reads the first timers. A failure, such as a full disk, must not prevent a start. So the shard then goes to
    // `onBehind`, and the timer reader's service retries the read and logs any errors.
    const readFirstTimers = async (shard: number): Promise<void> => {
      const isBehind = await timerReader.step(shard, maxTimers).catch(() => true);
      if (this.#entering.get(shard) === entered) this.#entering.delete(shard);
      if (isBehind) onBehind(shard);
    };
    await waitBriefly(Promise.all(entered.map(readFirstTimers)));
  }

  leave(isLost: (shard: number) => boolean): void {
    for (const shard of [...this.served].filter(isLost)) {
      for (const shards of [this.served, this.loaded, this.#warming]) shards.delete(shard);
      this.#engine.timerReader.leave(shard);
      this.#engine.feeder.leave(shard);
    }
  }

  onEvicted(topic: Topic): void {
    if (topic.isIdle || topic.isHandedOver) return;
    this.loaded.delete(topic.shard);
    this.#warming.delete(topic.shard);
  }

  async #warmUp(shards: readonly number[], pageTopics: number): Promise<void> {
    const engine = this.#engine;
    const { scheduler } = engine;
    for (const shard of shards) this.#warming.set(shard, shards);
    const isWarming = (shard: number): boolean => this.#warming.get(shard) === shards;
    const ready: Topic[] = [];
    const admit = (topics: readonly Topic[]): readonly Topic[] => {
      engine.state.undo.afterDecision(() => topics.forEach(scheduler.admit, scheduler));
      return topics;
    };
    for await (const entries of splitPages(activeEntries(engine, { begin: '', shards }), pageTopics)) {
      if (scheduler.waiters.isStopped || !shards.some(isWarming)) return;
      const names = entries.map(({ topic }) => topic);
      const topics = await withAvailableTopics(engine, names, admit, () => {});
      if (topics.length < names.length) return;
      ready.push(...topics.filter(({ readyTrees }) => readyTrees !== 0));
      await deleteSurplus(engine, entries);
    }
    for (const shard of shards.filter(isWarming)) {
      this.#warming.delete(shard);
      this.loaded.add(shard);
    }
    await this.#sortByLastLease(ready);
  }

  /**
   * Sorts the ready topics by their last lease, which restores the former owner's round-robin order (Q8). The warm-up
   * loads them in name order, so without this the same topics would be served first after each restart.
   */
  async #sortByLastLease(topics: readonly Topic[]): Promise<void> {
    const { scheduler, topicScan } = this.#engine;
    const leased = topics.map((topic) => ({ topic, at: topic.leasedAt })).filter(({ at }) => at > 0);
    for (const [index, { topic }] of leased.sort((a, b) => a.at - b.at).entries()) {
      if (topic.readyTrees !== 0) scheduler.readyTopics.moveToBack(topic);
      if (index % KNOBS.evictionsPerTurn === KNOBS.evictionsPerTurn - 1) await topicScan.pause();
    }
  }
}

/**
 * Splits each page into pages of at most `size` items. An empty page is yielded too, so that the caller gets a chance
 * to stop.
 */
async function* splitPages<T>(pages: AsyncIterable<readonly T[]>, size: number): AsyncGenerator<readonly T[]> {
  for await (const items of pages) {
    for (let at = 0; at === 0 || at < items.length; at += size) yield items.slice(at, at + size);
  }
}
