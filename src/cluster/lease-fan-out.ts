/**
 * The lease fan-out collects tasks from the owners of the requested topics. Lease calls take turns in which owner they
 * ask first, so workers drain all owners evenly.
 *
 * If no owner has a task, the call waits on a *watch* at each peer: a long poll that returns when the peer has ready
 * tasks (`ready-task-watch.ts`). Then the call leases again. A call that may wait skips each peer whose watch is still
 * pending.
 *
 * If an owner fails or hangs, the call returns the tasks that it has already leased from others. Failing the call would
 * cost those tasks an attempt that no worker saw.
 */

import { LRUCache } from 'lru-cache';
import { type Environment, whenOver, within } from '../api/environment.ts';
import type { LeasedTask, LeaseRequest } from '../api/queue.ts';
import { checkLease } from '../api/validate.ts';
import { ALL_TIERS, ANSWER_BYTES, TIERS } from '../core/bounds.ts';
import { QueueError } from '../core/errors.ts';
import { heapBytesOf, type Payload, parsingBytes } from '../core/json.ts';
import { KNOBS } from '../core/knobs.ts';
import { isPrefetchOnly } from '../core/quota.ts';
import { RunningWork } from '../core/running-work.ts';
import { PEER_TIMEOUT_MS } from './peer-client.ts';
import { type Selection, Selections, type Watch, type WatchedPeer } from './ready-task-watch.ts';

/** A server that may have tasks for a lease call. */
export interface Source extends WatchedPeer {
  lease(request: LeaseRequest): Promise<readonly LeasedTask[]>;
  /** The number of ready tasks in each tier. An empty list: the server has none, or the call has failed. */
  readyNow(request: LeaseRequest): Promise<readonly number[]>;
  /** The peer's highest tier with ready tasks, if that tier is known to fill a call. Otherwise null or absent. */
  readonly backlogTier?: number | null;
}

/** The servers that a lease call asks: this server if `isHere`, and the peers in `others`. */
export interface Sources {
  readonly isHere: boolean;
  readonly others: readonly Source[];
}

export interface LeaseHere {
  /** Leases from this server's engine. `interrupt` ends the wait early. */
  lease(request: LeaseRequest, interrupt?: AbortSignal): Promise<readonly LeasedTask[]>;
  ready(request: LeaseRequest): Promise<readonly number[]>;
  /** Shows the call in the list of workers while it waits only for peers. @returns a function that removes it */
  listAsWaiting(request: LeaseRequest): () => void;
  /** Releases leases at their owners. See `releaseUndelivered`. */
  release(leaseIds: readonly string[]): Promise<void>;
}

/**
 * The minimum `waitMs` at which a lease call trusts its watches (long polls at peers) to report ready tasks. A watch
 * can report a few hundred milliseconds late. So a call with a shorter wait asks all peers directly before it returns
 * empty.
 */
const TRUSTED_WAIT_MS = 1_000;
/** A call that already has tasks spends at most this fraction of their lease time on asking further servers. */
const FAN_OUT_SHARE = 0.25;
/** The `Source.name` of the local server. */
const HERE = '';

type Env = Pick<Environment, 'now' | 'monotonic' | 'timer' | 'random'>;

/**
 * The servers that lease calls ask in turn. A server without tasks is replaced by null, so that the other servers keep
 * their indexes. If the indexes shifted between calls, the rotation could skip the same server every time (Q8).
 */
type Ring = readonly (Source | null)[];

/** One pass of a lease call over the servers that may have tasks for it. */
interface Round {
  /**
   * Whether the worker has left, or this server is stopping. The call then asks no further server, because it could not
   * deliver more tasks, and would have to release them. If a lease runs out before its release arrives, the task loses
   * an attempt.
   */
  isOver(): boolean;
  /** Identifies the call's topics and priorities. Calls with the same value share an entry in `#rotations`. */
  readonly selection: string;
  /** The tier that a call with `order: 'priority'` is leasing from. Each tier has its own rotation of servers (Q8). */
  tier?: number;
  readonly tasks: LeasedTask[];
  /** The errors of the servers that have failed in this pass, by server name. */
  readonly errors: Map<string, unknown>;
  /** When the call must answer, by the monotonic clock. Null: it has no tasks yet. */
  answerBy: number | null;
  /** The total size of `tasks`, in bytes. */
  bytes: number;
  /** The estimated heap size of `tasks`, including their parsed payloads. */
  heapBytes: number;
}

export class LeaseFanOut {
  readonly #env: Env;
  readonly #here: LeaseHere;
  readonly #sourcesOf: (request: LeaseRequest) => Sources;
  readonly #selections: Selections;
  /** Each function wakes one waiting call. */
  readonly #waiting = new Set<() => void>();
  /**
   * The work that `untilIdle` waits for: lease calls, peers' answers that come too late for their call, and releases.
   */
  readonly #running = new RunningWork();
  /**
   * The index of the server to ask first, for each combination of topics and priorities. One shared index would be
   * unfair. With two servers and alternating calls for topics A and B, the calls for A would always begin at the same
   * server.
   */
  readonly #rotations = new LRUCache<string, number>({
    maxSize: KNOBS.rotationBytes,
    sizeCalculation: (_, key) => 100 + key.length,
  });

  #newRotations = 0;
  /** Counts the calls of `changed`. A lease call compares this value to detect a change of owners while it runs. */
  #changes = 0;
  /**
   * The heap size of the tasks that lease calls hold while they ask another server. Above `KNOBS.decodingBytes`, a call
   * with large tasks returns them without asking more servers (Q10).
   */
  #heldBytes = 0;

  /** @param sourcesOf returns the owners of a request's topics */
  constructor(env: Env, here: LeaseHere, sourcesOf: (request: LeaseRequest) => Sources) {
    this.#env = env;
    this.#here = here;
    this.#sourcesOf = sourcesOf;
    this.#selections = new Selections(env);
  }

  get waiting(): number {
    return this.#waiting.size;
  }

  async lease(request: LeaseRequest, isStopped: () => boolean): Promise<readonly LeasedTask[]> {
    checkLease(request);
    if (isStopped()) return [];
    const selection = this.#selections.enter(request);
    try {
      return await this.#running.track(this.#lease(request, selection, isStopped));
    } finally {
      // If the topics have several owners, keeps the watches open, so that the next call can skip peers without tasks.
      // With a single owner, an open watch would only divert wake-ups from servers where workers wait.
      const hasManyOwners = !isStopped() && selection.isWatched && countOf(this.#sourcesOf(request)) > 1;
      this.#selections.leave(selection, hasManyOwners);
    }
  }

  /** Resolves when all lease calls have ended, and have released the tasks that they could not deliver. */
  untilIdle(): Promise<void> {
    return this.#running.untilIdle();
  }

  async #lease(request: LeaseRequest, selection: Selection, isStopped: () => boolean): Promise<readonly LeasedTask[]> {
    const { signal, waitMs = 0, precedesWait = false, ...immediate } = request;
    const startedAt = this.#env.monotonic();
    const isOver = () => signal?.aborted || isStopped();
    // Calls that only prefetch rotate through the servers separately. Otherwise one server could get only such calls,
    // and its topics that forbid prefetching would starve.
    const key = isPrefetchOnly(request) ? `${selection.key} ahead` : selection.key;
    for (;;) {
      const [{ isHere, others }, changes] = [this.#sourcesOf(request), this.#changes];
      // A watch can report a task late. So before a call returns empty, it asks all peers directly, unless a late
      // report would still reach the worker: this call waits long, or a long poll follows and the watches stay open.
      const trustsReports = waitMs >= TRUSTED_WAIT_MS || (precedesWait && countOf({ isHere, others }) > 1);
      const asksAll = !trustsReports && this.#env.monotonic() - startedAt >= waitMs;
      const asked = asksAll ? others : others.map((source) => unlessQuiet(source, selection.watchAt(source)));
      const round: Round = {
        selection: key,
        tasks: [],
        errors: new Map(),
        answerBy: null,
        bytes: 0,
        heapBytes: 0,
        isOver,
      };
      if (others.length > 0) await this.#take(round, isHere, asked, immediate);
      const { tasks: found, errors } = round;
      if (found.length > 0 || isOver()) return found;
      const healthy = { isHere: isHere && !errors.has(HERE), others: others.filter(({ name }) => !errors.has(name)) };
      if (errors.size > 0 && !healthy.isHere && healthy.others.length === 0) throw [...errors.values()][0];
      const leftMs = Math.max(0, Math.ceil(waitMs - (this.#env.monotonic() - startedAt)));
      if (leftMs === 0 && others.length > 0) {
        if (asksAll || trustsReports) return [];
        continue;
      }
      // The owners changed during the round, so start again. Waiting on the former owners would miss new tasks.
      if (changes !== this.#changes) continue;
      // After an error, the wait is short, so that the next round retries the failed sources.
      const ms = errors.size > 0 ? Math.min(leftMs, PEER_TIMEOUT_MS) : leftMs;
      const tasks = await this.#wait(healthy, selection, { ...immediate, waitMs: ms }, signal);
      // `isOver` ends the loop, even without tasks, if the call was aborted or this server is stopping. A stopping
      // server must not lease again, because it could exit before the worker gets the tasks.
      if (tasks.length > 0 || leftMs === 0 || isOver()) return tasks;
    }
  }

  /** Makes all lease calls look up the owners again. Call it whenever `sourcesOf` may return an additional server. */
  changed(): void {
    this.#changes++;
    this.#selections.closeWatches();
    for (const wake of [...this.#waiting]) wake();
  }

  async #take(round: Round, isHere: boolean, others: Ring, request: LeaseRequest): Promise<void> {
    const { ready } = this.#here;
    const readyNow: Source['readyNow'] = (request) => ready(request).catch(noneUnlessBusy);
    const here: Source = { name: HERE, lease: (request) => this.#here.lease(request), readyNow, ready };
    const sources = isHere ? [here, ...others] : others;
    if (request.order === 'priority' && sources.filter(Boolean).length > 1)
      return this.#takeByTier(round, sources, request);
    let order = this.#rotate(round, sources);
    while (order.length > 0 && !(await this.#takeFrom(round, order[0]!, request))) {
      const rest = order.slice(1);
      // While the call has no task, advances the rotation for each server that the call asks. Example: the call begins
      // at A, finds no task there, and leases from B. The next call must then begin at C. If the rotation had only
      // moved past A, the next call would begin at B, and B would get two turns in a row.
      const unasked = sources.map((source) => rest.find((other) => other === source) ?? null);
      order = round.tasks.length > 0 ? rest : this.#rotate(round, unasked);
    }
  }

  /** Orders the sources for one round, beginning with the source whose turn it is. Then advances the rotation. */
  #rotate(round: Round, sources: Ring): readonly Source[] {
    if (!sources.some(Boolean)) return [];
    const first = this.#rotations.get(rotationOf(round)) ?? this.#newRotations++;
    const rotated = sources.map((_, index) => sources[(first + index) % sources.length] ?? null);
    this.#rotations.set(rotationOf(round), first + rotated.findIndex(Boolean) + 1);
    return rotated.filter((source) => source !== null);
  }

  /**
   * Leases tier by tier across all servers, highest tier first. Each server first counts its ready tasks by tier.
   * @param counted selects the tasks to count. The recursive call narrows it to the lower tiers
   */
  async #takeByTier(round: Round, sources: Ring, request: LeaseRequest, counted = request): Promise<void> {
    const ready = await Promise.all(sources.map((source) => (source === null ? [] : readyAt(source, counted))));
    const cutOffAt = ready.filter((counts) => fills(counts, request)).map((counts) => counts.findIndex(Boolean));
    const leasedFrom = new Set<Source>();
    for (let tier = TIERS - 1; tier >= 0; tier--) {
      round.tier = tier;
      const withTasks = sources.map((source, index) => (ready[index]![tier] ? source : null));
      // Includes the higher tiers again. A rate-limited topic there may have become leasable since the count (Q7).
      const fromTier = { ...request, priorities: (request.priorities ?? ALL_TIERS).filter((other) => other >= tier) };
      const expected = ready.reduce((sum, counts) => sum + (counts[tier] ?? 0), round.tasks.length);
      for (const source of this.#rotate(round, withTasks)) {
        if (round.errors.has(source.name)) continue;
        // With `maxPerTopic`, leases from each server only once. A server applies the limit to each call separately, so
        // two calls could exceed it.
        if (request.maxPerTopic !== undefined && leasedFrom.has(source)) return;
        const before = round.tasks.length;
        if (await this.#takeFrom(round, source, fromTier)) return;
        if (round.tasks.length > before) leasedFrom.add(source);
      }
      // Stops if a server may have withheld a task, because lower tiers must not overtake it. But a call goes on if its
      // worker would otherwise stay idle.
      if (round.tasks.length < expected && (round.tasks.length > 0 || isPrefetchOnly(request))) return;
      if (!cutOffAt.includes(tier)) continue;
      // A server's count reached `max` in this tier, so its lower tiers are unknown. A call with tasks returns them. A
      // call without tasks asks the servers to count the lower tiers.
      const priorities = (request.priorities ?? ALL_TIERS).filter((other) => other < tier);
      if (round.tasks.length > 0 || priorities.length === 0) return;
      const unknown = sources.map((source) =>
        source === null || round.errors.has(source.name) ? null : { ...source, backlogTier: null },
      );
      return this.#takeByTier(round, unknown, request, { ...request, priorities });
    }
  }

  /** Leases from one server, and adds its tasks or its error to `round`. @returns whether to ask no more servers */
  async #takeFrom(round: Round, source: Source, request: LeaseRequest): Promise<boolean> {
    const env = this.#env;
    const max = request.max ?? 1;
    const had = round.tasks.length;
    // Estimates from the average task size so far how many more tasks fit into the answer. This avoids leasing tasks
    // that would have to be released again.
    const room = had === 0 ? max : Math.min(max - had, Math.floor(((ANSWER_BYTES - round.bytes) * had) / round.bytes));
    const { heapBytes } = round;
    const isTooLarge = heapBytes > KNOBS.smallContentBytes && this.#heldBytes > KNOBS.decodingBytes;
    if (room <= 0 || isTooLarge || round.isOver()) return true;
    const leasing = source.lease({ ...request, max: room }).catch((error: unknown) => {
      round.errors.set(source.name, error);
      return [];
    });
    this.#heldBytes += heapBytes;
    const tasks = await (round.answerBy === null
      ? leasing
      : within(env, round.answerBy - env.monotonic(), leasing, null));
    this.#heldBytes -= heapBytes;
    if (tasks === null) {
      void this.#running.track(leasing.then((late) => this.#release(round, late)));
      return true;
    }
    if (tasks.length === 0) return false;
    // If a single server fills the whole call, skips the size check below. That server has already limited its answer
    // to `ANSWER_BYTES`.
    if (had === 0 && tasks.length >= max) {
      round.tasks.push(...tasks);
      return true;
    }
    for (const [index, task] of tasks.entries()) {
      for (const part of partsOf(task)) {
        round.bytes += Buffer.byteLength(part);
        round.heapBytes += heapBytesOf(part) + parsingBytes(part);
      }
      if (had > 0 && round.bytes > ANSWER_BYTES) {
        this.#release(round, tasks.slice(index));
        return true;
      }
      round.tasks.push(task);
    }
    const leaseMs = Math.min(...tasks.map(({ leaseUntil }) => leaseUntil)) - env.now();
    const answerBy = env.monotonic() + Math.min(PEER_TIMEOUT_MS, leaseMs * FAN_OUT_SHARE);
    round.answerBy = Math.min(round.answerBy ?? answerBy, answerBy);
    return round.tasks.length >= max || round.answerBy <= env.monotonic();
  }

  /**
   * Releases tasks that a call has leased but cannot deliver, and makes the next call begin at a random server. With a
   * fixed rotation, the tasks of one server could be released every time, and starve (Q8).
   */
  #release(round: Round, tasks: readonly LeasedTask[]): void {
    if (tasks.length === 0) return;
    void this.#running.track(this.#here.release(tasks.map(({ leaseId }) => leaseId)));
    this.#rotations.set(rotationOf(round), Math.floor(this.#env.random() * 2 ** 30));
  }

  /** Waits for tasks, with a long poll at the local engine if `isHere`. Ends early when a peer reports ready tasks. */
  async #wait(
    { isHere, others }: Sources,
    selection: Selection,
    request: LeaseRequest,
    signal: AbortSignal | undefined,
  ): Promise<readonly LeasedTask[]> {
    const ending = new AbortController();
    const wake = (): void => ending.abort();
    this.#waiting.add(wake);
    const cancels = others.map((source) => selection.watchAt(source).subscribe(wake));
    cancels.push(whenOver(this.#env, null, signal, wake));
    try {
      if (isHere) return await this.#here.lease(request, ending.signal);
      cancels.push(this.#here.listAsWaiting(request));
      await new Promise<void>((resolve) => cancels.push(whenOver(this.#env, request.waitMs!, ending.signal, resolve)));
      return [];
    } finally {
      this.#waiting.delete(wake);
      for (const cancel of cancels) cancel();
    }
  }
}

/**
 * Counts a source's ready tasks by tier. A source with a known `backlogTier` needs no RPC: the result is `request.max`
 * for that tier, and 0 for all others.
 */
const readyAt = async (source: Source, request: LeaseRequest): Promise<readonly number[]> =>
  source.backlogTier == null
    ? source.readyNow(request)
    : Array<number>(TIERS)
        .fill(0)
        .with(source.backlogTier, request.max ?? 1);

/**
 * Handles an error from counting the local engine's ready tasks. Returns "no tasks", so that peers can still serve the
 * call. Only `busy` is rethrown, so that the worker backs off.
 */
function noneUnlessBusy(error: unknown): readonly number[] {
  if (error instanceof QueueError && error.code === 'busy') throw error;
  return [];
}

const fills = (counts: readonly number[], { max }: LeaseRequest): boolean =>
  counts.reduce((sum, count) => sum + count, 0) >= (max ?? 1);

const rotationOf = ({ selection, tier }: Round): string => `${selection}${tier ?? ''}`;

const countOf = ({ isHere, others }: Sources): number => Number(isHere) + others.length;

/**
 * Returns null, which skips the peer, while a long poll (`watch`) is pending there: the peer then has no ready task.
 * Otherwise returns a wrapper of `source` that also records the peer's answers in `watch`.
 */
function unlessQuiet(source: Source, watch: Watch): Source | null {
  if (watch.isQuiet) return null;
  const lease: Source['lease'] = async (request) => {
    const tasks = await source.lease(request).catch((error: unknown) => {
      watch.noteBacklog(null);
      throw error;
    });
    watch.noteLeased(tasks.length);
    if (tasks.length < request.max!) watch.noteBacklog(null);
    return tasks;
  };
  const readyNow: Source['readyNow'] = async (request) => {
    const counts = await source.readyNow(request);
    if (counts.length === 0) watch.noteLeased(0);
    const highest = counts.findLastIndex((count) => count > 0);
    watch.noteBacklog((counts[highest] ?? 0) >= (request.max ?? 1) ? highest : null);
    return counts;
  };
  return { ...source, lease, readyNow, backlogTier: watch.backlogTier };
}

/** Serializes a task to measure its size. Binary values count as raw bytes, not base64, as in the engine. */
const partsOf = ({ payload, progress, ...rest }: LeasedTask): readonly Payload[] =>
  [payload, progress, rest].map((value) => (value instanceof Uint8Array ? value : JSON.stringify(value)));
