/**
 * A watch is a long poll at one peer for one selection of topics and priorities. The peer answers when it has ready
 * tasks. So while a watch is pending, the peer has no such tasks, and lease calls need not ask it.
 *
 *     idle ──a call waits, or the reported tasks are leased──▶ pending ──the peer answers, or fails──▶ idle
 *
 * All calls of one API key with the same selection share the watch. See docs/adr/0019-a-lease-asks-few-servers.md.
 */
import { type Environment, whenOver } from '../api/environment.ts';
import type { LeaseRequest } from '../api/queue.ts';
import { ALL_TIERS, LEASE_TASKS } from '../core/bounds.ts';
import { CountsByKey } from '../core/counts-by-key.ts';
import { KNOBS } from '../core/knobs.ts';
import { roomInShare } from '../core/quota.ts';
import { LOST, PEER_TIMEOUT_MS } from './peer-client.ts';
import { retryMs } from './triggered-job.ts';

/** The age at which an unanswered long poll at a peer counts as lost: its wait, plus the time-out of an RPC. */
const overdueMs = (): number => KNOBS.peerPollMs + PEER_TIMEOUT_MS;

/** In `Selection.cost`, a watch costs the length of its filter divided by this number, rounded up. */
const CHARACTERS_PER_WATCH = 256;
/**
 * Caps `Selection.cost` at this fraction of `KNOBS.idleWatches`. So even a selection with a huge list of topics fits
 * into that budget.
 */
const LARGEST_SHARE = 1 / 16;

type Env = Pick<Environment, 'monotonic' | 'timer' | 'random'>;
type Filter = Pick<LeaseRequest, 'topics' | 'priorities' | 'order' | 'key'>;

export interface WatchedPeer {
  /** Unique among the peers. */
  readonly name: string;
  /** Waits for ready tasks, and returns their number in each tier. An empty list: the wait timed out. */
  ready(request: LeaseRequest): Promise<readonly number[]>;
}

type Watched = Pick<Selection, 'filter' | 'isInUse'>;

export class Watch {
  peer: WatchedPeer;
  readonly #env: Env;
  readonly #selection: Watched;
  /** Each function wakes one waiting call. */
  readonly #wakes = new Set<() => void>();
  readonly #closing = new AbortController();
  /** When the pending long poll began, by the monotonic clock. Null: the watch is idle. */
  #askedAt: number | null = null;
  /** An estimate of the peer's ready tasks: its last report, minus the tasks leased since. Infinity: unknown. */
  #reported = Number.POSITIVE_INFINITY;
  /**
   * The peer's highest tier with ready tasks, as the last call with `order: 'priority'` found it. Null: unknown, or
   * that tier had too few tasks to fill the call.
   */
  #backlogTier: number | null = null;
  /**
   * A second long poll, which detects new tasks in the tiers above `#backlogTier`. `noteBacklog` starts it when two
   * calls in a row find the same highest tier.
   */
  #above: Watch | null = null;
  #failures = 0;
  #cancelRepoll = (): void => {};

  constructor(env: Env, selection: Watched, peer: WatchedPeer) {
    this.#env = env;
    this.#selection = selection;
    this.peer = peer;
  }

  /**
   * Whether a long poll is pending at the peer. The peer answers the poll when it has a ready task, so a pending poll
   * implies that the peer has none. Returns false for an overdue poll, because the poll's connection may be dead.
   */
  get isQuiet(): boolean {
    return this.#askedAt !== null && this.#env.monotonic() - this.#askedAt < overdueMs();
  }

  /**
   * The peer's highest tier with ready tasks. Null: the tier is unknown, so the caller must ask the peer.
   *
   * Returns the tier that `noteBacklog` recorded, but only if no higher tier can have received tasks since. That holds
   * in two cases:
   * - The selection has no higher tier.
   * - The long poll on the higher tiers (`#above`) is still pending.
   */
  get backlogTier(): number | null {
    const tier = this.#backlogTier;
    return tier !== null && (this.#above?.isQuiet || this.#tiersAbove(tier).length === 0) ? tier : null;
  }

  /**
   * Records the peer's highest ready tier. If the previous call recorded the same tier, watches the tiers above it for
   * new tasks.
   * @param tier null if the highest ready tier is unknown, or has too few tasks to fill a lease call
   */
  noteBacklog(tier: number | null): void {
    if (tier !== this.#backlogTier) {
      this.#above?.close();
      [this.#backlogTier, this.#above] = [tier, null];
      return;
    }
    const priorities = tier === null ? [] : this.#tiersAbove(tier);
    if (priorities.length === 0 || this.#closing.signal.aborted) return;
    // `isInUse: false` keeps the poll on the higher tiers from renewing itself after a time-out. Only the next
    // `noteBacklog` renews it.
    this.#above ??= new Watch(
      this.#env,
      { filter: { ...this.#selection.filter, priorities }, isInUse: false },
      this.peer,
    );
    void this.#above.#poll();
  }

  #tiersAbove(tier: number): readonly number[] {
    return (this.#selection.filter.priorities ?? ALL_TIERS).filter((other) => other > tier);
  }

  /** Wakes a call once, when the peer has a task for it. @returns a function that unsubscribes the call */
  subscribe(wake: () => void): () => void {
    this.#wakes.add(wake);
    void this.#poll();
    return () => this.#wakes.delete(wake);
  }

  /** Records a lease from the peer. If the peer probably has no ready task left, starts the next long poll. */
  noteLeased(tasks: number): void {
    this.#reported -= tasks;
    if (tasks === 0 || this.#reported <= 0) void this.#poll();
  }

  close(): void {
    this.#cancelRepoll();
    this.#closing.abort();
    this.#above?.close();
  }

  async #poll(): Promise<void> {
    const { signal } = this.#closing;
    if (this.#askedAt !== null || signal.aborted) return;
    this.#cancelRepoll();
    const askedAt = this.#env.monotonic();
    this.#askedAt = askedAt;
    this.noteBacklog(null);
    // Aborts an overdue long poll. A firewall may have dropped its connection, and then no waiting call would be woken.
    const overdue = new AbortController();
    const cancel = whenOver(this.#env, overdueMs(), signal, () => overdue.abort(signal.reason ?? LOST));
    const request = { ...this.#selection.filter, max: LEASE_TASKS, waitMs: KNOBS.peerPollMs, signal: overdue.signal };
    // No log line is needed here: the link monitor reports a peer that stays unreachable.
    const counts = await this.peer.ready(request).catch(() => null);
    cancel();
    this.#askedAt = null;
    if (signal.aborted) return;
    this.#failures = counts === null ? this.#failures + 1 : 0;
    const ready = counts?.reduce((sum, count) => sum + count, 0) ?? 0;
    // The peer stops counting at `LEASE_TASKS`. So a count that high means that the real number is unknown.
    this.#reported = ready > 0 && ready < LEASE_TASKS ? ready : Number.POSITIVE_INFINITY;
    for (const wake of [...this.#wakes].slice(0, ready)) {
      this.#wakes.delete(wake);
      wake();
    }
    const hasTimedOut = counts?.length === 0 && this.#env.monotonic() - askedAt >= KNOBS.repollMs;
    if (hasTimedOut && this.#selection.isInUse) void this.#poll();
    else if (this.#wakes.size > 0)
      this.#repollAfter(counts === null ? retryMs(this.#env, this.#failures) : KNOBS.repollMs);
  }

  #repollAfter(ms: number): void {
    this.#cancelRepoll = this.#env.timer(ms, () => {
      if (this.#wakes.size > 0) void this.#poll();
    });
  }
}

/**
 * The shared state of all lease calls with the same topics, priorities, order and API key. It holds one watch (a long
 * poll for ready tasks) for each peer.
 */
export class Selection {
  readonly key: string;
  readonly filter: Filter;
  /** The number of running calls. */
  calls = 0;
  /** When the last call ended, by the monotonic clock. */
  usedAt = Number.NEGATIVE_INFINITY;
  readonly #env: Env;
  readonly #watches = new Map<string, Watch>();

  constructor(env: Env, key: string, filter: Filter) {
    this.#env = env;
    this.key = key;
    this.filter = filter;
  }

  /** Whether a call runs, or has ended within the time of one long poll. */
  get isInUse(): boolean {
    return this.calls > 0 || this.#env.monotonic() - this.usedAt < KNOBS.peerPollMs;
  }

  get isWatched(): boolean {
    return this.#watches.size > 0;
  }

  /**
   * How many watches this selection counts as in the budget `KNOBS.idleWatches`. A watch with a long list of topics
   * counts several times, because the peer must keep that list in memory.
   */
  get cost(): number {
    const watches = this.#watches.size * Math.ceil(this.key.length / CHARACTERS_PER_WATCH);
    return Math.min(watches, Math.max(1, KNOBS.idleWatches * LARGEST_SHARE));
  }

  watchAt(peer: WatchedPeer): Watch {
    const watch = this.#watches.getOrInsertComputed(peer.name, () => new Watch(this.#env, this, peer));
    // Replaces the stored peer, because it may have announced its address since the last call.
    watch.peer = peer;
    return watch;
  }

  closeWatches(): void {
    for (const watch of this.#watches.values()) watch.close();
    this.#watches.clear();
  }
}

/**
 * A cache with one `Selection` for each lease filter. Selections with running calls are always kept. Idle selections
 * are kept up to the budget `KNOBS.idleWatches`, and each API key gets only a share of that budget (Q10).
 *
 * A full cache refuses a new entry, instead of evicting a recently used one. Workers repeat their calls in a cycle, so
 * plain LRU would evict each entry just before it is needed again.
 */
export class Selections {
  readonly #env: Env;
  readonly #all = new Map<string, Selection>();
  /** The selections without a running call, least recently used first, each with its cost. */
  readonly #idle = new Map<Selection, number>();
  /** The total cost of the idle selections, by the id of their API key. */
  readonly #costs = new CountsByKey();

  constructor(env: Env) {
    this.#env = env;
  }

  /** Registers a lease call, and returns its selection. Call `leave` when the lease call ends. */
  enter({ topics, priorities, order, key: apiKey }: Filter): Selection {
    const filter = {
      ...(topics && { topics: [...topics] }),
      ...(priorities && { priorities: [...priorities] }),
      ...(order === 'priority' && { order }),
      ...(apiKey && { key: apiKey }),
    };
    const key = JSON.stringify(filter);
    const selection = this.#all.getOrInsertComputed(key, () => new Selection(this.#env, key, filter));
    this.#setIdleCost(selection, 0);
    selection.calls++;
    return selection;
  }

  /**
   * Unregisters a call.
   * @param isKept whether to keep the long polls at peers open after the last call, so that the next call can use them
   */
  leave(selection: Selection, isKept: boolean): void {
    selection.usedAt = this.#env.monotonic();
    if (--selection.calls > 0) return;
    if (isKept && this.#makeRoomFor(selection)) this.#setIdleCost(selection, selection.cost);
    else this.#remove(selection);
  }

  /** Ends all watches, so that calls ask each peer again. */
  closeWatches(): void {
    for (const selection of this.#all.values()) selection.closeWatches();
  }

  #remove(selection: Selection): void {
    selection.closeWatches();
    this.#all.delete(selection.key);
    this.#setIdleCost(selection, 0);
  }

  /** Evicts unused selections until the given selection fits into the budget. @returns whether it fits */
  #makeRoomFor({ filter: { key }, cost }: Selection): boolean {
    const budget = { limit: KNOBS.idleWatches, share: key?.share ?? 1 };
    const fits = () => roomInShare(budget, this.#costs.of(key?.id), this.#costs.all) >= cost;
    for (const oldest of this.#idle.keys()) {
      if (fits() || oldest.isInUse) break;
      this.#remove(oldest);
    }
    return fits();
  }

  /** Records how much of `KNOBS.idleWatches` an idle selection uses. A cost of 0 removes the selection from `#idle`. */
  #setIdleCost(selection: Selection, cost: number): void {
    this.#costs.add(selection.filter.key?.id, cost - (this.#idle.get(selection) ?? 0));
    if (cost === 0) this.#idle.delete(selection);
    else this.#idle.set(selection, cost);
  }
}
