/**
 * The timer reader loads topics when their timers in the store are due. A loaded topic sets its timers in memory, and
 * the services do the work. So the reader need not know why a timer was set.
 *
 * It reads the timer index of each shard in order of time, page by page. When a read starts, all due timers count as
 * *fired*, even those on later pages. A resident topic with a fired timer normally stays in memory until a commit has
 * replaced or removed that timer. While the reader has not reached the timer's page, the topic may still be shed
 * (`state/residents.ts`), because reading that page will load the topic again.
 *
 * The reader stores its position as `timersFrom`, but never beyond a fired timer that is still in the index. So after a
 * crash, the next owner reads that timer again.
 *
 * One topic must not hold up the later timers. So the reader waits only briefly for a slow load. If the store cannot
 * read a topic now, the reader skips the topic and retries later. While the reader lags behind one tenant's timers,
 * `timer-lookahead.ts` loads the due topics of other tenants.
 */
import { KNOBS } from '../../core/knobs.ts';
import { compareTimers, firstTimerOf, type TimerEntry, type TimerPosition, toPosition } from '../../storage/indexes.ts';
import { type SystemTimer, TimerQueue } from '../scheduling/timer-queue.ts';
import type { Topic } from '../state/topic.ts';
import type { ParkingContext } from './parking-context.ts';
import { loadDueTopics } from './with-topics.ts';

/**
 * The pause before the reader retries a timer whose topic failed to load. The pause is `share` of the timer's age: 10 s
 * for a timer that was due 100 s ago. Older timers wait longer, because a retry rereads all later due timers.
 */
const RETURN = { leastMs: 1_000, share: 0.1, mostMs: 60_000 };

/**
 * The first pause between two writes of the reader's position, if the reader starts far behind. The pause is short, so
 * that a process that crashes soon after each start still makes progress. The pause doubles after each write, up to
 * `KNOBS.timerPositionMs`.
 */
const FIRST_STORE_MS = 50;

const NEVER = Number.POSITIVE_INFINITY;

interface Context extends ParkingContext {
  readonly indexEntries: { correct(topic: Topic): void };
}

interface ShardTimers {
  /** When this server began to serve the shard. */
  readonly enteredAt: number;
  /** The first timer that was not read yet. */
  position: TimerEntry;
  /** How far the running step may have read. `position` catches up at the end of the step. */
  reached: TimerEntry;
  /** The time of the first timer whose topic could not be loaded. Infinity: there is none. */
  skippedAt: number;
  /** When the reader returns to `skippedAt`, in monotonic time. */
  returnAt: number;
  /** The due timers whose topics are still loading in the background, by their time and topic. */
  readonly loading: Map<string, TimerEntry>;
  /** When the latest read of the index began. Resident topics treat their timers up to this time as fired. */
  firedUpTo: number;
  /** The resident topics whose stored timer is at or before `firedUpTo`, and has not been replaced yet. */
  readonly fired: Set<Topic>;
  /** Whether due timers were still unread after the last page. */
  isBehind: boolean;
  /** The time of the first due timer whose topic a running step loads. Infinity: there is none. */
  steppingAt: number;
  /** Whether `#storePosition` should try to advance `timersFrom`, because timers at or after that time have fired. */
  hasProgress: boolean;
  /** When the position was last stored, in monotonic time. */
  storedAt: number;
  /** The least time between `storedAt` and the next write of the position. */
  storePauseMs: number;
}

function timerOf({ logs }: Topic): number {
  let first = Number.POSITIVE_INFINITY;
  for (const { timerAt } of logs) if (timerAt !== null && timerAt < first) first = timerAt;
  return first;
}

const earlier = (a: TimerEntry, b: TimerEntry): TimerEntry => (compareTimers(a, b) <= 0 ? a : b);

/** Returns the first timer whose topic the reader has not loaded yet: it is unread, skipped or still loading. */
const firstUnloaded = ({ position, skippedAt, loading }: ShardTimers): TimerEntry =>
  loading.values().reduce(earlier, earlier(position, { timerAt: skippedAt, topic: '' }));

const loadedUpTo = (timers: ShardTimers): number => firstUnloaded(timers).timerAt;

const hasSkipped = ({ skippedAt, loading }: ShardTimers): boolean => skippedAt !== NEVER || loading.size > 0;

const isLagging = (timers: ShardTimers): boolean => timers.isBehind || hasSkipped(timers);

export class TimerReader {
  readonly #engine: Context;
  readonly #shards = new Map<number, ShardTimers>();
  /** The time of each shard's next step. */
  readonly #steps: TimerQueue<number>;
  /** When the reader began to pause, because too many loaded topics wait for services. Infinity: it is not paused. */
  #pausedAt = NEVER;

  /** @param onDue gets the shards with due timers, and must call `step` for each */
  constructor(engine: Context, onDue: (shards: readonly number[]) => void) {
    this.#engine = engine;
    this.#steps = new TimerQueue(engine.env, onDue);
  }

  /** Begins to serve a shard. The caller must run the first `step`. */
  enter(shard: number, stored: TimerPosition): void {
    const enteredAt = this.#engine.env.now();
    const position = stored.timersFrom === null ? { timerAt: enteredAt, topic: '' } : firstTimerOf(stored);
    const isFarBehind = position.timerAt + KNOBS.timerPositionMs < enteredAt;
    const timers = {
      enteredAt,
      position,
      reached: position,
      skippedAt: NEVER,
      returnAt: 0,
      loading: new Map<string, TimerEntry>(),
      firedUpTo: Number.NEGATIVE_INFINITY,
      isBehind: true,
      steppingAt: NEVER,
      hasProgress: false,
      storePauseMs: isFarBehind ? FIRST_STORE_MS : KNOBS.timerPositionMs,
    };
    this.#shards.set(shard, { ...timers, fired: new Set(), storedAt: this.#engine.env.monotonic() });
  }

  leave(shard: number): void {
    this.#shards.delete(shard);
    this.#steps.clear(shard);
  }

  stop(): void {
    this.#steps.stop();
  }

  get systemTimer(): SystemTimer {
    return this.#steps;
  }

  /** How long the oldest due timer has waited to be read, in milliseconds. */
  get lagMs(): number {
    const times = this.#shards.values().map((timers) => (isLagging(timers) ? loadedUpTo(timers) : timers.steppingAt));
    return Math.max(0, this.#engine.env.now() - Math.min(this.#pausedAt, ...times));
  }

  /** Whether topics that were due at a restart or takeover are still not loaded. They may have leases. */
  get isRecovering(): boolean {
    return [...this.#shards.values()].some((timers) => isLagging(timers) && loadedUpTo(timers) <= timers.enteredAt);
  }

  /** The number of due timers that the reader has passed, and whose topics are still loading. */
  get loadingCount(): number {
    return this.#shards.values().reduce((sum, { loading }) => sum + loading.size, 0);
  }

  /** Records that the caller postpones a due `step`. Until that step, `lagMs` is at least the length of this pause. */
  notePause(): void {
    this.#pausedAt = Math.min(this.#pausedAt, this.#engine.env.now());
  }

  /** The first timer of a shard that was not read yet. Null: this server does not serve the shard. */
  positionIn(shard: number): TimerEntry | null {
    return this.#shards.get(shard)?.position ?? null;
  }

  /** Whether the reader has passed this time in a shard. If so, it has loaded all topics with a timer at that time. */
  hasPassed(shard: number, timerAt: number): boolean {
    const timers = this.#shards.get(shard);
    return timers !== undefined && timerAt < loadedUpTo(timers);
  }

  /** Whether the reader has skipped some timers of a shard without loading their topics, and will retry them. */
  willRetry(shard: number): boolean {
    const timers = this.#shards.get(shard);
    if (timers === undefined || !hasSkipped(timers)) return false;
    // A step that is due much later than the longest retry pause is no retry: the clock was set back.
    return (
      timers.loading.size > 0 || (this.#steps.get(shard)?.at ?? NEVER) < this.#engine.env.now() + 5 * RETURN.mostMs
    );
  }

  hasFired(topic: Topic): boolean {
    return this.#timersOf(topic.shard)?.fired.has(topic) ?? false;
  }

  /** Whether the reader may already have read a topic's timer. If not, the reader will load the topic later. */
  hasReached(topic: Topic, timerAt = timerOf(topic)): boolean {
    const timers = this.#timersOf(topic.shard);
    return timers === undefined || compareTimers({ timerAt, topic: topic.name }, timers.reached) < 0;
  }

  /** Stops tracking the fired timer of a shed topic. */
  untrack(topic: Topic): void {
    this.#shards.get(topic.shard)?.fired.delete(topic);
  }

  /**
   * Records whether a topic's stored timer has fired, and schedules the next step. Call it whenever that timer may
   * have changed.
   */
  track(topic: Topic): void {
    const timers = this.#timersOf(topic.shard);
    if (timers === undefined) return;
    const timerAt = topic.damage === null ? timerOf(topic) : Number.POSITIVE_INFINITY;
    const hasFired = timerAt <= timers.firedUpTo;
    if (hasFired) timers.fired.add(topic);
    else timers.fired.delete(topic);
    this.#steps.set(topic.shard, hasFired ? timerAt + KNOBS.timerRenewalMs : timerAt);
  }

  /** Loads the topics of one page of due timers. @returns whether more timers are due */
  async step(shard: number, maxTimers = KNOBS.indexPageTopics): Promise<boolean> {
    const { state, store, env } = this.#engine;
    this.#pausedAt = NEVER;
    const timers = this.#timersOf(shard);
    if (timers === undefined) return false;
    if (!timers.isBehind && timers.skippedAt !== NEVER && env.monotonic() >= timers.returnAt) {
      const position = { timerAt: loadedUpTo(timers), topic: '' };
      Object.assign(timers, { position, skippedAt: NEVER, isBehind: true });
    }
    const { position } = timers;
    const now = env.now();
    const afterNow = { timerAt: now + 1, topic: '' };
    timers.firedUpTo = now;
    timers.reached = afterNow;
    const limit = timers.isBehind ? maxTimers : Math.min(KNOBS.timerPageRows, maxTimers);
    const { entries, next } = await store.readTimers(shard, position, limit);
    const due = entries.filter(({ timerAt }) => timerAt <= now);
    const unread = entries[due.length] ?? next;
    const reached = unread !== null && unread.timerAt <= now ? unread : afterNow;
    timers.reached = reached;
    const absent = new Set<string>();
    for (const { topic: name } of due) {
      const topic = state.topics.get(name);
      if (topic === undefined) absent.add(name);
      else this.track(topic);
    }
    if (absent.size > 0) {
      timers.steppingAt = due[0]!.timerAt;
      const unloaded = await loadDueTopics(this.#engine, [...absent]).finally(() => (timers.steppingAt = NEVER));
      for (const timer of due) {
        const load = unloaded.get(timer.topic);
        if (load !== undefined) void this.#followLoad(shard, timers, timer, load);
      }
    }
    // Discards the page if the shard has moved meanwhile, or the clock was set back.
    if (this.#timersOf(shard) !== timers || timers.position !== position) return this.#shards.has(shard);
    timers.isBehind = reached !== afterNow;
    timers.position = reached;
    timers.hasProgress ||= due.length > 0 || timers.fired.size > 0;
    if (unread !== null && !timers.isBehind) this.#steps.set(shard, unread.timerAt);
    if (timers.skippedAt !== NEVER) this.#steps.set(shard, env.now() + Math.ceil(timers.returnAt - env.monotonic()));
    await this.#storePosition(shard, timers);
    return timers.isBehind;
  }

  /** Stores the position in each shard now, without the usual pause. */
  async storePositions(): Promise<void> {
    for (const timers of this.#shards.values()) timers.storedAt = Number.NEGATIVE_INFINITY;
    await Promise.all([...this.#shards].map(([shard, timers]) => this.#storePosition(shard, timers)));
  }

  /**
   * Keeps a timer in `loading` until its topic's load ends, so that the stored position cannot pass the timer. If the
   * load fails, schedules a retry.
   */
  async #followLoad(shard: number, timers: ShardTimers, timer: TimerEntry, load: Promise<boolean>): Promise<void> {
    const name = `${timer.timerAt}/${timer.topic}`;
    // Follows each timer only once. A retry can read a timer again while its topic is still loading.
    if (timers.loading.has(name)) return;
    timers.loading.set(name, timer);
    if (!(await load)) this.#skip(timers, timer.timerAt);
    timers.loading.delete(name);
    timers.hasProgress = true;
    this.#steps.set(shard, this.#engine.env.now());
  }

  /** Schedules a retry for a due timer whose topic could not be loaded. */
  #skip(timers: ShardTimers, timerAt: number): void {
    if (timerAt >= timers.skippedAt) return;
    const { env } = this.#engine;
    const pauseMs = Math.max(RETURN.leastMs, (env.now() - timerAt) * RETURN.share);
    timers.skippedAt = timerAt;
    timers.returnAt = env.monotonic() + Math.min(pauseMs, RETURN.mostMs);
  }

  /**
   * Stores the position from which the next owner reads the timer index after a crash. The position is a time and a
   * topic name, because millions of timers can have the same time. It never passes a timer that is still in the index.
   */
  async #storePosition(shard: number, timers: ShardTimers): Promise<void> {
    const { state, env, commits, indexEntries } = this.#engine;
    const root = state.prefixes.rootOf(shard);
    if (root?.timersFrom == null) return;
    if (!timers.hasProgress && timers.position.timerAt < root.timersFrom + KNOBS.timerPeriodMs) return;
    const waitMs = timers.storedAt + timers.storePauseMs - env.monotonic();
    if (waitMs > 0) return this.#steps.set(shard, env.now() + Math.ceil(waitMs));
    timers.storedAt = env.monotonic();
    timers.storePauseMs = Math.min(2 * timers.storePauseMs, KNOBS.timerPositionMs);
    let from = firstUnloaded(timers);
    const old: Topic[] = [];
    for (const topic of timers.fired) {
      const timerAt = timerOf(topic);
      from = earlier(from, { timerAt, topic: topic.name });
      if (timerAt + KNOBS.timerRenewalMs <= env.now()) old.push(topic);
    }
    timers.hasProgress = timers.fired.size > 0;
    if (timers.hasProgress && !hasSkipped(timers)) this.#steps.set(shard, from.timerAt + KNOBS.timerRenewalMs);
    if (compareTimers(from, firstTimerOf(root)) > 0) {
      await this.#engine.execute(() => {
        Object.assign(state.editRoot(root), toPosition(from));
      });
    }
    while (old.length > 0) {
      for (const topic of old.splice(-KNOBS.stepRows)) indexEntries.correct(topic);
      await commits.join();
    }
  }

  /**
   * Returns the reader's state for a shard. If the clock was set back, it first rewinds the reader's position to now.
   * Otherwise new timers would lie before the position, and never be read.
   */
  #timersOf(shard: number): ShardTimers | undefined {
    const timers = this.#shards.get(shard);
    if (timers === undefined) return undefined;
    const now = this.#engine.env.now();
    if (now >= timers.firedUpTo && now + 1 >= timers.position.timerAt) return timers;
    timers.firedUpTo = now;
    timers.position = timers.position.timerAt < now ? { ...timers.position } : { timerAt: now, topic: '' };
    for (const topic of timers.fired) if (timerOf(topic) > now) timers.fired.delete(topic);
    this.#steps.set(shard, now);
    return timers;
  }
}
