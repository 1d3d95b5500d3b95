import { write } from 'node:fs';
import { Socket } from 'node:net';
import { type Logger, pino } from 'pino';
import type { LogLevel } from '../config/server-settings.ts';
import { LineBuffer, type Sink } from './line-buffer.ts';
import { type SerializedError, serializeError } from './serialize-error.ts';

/** The server's log. */
export interface ProgramLog {
  readonly log: Logger;
  /** Lines that were dropped since the start. */
  dropped(): number;
  /** Resolves when all lines are written, or after `ms`. */
  flush(ms: number): Promise<void>;
  /** Prints the start-up banner on a terminal, if `info` is enabled. Returns whether it did. */
  greet(text: string): boolean;
}

/**
 * Creates the server's logger: JSON lines on standard output, or readable lines on a terminal. The log never contains
 * payloads, results, metadata, message ids or secrets, nor error messages that may quote them.
 *
 * Logging never blocks the server, except on a stopped terminal. If the reader is slow or the disk is full, the logger
 * drops lines, and later logs how many.
 */
export function createLogger(level: LogLevel): ProgramLog {
  const stream = new LineBuffer(standardOutput(), (lines) => {
    dropLog.warn({ lines }, 'dropped lines of this log: they were not read in time, or could not be written');
  });
  const isTerminal = process.stdout.isTTY === true;
  // The destination has no `flushSync` on purpose: pino would call it after a fatal line, and block the process.
  const destination = { write: (line: string) => stream.write(isTerminal ? readable(line) : line) };
  const log = pino(
    {
      level,
      base: null,
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
      serializers: { err: (error: unknown) => serializeError(error) },
    },
    destination,
  );
  // A child logger with its own level, so that the warning about dropped lines appears even at `error` and `fatal`.
  const dropLog = log.child({}, { level: level === 'silent' ? 'silent' : 'warn' });
  const greet = (text: string): boolean => {
    if (!isTerminal || !log.isLevelEnabled('info')) return false;
    stream.write(text);
    return true;
  };
  return { log, dropped: () => stream.dropped, flush: (ms) => stream.flush(ms), greet };
}

/**
 * Returns a non-blocking sink for standard output. For a file it uses `fs.write`, because `process.stdout` would block,
 * and throw on a full disk.
 */
function standardOutput(): Sink {
  const { stdout } = process;
  if (!(stdout instanceof Socket)) {
    return (text, done) => {
      const bytes = Buffer.from(text);
      const rest = (from: number): void =>
        write(1, bytes, from, bytes.length - from, null, (error, written) => {
          if (error !== null || from + written >= bytes.length) done(error);
          else rest(from + written);
        });
      rest(0);
    };
  }
  // Removes the EPIPE handler of cli.ts, because a server must outlive the reader of its log.
  stdout.removeAllListeners('error').on('error', () => {});
  return (text, done) => void stdout.write(text, done);
}

/** Formats a JSON log line for a terminal: `12:30:01 info  listening url=http://127.0.0.1:8080`. */
function readable(line: string): string {
  const { level, time, msg, ...fields } = JSON.parse(line) as Record<string, unknown>;
  const rest = Object.entries(fields).map(([name, value]) =>
    name === 'err'
      ? readableError(value as SerializedError)
      : ` ${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`,
  );
  return `${String(time).slice(11, 19)} ${String(level).padEnd(5)} ${String(msg)}${rest.join('')}\n`;
}

function readableError({ type, code, message, stack, cause }: SerializedError): string {
  const what = `\n  ${type}${code === undefined ? '' : ` (${code})`}: ${message}`;
  return `${what}${stack === undefined ? '' : `\n${stack}`}${cause === undefined ? '' : readableError(cause)}`;
}
