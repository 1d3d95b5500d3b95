/**
 * A waiter is a lease call that waits for a task (a long poll). Woken waiters are served right before the next commit.
 *
 * *Offering* a topic wakes as many waiters as its ready tasks can satisfy. A woken waiter may take fewer tasks than
 * expected, lease from another topic, or leave. Tasks may then be left, so the scheduler offers the topic again after
 * serving those waiters.
 */
import type { CheckedLease } from '../../api/validate.ts';
import { TIERS } from '../../core/bounds.ts';
import { KNOBS } from '../../core/knobs.ts';
import { tierBits } from '../../core/priority.ts';
import type { Topic } from '../state/topic.ts';
import { PrefixIndex } from '../util/prefix-index.ts';
import { addTo, deleteFrom } from '../util/set-index.ts';

/**
 * Counts the searches of a lease call: one for each topic or prefix that it names. A lease by priority repeats them in
 * each tier.
 */
const searchesOf = ({ names, prefixes, order, tiers }: CheckedLease): number =>
  ((names?.length ?? 0) + prefixes.length) * (order === 'priority' ? (tiers?.size ?? TIERS) : 1);

export interface Waiter {
  readonly request: CheckedLease;
  /**
   * Whether the waiter is the long poll of another server (a peer). Such a waiter leases nothing. It only tells the
   * peer that tasks are ready, and the peer leases them with a later call.
   */
  readonly isPeer: boolean;
  /**
   * Tries to lease.
   * @returns one of:
   * - false: the waiter goes on waiting.
   * - true: the waiter is done, and can be removed.
   * - a promise: the waiter can be removed too, but its call must first try again, usually after a read. The promise
   *   tells whether that try has leased tasks.
   */
  serve(): boolean | Promise<boolean>;
  /** Runs once, when the waiter is removed. */
  end(): void;
}

interface WaiterEvents {
  /** Runs when a waiter is woken. The listener must arrange a call of `LeaseWaiters.serve`. */
  woken(): void;
  /** Runs when a topic may have tasks left for other waiters. */
  offerAgain(topic: Topic): void;
  /** Runs when a peer was told about a topic's ready tasks. The peer may lease only some of them, or none. */
  toldPeer(topic: Topic): void;
  /**
   * Runs when a call that `topic` has woken cannot decide at once, usually because it must read rows. Once it has
   * decided, the listener must offer the topic to other waiters.
   */
  undecided(topic: Topic, hasLeased: Promise<boolean>): void;
}

/** The waiters that name the same topic, or the same prefix. */
type Group = ReadonlySet<Waiter>;

const keyOf = ({ request }: Waiter): string => request.key?.id ?? '';

/** The bit set of all tiers. */
const ANY_TIER = tierBits(null);

/** The tiers that a waiter asks for, as a bit set. */
const tiersOf = ({ request }: Waiter): number => tierBits(request.tiers);

/** A flag in `#exhausted`: all waiters of the group are woken, whatever their tiers. */
const ALL_WOKEN = 1 << TIERS;

export class LeaseWaiters {
  isStopped = false;
  /** Maps each waiter to its position in the order of arrival. */
  readonly #all = new Map<Waiter, number>();
  #arrivals = 0;
  readonly #byName = new Map<string, Set<Waiter>>();
  readonly #byPrefix = new PrefixIndex<Waiter>();
  /** Maps each woken waiter to the topic that has woken it. */
  readonly #woken = new Map<Waiter, Topic | null>();
  /** The woken waiters of each API key, in FIFO order. The key whose turn is next comes first. */
  readonly #wokenByKey = new Map<string, Set<Waiter>>();
  /** The waiters that the running `serve` has tried. No topic wakes them again during that run. */
  readonly #tried = new Set<Waiter>();
  /**
   * For each group, the tiers (a bit set) in which all waiters are already woken. `offer` skips these, so that many
   * ready topics do not each walk over the same waiters (Q10).
   */
  readonly #exhausted = new Map<Group, number>();
  /** Caches the bit set of the tiers that each group asks for. It is cleared whenever a waiter comes or goes. */
  readonly #askedTiers = new Map<Group, number>();
  /** The topics to offer again at the end of a `serve` round. Offering after each waiter would take quadratic time. */
  #postponed: Set<Topic> | null = null;
  readonly #on: WaiterEvents;

  constructor(on: WaiterEvents) {
    this.#on = on;
  }

  get size(): number {
    return this.#all.size;
  }

  get hasWoken(): boolean {
    return this.#woken.size > 0;
  }

  [Symbol.iterator](): IterableIterator<Waiter> {
    return this.#all.keys();
  }

  /**
   * Yields at most as many waiters as exist now, so a loop over them ends even if new ones keep arriving. Copying them
   * to an array would do that too, but would keep removed waiters in memory.
   */
  current(): Iterable<Waiter> {
    return this.#all.keys().take(this.size);
  }

  add(waiter: Waiter): void {
    this.#all.set(waiter, ++this.#arrivals);
    this.#askedTiers.clear();
    this.#exhausted.clear();
    for (const name of waiter.request.names ?? []) addTo(this.#byName, name, waiter);
    for (const prefix of waiter.request.prefixes) this.#byPrefix.add(prefix, waiter);
    if (this.isStopped) this.remove(waiter);
  }

  /**
   * Removes a waiter, if it is still registered. If a topic had woken it, that topic is offered to the other waiters.
   */
  remove(waiter: Waiter): void {
    if (!this.#all.delete(waiter)) return;
    this.#askedTiers.clear();
    for (const name of waiter.request.names ?? []) deleteFrom(this.#byName, name, waiter);
    for (const prefix of waiter.request.prefixes) this.#byPrefix.delete(prefix, waiter);
    const topic = this.#takeWoken(waiter);
    waiter.end();
    if (topic !== null && !this.isStopped) this.#on.offerAgain(topic);
  }

  /**
   * Yields the waiters that select a topic: first by its name, then by a prefix.
   * @param tiers a bit set. Waiters that ask for none of these tiers are left out
   */
  *of(topic: string, tiers = ANY_TIER): Generator<Waiter> {
    const named = this.#byName.get(topic);
    for (const group of this.#groupsOf(topic)) {
      if (tiers !== ANY_TIER && (this.#tiersAskedBy(group) & tiers) === 0) continue;
      for (const waiter of group) if (tiersOf(waiter) & tiers && (group === named || !named?.has(waiter))) yield waiter;
    }
  }

  /** Whether some waiter asks for exactly this prefix. */
  askFor(prefix: string): boolean {
    return this.#byPrefix.has(prefix);
  }

  /**
   * Wakes as many waiters of a topic as `ready` tasks can satisfy. Local calls come before peers, because a peer's
   * workers may have found other tasks by now.
   */
  offer(topic: Topic, ready: number): void {
    if (this.#postponed !== null) {
      this.#postponed.add(topic);
      return;
    }
    const tiers = topic.readyTiers;
    const groups = this.#unexhaustedGroupsOf(topic.name, tiers);
    // Starts with the group whose first waiter has waited longest. Otherwise, in a topic with a rate or concurrency
    // limit, the same group would get every lease.
    groups.sort(([a], [b]) => this.#all.get(a!)! - this.#all.get(b!)!);
    let left = ready;
    for (const isPeer of [false, true]) {
      for (const group of groups)
        for (const waiter of group) {
          if (left <= 0) return;
          if (waiter.isPeer !== isPeer || this.#woken.has(waiter) || this.#tried.has(waiter)) continue;
          if ((tiersOf(waiter) & tiers) === 0) continue;
          left -= Math.min(waiter.request.max, waiter.request.maxPerTopic);
          this.#wake(waiter, topic);
        }
    }
    this.#markExhausted(groups, tiers);
  }

  /** Wakes a waiter, if it is still registered. */
  wake(waiter: Waiter): void {
    if (this.#all.has(waiter)) this.#wake(waiter, this.#woken.get(waiter) ?? null);
  }

  wakeAll(): void {
    for (const waiter of this) this.wake(waiter);
  }

  /** Wakes all waiters that select a topic. Unlike `offer`, it does not need a resident topic. */
  wakeFor(topic: string, isAffected?: (request: CheckedLease) => boolean): void {
    const groups = this.#unexhaustedGroupsOf(topic, ALL_WOKEN);
    for (const group of groups) for (const waiter of group) if (isAffected?.(waiter.request) ?? true) this.wake(waiter);
    if (isAffected === undefined) this.#markExhausted(groups, ALL_WOKEN);
  }

  /** Wakes the first waiter that selects a topic and passes `isAffected`. @returns whether more such waiters exist */
  wakeFirstFor(topic: string, isAffected: (request: CheckedLease) => boolean): boolean {
    let hasWoken = false;
    for (const waiter of this.of(topic)) {
      if (!isAffected(waiter.request)) continue;
      if (hasWoken) return true;
      this.wake(waiter);
      hasWoken = true;
    }
    return false;
  }

  /** Removes all waiters. Waiters that are added later are removed at once. */
  stop(): void {
    this.isStopped = true;
    for (const waiter of this) this.remove(waiter);
  }

  /**
   * Serves the woken waiters, round-robin by API key. Then offers the topics that woke them to other waiters, and
   * repeats until no more waiters wake.
   *
   * Waiters that name very many topics or prefixes are slow to serve. They share the budget `KNOBS.searchesPerCommit`,
   * and beyond it they wait for the next commit.
   * @param isFull whether the commit has no room for more leases. All remaining waiters then stay woken
   */
  serve(isFull: () => boolean): void {
    if (this.#woken.size === 0) return;
    let searchesLeft = KNOBS.searchesPerCommit;
    for (let tried = -1; tried < this.#tried.size;) {
      tried = this.#tried.size;
      const postponed = new Set<Topic>();
      this.#postponed = postponed;
      for (const waiter of this.#wokenInTurns(isFull)) {
        const searches = searchesOf(waiter.request);
        if (searches > KNOBS.wideSearches) {
          if (searchesLeft <= 0) continue;
          searchesLeft -= searches;
        }
        const topic = this.#takeWoken(waiter);
        this.#tried.add(waiter);
        this.#exhausted.clear();
        const outcome = waiter.serve();
        if (outcome !== false) this.remove(waiter);
        if (topic === null) continue;
        if (typeof outcome !== 'boolean') this.#on.undecided(topic, outcome);
        else if (outcome && waiter.isPeer) this.#on.toldPeer(topic);
        else postponed.add(topic);
      }
      this.#postponed = null;
      for (const topic of postponed) this.#on.offerAgain(topic);
    }
    this.#tried.clear();
    this.#exhausted.clear();
  }

  /**
   * Yields each woken waiter once, until `isFull`. API keys take turns, also from one commit to the next. Otherwise the
   * waiters of one key could delay those of all others for many commits (Q10).
   */
  *#wokenInTurns(isFull: () => boolean): Generator<Waiter> {
    const positions = new Map<Set<Waiter>, Iterator<Waiter>>();
    for (const [key, waiters] of this.#wokenByKey) {
      if (isFull()) return;
      const position = positions.getOrInsertComputed(waiters, () => waiters.values());
      const next = position.next();
      if (next.done) continue;
      // Moves the key to the back of the map, where this loop meets it again.
      this.#wokenByKey.delete(key);
      this.#wokenByKey.set(key, waiters);
      yield next.value;
    }
  }

  /** Removes a waiter from the woken ones. @returns the topic that had woken it, if any */
  #takeWoken(waiter: Waiter): Topic | null {
    const topic = this.#woken.get(waiter) ?? null;
    if (this.#woken.delete(waiter)) deleteFrom(this.#wokenByKey, keyOf(waiter), waiter);
    return topic;
  }

  #groupsOf(topic: string): readonly Group[] {
    const named = this.#byName.get(topic);
    return named === undefined ? this.#byPrefix.setsOf(topic) : [named, ...this.#byPrefix.setsOf(topic)];
  }

  #tiersAskedBy(group: Group): number {
    return this.#askedTiers.getOrInsertComputed(group, () =>
      [...group].reduce((all, waiter) => all | tiersOf(waiter), 0),
    );
  }

  /** Returns the groups that select a topic, except those that `#exhausted` has marked for all of `bits`. */
  #unexhaustedGroupsOf(topic: string, bits: number): Group[] {
    return this.#groupsOf(topic).filter((group) => (bits & ~(this.#exhausted.get(group) ?? 0)) !== 0);
  }

  #markExhausted(groups: readonly Group[], bits: number): void {
    for (const group of groups) this.#exhausted.set(group, (this.#exhausted.get(group) ?? 0) | bits);
  }

  #wake(waiter: Waiter, topic: Topic | null): void {
    this.#woken.set(waiter, topic);
    addTo(this.#wokenByKey, keyOf(waiter), waiter);
    this.#on.woken();
  }
}
