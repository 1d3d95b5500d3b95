/** `ebbmark enqueue`: one task from an argument or a file, or many from standard input. */
import { isUtf8 } from 'node:buffer';
import { open, readFile } from 'node:fs/promises';
import { createInterface } from 'node:readline';
import { buffer } from 'node:stream/consumers';
import { type Command, Option } from 'commander';
import { systemTimers } from '../api/environment.ts';
import type { EnqueueResult, JsonValue, OnDuplicate, TaskInput, TaskPayload } from '../api/queue.ts';
import { show } from '../core/errors.ts';
import { definedFields } from '../core/fields.ts';
import { within } from '../core/runtime.ts';
import { safeText } from '../core/text.ts';
import { durationMs, instant, integer, json, pair, parseJson, positive, topicName } from './arguments.ts';
import type { Environment } from './config/server-settings.ts';
import type { Connection } from './connect.ts';
import { CommandError, usage } from './failure.ts';
import { note, print, word } from './output.ts';
import { Progress } from './progress.ts';
import { examples, partlyRefused, type QueueOptions, withQueue } from './shared-flags.ts';
import { TOPIC } from './topic-commands.ts';

interface EnqueueFlags extends QueueOptions {
  readonly file?: string;
  readonly bytes?: boolean;
  readonly lines?: boolean;
  readonly priority?: number;
  readonly messageId?: string;
  readonly delay?: number;
  readonly maxDelay?: number;
  readonly maxRun?: number;
  readonly ttl?: number;
  readonly metadata?: Readonly<Record<string, string>>;
  readonly runAt?: number;
  readonly maxAttempts?: number;
  readonly onDuplicate?: OnDuplicate;
  readonly idempotencyKey?: string;
}

/** The most lines and bytes that `--lines` sends in one enqueue call. They fit the usual body limit of a proxy. */
const CALL_LINES = 200;
const CALL_BYTES = 512 * 1024;
const IDLE_MS = 5;
/** The command lists at most this many refused lines, and counts the others. */
const MAX_LISTED_REFUSALS = 20;

export function addEnqueueCommand(program: Command, env: Environment): void {
  const command = program
    .command('enqueue')
    .description('Put a task into a topic. The first task creates the topic.')
    .argument('<topic>', TOPIC, topicName)
    .argument('[payload]', 'JSON in single quotes, such as \'{"to": "ada@example.org"}\'.', json)
    .option('--file <path>', 'Read the payload from a file; - reads standard input.')
    .option('--bytes', 'With --file: the payload is the bytes of the file, not JSON.')
    .option('--lines', 'Make a task of each line of standard input, or of --file. Each line is a payload as JSON.')
    .option('--priority <n>', '0–9; 9 is the most urgent (default: 5).', integer)
    .option('--message-id <id>', 'Your own id for the task. The topic takes only one task with it.')
    .option('--delay <time>', 'Start after this time: 500ms, 30s, 5m, 2h, 1d (default: now).', durationMs)
    .option('--run-at <time>', 'Start at this time, such as 2030-01-31T08:00:00Z, or milliseconds since 1970.', instant)
    .option('--ttl <time>', 'Drop the task if it is not completed after this time (default: keep it).', durationMs)
    .option(
      '--max-attempts <n>',
      "Attempts before it becomes a dead letter (default: the topic's maxAttempts).",
      positive,
    )
    .option('--max-run <time>', "Time-out of each attempt (default: the topic's maxRunMs).", durationMs)
    .addOption(
      new Option(
        '--on-duplicate <what>',
        'If the message id is taken: keep the old task (the default), enqueue it again if it has ended, replace it while it waits, or debounce: do whichever of the two applies.',
      ).choices(['keep', 'again', 'replace', 'debounce']),
    )
    .option(
      '--max-delay <time>',
      'With replace or debounce: start at the latest this long after the first enqueue.',
      durationMs,
    )
    .option('--idempotency-key <key>', 'Repeating the command with the same key adds no second task.')
    .option('--metadata <name=value>', 'Metadata for the worker. Repeat it for more.', pair);
  withQueue(command, env, enqueue);
  examples(
    command,
    'ebbmark enqueue mail/welcome \'{"to": "ada@example.org"}\'',
    'ebbmark enqueue mail/welcome \'"hello"\' --priority 9 --delay 5m',
    'ebbmark enqueue images --file cat.png --bytes --message-id cat',
    'ebbmark enqueue mail/welcome --lines < tasks.ndjson',
  );
}

async function enqueue(
  { queue }: Connection,
  options: EnqueueFlags,
  topic: string,
  payload: JsonValue | undefined,
): Promise<void> {
  const rest = restOf(options);
  const sources = [payload !== undefined, options.file !== undefined || options.lines === true].filter(Boolean).length;
  if (sources !== 1) {
    throw usage(
      `Give one payload, as an argument, with --file or with --lines; for example:\n  ebbmark enqueue ${word(topic)} '{"to": "ada@example.org"}'`,
    );
  }
  if (options.lines) {
    if (options.messageId !== undefined || options.idempotencyKey !== undefined || options.bytes)
      throw usage('--lines cannot be combined with --message-id, --idempotency-key or --bytes.');
    await enqueueLines(queue, options, topic, rest);
    return;
  }
  const task = { ...rest, payload: await payloadOf(options, payload) };
  const result = (await queue.enqueue(topic, [task], definedFields({ idempotencyKey: options.idempotencyKey })))[0]!;
  print(options, result, () => resultText(result));
  if (result.id === null) partlyRefused([result.code]);
}

function restOf(options: EnqueueFlags): Omit<TaskInput, 'payload'> {
  const { priority, messageId, runAt, maxAttempts, onDuplicate, metadata, delay, maxDelay, maxRun, ttl } = options;
  const durations = { delayMs: delay, maxDelayMs: maxDelay, maxRunMs: maxRun, ttlMs: ttl };
  return definedFields({ priority, messageId, runAt, maxAttempts, onDuplicate, metadata, ...durations });
}

function resultText(result: EnqueueResult): string {
  if (result.id === null) return `Refused: ${result.code}: ${safeText(result.detail, 500)}`;
  if (!result.deduplicated) return result.id;
  const what = result.replaced ? 'replaced' : `already there${result.settled ? ', and settled' : ''}`;
  return `${result.id}  (${what}: the task with this message id)`;
}

/** Reads the payload from the file that `--file` names. Without that flag, returns the command's argument. */
export async function payloadOf(
  options: Pick<EnqueueFlags, 'file' | 'bytes'>,
  argument: JsonValue = null,
): Promise<TaskPayload> {
  const path = options.file;
  if (path === undefined) {
    if (options.bytes) throw usage('--bytes needs --file; for example: --file cat.png --bytes');
    return argument;
  }
  const bytes = await (path === '-' ? buffer(process.stdin) : readFile(path)).catch((error: Error) => {
    throw new CommandError(`${path} cannot be read: ${error.message}`);
  });
  if (options.bytes) return new Uint8Array(bytes);
  try {
    return parseJson(textOf(bytes));
  } catch (error) {
    if (error instanceof RangeError) throw usage(`${path}: ${error.message}.`);
    throw usage(`${path} is not JSON: ${(error as Error).message}. To send the bytes as they are, add --bytes.`);
  }
}

/** Decodes UTF-8 without its byte order mark. @throws RangeError for another encoding, which would lose characters */
function textOf(bytes: Buffer): string {
  if (!isUtf8(bytes)) throw new RangeError('It is not UTF-8; convert it, for example with iconv');
  return bytes.toString('utf8').replace(/^\uFEFF/, '');
}

async function enqueueLines(
  queue: Connection['queue'],
  options: EnqueueFlags,
  topic: string,
  rest: Omit<TaskInput, 'payload'>,
): Promise<void> {
  const totals = { enqueued: 0, deduplicated: 0, refused: 0 };
  const progress = new Progress('enqueued');
  let waiting: { readonly line: number; readonly task: TaskInput }[] = [];
  let bytes = 0;
  const flush = async (): Promise<void> => {
    if (waiting.length === 0) return;
    const sent = waiting;
    waiting = [];
    bytes = 0;
    const tasks = sent.map(({ task }) => task);
    const results = await queue.enqueue(topic, tasks).catch((error: unknown) => {
      if (!options.json)
        note(`Failed to send lines ${sent[0]!.line} to ${sent.at(-1)!.line}. All earlier lines were sent.`);
      throw error;
    });
    for (const [at, result] of results.entries()) {
      if (result.id !== null) totals[result.deduplicated ? 'deduplicated' : 'enqueued']++;
      else if (++totals.refused <= MAX_LISTED_REFUSALS)
        note(`line ${sent[at]!.line}: ${result.code}: ${safeText(result.detail, 500)}`);
    }
    progress.show(totals.enqueued + totals.deduplicated + totals.refused);
  };

  let line = 0;
  try {
    for await (const text of flushingWhenIdle(await linesOf(options.file ?? '-'), flush)) {
      line++;
      if (text.trim() === '') continue;
      if (waiting.length >= CALL_LINES || bytes + text.length > CALL_BYTES) await flush();
      try {
        waiting.push({ line, task: { ...rest, payload: lineJson(Buffer.from(text, 'latin1'), line) } });
      } catch (error) {
        await flush();
        throw error;
      }
      bytes += text.length;
    }
    await flush();
  } finally {
    progress.end();
  }
  print(
    options,
    totals,
    () => `${totals.enqueued} enqueued, ${totals.deduplicated} already there, ${totals.refused} refused`,
  );
  if (totals.refused > 0) partlyRefused();
}

/**
 * Yields each input line. Calls `flush` if no line arrives for `IDLE_MS`, so that slow input (`tail -f`) does not wait
 * for a full batch.
 */
async function* flushingWhenIdle(lines: AsyncIterable<string>, flush: () => Promise<void>): AsyncIterable<string> {
  const iterator = lines[Symbol.asyncIterator]();
  try {
    for (;;) {
      const next = iterator.next();
      if ((await within(systemTimers, IDLE_MS, next, null)) === null) await flush();
      const { done, value } = await next;
      if (done) return;
      yield value;
    }
  } finally {
    await iterator.return?.();
  }
}

/** Reads lines as Latin-1, which preserves every byte. So `textOf` can later detect invalid UTF-8. */
async function linesOf(path: string): Promise<AsyncIterable<string>> {
  if (path === '-')
    return createInterface({ input: process.stdin.setEncoding('latin1'), crlfDelay: Number.POSITIVE_INFINITY });
  const file = await open(path).catch((error: Error) => {
    throw new CommandError(`${path} cannot be read: ${error.message}`);
  });
  return file.readLines({ encoding: 'latin1' });
}

function lineJson(bytes: Buffer, line: number): JsonValue {
  try {
    return parseJson(textOf(bytes));
  } catch (error) {
    const fault =
      error instanceof RangeError
        ? `is refused. ${error.message}`
        : 'is not JSON; for example: {"to": "ada@example.org"}';
    throw new CommandError(
      `line ${line}: ${show(bytes.toString())} ${fault}\nAll earlier lines were sent. Correct this line, and resume from it.`,
    );
  }
}
