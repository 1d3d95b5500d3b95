/** How long calls may block the event loop, in milliseconds. */
const HOLD_MS = 5;

/**
 * Makes a function for loops of promises, which would starve timers, sockets and signals. The function returns a promise for the
 * next turn of the event loop if that turn is overdue, and null otherwise.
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
