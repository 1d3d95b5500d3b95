/**
 * A block watch measures for how long the event loop was blocked just before an answer was read. The answer may have
 * been waiting in its socket for all that time.
 */

const TICK_MS = 250;

/**
 * Starts to watch the event loop.
 * @returns a function that ends the watch, and returns how long the loop was blocked just before, in milliseconds.
 * The result can be up to `TICK_MS` too low
 */
export function watchForBlock(): () => number {
  let [tickedAt, blockedMs] = [performance.now(), 0];
  const lateMs = (): number => Math.max(0, performance.now() - tickedAt - TICK_MS);
  // Keeps the last delay in `blockedMs` for one more tick. After a block, Node may run this timer before it reads the
  // answer.
  const timer = setInterval(() => {
    [blockedMs, tickedAt] = [lateMs(), performance.now()];
  }, TICK_MS).unref();
  return () => {
    clearInterval(timer);
    return blockedMs + lateMs();
  };
}
