/** Converts tasks for the outbox to JSON text and back. */
import { trace } from '@opentelemetry/api';
import type { TaskInput, TaskPayload } from '../api/queue.ts';
import { type WithUnits, withoutUnits } from '../client/with-units.ts';
import { MAX_PAYLOAD_BYTES } from '../core/bounds.ts';
import { checkDue } from '../core/due.ts';
import { invalid, QueueError } from '../core/errors.ts';
import { asLiteral, checkFields, TASK_FIELDS } from '../core/fields.ts';
import { jsonText } from '../core/json.ts';
import { findInexactNumber, fitsFloat } from '../core/json-numbers.ts';
import { checkTopic } from '../core/names.ts';
import { carrying, metadataOf } from '../telemetry/trace-context.ts';
import type { Waiting } from './database.ts';

type PlainOptions = Omit<TaskInput, 'payload'>;

/** The options of a publish. Durations such as `delayMs` also accept a text such as `'5m'`, and `runAt` a Date. */
export type OutboxOptions = WithUnits<PlainOptions>;

interface Stored extends PlainOptions {
  readonly topic: string;
  readonly payload?: TaskPayload;
  /** A payload of bytes, as base64. */
  readonly bytes?: string;
}

/** Whether a text is base64. It allows white space, because PostgreSQL's `encode` inserts line breaks. */
const isBase64 = (text: string): boolean =>
  /^[\w+/\s-]*={0,2}$/.test(text) && String(text).replace(/[\s=]+/g, '').length % 4 !== 1;
const OPTIONS: ReadonlySet<string> = new Set([...TASK_FIELDS].filter((field) => field !== 'payload'));

/**
 * Makes the text of a task for the SQL function `ebbmark_publish`. Any query builder can call that function:
 *
 *     sql`SELECT ebbmark_publish(${taskText('mail/welcome', { to: 'ada@example.org' })})`
 *
 * A delay begins now, not when the relay enqueues the task.
 *
 * @throws QueueError `topic-invalid`, `invalid-input`, `payload-too-large`
 */
export function taskText(topic: string, payload: TaskPayload, given: OutboxOptions = {}): string {
  const options = asLiteral(given);
  checkTopic(topic);
  checkFields(options, '', 'the options of a publish', OPTIONS, '{"priority": 9}');
  checkRepeatable(options);
  const isBytes = payload instanceof Uint8Array;
  const size = isBytes ? payload.byteLength : Buffer.byteLength(jsonText(payload, '/payload'));
  // Checks the size against the highest payload limit that a server can have. If the server's actual limit is lower and
  // the payload exceeds it, the relay later marks the row as rejected.
  const { max } = MAX_PAYLOAD_BYTES;
  if (size > max)
    throw new QueueError('payload-too-large', `the payload has ${size} bytes; at most ${max} are allowed`);
  const { delayMs, ...others } = withoutUnits<PlainOptions>(options);
  const runAt = checkDue({ ...others, delayMs }, Date.now(), '');
  const span = trace.getActiveSpan();
  const [carried] = span === undefined ? [others] : carrying([others], metadataOf(span.spanContext()));
  const stored: Stored = {
    topic,
    ...carried,
    ...(runAt !== null && { runAt }),
    ...(isBytes ? { bytes: Buffer.from(payload).toString('base64') } : { payload }),
  };
  return jsonText(stored, '');
}

/**
 * Parses an outbox row into a task. The task always has a message id, so enqueuing it again is safe. If the user has
 * set none, the id derives from the row's key.
 * @throws SyntaxError or QueueError if other code has written an invalid row. A row is also invalid if `JSON.parse`
 * would round one of its numbers
 */
export function readTask(row: Waiting): TaskInput {
  const { topic, bytes, payload = null, messageId, ...options } = JSON.parse(row.task) as Stored;
  if (topic !== row.topic) throw invalid('/topic', topic, 'the name of a topic', '"mail/welcome"');
  checkTopic(topic);
  checkRepeatable(options);
  if (bytes !== undefined && (payload !== null || !isBase64(bytes)))
    throw invalid('/bytes', bytes, 'base64, in place of a payload', '"AP8="');
  const inexact = findInexactNumber(row.task, fitsFloat);
  if (inexact !== null)
    throw invalid('/payload', inexact, 'a number that a 64-bit float holds', 'the same digits as a string');
  return {
    ...options,
    messageId: messageId ?? `outbox:${row.key}`,
    payload: bytes === undefined ? payload : Buffer.from(bytes, 'base64'),
  };
}

function checkRepeatable({ onDuplicate }: OutboxOptions): void {
  if ((onDuplicate ?? 'keep') === 'keep') return;
  const rule = '`keep`: the relay may repeat a call, which would start the task twice, or bring back an older payload';
  throw invalid('/onDuplicate', onDuplicate, rule, '"keep"');
}
