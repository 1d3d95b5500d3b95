import { types } from 'node:util';
import { isError } from '../client/nack.ts';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { integer } from '../core/numbers.ts';
import { throttledWarnings } from '../core/throttled-warnings.ts';
import type { QueueLogger } from '../open.ts';
import { textLogger } from './log-lines.ts';
import { inline } from './messages/inline.ts';
import { rawUri } from './messages/raw-uri.ts';
import { s3Notification } from './messages/s3-notification.ts';
import { PipelineMetrics } from './metrics.ts';
import {
  type BadRecords,
  type Context,
  type IngestEnvironment,
  type Limits,
  systemEnvironment,
} from './pipeline-context.ts';
import type { Input, Preprocessor, QueuePort, Reader, SinkPort } from './ports.ts';
import { payloads } from './readers/payloads.ts';

/** The built-in values of the option `messages`. */
const PREPROCESSORS = { inline, 'raw-uri': rawUri, 's3-notification': s3Notification } as const;

export interface PipelineOptions<R, T, Q> {
  /**
   * Separates the inputs of this pipeline from those of others in the same database. All processes of a pipeline use
   * the same name.
   */
  readonly name: string;
  /** The queue whose messages name the inputs. */
  readonly from: QueuePort;
  /** How to find the inputs in a message: the name of a built-in preprocessor, or your own function. */
  readonly messages: keyof typeof PREPROCESSORS | Preprocessor;
  /** Selects the inputs to read, such as `({ name }) => name.endsWith('.gz')`. Default: all. */
  readonly filter?: (input: Input) => boolean;
  /** Reads the records of an input. Not needed for `inline` messages, whose payloads are the records. */
  readonly read?: Reader<R, Q>;
  /** The database that stores records and positions. */
  readonly into: SinkPort<T>;
  /**
   * Stores records through an open transaction. The records and the positions are committed together, or not at all.
   * One call can have records of many inputs. The records of one input are in order. The transaction refuses all calls
   * after `write` has ended.
   */
  write(records: readonly R[], transaction: T): unknown;
  /**
   * What happens at a record that cannot be read, or that `write` refuses. `dead`, the default, stops its input there.
   * `reject` stores it in the table `ebbmark_rejects`, and goes on after it.
   */
  readonly badRecords?: BadRecords;
  /**
   * The time limit of a commit, in milliseconds. Default: 60,000. Use the same value in all processes of a pipeline.
   * After twice this time without a heartbeat from a worker, other workers take over its inputs. Calls to the queue,
   * the reader and the database also time out after twice this time.
   */
  readonly commitTimeoutMs?: number;
  /** The limits of one call of `write`. Default: 1,000 records, 5 MiB, and 250 ms of waiting for more records. */
  readonly batch?: Partial<Limits>;
  /** How many inputs are read at the same time. Default: 16. */
  readonly concurrency?: number;
  /**
   * The number of inputs in progress at which the worker stops receiving messages. Default: 2,000 for `inline`
   * messages, otherwise four times `concurrency`.
   */
  readonly prefetch?: number;
  /** How long to retry a failing input before it is marked as dead, in milliseconds. Default: 600,000. */
  readonly retryMs?: number;
  /**
   * How long the database keeps the row of a finished input, in milliseconds. Default: 14 days, and never less than ten
   * times `commitTimeoutMs`. If a message names the input after that, the pipeline reads it again.
   */
  readonly keepMs?: number;
  /** The number of finished inputs above which the oldest rows are deleted before `keepMs`. Default: no limit. */
  readonly keepInputs?: number;
  /** The logger for problems, such as a pino logger. Default: `process.emitWarning`. */
  readonly log?: QueueLogger;
  /** Time and randomness. Default: those of the system. */
  readonly environment?: IngestEnvironment;
}

const OPTIONS: ReadonlySet<string> = new Set<keyof PipelineOptions<never, never, never>>([
  'name',
  'from',
  'messages',
  'read',
  'into',
  'write',
  'filter',
  'badRecords',
  'commitTimeoutMs',
  'batch',
  'concurrency',
  'prefetch',
  'retryMs',
  'keepMs',
  'keepInputs',
  'log',
  'environment',
]);
const BATCH: ReadonlySet<string> = new Set<keyof Limits>(['records', 'bytes', 'ms']);
const DAY_MS = 86_400_000;

/** The default logger. It emits warnings and errors as Node process warnings. */
const WARNINGS = textLogger((line) => process.emitWarning(line, 'EbbmarkIngestWarning'));

/** @throws QueueError `invalid-input` */
export function checkBadRecords(value: BadRecords, path: string): BadRecords {
  if (value !== 'dead' && value !== 'reject') throw invalid(path, value, 'dead or reject', '"reject"');
  return value;
}

/** Validates the options of a pipeline, and applies the defaults. @throws QueueError `invalid-input` */
export function contextOf<R, T, Q>(options: PipelineOptions<R, T, Q>): Context<R, T> {
  const example = `{"name": "access-logs", "messages": "inline"}`;
  if (typeof options !== 'object' || options === null) throw invalid('options', options, 'an object', example);
  checkFields(options, 'options', "a pipeline's options", OPTIONS, example);
  const {
    name,
    from,
    messages,
    read,
    into,
    write,
    filter = () => true,
    badRecords = 'dead',
    batch = {},
    log = WARNINGS,
    environment = systemEnvironment,
  } = options;
  if (typeof name !== 'string' || !/^[\w./-]{1,128}$/.test(name)) {
    throw invalid('options/name', name, 'up to 128 letters, digits, and _ . / -', '"access-logs"');
  }
  checkCalls(
    from,
    'options/from',
    ['receive', 'modifyDeadlines', 'acknowledge', 'release'],
    'topic(queue, "uploads/*")',
  );
  checkCalls(into, 'options/into', ['prepare', 'open', 'commit', 'prune', 'list', 'partlyStored'], 'postgres(pool)');
  if (typeof write !== 'function' || types.isGeneratorFunction(write)) {
    throw invalid('options/write', write, 'a plain or async function', 'async write(records, transaction) { … }');
  }
  if (typeof filter !== 'function') {
    throw invalid('options/filter', filter, 'a function', "({ name }) => name.endsWith('.csv')");
  }
  const isInline = messages === 'inline';
  const preprocess =
    typeof messages === 'function' ? messages : (PREPROCESSORS as Record<string, Preprocessor>)[messages];
  if (preprocess === undefined) {
    const names = Object.keys(PREPROCESSORS).join(', ');
    throw invalid('options/messages', messages, `one of ${names}, or a function`, '"inline"');
  }
  if (typeof read?.read !== 'function' && !(read === undefined && isInline)) {
    throw invalid('options/read', read, 'a reader; only inline messages need none', 'files({ format: ndjson() })');
  }
  checkFields(batch, 'options/batch', 'the limits of a batch', BATCH, '{"records": 1000}');
  const number = (field: keyof typeof options, min: number, max: number, absent: number): number =>
    options[field] === undefined ? absent : integer(options[field], `options/${field}`, min, max);
  const limit = (field: keyof Limits, min: number, max: number, absent: number): number =>
    batch[field] === undefined ? absent : integer(batch[field], `options/batch/${field}`, min, max);
  const concurrency = number('concurrency', 1, 1_000, 16);
  const commitTimeoutMs = number('commitTimeoutMs', 100, 3_600_000, 60_000);
  const batchBytes = limit('bytes', 1, 2 ** 30, 5 * 2 ** 20);
  const leastMs = KEPT_TIMEOUTS * commitTimeoutMs;
  return {
    name,
    queue: from,
    preprocess,
    identify: read?.identify?.bind(read),
    filter: (input) => checkChoice(filter(input)),
    hasVersions: !isInline,
    badRecords: checkBadRecords(badRecords, 'options/badRecords'),
    reader: read ?? payloads<R>(),
    sink: into,
    write: (records, transaction) => outcomeOf(options.write(records, transaction)),
    commitTimeoutMs,
    callTimeoutMs: 2 * commitTimeoutMs,
    batch: {
      records: limit('records', 1, 100_000, 1_000),
      bytes: batchBytes,
      ms: limit('ms', 1, 600_000, 250),
    },
    concurrency,
    prefetch: number('prefetch', 1, 100_000, isInline ? 2_000 : 4 * concurrency),
    heldBytes: Math.max(64 * 2 ** 20, 2 * batchBytes),
    retryMs: number('retryMs', 0, 365 * DAY_MS, 600_000),
    keep: {
      keepMs: Math.max(leastMs, number('keepMs', 0, 3650 * DAY_MS, 14 * DAY_MS)),
      keepInputs: number('keepInputs', 0, Number.MAX_SAFE_INTEGER, Number.POSITIVE_INFINITY),
      leastMs,
    },
    log,
    warnThrottled: throttledWarnings(log, environment.monotonic),
    environment,
    metrics: new PipelineMetrics(name),
  };
}

/**
 * The row of a finished input stays for at least this multiple of `commitTimeoutMs`. The row must still exist if the
 * queue redelivers the input's message, which happens after twice `commitTimeoutMs`.
 */
const KEPT_TIMEOUTS = 10;

/**
 * Refuses `undefined` or a promise as the result of the user's `filter`. A missing `return` would silently skip every
 * input, and an async filter would accept every input.
 */
function checkChoice(choice: unknown): boolean {
  if (choice !== undefined && !(choice instanceof Promise)) return Boolean(choice);
  throw invalid('the result of filter', String(choice), 'true or false', "({ name }) => name.endsWith('.csv')");
}

/**
 * Checks the return value of `write`, so that no position is committed without its records. It throws a returned Error,
 * refuses a generator, and awaits an array of promises. A synchronous `write` stays synchronous.
 */
function outcomeOf(result: unknown): unknown {
  if (result instanceof Promise) return result.then(outcomeOf);
  const items = [result].flat();
  const error = items.find(isError);
  if (error !== undefined) throw error;
  if (items.some(types.isGeneratorObject)) {
    throw new TypeError(
      'write returned a generator, whose body has not run. Store the records in a plain or async function.',
    );
  }
  return Array.isArray(result) && result.some((item) => typeof item?.then === 'function')
    ? Promise.all(result).then(outcomeOf)
    : result;
}

function checkCalls(value: unknown, path: string, calls: readonly string[], example: string): void {
  const missing = calls.find(
    (call) => typeof (value as Record<string, unknown> | null | undefined)?.[call] !== 'function',
  );
  if (missing !== undefined) throw invalid(path, value, `an object with the functions ${calls.join(', ')}`, example);
}
