import type { Environment } from '../../api/environment.ts';

/**
 * The wall clock has jumped if it has advanced at least this much more than the monotonic clock. A smaller difference
 * may be only rounding, so it is carried over to the next reading.
 */
const MIN_JUMP_MS = 2;
/** How many jumps the clock remembers. If it forgets a jump of 5 s, a limit that began before can end 5 s early. */
const MAX_JUMPS = 64;

/**
 * The clock of the topics' limits (Q9). Limits run on monotonic time, so that a correction of the wall clock cannot
 * shorten them. But the store holds wall-clock times, and an evicted topic has only those. So this clock remembers the
 * forward jumps of the wall clock, and leaves them out when it converts a stored time.
 */
export class LimitClock {
  readonly #env: Pick<Environment, 'now' | 'monotonic'>;
  /** The latest jumps, oldest first. `after` is the last wall-clock time that was read before the jump. */
  readonly #jumps: { readonly after: number; readonly ms: number }[] = [];
  #lastWallTime = Number.NEGATIVE_INFINITY;
  /** The lowest value of wall-clock time minus monotonic time since the last jump. */
  #leadMs = Number.POSITIVE_INFINITY;

  constructor(env: Pick<Environment, 'now' | 'monotonic'>) {
    this.#env = env;
  }

  /** The monotonic time, in milliseconds. */
  now(): number {
    return this.#env.monotonic();
  }

  /**
   * Like `now`, but also reads the wall clock. Use it for an event whose wall-clock time goes to the store. The reading
   * lets `pastTime` tell whether a jump of the clock came before or after the event.
   */
  stamp(): number {
    return this.#read().now;
  }

  /** Converts a stored wall-clock time to monotonic time. A future time, from a clock that was ahead, counts as now. */
  pastTime(storedAt: number): number {
    const { wallTime, now } = this.#read();
    const jumpedMs = this.#jumps.reduce((sum, { after, ms }) => (storedAt <= after ? sum + ms : sum), 0);
    return now - Math.max(0, wallTime - storedAt - jumpedMs);
  }

  /**
   * Returns the settings with `blockedUntil` in monotonic time. Unlike the other limits, `blockedUntil` names a
   * wall-clock time, so it follows jumps of the wall clock.
   */
  convert<S extends { readonly blockedUntil: number | null }>(settings: S): S {
    if (settings.blockedUntil === null) return settings;
    return { ...settings, blockedUntil: settings.blockedUntil - this.#env.now() + this.now() };
  }

  /** Reads both clocks, and records a jump since the last reading. */
  #read(): { readonly wallTime: number; readonly now: number } {
    // Reads the monotonic clock twice, so that a pause of the process between two reads does not look like a jump.
    const [before, wallTime, now] = [this.now(), this.#env.now(), this.now()];
    const riseMs = wallTime - now - this.#leadMs;
    if (riseMs >= MIN_JUMP_MS && this.#jumps.push({ after: this.#lastWallTime, ms: riseMs }) > MAX_JUMPS)
      this.#jumps.shift();
    this.#leadMs = riseMs >= MIN_JUMP_MS ? wallTime - now : Math.min(this.#leadMs, wallTime - before);
    this.#lastWallTime = wallTime;
    return { wallTime, now };
  }
}
