import { write } from 'node:fs';
import { Socket } from 'node:net';
import { type Logger, pino } from 'pino';
import type { LogLevel } from './config.ts';
import { LogStream, type Sink } from './log-stream.ts';
import { type LoggedError, loggedError } from './logged-error.ts';

/** The server's log. */
export interface ProgramLog {
  readonly log: Logger;
  /** Lines that were dropped since the start. */
  dropped(): number;
  /** Resolves when all lines are written, or after `ms`. */
  flush(ms: number): Promise<void>;
  /** Prints a text for people. @returns false if the log does not go to a terminal, or its level is too high */
  greet(text: string): boolean;
}

/**
 * The server's log: JSON lines on standard output, or readable lines if that is a terminal. It has names, counts and
 * times. It never has payloads, results, metadata, message ids or secrets, nor the text of an error that may quote one.
 *
 * The server never waits for its log. If nobody reads standard output, or the disk is full, the log keeps some lines and
 * drops the others. A line says so as soon as there is room. (A terminal that is stopped does block the process.)
 */
export function createLog(level: LogLevel): ProgramLog {
  const stream = new LogStream(standardOutput(), (lines) => {
    told.warn({ lines }, 'dropped lines of this log: they were not read in time, or could not be written');
  });
  const isTerminal = process.stdout.isTTY === true;
  // No `flushSync`: pino would call it for a fatal line, and wait.
  const destination = { write: (line: string) => stream.write(isTerminal ? readable(line) : line) };
  const log = pino(
    {
      level,
      base: null,
      timestamp: pino.stdTimeFunctions.isoTime,
      formatters: { level: (label) => ({ level: label }) },
      serializers: { err: (error: unknown) => loggedError(error) },
    },
    destination,
  );
  // At any level: readers must know that the log is incomplete.
  const told = log.child({}, { level: level === 'silent' ? 'silent' : 'warn' });
  const greet = (text: string): boolean => {
    if (!isTerminal || !log.isLevelEnabled('info')) return false;
    stream.write(text);
    return true;
  };
  return { log, dropped: () => stream.dropped, flush: (ms) => stream.flush(ms), greet };
}

/**
 * Node.js writes to pipes and sockets without blocking. To files it would write on the main thread, and throw if the disk
 * is full, so this writes to them itself.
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
  // When the reader has gone, a command ends (cli.ts), but a server goes on. Each write reports the error, too.
  stdout.removeAllListeners('error').on('error', () => {});
  return (text, done) => void stdout.write(text, done);
}

/** `12:30:01 info  listening url=http://127.0.0.1:8080` */
function readable(line: string): string {
  const { level, time, msg, ...fields } = JSON.parse(line) as Record<string, unknown>;
  const rest = Object.entries(fields).map(([name, value]) =>
    name === 'err'
      ? readableError(value as LoggedError)
      : ` ${name}=${typeof value === 'string' ? value : JSON.stringify(value)}`,
  );
  return `${String(time).slice(11, 19)} ${String(level).padEnd(5)} ${String(msg)}${rest.join('')}\n`;
}

function readableError({ type, code, message, stack, cause }: LoggedError): string {
  const what = `\n  ${type}${code === undefined ? '' : ` (${code})`}: ${message}`;
  return `${what}${stack === undefined ? '' : `\n${stack}`}${cause === undefined ? '' : readableError(cause)}`;
}
