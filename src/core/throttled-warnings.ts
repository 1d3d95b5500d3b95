/** A throttled warning is logged at most once in ten seconds, because its cause may recur thousands of times. */
const QUIET_MS = 10_000;

export type Warn = (fields: object, message: string) => void;

/**
 * @param monotonic a clock that never goes back, in milliseconds
 * @returns logs a warning, with the number of suppressed lines in `more`. It remembers each message, so put details into fields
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
