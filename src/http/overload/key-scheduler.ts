/**
 * The key scheduler shares the time of the event loop among API keys (Q10). A call waits for a time slice of its key
 * before the server reads its body, and again before the server parses it.
 *
 * A *tenant* is a key that is limited to prefixes. Two such keys are different tenants if they share no topic.
 *
 * - **Round robin.** In each round of the event loop, each key runs calls for one slice. So a flood delays mostly its
 *   own key. After a slice, a tenant with a backlog skips `TURNS_OF_A_CALL` rounds, so that another tenant's call can
 *   finish. A key that has used little time gets longer slices, and skips no round (`SAVINGS`).
 * - **Pauses.** The server cannot interrupt a call, so a long call stalls all keys. The scheduler pauses a tenant that
 *   causes too many stalls while another tenant is active.
 * - **Pacing.** A paused key may still make *urgent* calls, which keep leases alive. Its other calls are refused. Even
 *   a refusal costs time. So each kind of call waits in its own queue (`URGENCIES`). After each call of a paused key,
 *   that queue waits for a multiple of the time that the call took.
 * - **Window.** Commits run in order, so a key's large writes would delay all later calls on a slow store. While
 *   another tenant is active, a tenant's calls wait once it has `KEY_TIME.windowBytes` uncommitted. Urgent and other
 *   calls count their bytes separately, so enqueues never hold back urgent calls.
 *
 * A server without keys queues calls only to keep each turn of the event loop short. Node accepts one connection in
 * each turn, so long turns could delay a health check's connection for a minute.
 */

import { systemTimers, whenOver } from '../../api/environment.ts';
import { eventLoopYielder } from '../../api/event-loop-yielder.ts';
import { mayUse } from '../../core/api-key.ts';
import { KEY_TIME, TURNS_OF_A_CALL } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { nextTurn, restAfter } from '../../core/runtime.ts';
import { gcMsBetween, recordGcPauses } from './gc-pauses.ts';
import type { Account } from './key-accounts.ts';
import { type Burst, metered, startBurst } from './query-meter.ts';
import { runQueueMs } from './run-queue.ts';

/** How often the scheduler rechecks calls that wait because their key is paused or has too many uncommitted bytes. */
const TICK_MS = 10;
/** A tenant counts as active for this time after a call. */
const ACTIVE_MS = 10_000;
/** The length of a time slice while only one key is active. Longer slices put more calls into each commit. */
const ALONE_SLICE_MS = 20;
/**
 * A key saves up unused run time, like a token bucket. The savings grow by `share` of the elapsed time, up to `maxMs`.
 * The key spends them on longer time slices, of at most `KEY_TIME.freeMs`. Without savings, a key would get only 1 % of
 * the time when another tenant's background work stretches each round to 20 ms.
 */
const SAVINGS = { share: 1 / 8, maxMs: 20 };
/** How many requests may skip the scheduler in each turn of the event loop. See `admitsProbe`. */
const PROBES_PER_TURN = 8;
const EVENT_LOOP = { soon: setImmediate, monotonic: () => performance.now() };

/**
 * The queues of a key's calls, in the order in which they are served:
 * - `begun`: the next steps of running calls, such as the parsing of a large body. They are never held back or refused.
 * - `urgent`: calls that keep leases alive. They run even while their key is paused.
 * - `normal`: all other calls. They are refused while their key is paused.
 */
const URGENCIES = ['begun', 'urgent', 'normal'] as const;
type Urgency = (typeof URGENCIES)[number];

interface Call {
  readonly urgency: Urgency;
  /** The announced size of the body. The server must read and discard these bytes even if it refuses the call. */
  readonly bytes: number;
  /** Runs the call, or refuses it with the given error. */
  readonly begin: (refusal: QueueError | null) => void;
}

interface CallQueue {
  /** When each waiting call was queued, the oldest call first. */
  readonly calls: Map<Call, number>;
  /** While the key is paused, no call in this queue starts before this time. */
  restsUntil: number;
}

interface KeyState extends Readonly<Record<Urgency, CallQueue>> {
  lastCallAt: number;
  /** The number of scheduler rounds that the key must still skip, so that another tenant's call can finish. */
  skips: number;
  /** The key's unused run time (see `SAVINGS`). `at` is the `threadTime()` at which `ms` was computed. */
  saved: { readonly ms: number; readonly at: number };
  /**
   * When the key's penalty ends. `#charge` postpones this time when the key blocks the event loop. The key is paused
   * while `paidAt` is more than `KEY_TIME.creditMs` in the future.
   */
  paidAt: number;
}

export class KeyScheduler {
  /** The state of each key that is active, or still has a penalty. */
  readonly #keys = new Map<Account, KeyState>();
  /** Keys with queued calls. */
  readonly #backlogged = new Set<Account>();
  readonly #onRefusal: () => void;
  readonly #requiresKeys: boolean;
  readonly #endOfLongTurn = eventLoopYielder(ALONE_SLICE_MS);
  #probesInTurn = 0;
  /** The key that `#chargeUntilWait` is timing now. `meter` skips this key, so that no work is charged twice. */
  #inSlice: Account | null = null;
  #isRunning = false;
  #tick: NodeJS.Timeout | undefined;
  #sweptAt = 0;
  #lastTenantCallAt = Number.NEGATIVE_INFINITY;

  /** @param onRefusal called for each call that is refused because its key is paused */
  constructor(requiresKeys: boolean, onRefusal: () => void) {
    this.#requiresKeys = requiresKeys;
    this.#onRefusal = onRefusal;
    if (requiresKeys) recordGcPauses();
  }

  /**
   * Whether a call may skip the scheduler: the server requires no keys, no call is queued, and the current turn of the
   * event loop is still short.
   */
  mayBypass(): boolean {
    return !this.#requiresKeys && this.#backlogged.size === 0 && this.#endOfLongTurn() === null;
  }

  /**
   * Whether a health check or a similar request may skip the scheduler. Only the first `PROBES_PER_TURN` such requests
   * in each turn of the event loop may skip it. Health checks need no key, so anyone could flood the server with them.
   */
  admitsProbe(): boolean {
    if (this.#probesInTurn === 0) setImmediate(() => (this.#probesInTurn = 0));
    return ++this.#probesInTurn <= PROBES_PER_TURN;
  }

  /** Whether any key with prefixes has called within `ACTIVE_MS`. */
  get isTenantActive(): boolean {
    return performance.now() - this.#lastTenantCallAt <= ACTIVE_MS;
  }

  /**
   * Queues a call. The key is charged for the time that `begin` runs, up to its first wait for I/O or a commit.
   * @returns a function that removes the call, and tells whether it was still queued
   */
  queue(account: Account, call: Call): () => boolean {
    const key = this.#keys.get(account) ?? newKey();
    const { calls } = key[call.urgency];
    key.lastCallAt = performance.now();
    if (account.key?.prefixes) this.#lastTenantCallAt = key.lastCallAt;
    calls.set(call, key.lastCallAt);
    this.#keys.set(account, key);
    this.#backlogged.add(account);
    void this.#run();
    return () => calls.delete(call);
  }

  /**
   * Makes a running call wait for its key's next time slice, if another tenant is active. The key is then charged for
   * the call's work up to its next wait for I/O.
   * @param isRead whether the call is a running query that changes nothing
   * @throws QueueError `busy` for a read, if the key is paused and runs several queries
   */
  async resume(account: Account, isRead = false): Promise<void> {
    if (!this.#isOtherTenantActive(account, performance.now())) return;
    await new Promise((begin) => this.queue(account, { urgency: 'begun', bytes: 0, begin }));
    if (isRead) this.#checkQuery(account);
  }

  /**
   * Charges a key for the time to process a body or an answer. The time is estimated from the size, because this work
   * happens outside the key's measured time slices.
   * @param charged the part of `bytes` that was charged earlier
   */
  chargeBytes(account: Account, bytes: number, charged = 0): void {
    this.#charge(account, stallOf(bytes / KEY_TIME.bytesPerMs) - stallOf(charged / KEY_TIME.bytesPerMs));
  }

  /** Runs a query. While another tenant is active, the key is also charged for the query's work after each `await`. */
  async meter<T>(account: Account, query: () => Promise<T>): Promise<T> {
    const charge = (burst: Burst): void => {
      if (this.#inSlice !== account) this.#chargeBurst(account, burst);
    };
    const payer = { charge, checkTime: () => this.#checkQuery(account) };
    account.queries++;
    try {
      return await (this.#isOtherTenantActive(account, performance.now()) ? metered(payer, query) : query());
    } finally {
      account.queries--;
    }
  }

  /**
   * Throws `busy` if the key is paused and runs several queries. A key's only query is never stopped. Otherwise a
   * costly query could cause the pause itself, and would fail on every attempt.
   */
  #checkQuery(account: Account): void {
    if (account.queries > 1) this.refuseIfPaused(account);
  }

  /** @throws QueueError `busy` if the key is paused for having blocked the event loop */
  refuseIfPaused(account: Account): void {
    const key = this.#keys.get(account);
    const pauseMs = key === undefined ? 0 : pauseOf(key, performance.now());
    if (pauseMs <= 0) return;
    this.#onRefusal();
    throw pausedError(pauseMs);
  }

  /** Runs a long poll for tasks, and aborts it if its key gets paused, so that it leases nothing during the pause. */
  async untilPaused<T>(account: Account, signal: AbortSignal, poll: (signal: AbortSignal) => Promise<T>): Promise<T> {
    if (!account.key?.prefixes) return poll(signal);
    const ending = new AbortController();
    const cancel = whenOver(systemTimers, null, signal, () => ending.abort());
    account.leasePolls.add(ending);
    return poll(ending.signal).finally(() => {
      account.leasePolls.delete(ending);
      cancel();
    });
  }

  /**
   * Caps a lease call's `max` while another tenant is active. A long poll leases its tasks when they arrive, outside
   * its key's time slices. So only this cap limits how long the leasing blocks the event loop.
   */
  leaseSize(account: Account, max: number): number {
    return max > KEY_TIME.leaseTasks && this.#isOtherTenantActive(account, performance.now())
      ? KEY_TIME.leaseTasks
      : max;
  }

  /**
   * Runs `work` and the promise callbacks that follow it without I/O. Charges their CPU time to the API key.
   * @returns that CPU time in milliseconds, at most the elapsed time
   */
  async #chargeUntilWait(account: Account, work: () => void): Promise<number> {
    const endBurst = startBurst();
    this.#inSlice = account;
    work();
    await new Promise((resolve) => process.nextTick(resolve));
    this.#inSlice = null;
    return this.#chargeBurst(account, endBurst());
  }

  /**
   * Charges a key for its work between two waits for I/O. Later refunds any garbage collection during that work.
   * @returns the cost in milliseconds
   */
  #chargeBurst(account: Account, { begunAt, endedAt, elapsedMs, cpuMs }: Burst): number {
    const costMs = Math.min(cpuMs, elapsedMs);
    const penaltyMs = this.#charge(account, stallOf(costMs));
    const refundGc = async (key: KeyState): Promise<void> => {
      for (let turn = 0; turn < TURNS_OF_A_CALL; turn++) await nextTurn(EVENT_LOOP);
      const ownMs = Math.min(costMs, elapsedMs - gcMsBetween(begunAt, endedAt));
      key.paidAt -= Math.max(0, penaltyMs - stallOf(ownMs) * KEY_TIME.pauseFactor);
    };
    if (penaltyMs > 0) void refundGc(this.#keys.get(account)!);
    return costMs;
  }

  /** Adds to a key's penalty for stalling the event loop, if another tenant is active. @returns the increase */
  #charge(account: Account, stallMs: number): number {
    if (stallMs === 0) return 0;
    const [key, now] = [this.#keys.get(account), performance.now()];
    if (key === undefined || !this.#isOtherTenantActive(account, now)) return 0;
    const before = Math.max(key.paidAt, now);
    key.paidAt = Math.min(before + stallMs * KEY_TIME.pauseFactor, now + KEY_TIME.creditMs + KEY_TIME.longestPauseMs);
    if (pauseOf(key, now) > 0) for (const poll of account.leasePolls) poll.abort();
    return key.paidAt - before;
  }

  /**
   * Whether another tenant has called within `ACTIVE_MS`. Two keys belong to different tenants if both are restricted
   * to prefixes, and they have no topic in common.
   */
  #isOtherTenantActive({ key }: Account, now: number): boolean {
    const own = key?.prefixes ?? null;
    if (own === null) return false;
    for (const [other, { lastCallAt }] of this.#keys) {
      const theirs = other.key?.prefixes ?? null;
      if (theirs === null || now - lastCallAt > ACTIVE_MS) continue;
      if (!theirs.some((prefix) => mayUse(own, prefix)) && !own.some((prefix) => mayUse(theirs, prefix))) return true;
    }
    return false;
  }

  /** Whether the oldest call in one of a key's queues may start now. */
  #mayBegin(account: Account, key: KeyState, urgency: Urgency, now: number): boolean {
    if (key[urgency].calls.size === 0) return false;
    if (urgency === 'begun') return true;
    if (pauseOf(key, now) > 0) return isRested(key[urgency], now);
    return account.uncommittedBytes[urgency] < KEY_TIME.windowBytes || !this.#isOtherTenantActive(account, now);
  }

  async #run(): Promise<void> {
    if (this.#isRunning) return;
    this.#isRunning = true;
    clearTimeout(this.#tick);
    // A server without API keys queues calls only when the event loop is busy. So it yields first, to let Node accept
    // new connections.
    if (!this.#requiresKeys) await restAfter(EVENT_LOOP, ALONE_SLICE_MS);
    for (let hasServed = true; hasServed && this.#backlogged.size > 0;) {
      await nextTurn(EVENT_LOOP);
      this.#sweep();
      hasServed = false;
      const begunAt = performance.now();
      for (const account of [...this.#backlogged]) hasServed = (await this.#runSlice(account)) || hasServed;
      await restAfter(EVENT_LOOP, stallOf(performance.now() - begunAt));
    }
    this.#isRunning = false;
    if (this.#backlogged.size > 0) this.#tick = setTimeout(() => void this.#run(), TICK_MS);
  }

  /** Runs a key's queued calls for one time slice. Returns false if they must all wait for a timer or a commit. */
  async #runSlice(account: Account): Promise<boolean> {
    const key = this.#keys.get(account)!;
    if (key.skips > 0) {
      key.skips--;
      return true;
    }
    const isAlone = this.#keys.size === 1 || !this.#requiresKeys;
    const begunAt = threadTime();
    const savedMs = Math.min(SAVINGS.maxMs, key.saved.ms + (begunAt - key.saved.at) * SAVINGS.share);
    const sliceMs = Math.min(KEY_TIME.freeMs, Math.max(KEY_TIME.sliceMs, savedMs));
    const until = performance.now() + (isAlone ? ALONE_SLICE_MS : sliceMs);
    let served = 0;
    while ((served === 0 || performance.now() < until) && (await this.#runNext(account, key))) served++;
    const endedAt = threadTime();
    key.saved = { ms: Math.max(0, savedMs - (endedAt - begunAt)), at: endedAt };
    if (URGENCIES.every((urgency) => key[urgency].calls.size === 0)) this.#backlogged.delete(account);
    else if (served > 0 && key.saved.ms < KEY_TIME.sliceMs && this.#isOtherTenantActive(account, until))
      key.skips = TURNS_OF_A_CALL;
    return served > 0;
  }

  /** Runs or refuses the key's next call, and charges the key for it. Returns false if no call may start now. */
  async #runNext(account: Account, key: KeyState): Promise<boolean> {
    const begunAt = performance.now();
    const name = URGENCIES.find((urgency) => this.#mayBegin(account, key, urgency, begunAt));
    if (name === undefined) return false;
    const queue = key[name];
    const call = queue.calls.keys().next().value!;
    const pauseMs = pauseOf(key, begunAt);
    const isPaused = pauseMs > 0;
    const isRefused = isPaused && name === 'normal';
    queue.calls.delete(call);
    if (isRefused) this.#onRefusal();
    const costMs = await this.#chargeUntilWait(account, () => call.begin(isRefused ? pausedError(pauseMs) : null));
    if (isPaused) {
      const restMs = (costMs + call.bytes / KEY_TIME.bytesPerMs) * KEY_TIME.restFactor;
      // Throttles the paused key: the next call in this queue waits `restMs`. The wait starts at the end of the
      // previous wait, but at most `TICK_MS` before this call. This backdating lets the queue catch up, because the
      // scheduler may wake only once per tick. Without it, even a wait of 1 ms would allow only one call per tick.
      queue.restsUntil = Math.max(queue.restsUntil, begunAt - TICK_MS) + Math.min(restMs, KEY_TIME.longestRestMs);
    }
    return true;
  }

  /** Evicts the state of idle keys that have no penalty left. */
  #sweep(): void {
    const now = performance.now();
    if (now - this.#sweptAt < ACTIVE_MS) return;
    this.#sweptAt = now;
    for (const [account, { lastCallAt, paidAt }] of this.#keys) {
      const isIdle =
        now - lastCallAt > ACTIVE_MS &&
        account.queries + account.leasePolls.size === 0 &&
        !this.#backlogged.has(account);
      if (isIdle && paidAt < now) this.#keys.delete(account);
    }
  }
}

/** A clock in milliseconds that stands still while this thread waits for a processor. */
const threadTime = (): number => performance.now() - runQueueMs();

const newCallQueue = (): CallQueue => ({ calls: new Map(), restsUntil: 0 });
const newKey = (): KeyState => ({
  ...{ begun: newCallQueue(), urgent: newCallQueue(), normal: newCallQueue() },
  ...{ lastCallAt: 0, skips: 0, saved: { ms: 0, at: threadTime() }, paidAt: 0 },
});

/** How long a key is still paused. Zero or less: it is not. */
const pauseOf = ({ paidAt }: KeyState, now: number): number => paidAt - KEY_TIME.creditMs - now;

/**
 * Whether the oldest call in a queue of a paused key has waited long enough. A call that will be refused also waits
 * `refusalDelayMs`, so that its client cannot retry in a busy loop.
 */
function isRested({ calls, restsUntil }: CallQueue, now: number): boolean {
  for (const [{ urgency }, queuedAt] of calls) {
    return now >= restsUntil && (urgency === 'urgent' || now - queuedAt >= KEY_TIME.refusalDelayMs);
  }
  return false;
}

const stallOf = (ms: number): number => Math.max(0, ms - KEY_TIME.freeMs);

const pausedError = (ms: number): QueueError =>
  new QueueError(
    'busy',
    `This key has used its share of the server's time, because its large calls delay other tenants; try again in ${Math.ceil(ms / 1000)} s, and send fewer tasks in one call`,
  );
