/**
 * A feed finds the parked topics of one selection: a prefix of names, and some tiers. It scans the active index of each
 * shard in name order. One whole scan is a *round*, and reading one page of each shard is a *step*. Each topic that can
 * be leased joins the feed's *line*, a FIFO queue from which lease calls take topics.
 *
 * A round is *complete* if it has reached the last name, and no leasable topic was parked meanwhile. The feed then
 * stops reading until `invalidate` reports a newly parked topic. A further round covers only the common prefix of the
 * reported topics, so one tenant's change does not make the feed reload the blocked topics of all others.
 */
import { KNOBS } from '../../core/knobs.ts';
import { shardOf } from '../../core/message-keys.ts';
import { afterName, afterPrefix, commonPrefixOf } from '../../core/names.ts';
import { tierBits } from '../../core/priority.ts';
import { isPrefetchOnly } from '../../core/quota.ts';
import { type ActiveEntry, type ActivePage, lanesIn } from '../../storage/indexes.ts';
import { TopicsLoadingError, type TopicsUnavailableError } from '../loading/unavailable-topics.ts';
import { allowsPrefetch, type Selection } from '../scheduling/ready-topics.ts';
import { CacheMiss } from '../state/cache-miss.ts';
import type { Topic } from '../state/topic.ts';
import { Newcomers } from './newcomers.ts';
import type { ParkingContext } from './parking-context.ts';
import { readPosition, storePosition } from './round-positions.ts';
import { deleteSurplus } from './surplus-entries.ts';
import { withAvailableTopics } from './with-topics.ts';

/**
 * Limits the newcomers (`newcomers.ts`) that one index read may queue. A read that loads 100 topics may add 10
 * newcomers.
 */
const NEWCOMER_SHARE = 0.1;

/**
 * Defines *few* for `Feed.isOneOfFew`. A round has found few parked topics if their number is at most one of these:
 * - this share of the topics that the round has read
 * - `KNOBS.fewTopics`, divided by the number of shards that this server serves
 */
const FEW_SHARE = 1 / 32;

/**
 * The initial `Feed.servedAt`, so that a new feed is served before those that have had a turn. A feed that resumes from
 * a stored position gets `LONG_AGO + storedAt`, which keeps the order from before the restart.
 */
const LONG_AGO = Number.MIN_SAFE_INTEGER;

interface Round {
  /** The first name that was not read yet. */
  from: string;
  startedAt: number;
  /** The round stops at the end of this prefix (such as `crawl/*` or `*`), or at the end of the feed's own prefix. */
  scope: string;
  /** The prefix that covers all topics that the round may have missed. It is the next round's scope. Null: none. */
  missed: string | null;
  /**
   * How many topics the round has read (`examined`), and how many of those were parked and leasable (`parked`).
   * `parked` is Infinity (unknown) if the round was resumed from a stored position.
   */
  examined: number;
  parked: number;
  /** Whether the previous round has found few parked topics. */
  followsFew: boolean;
  /** The common prefix of all prefixes whose settings have changed during the round. Null: none has changed. */
  reconfigured: string | null;
  /** The most index pages that the next step may read. See `Feed.#readEntries`. */
  pagesPerStep: number;
  isComplete: boolean;
}

interface LineEntry {
  readonly shard: number;
  /** When the index scan that found the topic began. Null: the topic came from `Feed.newcomers` instead. */
  readonly startedAt: number | null;
  /** How many of its `weight` turns the topic has used. */
  turns: number;
}

/** What one step has seen in the pages of all shards. */
interface StepResult {
  /** The number of leasable topics that the step has queued. */
  found: number;
  /** The number of index entries that the step has left to the next round as too new (`KNOBS.listedLaterMs`). */
  skipped: number;
  /** The step picks `sampled` of the `skipped` topics to unpark early. Of those, `admitted` were leasable. */
  sampled: number;
  admitted: number;
}

/** One decision's search through the queues of several feeds. */
interface LineSearch {
  readonly selection: Selection;
  /** How many topics the decision wants from each feed. */
  readonly share: number;
  /** The most topics that a feed may load beyond `share`. */
  readAhead: number;
  /** The number of leasable topics that the search has passed, because the call cannot use them. */
  unusable: number;
}

export class Feed {
  readonly name: string;
  readonly prefix: string;
  readonly tiers: ReadonlySet<number> | null;
  /** The names of the topics that wait for their turn. They may have been evicted since. */
  readonly line = new Map<string, LineEntry>();
  readonly newcomers = new Newcomers();
  /** How many more parked topics the feed may admit to the ready topics. See `Feeder.admits`. */
  room = 0;
  /** When one of the feed's queued topics last had a turn, as a value of the feeder's turn counter. */
  servedAt = LONG_AGO;
  /** When a call last needed more topics, in monotonic time. */
  wantedAt = 0;
  /** The number of index reads (calls of `step`) that have begun. */
  steps = 0;
  /** The number of index reads in a row that have found no leasable topic. */
  emptySteps = 0;
  /** Settles when the running step has ended. Null: no step is running. */
  stepping: Promise<void> | null = null;
  readonly #engine: ParkingContext;
  readonly #lanes: number;
  readonly #rounds = new Map<number, Round>();
  /** The topics that left the feed's queue with unused turns, usually because they hit a limit. See `rejoin`. */
  readonly #interrupted = new WeakMap<Topic, LineEntry>();
  /** The number of index reads in a row that have seen no sign of a leasable topic. */
  #unpromisingSteps = 0;
  /** Whether the topics that the scan skips as too new are likely to be leasable. `#readPage` loads a few to tell. */
  #areSkippedLeasable = true;
  /** How many more topics the running `step` may move from `newcomers` into the feed's queue. */
  #newcomerRoom = 0;
  /** How many topics `front` has dequeued as no longer leasable since it last returned a usable topic. */
  #staleRun = 0;

  constructor(engine: ParkingContext, name: string, prefix: string, tiers: ReadonlySet<number> | null) {
    this.#engine = engine;
    this.name = name;
    this.prefix = prefix;
    this.tiers = tiers;
    this.#lanes = tierBits(tiers);
  }

  /**
   * Whether this feed has no more topics to find in a shard. Each leasable topic is then already in the scheduler's
   * ready topics, or in the feed's FIFO queue (`line`).
   */
  isCompleteIn(shard: number): boolean {
    const { shards, state } = this.#engine;
    if (shards.loaded.has(shard) || this.#rounds.get(shard)?.isComplete) return true;
    const root = state.prefixes.rootOf(shard);
    return root === undefined || root.ready === 0 || (root.lanes & this.#lanes) === 0;
  }

  get isComplete(): boolean {
    for (const shard of this.#engine.shards.served) if (!this.isCompleteIn(shard)) return false;
    return true;
  }

  /**
   * Whether the previous and the running round have both found few parked topics (`FEW_SHARE`) in this topic's shard.
   * If so, the feeder unparks the topic, because scanning the index for so few topics is wasteful.
   */
  isOneOfFew({ name, shard }: Topic): boolean {
    const round = this.#rounds.get(shard);
    if (round?.followsFew !== true) return false;
    // New settings may have freed any number of topics below their prefix.
    const isReconfigured = round.reconfigured !== null && name.startsWith(round.reconfigured.slice(0, -1));
    return !isReconfigured && this.#hasFoundFew(round);
  }

  #hasFoundFew({ examined, parked }: Round): boolean {
    return parked <= Math.max(KNOBS.fewTopics / this.#engine.shards.served.size, examined * FEW_SHARE);
  }

  /**
   * Whether an unfinished search is likely to find more topics soon. That holds if one of the last `steps` index reads
   * has found leasable topics, or has left some to the next round.
   */
  isPromising(steps: number): boolean {
    return this.#unpromisingSteps < steps && !this.isComplete;
  }

  /**
   * Returns the first queued topics that a call can use, and dequeues those that are no longer leasable. Call it inside
   * the decision.
   * @throws CacheMiss
   */
  front(search: LineSearch): readonly Topic[] {
    const { state, scheduler } = this.#engine;
    const [found, missing]: [Topic[], { topic: string }[]] = [[], []];
    const unusableBefore = search.unusable;
    for (const name of this.line.keys()) {
      // Reads further ahead the more unusable topics the call has met, so that a few reads get past a long run of them.
      const readAhead = Math.min(search.readAhead, this.#staleRun + search.unusable - unusableBefore);
      if (found.length + Math.max(0, missing.length - readAhead) >= search.share) break;
      const topic = state.topics.get(name);
      if (topic === undefined && !scheduler.isBackingOff(name)) missing.push({ topic: name });
      else if (topic !== undefined && scheduler.isLeasable(topic, this.tiers)) {
        if (isUsableBy(topic, search.selection)) found.push(topic);
        else search.unusable++;
      } else if (topic?.isInDecision) state.undo.afterDecision(() => this.#drop(name));
      else {
        // Dequeues the topic at once, so that a rerun of the decision need not check it again.
        this.#drop(name);
        this.#staleRun++;
      }
    }
    if (missing.length > 0) throw new CacheMiss(missing);
    if (found.length > 0) this.#staleRun = 0;
    return found;
  }

  /** Dequeues a topic that is not leasable. If it has used some of its turns, it can `rejoin` later. */
  #drop(name: string): void {
    const [entry, topic] = [this.line.get(name), this.#engine.state.topics.get(name)];
    if (entry !== undefined && entry.turns > 0 && topic !== undefined) this.#interrupted.set(topic, entry);
    this.line.delete(name);
  }

  /** Requeues a topic that `#drop` has removed with turns left. @returns whether it has rejoined */
  rejoin(topic: Topic): boolean {
    const entry = this.#interrupted.get(topic);
    if (entry !== undefined) this.line.set(topic.name, entry);
    return this.#interrupted.delete(topic);
  }

  /**
   * Notes that the feed may have missed a leasable parked topic in a shard, so that it scans that shard again.
   * @param name the topic, or a prefix such as `crawl/*` that covers it
   */
  invalidate(shard: number, name: string): void {
    const round = this.#rounds.get(shard);
    if (round === undefined) return;
    noteMissed(round, name);
    if (!round.isComplete) return;
    this.#restart(round);
    [this.emptySteps, this.#unpromisingSteps] = [0, 0];
  }

  /** Like `invalidate`, for all shards, after the settings of a prefix have changed. */
  invalidateAll(prefix: string): void {
    for (const [shard, round] of this.#rounds) {
      this.invalidate(shard, prefix);
      round.reconfigured = commonPrefixOf(round.reconfigured ?? prefix, prefix);
    }
  }

  leave(shard: number): void {
    this.#rounds.delete(shard);
    for (const [name, entry] of this.line) if (entry.shard === shard) this.line.delete(name);
  }

  /**
   * Records, in the running decision, that a topic has used some round-robin turns. After `weight` turns, the topic
   * leaves the feed's queue.
   */
  countTurns(topic: Topic, turns: number): void {
    const { state } = this.#engine;
    const entry = this.line.get(topic.name);
    if (entry === undefined) return;
    const isOver = entry.turns + turns >= topic.settings.weight;
    state.undo.afterDecision(() => {
      entry.turns += turns;
      if (isOver) this.line.delete(topic.name);
    });
    if (entry.turns === 0 && entry.startedAt !== null)
      this.#storePosition(entry.shard, afterName(topic.name), entry.startedAt);
  }

  #storePosition(shard: number, nextTopic: string, startedAt: number): void {
    const { state, env } = this.#engine;
    storePosition(state, { shard, selection: this.name, nextTopic, startedAt, storedAt: env.now() });
  }

  /**
   * Reads one page of the active index in each shard that may have more topics for this feed.
   * @param topics the number of topics to load from all shards. It doubles with each of the `emptySteps`, up to
   * `KNOBS.indexPageTopics`
   */
  async step(topics: number): Promise<void> {
    this.steps++;
    const shards = [...this.#engine.shards.served].filter((shard) => !this.isCompleteIn(shard));
    const limit = Math.ceil(Math.min(KNOBS.indexPageTopics, topics * 2 ** this.emptySteps) / shards.length);
    this.#newcomerRoom = Math.ceil(topics * NEWCOMER_SHARE);
    const seen: StepResult = { found: 0, skipped: 0, sampled: 0, admitted: 0 };
    const results = await Promise.allSettled(shards.map((shard) => this.#readPage(shard, limit, seen)));
    if (seen.sampled > 0) this.#areSkippedLeasable = seen.admitted > 0;
    const isPromising = seen.found > 0 || (seen.skipped > 0 && this.#areSkippedLeasable);
    this.#unpromisingSteps = isPromising ? 0 : this.#unpromisingSteps + 1;
    this.emptySteps = seen.found > 0 ? 0 : this.emptySteps + 1;
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }

  /** Reads one index page, queues its leasable topics, and adds its counts to `seen`. */
  async #readPage(shard: number, limit: number, seen: StepResult): Promise<void> {
    const engine = this.#engine;
    const { state, scheduler, commits } = engine;
    const round = this.#rounds.get(shard) ?? (await this.#resume(shard));
    const { entries, next } = await this.#readEntries(shard, round, limit);
    // Notes the unparked topics before the page's topics are loaded, because loading can unpark more of them.
    const unparked = new Set(entries.map(({ topic }) => topic).filter((name) => this.#isUnparked(name)));
    const { earlier = [], skipped = [] } = Object.groupBy(entries, (entry) =>
      this.#skips(round, entry) ? 'skipped' : 'earlier',
    );
    // The round skips new topics, and the next round may be minutes away. So if the feed's queue is empty, this step
    // unparks some of the skipped topics now, to keep the workers busy.
    const later = skipped.filter(({ topic }) => !unparked.has(topic));
    for (const { topic } of later) noteMissed(round, topic);
    const mayBeLeasable = (name: string) =>
      state.prefixes.pausedPrefixOf(name) === null && !scheduler.isBackingOff(name);
    const admitted = new Set(later.slice(0, this.line.size > 0 ? 0 : Math.max(0, this.room)).map(({ topic }) => topic));
    this.room -= admitted.size;
    const names = [...earlier.map(({ topic }) => topic), ...admitted].filter(mayBeLeasable);
    const finishPage = (topics: readonly Topic[]): void => {
      if (this.#rounds.get(shard) !== round) return;
      const leasable = topics.filter((topic) => scheduler.isLeasable(topic, this.tiers));
      const found = leasable.filter(({ name }) => !admitted.has(name));
      // Adds newcomers only together with a leasable topic. A newcomer may be empty by now, and the search stops as
      // soon as the queue has any topic.
      if (found.length > 0 && this.#newcomerRoom > 0) this.#addNewcomers();
      for (const topic of leasable) {
        if (admitted.has(topic.name)) scheduler.admit(topic);
        else this.#addToLine(topic, round);
      }
      round.examined += earlier.length;
      round.parked += found.filter(({ name }) => !unparked.has(name)).length;
      seen.found += found.length;
      seen.skipped += later.length;
      seen.sampled += admitted.size;
      seen.admitted += leasable.length - found.length;
      this.#advance(round, next);
    };
    const decide = (topics: readonly Topic[]): void => {
      // While the feed finds nothing, stores the scan's position every few steps. So a restarted server need not scan
      // that range again.
      const isLongStretch =
        this.line.size === 0 && this.emptySteps % KNOBS.stepsPerPosition === KNOBS.stepsPerPosition - 1;
      if (isLongStretch && engine.owns('round', { shard })) this.#storePosition(shard, round.from, round.startedAt);
      state.undo.afterDecision(() => finishPage(topics));
    };
    await withAvailableTopics(engine, names, decide, (error) => this.#onSkipped(error, round));
    await deleteSurplus(engine, earlier, this.#lanes);
    // Waits for a commit to free memory before the next page is loaded, because eviction runs only after commits.
    if (state.residents.isOverBudget && this.line.size === 0) await commits.join();
  }

  /**
   * Reads the next index entries in the scope of a round. While the round skips whole pages (`#skips`), each step reads
   * several pages. Otherwise a publisher could add new entries faster than the round skips them.
   */
  async #readEntries(shard: number, round: Round, limit: number): Promise<ActivePage> {
    const { state, store } = this.#engine;
    const lanes = lanesIn(this.#lanes & (state.prefixes.rootOf(shard)?.lanes ?? 0));
    const entries: ActiveEntry[] = [];
    for (let [from, pages] = [round.from, 1]; ; pages++) {
      const page = await store.readActive(shard, lanes, from, limit);
      const begin = this.#beginOf(round.scope);
      entries.push(...page.entries.filter(({ topic }) => topic.startsWith(begin)));
      const skipsAll = page.entries.length > 0 && page.entries.every((entry) => this.#skips(round, entry));
      if (!skipsAll || !page.next?.startsWith(begin) || pages >= round.pagesPerStep) {
        round.pagesPerStep = skipsAll ? Math.min(2 * round.pagesPerStep, KNOBS.skippedPages) : 1;
        return { entries, next: page.next };
      }
      from = page.next;
    }
  }

  /**
   * Whether a round skips an index entry as too new. Without skipping, a stream of new topics could prolong the round
   * for ever. Both conditions must hold:
   * - The entry was added more than `KNOBS.listedLaterMs` after the round began.
   * - The topic cannot get lost: another round will follow (`round.missed`), or the topic is unparked already.
   */
  #skips(round: Round, { topic, listedAt }: ActiveEntry): boolean {
    const isNew = listedAt > round.startedAt + KNOBS.listedLaterMs && listedAt <= this.#engine.env.now();
    return isNew && (round.missed !== null || this.#isUnparked(topic));
  }

  #isUnparked(topic: string): boolean {
    return this.#engine.state.topics.get(topic)?.isParked === false;
  }

  #addNewcomers(): void {
    const { state, store, shards, scheduler } = this.#engine;
    for (const name of this.newcomers.take(this.#newcomerRoom)) {
      const shard = shardOf(name, store.shards);
      if (this.line.has(name) || !shards.served.has(shard)) continue;
      this.line.set(name, { shard, startedAt: null, turns: 0 });
      const topic = state.topics.get(name);
      if (topic === undefined) scheduler.waiters.wakeFor(name);
      else if (scheduler.waiters.size > 0) scheduler.offer(topic);
    }
    this.#newcomerRoom = 0;
  }

  /** Queues a leasable topic, unless it is queued already, and offers it to the waiting calls. */
  #addToLine(topic: Topic, { startedAt }: Round): void {
    const { scheduler } = this.#engine;
    if (this.line.has(topic.name)) return;
    this.line.set(topic.name, { shard: topic.shard, startedAt, turns: 0 });
    if (scheduler.waiters.size > 0) scheduler.offer(topic);
  }

  /**
   * Handles the topics of an index page that were not loaded. A topic that is still loading is queued once it is
   * resident (Q8). An unavailable topic is skipped for a moment, and then the feed searches for it again.
   */
  #onSkipped(error: TopicsUnavailableError, round: Round): void {
    this.#engine.backOff(error);
    if (!(error instanceof TopicsLoadingError)) return;
    for (const [name, load] of error.loads) {
      void load.then(() => {
        const topic = this.#engine.state.topics.get(name);
        if (topic === undefined || this.#rounds.get(topic.shard) !== round) return;
        if (this.#engine.scheduler.isLeasable(topic, this.tiers)) this.#addToLine(topic, round);
      });
    }
  }

  /**
   * Moves the scan to its next page, skipping paused prefixes. At the end of its scope, the scan completes, or
   * restarts if it may have missed a topic.
   * @param next where the next page of the index begins. Null: the index has ended
   */
  #advance(round: Round, next: string | null): void {
    const paused = next === null ? null : this.#engine.state.prefixes.pausedPrefixOf(next);
    const from = paused === null ? next : paused === '*' ? null : afterPrefix(paused);
    if (from?.startsWith(this.#beginOf(round.scope))) {
      round.from = from;
      return;
    }
    this.#engine.counters.rounds++;
    if (round.missed !== null) this.#restart(round);
    else round.isComplete = true;
  }

  #restart(round: Round): void {
    Object.assign(round, this.#newRound(round.missed!), { followsFew: this.#hasFoundFew(round) });
  }

  #newRound(scope: string): Round {
    const [from, startedAt] = [this.#beginOf(scope), this.#engine.env.now()];
    return {
      from,
      startedAt,
      scope,
      missed: null,
      examined: 0,
      parked: 0,
      followsFew: false,
      reconfigured: null,
      pagesPerStep: 1,
      isComplete: false,
    };
  }

  /** The narrower of the feed's prefix and a scope, without `*`. Feed `a/` and scope `a/b/*` give `a/b/`. */
  #beginOf(scope: string): string {
    const begin = scope.slice(0, -1);
    return begin.startsWith(this.prefix) ? begin : this.prefix;
  }

  /** Begins the feed's first scan of a shard at the stored position, which a former owner may have written (Q8). */
  async #resume(shard: number): Promise<Round> {
    const { state, shards } = this.#engine;
    const stored = await this.#engine.execute(
      () => readPosition(state, shard, this.name),
      () => false,
    );
    const round = this.#newRound('*');
    if (stored !== null) {
      const { nextTopic: from, startedAt } = stored;
      Object.assign(round, { from, startedAt, missed: '*', parked: Number.POSITIVE_INFINITY });
    }
    this.servedAt = Math.max(this.servedAt, LONG_AGO + (stored?.storedAt ?? 0));
    if (shards.served.has(shard)) this.#rounds.set(shard, round);
    return round;
  }
}

/** Notes that a round may have missed a topic or prefix. Widens the scope of this round and the next to include it. */
function noteMissed(round: Round, name: string): void {
  round.missed = commonPrefixOf(round.missed ?? name, name);
  round.scope = commonPrefixOf(round.scope, name);
}

/** Whether a call can use a topic. A call that only prefetches cannot use a topic with limits or `maxRunMs`. */
export const isUsableBy = ({ settings }: Topic, selection: Selection): boolean =>
  !isPrefetchOnly(selection) || allowsPrefetch(settings);
