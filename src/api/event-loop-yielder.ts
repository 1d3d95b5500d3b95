/** How long calls may block the event loop, in milliseconds. */
const HOLD_MS = 5;

/**
 * Makes `Environment.yieldToEventLoop`. That function normally returns null. Once calls have blocked the event loop for
 * `holdMs`, it returns a promise for the loop's next turn. Without such a yield, a loop of promises would starve
 * timers, sockets and signals.
 */
export function eventLoopYielder(holdMs = HOLD_MS): () => Promise<void> | null {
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
    return performance.now() - turn.since < holdMs ? null : turn.over;
  };
}
