import { randomFillSync } from 'node:crypto';
import { uptime } from 'node:os';
import { encodeTime, ulid } from 'ulid';
import { isExtensionLate } from '../core/local-leases.ts';
import { JUMP_MS } from '../core/runtime.ts';
import { eventLoopYielder } from './event-loop-yielder.ts';

/** Time, randomness and timers for the queue. The simulator provides its own. */
export interface Environment {
  /** The time by the clock of the store, in milliseconds since 1970. It never goes back. */
  now(): number;
  /**
   * Milliseconds since an arbitrary moment. Clock corrections do not affect it, so rate limits and cooldowns use it.
   */
  monotonic(): number;
  /** A number from 0 up to 1, for jitter. */
  random(): number;
  /** Returns 128 random bits in base64url. The text never begins with a hyphen, which a CLI would read as an option. */
  token(): string;
  /** Returns a ULID (https://github.com/ulid/spec) that is larger than all earlier ones. */
  ulid(at: number): string;
  /**
   * Calls back after `ms` milliseconds. The returned function cancels the timer.
   *
   * Set `mayBeEarly` when waiting for a time of day, because timers stop while a machine sleeps. With this option, the
   * timer may fire early. The caller must then check the clock, and set the timer again.
   */
  timer(ms: number, call: () => void, options?: { readonly mayBeEarly: boolean }): () => void;
  /**
   * Returns a promise if calls have blocked the event loop for too long, and null otherwise. The promise resolves after
   * the event loop has run timers, signals and I/O.
   */
  readonly yieldToEventLoop?: () => Promise<void> | null;
  /** Whether a blocked event loop delays the extension of a lease that a client in this process holds. */
  readonly isExtensionLate?: (leaseId: string) => boolean;
  /** Whether workers run in other processes. If so, a restarted server gives their leases a grace period. */
  readonly hasRemoteWorkers?: boolean;
  /** Milliseconds since this process last stalled, so that workers could not extend their leases. Infinity: never. */
  readonly msSinceStall?: () => number;
  /** Whether a tenant (an API key with prefixes) has called lately. If so, long work yields to calls more often. */
  readonly isTenantActive?: () => boolean;
  /**
   * Stops a query whose API key has used up its share of server time (Q10). Call it before each costly step.
   * @throws QueueError `busy`
   */
  readonly checkQueryTime?: () => void;
}

/** The budget of the completion scanner. */
export interface ScannerOptions {
  /** How many checkpoints, index entries and tasks the scanner reads in a second. Default: 400. */
  readonly rowsPerSecond?: number;
  /** The least time between two visits of a checkpoint, in milliseconds. Default: one minute. */
  readonly intervalMs?: number;
}

export { pause, whenOver, within } from '../core/runtime.ts';

const COUNT_DIGITS = 4;
const IDS_PER_MS = 32 ** COUNT_DIGITS;
const POOL_BYTES = 8192;
/** The maximum delay of Node's 32-bit timers. A longer timer fires early, and the caller must set it again. */
const LONGEST_TIMER_MS = 2 ** 31 - 1;
/** A timer with `mayBeEarly` fires after at most this delay, so that its caller can check the clock again. */
const CHECK_CLOCK_MS = 1_000;
/** How long a jump of the wall clock must persist before `steadyClock` accepts the new time. */
const JUMP_LASTS_MS = 10_000;
const CLOCK_SET_BACK =
  "found the machine's clock set back; on SQLite, time runs at half speed until it is right, or until a restart";

/** The timers of a real process. */
export const systemTimers: Pick<Environment, 'timer'> = {
  timer: (ms, call, options) => {
    const timer = setTimeout(call, Math.min(Math.max(0, ms), options?.mayBeEarly ? CHECK_CLOCK_MS : LONGEST_TIMER_MS));
    return () => clearTimeout(timer);
  },
};

/** The environment of a real process. @param log gets a warning if the machine's clock is set back */
export function systemEnvironment(log?: { warn(fields: object, message: string): void }): Environment {
  const pool = new Uint8Array(POOL_BYTES);
  let used = POOL_BYTES;
  const take = (bytes: number): number => {
    if (used + bytes > POOL_BYTES) {
      randomFillSync(pool);
      used = 0;
    }
    used += bytes;
    return used - bytes;
  };
  // Gives the ULID library pooled random bytes. By default it makes a system call per character: 72 µs per id instead
  // of 1 µs.
  const nextUlid = risingUlids(() => pool[take(1)]! / 256);
  return {
    now: steadyClock(
      Date.now,
      () => performance.now(),
      () => uptime() * 1_000,
      (aheadMs) => log?.warn({ aheadMs }, CLOCK_SET_BACK),
    ),
    monotonic: () => performance.now(),
    random: Math.random,
    token: () => {
      for (;;) {
        const at = take(16);
        const token = Buffer.from(pool.buffer, at, 16).toString('base64url');
        if (!token.startsWith('-')) return token;
      }
    },
    ulid: nextUlid,
    ...systemTimers,
    yieldToEventLoop: eventLoopYielder(),
    isExtensionLate: (leaseId) => isExtensionLate(leaseId, Date.now()),
  };
}

/**
 * Makes a generator of ascending ULIDs. The ids of one millisecond share 60 random bits, and end in a counter. So each
 * call encodes only the counter.
 */
function risingUlids(random: () => number): (at: number) => string {
  let [time, start, count] = [0, '', IDS_PER_MS];
  return (at) => {
    if (at > time || count === IDS_PER_MS) {
      time = Math.max(at, time + 1);
      start = ulid(time, random).slice(0, -COUNT_DIGITS);
      count = 0;
    }
    return start + encodeTime(count++, COUNT_DIGITS);
  };
}

/**
 * Makes a clock that follows the wall clock, but never goes back. It accepts a jump only after ten seconds, so a brief
 * error ends no lease. After a jump back, it runs at half speed until the clocks agree. Stopping instead would delay
 * all lease expiries and retries.
 *
 * A suspension of the machine looks like a jump, but the uptime confirms it. So the clock follows it at once.
 *
 * @param wall the machine's clock, in milliseconds since 1970
 * @param monotonic milliseconds since an arbitrary moment, excluding suspensions
 * @param uptime like `monotonic`, but including suspensions. It is slow, so the clock rereads it only after a jump
 * @param onSetBack runs when the clock accepts a jump back. It gets this clock's lead over the wall clock
 */
export function steadyClock(
  wall: () => number,
  monotonic: () => number,
  uptime: () => number,
  onSetBack?: (aheadMs: number) => void,
): () => number {
  let offset = wall() - monotonic();
  let lastWallOffset = offset;
  let suspendedMs = uptime() - monotonic();
  let [last, lastElapsed] = [0, monotonic()];
  let jumpSeenAt: number | null = null;
  return () => {
    const elapsed = monotonic();
    const wallOffset = wall() - elapsed;
    const jumpMs = wallOffset - lastWallOffset;
    lastWallOffset = wallOffset;
    if (jumpMs > JUMP_MS) {
      const newlySuspendedMs = uptime() - elapsed - suspendedMs;
      suspendedMs += newlySuspendedMs;
      if (newlySuspendedMs > JUMP_MS) offset += Math.min(newlySuspendedMs, jumpMs);
    }
    const drift = wallOffset - offset;
    if (Math.abs(drift) <= JUMP_MS) {
      offset += drift;
      jumpSeenAt = null;
    } else if (jumpSeenAt === null) {
      jumpSeenAt = elapsed;
    } else if (elapsed - jumpSeenAt > JUMP_LASTS_MS) {
      offset += drift;
      jumpSeenAt = null;
      if (drift < 0) onSetBack?.(Math.round(last - elapsed - offset));
    }
    last = Math.max(last + (elapsed - lastElapsed) / 2, elapsed + offset);
    lastElapsed = elapsed;
    return Math.floor(last);
  };
}
