/** Validates tasks, schedules and lease requests, and converts them to the form that the engine stores. */
import { minimalPrefixes } from '../core/api-key.ts';
import { cut } from '../core/attempt-error.ts';
import {
  CATCH_UP_MS,
  DEFAULT_LIMITS,
  DELAY_MS,
  JSON_DEPTH,
  LEASE_MS,
  LEASE_TASKS,
  LEASE_TOPICS,
  MAX_ATTEMPTS,
  MESSAGE_ID_BYTES,
  METADATA_BYTES,
  PRIORITY_LEASE_PREFIXES,
  REASON_CHARACTERS,
  RUN_MS,
  SCHEDULE_PAGE,
  SCHEDULE_PAYLOAD_BYTES,
  TIERS,
  WAIT_MS,
  WORKER_BYTES,
} from '../core/bounds.ts';
import { checkDue } from '../core/due.ts';
import { type ErrorCode, invalid, QueueError, show } from '../core/errors.ts';
import { checkFields, isRecord, TASK_FIELDS } from '../core/fields.ts';
import { jsonText, type Payload } from '../core/json.ts';
import { checkSelector, isWellFormed, topicNameFault, utf8Bytes } from '../core/names.ts';
import { integer, optionalInteger } from '../core/numbers.ts';
import { defaultPriority, priorityFault } from '../core/priority.ts';
import { isPrefetchOnly } from '../core/quota.ts';
import { firingMetadata, type ScheduleDefinition } from '../core/schedule.ts';
import type { TopicSettings } from '../core/settings.ts';
import { checkBoolean } from './check-settings.ts';
import { timetableOf } from './cron.ts';
import type { FullArgs } from './operations/index.ts';
import type { LeaseOrder, LeaseRequest, OnDuplicate, ScheduleInput, TaskInput } from './queue.ts';

/** A task that has passed all checks. */
export interface CheckedTask {
  readonly payload: Payload;
  readonly metadata: string | null;
  readonly priority: number;
  readonly messageId: string | null;
  /** Null: the task is due at once. */
  readonly dueAt: number | null;
  /** Whether the caller has set `delayMs` or `runAt`. It is true even if the task is due at once. */
  readonly hasDelay: boolean;
  readonly expiresAt: number | null;
  readonly maxAttempts: number | null;
  readonly maxRunMs: number | null;
  readonly onDuplicate: OnDuplicate;
  readonly maxDelayMs: number | null;
}

/** Validates a task, and converts it to the form that the engine stores. @throws QueueError if the task is invalid */
export function checkTask(
  input: TaskInput,
  settings: TopicSettings,
  now: number,
  path: string,
  maxBytes: number,
): CheckedTask {
  if (typeof input !== 'object' || input === null || Array.isArray(input)) {
    throw invalid(path, input, 'a task object', '{"payload": {"url": "https://example.org/"}}');
  }
  checkFields(input, path, 'a task', TASK_FIELDS, '{"payload": 1}');
  const priority = input.priority ?? defaultPriority(settings);
  const fault = priorityFault(priority, settings);
  if (fault) throw invalid(`${path}/priority`, priority, fault, String(defaultPriority(settings)));
  const maxDelayMs = optionalInteger(input.maxDelayMs, `${path}/maxDelayMs`, 0, DELAY_MS.max);
  const dueAt = dueWithin(checkDue(input, now, path), now, maxDelayMs);
  const ttlMs = optionalInteger(input.ttlMs, `${path}/ttlMs`, 1, DELAY_MS.max);
  if (ttlMs !== null && dueAt !== null && dueAt >= now + ttlMs) throw ttlTooShort(path, ttlMs, dueAt - now);
  return {
    payload: encodePayload(input.payload, `${path}/payload`, maxBytes),
    metadata: encodeMetadata(input.metadata, `${path}/metadata`),
    priority,
    messageId: input.messageId === undefined ? null : checkMessageId(input.messageId, `${path}/messageId`),
    dueAt: dueAt !== null && dueAt > now ? dueAt : null,
    hasDelay: dueAt !== null,
    expiresAt: ttlMs === null ? null : now + ttlMs,
    maxAttempts: optionalInteger(input.maxAttempts, `${path}/maxAttempts`, MAX_ATTEMPTS.min, MAX_ATTEMPTS.max),
    maxRunMs: optionalInteger(input.maxRunMs, `${path}/maxRunMs`, RUN_MS.min, RUN_MS.max),
    onDuplicate: checkOnDuplicate(input, `${path}/onDuplicate`),
    maxDelayMs,
  };
}

/** Limits a due time to `maxDelayMs` after the task's first enqueue. */
export const dueWithin = (dueAt: number | null, enqueuedAt: number, maxDelayMs: number | null): number | null =>
  dueAt === null || maxDelayMs === null ? dueAt : Math.min(dueAt, enqueuedAt + maxDelayMs);

/** The error for a task that would expire before it is due. */
export const ttlTooShort = (path: string, ttlMs: number, delayMs: number): QueueError =>
  invalid(`${path}/ttlMs`, ttlMs, `longer than the delay (${delayMs} ms)`, String(delayMs + 60_000));

function checkOnDuplicate({ onDuplicate: value = 'keep', messageId }: TaskInput, path: string): OnDuplicate {
  if (value === 'keep') return value;
  if (value !== 'again' && value !== 'replace' && value !== 'debounce')
    throw invalid(path, value, 'one of "keep", "again", "replace", "debounce"', '"keep"');
  if (messageId !== undefined) return value;
  throw refused(path, `"${value}" needs a message id; for example: {"messageId": "order-17"}`);
}

export function checkMessageId(value: unknown, path: string): string {
  if (typeof value !== 'string' || value.length === 0)
    throw invalid(path, value, 'a string of at least one character', '"order-17"');
  if (!isWellFormed(value)) throw invalid(path, value, 'well-formed Unicode', '"order-17"');
  if (utf8Bytes(value) > MESSAGE_ID_BYTES) {
    throw over(path, `${utf8Bytes(value)} bytes`, MESSAGE_ID_BYTES, 'a hash of the long id');
  }
  return value;
}

/** Converts a payload to its stored form: JSON text, or a copy of the bytes. */
export function encodePayload(value: unknown, path: string, maxBytes: number): Payload {
  if (value instanceof Uint8Array) {
    if (value.byteLength > maxBytes) throw tooLarge(path, value.byteLength, maxBytes);
    // Copies the bytes, because the caller may reuse its buffer before the task is stored.
    return new Uint8Array(value);
  }
  return encodeJson(value, path, maxBytes);
}

/** The JSON text of a value. @throws QueueError if it is not a JSON value, too deep, or too large */
export function encodeJson(value: unknown, path: string, maxBytes: number): string {
  const text = jsonText(value, path, JSON_DEPTH);
  // Counts the bytes only if the text could be too large. A UTF-16 unit takes at most three bytes of UTF-8.
  if (text.length * 3 > maxBytes) {
    const bytes = utf8Bytes(text);
    if (bytes > maxBytes) throw tooLarge(path, bytes, maxBytes);
  }
  return text;
}

const tooLarge = (path: string, bytes: number, maxBytes: number): QueueError =>
  over(path, `${bytes} bytes`, maxBytes, 'store the data elsewhere, and enqueue its address', 'payload-too-large');

const over = (path: string, size: string, limit: number, example: string, code?: ErrorCode): QueueError =>
  refused(path, `${size} are more than the limit of ${limit}; for example: ${example}`, code);

const refused = (path: string, message: string, code: ErrorCode = 'invalid-input'): QueueError =>
  new QueueError(code, `${path}: ${message}`, [{ path, message }]);

function encodeMetadata(value: unknown, path: string): string | null {
  if (value === undefined || value === null) return null;
  const example = '{"traceparent": "00-…"}';
  if (!isRecord(value)) throw invalid(path, value, 'an object of strings', example);
  for (const [name, text] of Object.entries(value)) {
    if (typeof text !== 'string') throw invalid(`${path}/${name}`, text, 'a string', example);
  }
  const text = JSON.stringify(value);
  if (utf8Bytes(text) > METADATA_BYTES) {
    throw over(path, `${utf8Bytes(text)} bytes as JSON`, METADATA_BYTES, example);
  }
  return text;
}

export function checkCount(list: unknown, path: string, most: number, example: string): void {
  if (!Array.isArray(list)) throw invalid(path, list, 'an array', example);
  if (list.length > most) throw over(path, `${list.length} items`, most, 'several calls');
}

export function checkReason(value: unknown, path: string): string | null {
  if (value === undefined || value === null) return null;
  if (typeof value !== 'string') throw invalid(path, value, 'a string', '"host unreachable"');
  return cut(value, REASON_CHARACTERS);
}

export function checkLeaseIds(leaseIds: readonly string[]): readonly string[] {
  const example = '["pBLH0mH7xyzw2OeQ3yIcfA.5.17.mail/welcome"]';
  checkCount(leaseIds, '/leaseIds', LEASE_TASKS, example);
  if (leaseIds.length > 0 && leaseIds.every((leaseId) => typeof leaseId === 'string')) return leaseIds;
  throw invalid('/leaseIds', leaseIds, 'a list of at least one lease id', example);
}

/** Validates the name of a schedule. The rules are the same as for topic names. */
export function checkScheduleName(name: unknown, path = '/name'): string {
  const fault = topicNameFault(name);
  if (fault !== null)
    throw invalid(
      path,
      name,
      fault.replace(", except at the end of a prefix such as 'crawl/*'", ''),
      '"nightly-report"',
    );
  return name as string;
}

/** Validates a request for a list of schedules. An absent `after` or `prefix` becomes an empty text. */
export function checkSchedulesRequest({ limit, after, prefix = '' }: FullArgs<'schedules'>[0]) {
  if (typeof prefix !== 'string' || !isWellFormed(prefix)) throw invalid('/prefix', prefix, 'a text', '"reports/"');
  return {
    limit: optionalInteger(limit, '/limit', 1, SCHEDULE_PAGE) ?? DEFAULT_LIMITS.page,
    after: after === undefined ? '' : checkScheduleName(after, '/after'),
    prefix,
  };
}

/** The prefix of the metadata names that the queue reserves for itself. */
const OWN_METADATA = 'ebbmark-';

/**
 * Validates a schedule, and converts it to its stored form.
 * @throws QueueError if the schedule or its task is invalid
 */
export function checkSchedule(
  name: string,
  input: ScheduleInput,
  settings: TopicSettings,
  now: number,
  maxPayloadBytes: number,
): ScheduleDefinition {
  const { topic, pattern, timeZone = 'UTC', catchUpMs, paused = false, ifUpdatedAt: _, ...taskInput } = input;
  timetableOf(pattern, timeZone);
  const task = checkTask(taskInput, settings, now, '', maxPayloadBytes);
  const bytes = typeof task.payload === 'string' ? utf8Bytes(task.payload) : task.payload.byteLength;
  if (bytes > SCHEDULE_PAYLOAD_BYTES) {
    const rule = `a schedule's payload holds at most ${SCHEDULE_PAYLOAD_BYTES} bytes (a task's holds more), but this one has ${bytes}`;
    throw refused(
      '/payload',
      `${rule}; for example: store the data elsewhere, and schedule its address`,
      'payload-too-large',
    );
  }
  for (const own of Object.keys(input.metadata ?? {})) {
    if (own.startsWith(OWN_METADATA)) {
      throw invalid(`/metadata/${own}`, own, `a name that does not begin with ${OWN_METADATA}`, '"traceparent"');
    }
  }
  const given = firingMetadata(name, now);
  encodeMetadata({ ...input.metadata, ...given }, '/metadata');
  return {
    topic,
    pattern,
    timeZone,
    payload: task.payload,
    metadata: task.metadata,
    priority: input.priority ?? null,
    ttlMs: input.ttlMs ?? null,
    maxAttempts: task.maxAttempts,
    catchUpMs: optionalInteger(catchUpMs, '/catchUpMs', CATCH_UP_MS.min, CATCH_UP_MS.max) ?? CATCH_UP_MS.default,
    paused: checkBoolean(paused, '/paused') ? 1 : 0,
  };
}

/** A lease request that has passed all checks. */
export interface CheckedLease {
  readonly names: readonly string[] | null;
  /** Sorted, and disjoint: no prefix begins with another one. */
  readonly prefixes: readonly string[];
  readonly max: number;
  readonly ahead: number;
  readonly maxPerTopic: number;
  /** The priority levels to lease from. Null means all. */
  readonly tiers: ReadonlySet<number> | null;
  readonly order: LeaseOrder;
  readonly waitMs: number;
  readonly leaseMs: number | null;
  readonly worker: string | null;
  readonly key?: LeaseRequest['key'] | undefined;
}

const LEASE_FIELDS: ReadonlySet<string> = new Set<keyof LeaseRequest>([
  'topics',
  'max',
  'ahead',
  'maxPerTopic',
  'priorities',
  'order',
  'waitMs',
  'leaseMs',
  'worker',
  'runsSuspect',
  'key',
  'precedesWait',
  'signal',
]);

export function checkLease(request: LeaseRequest): CheckedLease {
  if (typeof request !== 'object' || request === null) {
    throw invalid('', request, 'a lease request', '{"topics": ["mail/example.org"], "max": 10}');
  }
  checkFields(request, '', 'a lease request', LEASE_FIELDS, '{"topics": ["mail/example.org"]}');
  const { topics, worker, order, key } = request;
  if (key !== undefined && !/^[0-9a-f]{12}$/.test(key?.id)) throw invalid('/key', key, 'set by a server', 'none');
  if (topics !== undefined) checkCount(topics, '/topics', LEASE_TOPICS, '["mail/example.org", "crawl/*"]');
  const selected = topics?.map((topic, index) => checkSelector(topic, `/topics/${index}`));
  if (worker !== undefined && (typeof worker !== 'string' || utf8Bytes(worker) > WORKER_BYTES)) {
    throw invalid('/worker', worker, `a string of at most ${WORKER_BYTES} bytes`, '"crawler-7"');
  }
  if (worker !== undefined && !isWellFormed(worker))
    throw invalid('/worker', worker, 'well-formed Unicode', '"crawler-7"');
  if (order !== undefined && order !== 'fair' && order !== 'priority') {
    throw invalid('/order', order, 'one of "fair", "priority"', '"fair"');
  }
  const prefixes = selected === undefined ? [''] : unique(selected.filter((one) => one.prefix));
  if (order === 'priority' && prefixes.length > PRIORITY_LEASE_PREFIXES) {
    const size = `${prefixes.length} prefixes in a lease by priority`;
    throw over('/topics', size, PRIORITY_LEASE_PREFIXES, 'one shorter prefix, such as "crawl/*"');
  }
  if (request.priorities !== undefined) {
    checkCount(request.priorities, '/priorities', TIERS, '[9, 8]');
    for (const [index, tier] of request.priorities.entries()) integer(tier, `/priorities/${index}`, 0, TIERS - 1);
  }
  const max = optionalInteger(request.max, '/max', 1, LEASE_TASKS) ?? 1;
  const ahead = optionalInteger(request.ahead, '/ahead', 0, LEASE_TASKS) ?? 0;
  const waitMs = optionalInteger(request.waitMs, '/waitMs', 0, WAIT_MS) ?? 0;
  // Refuses a long poll that only prefetches (`ahead >= max`). Such a call cannot lease some tasks, for example those
  // of rate-limited topics. Those tasks would stay ready, and wake the call again and again (Q10).
  if (waitMs > 0 && isPrefetchOnly({ ahead, max })) {
    throw invalid('/ahead', ahead, `less than max (${max}) in a call that waits`, '0');
  }
  return {
    names: selected === undefined ? null : unique(selected.filter((one) => !one.prefix)),
    prefixes: minimalPrefixes(prefixes),
    max,
    ahead,
    maxPerTopic: optionalInteger(request.maxPerTopic, '/maxPerTopic', 1, LEASE_TASKS) ?? Number.POSITIVE_INFINITY,
    tiers: request.priorities === undefined ? null : new Set(request.priorities),
    order: order ?? 'fair',
    waitMs,
    leaseMs: optionalInteger(request.leaseMs, '/leaseMs', LEASE_MS.min, LEASE_MS.max),
    worker: worker ?? null,
    key,
  };
}

const unique = (selectors: readonly { readonly text: string }[]): readonly string[] => [
  ...new Set(selectors.map(({ text }) => text)),
];

export const invalidCursor = (text: string): QueueError =>
  invalid('/after', text, 'a cursor of this list', 'the "after" of the page before');

export const scheduleNotFound = (name: string): QueueError =>
  new QueueError('schedule-not-found', `There is no schedule with the name ${show(name)}`);
