/**
 * A long poll is a lease call that waits for its first task. The call may come from a worker, or from a peer server.
 */
import { whenOver } from '../../api/environment.ts';
import type { CheckedLease } from '../../api/validate.ts';
import { ALL_TIERS, TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { within } from '../../core/runtime.ts';
import { PartitionUnavailableError } from '../../storage/store.ts';
import type { Engine } from '../engine.ts';
import { faultsOf, quarantineDamaged } from '../loading/damaged-topics.ts';
import { assertRoom, TopicsUnavailableError } from '../loading/unavailable-topics.ts';
import type { Waiter } from '../scheduling/lease-waiters.ts';
import { CacheMiss } from '../state/cache-miss.ts';
import type { Grant } from '../state/task-content.ts';
import type { Topic } from '../state/topic.ts';
import { decisionBytes, roughDecisionBytes } from '../writing/commit-size.ts';
import { releaseGrants } from './grants.ts';
import { allowedIn, lease } from './lease.ts';
import { executeLease } from './lease-read-ahead.ts';

/**
 * A call may repeat its lease attempt for this long, even with `waitMs: 0`. It does so if it has found only purged or
 * expired tasks, if a topic was unavailable, or if the feeder is still searching.
 */
const CLEANUP_MS = 500;

/**
 * How long a call waits for the feeder's reads before it tries the topics that are already ready. Without a limit, one
 * tenant's slow reads would delay a worker that also serves other tenants (Q10). A call with many prefixes waits
 * longer, because each of its lease attempts costs more.
 */
const FILL_WAIT = { ms: 50, msPerPrefix: 0.5 };

/**
 * The states of a lease call. Only `LongPoll.#enter` changes the state.
 *
 * | state      | the call…                          | event                                    | next state |
 * | ---------- | ---------------------------------- | ---------------------------------------- | ---------- |
 * | leasing    | decides, and loads missing rows    | it has tasks, or `lease` returns null    | committing |
 * |            |                                    | the feeder may find a task soon          | leasing    |
 * |            |                                    | one of several topics is unavailable     | leasing    |
 * |            |                                    | no task is ready, and time is left       | waiting    |
 * |            |                                    | no task is ready, and the time is over   | answered   |
 * | waiting    | decides again whenever it is woken | it has tasks, or `lease` returns null    | committing |
 * |            |                                    | rows are missing or unavailable          | leasing    |
 * |            |                                    | commits are behind                       | leasing    |
 * |            |                                    | time-out, abort or shutdown              | answered   |
 * | committing | waits for its commit               | durable, with tasks or out of time       | answered   |
 * |            |                                    | durable, without tasks                   | leasing    |
 * | answered   | returns its tasks, if any          |                                          |            |
 *
 * An error in any state fails the call. If the call has leased tasks by then, it releases them.
 */
type PollState =
  | { readonly name: 'leasing'; readonly turn?: Promise<void> | null }
  | { readonly name: 'waiting'; readonly wait: Wait }
  | { readonly name: 'committing'; readonly tasks: readonly Grant[]; readonly durable: Promise<void> }
  | { readonly name: 'answered'; readonly tasks: readonly Grant[] };

/** Whether the call is still trying to lease: it has no tasks yet, and needs no wake-up. */
const isUndecided = (state: PollState): boolean =>
  state.name === 'leasing' || (state.name === 'committing' && state.tasks.length === 0);

/** Leases tasks. If none is ready, waits up to `request.waitMs` for the first one. */
export const leaseOrWait = (
  engine: Engine,
  request: CheckedLease,
  signal: AbortSignal | undefined,
): Promise<readonly Grant[]> => new LongPoll(engine, request, signal).run();

class LongPoll {
  readonly #engine: Engine;
  readonly #request: CheckedLease;
  readonly #signal: AbortSignal | undefined;
  readonly #startedAt: number;
  /** When the call started or was last woken. The lease latency metric excludes the time spent waiting. */
  #activeSince: number;
  #failedReads = 0;
  /** Whether the current lease attempt began while the feeder was still reading, because `FILL_WAIT` had run out. */
  #isEarly = false;
  #state: PollState = { name: 'leasing' };
  /** Resolves the last promise that `#onWoken` returned. This tells the scheduler whether the call has leased tasks. */
  #reportOutcome: ((hasLeased: boolean) => void) | undefined;
  /** Lets the feeder evict the call's feeds again (see `Feeder.pin`). Null: the call has no feeds pinned. */
  #unpinFeeds: (() => void) | null = null;

  constructor(engine: Engine, request: CheckedLease, signal: AbortSignal | undefined) {
    this.#engine = engine;
    this.#request = request;
    this.#signal = signal;
    this.#startedAt = engine.env.monotonic();
    this.#activeSince = this.#startedAt;
  }

  async run(): Promise<readonly Grant[]> {
    const { env, scheduler, metrics } = this.#engine;
    scheduler.workers.noteRequest(this.#request, env.now());
    try {
      for (;;) {
        const state = this.#state;
        switch (state.name) {
          case 'leasing':
            if (state.turn) await state.turn;
            await this.#lease();
            break;
          case 'waiting':
            await state.wait.ended;
            if (this.#state === state) this.#enter({ name: 'answered', tasks: [] });
            break;
          case 'committing': {
            await state.durable;
            const isAgain = state.tasks.length === 0 && this.#timeLeft(Math.max(this.#request.waitMs, CLEANUP_MS)) > 0;
            this.#enter(isAgain ? { name: 'leasing' } : { name: 'answered', tasks: state.tasks });
            break;
          }
          case 'answered':
            if (state.tasks.length > 0) metrics.lease.observe((env.monotonic() - this.#activeSince) / 1000);
            return state.tasks;
        }
      }
    } catch (error) {
      // Releases the tasks, because the store may have applied the commit despite the error.
      if (this.#state.name === 'committing') void releaseGrants(this.#engine, this.#state.tasks);
      this.#enter({ name: 'answered', tasks: [] });
      throw error;
    }
  }

  #enter(next: PollState): void {
    const previous = this.#state;
    this.#state = next;
    if (previous.name === 'waiting') previous.wait.close();
    if (isUndecided(next)) return;
    this.#unpinFeeds?.();
    this.#unpinFeeds = null;
    this.#reportOutcome?.(next.name === 'committing');
  }

  /**
   * Runs the lease decision. If the feeder has no parked topic for a requested prefix, the call first waits for the
   * feeder's next read of the active index.
   */
  async #lease(): Promise<void> {
    this.#engine.feeder.checkRoom(this.#request);
    // Keeps the call's feeds cached during the search. Each attempt pins anew, because it may need other feeds.
    const unpinEarlier = this.#unpinFeeds;
    this.#unpinFeeds = this.#engine.feeder.pin(this.#request);
    unpinEarlier?.();
    const filling = this.#engine.feeder.fill(this.#request);
    try {
      do {
        this.#isEarly = filling !== null && !(await awaitFill(this.#engine, this.#request, filling));
        await executeLease(this.#engine, this.#request, this.#decide);
      } while (this.#state.name === 'leasing' && this.#awaitsReads);
    } catch (error) {
      quarantineDamaged(this.#engine.state, error);
      return this.#avoidUnavailable(asUnavailable(this.#engine, this.#request, error));
    }
    // If the call has found no task and the feeder's reads have failed, throws their error.
    if (this.#state.name === 'leasing' && !this.#isEarly) await filling;
  }

  /**
   * Whether the call must wait for the feeder's running reads before it answers without a task. This applies only to a
   * call with a short `waitMs`, which would time out before the feeder could wake it.
   */
  get #awaitsReads(): boolean {
    return this.#isEarly && !waitsForWakeUp(this.#request) && !this.#signal?.aborted;
  }

  /**
   * Handles a failed read, so that the next lease attempt can try other topics.
   * @throws `error` if it is not a `PartitionUnavailableError`, the call asks for only one topic, or no time is left
   */
  #avoidUnavailable(error: unknown): void {
    if (!(error instanceof PartitionUnavailableError)) throw error;
    if (error instanceof TopicsUnavailableError) this.#engine.backOff(error);
    else this.#engine.feeder.resume(this.#request);
    // Always allows a second attempt, because a single read that times out can use up all of `CLEANUP_MS`.
    const hasTime = ++this.#failedReads === 1 || this.#timeLeft(this.#activeSince - this.#startedAt + CLEANUP_MS) > 0;
    if (!hasSeveralTopics(this.#request) || !hasTime) throw error;
  }

  /**
   * Tries to lease, and enters the next state without an `await` in between. So no task can arrive unnoticed between an
   * empty result and the start of the wait.
   */
  readonly #decide = (loads = 0): void => {
    const tasks = lease(this.#engine, this.#request, loads);
    this.#engine.state.undo.afterDecision(() => this.#onDecided(tasks));
  };

  /**
   * Enters the next state after a lease attempt.
   * @param tasks the result of `lease`. Null: the call must decide again
   */
  #onDecided(tasks: readonly Grant[] | null): void {
    if (tasks === null || tasks.length > 0) {
      this.#enter({ name: 'committing', tasks: tasks ?? [], durable: this.#engine.commits.join() });
    } else if (this.#state.name === 'leasing' && !this.#keepsSearching()) {
      const ms = this.#timeLeft(this.#request.waitMs);
      const caller = { request: this.#request, isPeer: false, serve: () => this.#onWoken() };
      if (ms > 0) this.#enter({ name: 'waiting', wait: addWaiter(this.#engine, caller, ms, this.#signal) });
      else this.#enter({ name: 'answered', tasks: [] });
    }
  }

  /**
   * Whether the call should try again at once, because the feeder is still searching. Only a call with a short `waitMs`
   * does so. Other calls wait, and the feeder wakes them when it finds a topic.
   */
  #keepsSearching(): boolean {
    if (waitsForWakeUp(this.#request)) return false;
    if (this.#awaitsReads) return true;
    return this.#timeLeft(CLEANUP_MS) > 0 && this.#engine.feeder.isSearching(this.#request, KNOBS.searchSteps);
  }

  /** Tries to lease again after a wake-up, right before a commit. @returns see `Waiter.serve` */
  #onWoken(): ReturnType<Waiter['serve']> {
    const { commits, feeder, steps, env } = this.#engine;
    this.#activeSince = env.monotonic();
    feeder.checkRoom(this.#request);
    // During a backlog of commits, leaves the decision to `Engine.execute`, where the write throttle applies.
    if (commits.isBehind) this.#enter({ name: 'leasing', turn: steps.turn(firstNameOf(this.#request)) });
    else this.#leaseFromCache();
    if (isUndecided(this.#state)) return new Promise((resolve) => (this.#reportOutcome = resolve));
    return this.#state.name !== 'waiting';
  }

  /** Runs the lease decision once, without an `await`. If rows are missing, the call goes back to `leasing`. */
  #leaseFromCache(): void {
    const { state, store, commits } = this.#engine;
    try {
      const outcome = state.attempt(() => {
        this.#decide();
        assertRoom(store, state.changedRows);
      });
      if (outcome instanceof CacheMiss) this.#enter({ name: 'leasing', turn: turnToLoad(this.#engine, outcome) });
      else void commits.join(commits.isRemote ? decisionBytes(state) : roughDecisionBytes(state));
    } catch (error) {
      this.#avoidUnavailable(error);
      this.#enter({ name: 'leasing' });
    }
  }

  /** The milliseconds that remain of a time limit. An abort or a shutdown leaves none. */
  #timeLeft(limitMs: number): number {
    const { env, scheduler } = this.#engine;
    if (this.#signal?.aborted || scheduler.waiters.isStopped) return 0;
    return Math.ceil(limitMs - (env.monotonic() - this.#startedAt));
  }
}

/**
 * Makes a woken call wait for its turn if it must load several topics. Otherwise many calls that wake together could
 * load 1,000 topics each without yielding to the event loop (Q10).
 * @returns a promise for the turn. Null: the call may load at once
 */
const turnToLoad = ({ steps }: Engine, miss: CacheMiss): Promise<void> | null =>
  miss.topicRequests.length > 1 ? steps.turn(miss.topic) : null;

/** Whether a call waits long enough to rely on the feeder's wake-up. */
const waitsForWakeUp = ({ waitMs }: CheckedLease): boolean => waitMs >= CLEANUP_MS;

/**
 * Waits for the reads of `Feeder.fill`, and ignores their errors. `FILL_WAIT` limits the wait, except for a lease by
 * priority, which needs the results of all reads.
 * @returns whether the reads have ended
 */
function awaitFill({ env }: Engine, { order, prefixes }: CheckedLease, filling: Promise<unknown>): Promise<boolean> {
  const ended = Promise.allSettled([filling]).then(() => true);
  return order === 'priority'
    ? ended
    : within(env, FILL_WAIT.ms + FILL_WAIT.msPerPrefix * prefixes.length, ended, false);
}

const firstNameOf = ({ names, prefixes }: CheckedLease): string => names?.[0] ?? prefixes[0] ?? '';

const hasSeveralTopics = ({ names, prefixes }: CheckedLease): boolean => prefixes.length > 0 || names?.length !== 1;

/**
 * Treats topics that are too damaged to load as unavailable, so that the call goes on with its other topics. They
 * cannot be quarantined, because they are not resident. Returns other errors unchanged.
 */
function asUnavailable({ state }: Engine, request: CheckedLease, error: unknown): unknown {
  const topics = [...faultsOf(error).keys()].filter((name) => !state.topics.has(name));
  return topics.length > 0 && hasSeveralTopics(request) ? new TopicsUnavailableError(topics, error as Error) : error;
}

/** The handle of a call that is registered as a waiter. */
interface Wait {
  /** Resolves when the call stops waiting, for any reason. Rejects if `serve` throws. */
  readonly ended: Promise<void>;
  /** Removes the waiter, and cancels its time-out. */
  close(): void;
}

function addWaiter(engine: Engine, caller: Omit<Waiter, 'end'>, ms: number, signal: AbortSignal | undefined): Wait {
  const { waiters } = engine.scheduler;
  const { promise, resolve, reject } = Promise.withResolvers<void>();
  // Avoids an unhandled rejection: `serve` may throw before the call awaits the promise.
  promise.catch(() => {});
  const serve: Waiter['serve'] = () => {
    try {
      return caller.serve();
    } catch (error) {
      reject(error);
      return true;
    }
  };
  const waiter: Waiter = { request: caller.request, isPeer: caller.isPeer, serve, end: resolve };
  waiters.add(waiter);
  const cancelTimeout = whenOver(engine.env, ms, signal, () => waiters.remove(waiter));
  const close = (): void => {
    waiters.remove(waiter);
    cancelTimeout();
  };
  return { ended: promise, close };
}

/**
 * Waits until a peer's request has ready tasks here. It leases nothing: the peer sends a lease call afterwards.
 * @returns the number of ready tasks by tier, at most `request.max` in all. An empty list: the time is over
 * @throws QueueError `busy` if the request's API key has queued too many index reads
 */
export async function untilReady(
  engine: Engine,
  request: CheckedLease,
  signal: AbortSignal | undefined,
): Promise<readonly number[]> {
  const { state, env, feeder } = engine;
  const startedAt = env.monotonic();
  const deadline = startedAt + request.waitMs;
  let counts: readonly number[] = [];
  let lacksTopics = false;
  let turn: Promise<void> | null = null;
  const serve = (): boolean => {
    feeder.checkRoom(request);
    const report = state.attempt(() => readyByTier(engine, request));
    lacksTopics = report instanceof CacheMiss;
    if (report instanceof CacheMiss) turn = turnToLoad(engine, report);
    else counts = report;
    return lacksTopics || counts.length > 0;
  };
  const countOrWait = (): { wait?: Wait } => {
    const outcome: { wait?: Wait } = {};
    counts = readyByTier(engine, request);
    const ms = Math.ceil(deadline - env.monotonic());
    // The call becomes a waiter in the same synchronous step, so no task can arrive in between.
    if (counts.length === 0 && ms > 0)
      state.undo.afterDecision(() => (outcome.wait = addWaiter(engine, { request, isPeer: true, serve }, ms, signal)));
    return outcome;
  };
  do {
    lacksTopics = false;
    feeder.checkRoom(request);
    const unpinFeeds = feeder.pin(request);
    // If the feeder's reads fail, goes on with the topics in memory. Retrying here could block the event loop.
    const filling = feeder.fill(request);
    let hasFailed = false;
    filling?.catch(() => (hasFailed = true));
    if (filling !== null)
      await (waitsForWakeUp(request) ? awaitFill(engine, request, filling) : filling.catch(() => {}));
    try {
      const { wait } = await engine.execute(countOrWait, () => false).finally(unpinFeeds);
      await wait?.ended.finally(wait.close);
      await turn;
      if (wait === undefined && !hasFailed && env.monotonic() < startedAt + CLEANUP_MS)
        lacksTopics = mayFindHigherTier(engine, request, counts);
    } catch (cause) {
      const error = asUnavailable(engine, request, cause);
      if (!(error instanceof TopicsUnavailableError)) throw error;
      engine.backOff(error);
      lacksTopics = env.monotonic() < deadline;
    }
  } while (lacksTopics);
  return counts;
}

/**
 * Whether this server should delay its answer to a peer, because the feeder may still find more urgent tasks. This
 * applies only to `order: 'priority'`. Example: tier 2 has enough tasks, but the feeder is still searching tier 9. If
 * this server answered now, the peer would lease from tier 2 first (Q7).
 */
function mayFindHigherTier({ feeder }: Engine, request: CheckedLease, counts: readonly number[]): boolean {
  if (request.order !== 'priority') return false;
  const isFull = counts.reduce((sum, count) => sum + count, 0) >= request.max;
  const lowest = isFull ? counts.findIndex((count) => count > 0) : -1;
  const tiers = [...(request.tiers ?? ALL_TIERS)].filter((tier) => tier > lowest && !counts[tier]);
  return feeder.isSearching({ ...request, tiers: new Set(tiers) }, KNOBS.prioritySteps);
}

/** Counts the ready tasks of a request by tier. An empty list: there are none. @throws CacheMiss */
function readyByTier(engine: Engine, request: CheckedLease): readonly number[] {
  const { state, scheduler, feeder } = engine;
  const counts = new Array<number>(TIERS).fill(0);
  const isByTier = request.order === 'priority';
  const parked = isByTier ? [] : [...feeder.parked(request, KNOBS.reportedTopics)];
  let left = request.max;
  const allowances = new Map<Topic, number>();
  /**
   * Counts a topic's ready tasks in a tier, but only as many as the topic's limits allow. Example: a topic has 100
   * ready tasks, and may lease 1. Reporting 100 would wake 100 calls at the peer. It could also fill `request.max`, and
   * hide the leasable tasks of lower tiers (Q7).
   */
  const countIn = (topic: Topic, tier: number): number => {
    const ready = topic.settings.ordered ? topic.readyRows : topic.log(tier).ready;
    // Counts one task even for a blocked topic, so that the peer's lease call removes the topic from `readyTopics`.
    const allowed = allowances.get(topic) ?? Math.max(1, allowedIn(engine, topic, request));
    allowances.set(topic, Math.max(0, allowed - ready));
    return Math.min(ready, allowed);
  };
  for (let tier = TIERS - 1; tier >= 0 && left > 0; tier--) {
    if (request.tiers !== null && !request.tiers.has(tier)) continue;
    const selection = { ...request, tiers: new Set([tier]) };
    if (isByTier) parked.push(...feeder.parked(selection, KNOBS.reportedTopics));
    let ready = 0;
    for (const topic of new Set([...scheduler.readyTopics.first(selection, left + allowances.size), ...parked]))
      if (topic.hasReady(selection.tiers)) ready += countIn(topic, tier);
    // If the tier has more parked topics than were counted, reports enough tasks to fill the request. Otherwise the
    // peer would move on to a lower tier.
    if (isByTier && ready > 0 && feeder.hasMore(selection, KNOBS.reportedTopics)) ready = left;
    if (isByTier && ready === 0) feeder.noteShortage(selection);
    counts[tier] = Math.min(left, ready);
    left = Math.max(0, left - ready);
  }
  if (!isByTier && left === request.max) feeder.noteShortage(request);
  // Lets the feeder search for more parked topics. This must follow `feeder.parked` above, which makes room in the
  // feeds' queues.
  state.undo.afterDecision(() => void feeder.fill(request));
  return left < request.max ? counts : [];
}
