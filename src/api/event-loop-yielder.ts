/** How long calls may block the event loop, in milliseconds. */
const HOLD_MS = 5;

/**
 * Makes `Environment.yieldToEventLoop`. That function returns null, or after `HOLD_MS` of blocking a promise for the
 * next turn of the event loop. Without it, a loop of promises would starve timers, sockets and signals.
 */
export function eventLoopYielder(): () => Promise<void> | null {
  let turn: { readonly since: number; readonly over: Promise<void> } | null = null;
  return () => {
    turn ??= {
      since: performance.now(),
      over: new Promise((resolve) => {
        setImmediate(() => {
          turn = null;
          resolve();
        });
      }),
    };
    return performance.now() - turn.since < HOLD_MS ? null : turn.over;
  };
}
