/** A throttled warning is logged at most once in ten seconds, because its cause may recur thousands of times. */
export const QUIET_MS = 10_000;

export type Warn = (fields: object, message: string) => void;

/**
 * Makes a function that logs each distinct message at most once in QUIET_MS. The field `more` counts the suppressed
 * lines. The function remembers every message, so put variable details into fields.
 * @param monotonic a clock that never goes back, in milliseconds
 */
export function throttledWarnings(log: { warn: Warn }, monotonic: () => number): Warn {
  const logged = new Map<string, { at: number; more: number }>();
  return (fields, message) => {
    const now = monotonic();
    const last = logged.get(message);
    if (last !== undefined && now - last.at < QUIET_MS) {
      last.more++;
      return;
    }
    logged.set(message, { at: now, more: 0 });
    log.warn(last === undefined || last.more === 0 ? fields : { ...fields, more: last.more }, message);
  };
}
