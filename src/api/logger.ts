/** Receives the log lines of a queue. */
export interface QueueLogger {
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

export const silentLogger: QueueLogger = { info() {}, warn() {}, error() {} };

/** Each message is logged at most once in this time. */
const QUIET_MS = 10_000;

/**
 * Limits a warning that may come thousands of times. Each message is logged at most once in ten seconds. `more` says how many
 * lines were left out since the last one.
 *
 * @param monotonic a clock that never goes back, in milliseconds
 * @returns logs a warning. It remembers each message, so put details into the fields
 */
export function throttledWarnings(log: Pick<QueueLogger, 'warn'>, monotonic: () => number): QueueLogger['warn'] {
  const told = new Map<string, { at: number; more: number }>();
  return (fields, message) => {
    const now = monotonic();
    const last = told.get(message);
    if (last !== undefined && now - last.at < QUIET_MS) {
      last.more++;
      return;
    }
    told.set(message, { at: now, more: 0 });
    log.warn(last === undefined || last.more === 0 ? fields : { ...fields, more: last.more }, message);
  };
}
