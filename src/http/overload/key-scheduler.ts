/**
 * Shares the time of the event loop among API keys (Q10). A call waits for a turn of its key before the server reads its body,
 * and again before the server parses it.
 *
 * - **Round robin.** In each round of the event loop, each key runs calls for one slice. So a flood delays mostly its own key.
 * - **Pauses.** The server cannot interrupt a call, so a long call stalls all others. A key with prefixes pays for each stall
 *   with a pause, but only while another tenant uses the server.
 */
import { setImmediate } from 'node:timers/promises';
import { mayUse } from '../../core/api-key.ts';
import { KEY_TIME } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import type { Account } from './accounts.ts';

/** A paused call waits this long before it is refused. An immediate refusal would let the caller repeat it without a pause. */
const HOLD_MS = 1_000;
/** How often the server looks at paused calls. */
const TICK_MS = 10;
/** A tenant counts as active for this time after a call. */
const ACTIVE_MS = 10_000;
/** The slice of a key that has the server to itself. Longer slices put more calls into each commit. */
const ALONE_SLICE_MS = 20;

interface Call {
  readonly since: number;
  /** @param refusal null: the call has its turn */
  readonly begin: (refusal: QueueError | null) => void;
}

/** The calls of one key that wait for a turn. */
interface Line {
  /** Calls that keep leases alive. They come first, and no pause holds them back. */
  readonly urgent: Set<Call>;
  readonly others: Set<Call>;
  calledAt: number;
  /** When the key has paid for all its stalls. */
  paidAt: number;
}

export class KeyScheduler {
  /** Keys that have called lately, or are still paused. */
  readonly #lines = new Map<Account, Line>();
  readonly #waiting = new Set<Account>();
  readonly #refused: () => void;
  #isRunning = false;
  #tick: NodeJS.Timeout | undefined;
  #sweptAt = 0;

  /** @param refused called for each call that a pause refuses */
  constructor(refused: () => void) {
    this.#refused = refused;
  }

  /**
   * Queues a call. The key pays for the work that `begin` starts, up to the first wait for I/O or a commit.
   * @returns removes the call from its line, and tells whether it was still waiting
   */
  queue(account: Account, isUrgent: boolean, begin: Call['begin']): () => boolean {
    const call = { since: performance.now(), begin };
    const line = this.#lines.get(account) ?? { urgent: new Set(), others: new Set(), calledAt: 0, paidAt: 0 };
    const calls = isUrgent ? line.urgent : line.others;
    line.calledAt = call.since;
    calls.add(call);
    this.#lines.set(account, line);
    this.#waiting.add(account);
    void this.#run();
    return () => calls.delete(call);
  }

  /**
   * Charges a key for a body or an answer. The server reads, stores and sends these bytes outside of turns.
   * @param charged how many of the bytes the key has been charged for already
   */
  chargeBytes(account: Account, bytes: number, charged = 0): void {
    this.#charge(account, stallOf(bytes / KEY_TIME.bytesPerMs) - stallOf(charged / KEY_TIME.bytesPerMs));
  }

  #charge(account: Account, stallMs: number): void {
    if (stallMs === 0) return;
    const [line, now] = [this.#lines.get(account), performance.now()];
    if (line === undefined || !this.#hasNeighbour(account, now)) return;
    const paidAt = Math.max(line.paidAt, now) + stallMs * KEY_TIME.pauseFactor;
    line.paidAt = Math.min(paidAt, now + KEY_TIME.creditMs + KEY_TIME.longestPauseMs);
  }

  /** Whether another tenant is active: a key with prefixes that shares no topic with this key. */
  #hasNeighbour({ key }: Account, now: number): boolean {
    const own = key?.prefixes ?? null;
    if (own === null) return false;
    for (const [other, { calledAt }] of this.#lines) {
      const theirs = other.key?.prefixes ?? null;
      if (theirs === null || now - calledAt > ACTIVE_MS) continue;
      if (!theirs.some((one) => mayUse(own, one)) && !own.some((one) => mayUse(theirs, one))) return true;
    }
    return false;
  }

  async #run(): Promise<void> {
    if (this.#isRunning) return;
    this.#isRunning = true;
    clearTimeout(this.#tick);
    for (let hasServed = true; hasServed && this.#waiting.size > 0; ) {
      await setImmediate();
      this.#sweep();
      hasServed = false;
      for (const account of [...this.#waiting]) hasServed = (await this.#serve(account)) || hasServed;
    }
    this.#isRunning = false;
    if (this.#waiting.size > 0) this.#tick = setTimeout(() => void this.#run(), TICK_MS);
  }

  /** Runs calls of a key for one slice. @returns whether it ran any */
  async #serve(account: Account): Promise<boolean> {
    const line = this.#lines.get(account)!;
    const until = performance.now() + (this.#lines.size === 1 ? ALONE_SLICE_MS : KEY_TIME.sliceMs);
    let served = 0;
    while ((served === 0 || performance.now() < until) && (await this.#serveNext(account, line))) served++;
    if (line.urgent.size + line.others.size === 0) this.#waiting.delete(account);
    return served > 0;
  }

  async #serveNext(account: Account, line: Line): Promise<boolean> {
    const calls = line.urgent.size > 0 ? line.urgent : line.others;
    const [call] = calls;
    const begunAt = performance.now();
    const pauseMs = calls === line.urgent ? 0 : line.paidAt - KEY_TIME.creditMs - begunAt;
    if (call === undefined || (pauseMs > 0 && begunAt - call.since < HOLD_MS)) return false;
    calls.delete(call);
    if (pauseMs > 0) this.#refused();
    const before = process.cpuUsage();
    call.begin(pauseMs > 0 ? paused(pauseMs) : null);
    // Node runs this callback when no promise has work left.
    await new Promise((resolve) => process.nextTick(resolve));
    // The processor time leaves out other processes, and the elapsed time leaves out other threads.
    const { user, system } = process.cpuUsage(before);
    this.#charge(account, stallOf(Math.min((user + system) / 1000, performance.now() - begunAt)));
    return true;
  }

  #sweep(): void {
    const now = performance.now();
    if (now - this.#sweptAt < ACTIVE_MS) return;
    this.#sweptAt = now;
    for (const [account, { calledAt, paidAt }] of this.#lines) {
      if (now - calledAt > ACTIVE_MS && paidAt < now && !this.#waiting.has(account)) this.#lines.delete(account);
    }
  }
}

const stallOf = (ms: number): number => Math.max(0, ms - KEY_TIME.freeMs);

const paused = (ms: number): QueueError =>
  new QueueError(
    'busy',
    `This key has used its share of the server's time, because its large calls delay other tenants; try again in ${Math.ceil(ms / 1000)} s, and send fewer tasks in one call`,
  );
