/**
 * A process stalls when its disk hangs in a sync, when it is swapped out, or when a signal stops it. Its event loop
 * then reads no calls, and runs the overdue timers first when it goes on.
 */

/** A gap of this length between two ticks counts as a stall. */
const STALL_MS = 2_000;
const TICK_MS = 500;

/** Makes `Environment.msSinceStall`. Its timer runs as long as the process, but does not keep it alive. */
export function watchForStalls(): () => number {
  let tickedAt = performance.now();
  let stallEndedAt = Number.NEGATIVE_INFINITY;
  // Each caller ticks too, because it may run after a stall, but before the timer.
  const tick = (): number => {
    const now = performance.now();
    if (now - tickedAt > STALL_MS) stallEndedAt = now;
    tickedAt = now;
    return now - stallEndedAt;
  };
  setInterval(tick, TICK_MS).unref();
  return tick;
}
