export { throttledWarnings } from '../core/throttled-warnings.ts';

/** Receives the log lines of a queue. */
export interface QueueLogger {
  info(fields: object, message: string): void;
  warn(fields: object, message: string): void;
  error(fields: object, message: string): void;
}

export const silentLogger: QueueLogger = { info() {}, warn() {}, error() {} };
