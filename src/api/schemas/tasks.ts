/** The schemas of tasks: input, state and lists. */
import { ATTEMPT_OUTCOMES } from '../../core/attempt-history.ts';
import {
  CANCEL_TASKS,
  DELAY_MS,
  ENQUEUE_TASKS,
  ERROR_STATUS,
  MAX_ATTEMPTS,
  MESSAGE_ID_BYTES,
  PAGE_TASKS,
  PRODUCER_ID_CHARACTERS,
  RUN_MS,
  SEARCH_CHARACTERS,
  WAIT_MS,
} from '../../core/bounds.ts';
import { IdempotencyKey, pageRequest, Refusal, TaskId, TOPIC } from './common.ts';
import {
  Component,
  Count,
  Flag,
  HttpOnly,
  Integer,
  JsonOrBytes,
  List,
  Nullable,
  OneOf,
  Optional,
  requiring,
  Strict,
  Strings,
  Text,
  Time,
  Within,
} from './schema.ts';

export const TASK_STATES = ['ready', 'delayed', 'leased', 'done', 'dead', 'expired', 'cancelled'] as const;
export const LIST_ORDERS = ['oldest', 'newest'] as const;

const PAYLOAD = { url: 'https://example.org/' };
const TRACE = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01';

export const Payload = JsonOrBytes(
  'Any JSON value or bytes, at most 1 MiB by default (`EBBMARK_MAX_PAYLOAD_BYTES`). Numbers are 64-bit floats: the server refuses an integer beyond 2^53 that would lose digits, and a number beyond ±1.8e308. Send such numbers as strings.',
  'Bytes in place of a `payload`, as base64 with padding.',
  { examples: [PAYLOAD] },
);
export const Progress = JsonOrBytes(
  'The position that an earlier attempt saved. Null: none.',
  'The saved position, if it is bytes. `progress` is absent then.',
);
export const Priority = (description = '0 to 9; 9 is the most urgent. Any integer, if the topic has `bands`.') =>
  Within({ min: Number.MIN_SAFE_INTEGER, max: Number.MAX_SAFE_INTEGER }, description, 5);

const timing = {
  delayMs: Optional(Within({ min: 0, max: DELAY_MS.max }, 'Delays the task by this many milliseconds.', 5000)),
  runAt: Optional(
    Time('Delays the task until this time, in milliseconds since 1970; at most 366 days ahead. Excludes `delayMs`.', {
      // The example is the full hour that is one to two hours away, because it must lie in the future.
      examples: [Math.ceil(Date.now() / 3_600_000 + 1) * 3_600_000],
    }),
  ),
};

/** The fields of a task that a schedule can set too. */
export const taskContent = {
  payload: Payload,
  priority: Optional(
    Priority(
      '0 to 9; 9 is the most urgent. Any integer, if the topic has `bands`. Default: 5, or the start of the middle band.',
    ),
  ),
  ttlMs: Optional(
    Within(
      { min: 1, max: DELAY_MS.max },
      'The task expires if it is not completed within this many milliseconds. Default: never.',
      86_400_000,
    ),
  ),
  metadata: Optional(
    Strings(
      'Strings that the worker gets with the task; at most 8 KiB. The queue adds the `traceparent` and `tracestate` of the call, unless you set them here.',
      { examples: [{ traceparent: TRACE }] },
    ),
  ),
  maxAttempts: Optional(
    Within(
      MAX_ATTEMPTS,
      "After this many failed attempts the task becomes a dead letter. Default: the topic's `maxAttempts`.",
      5,
    ),
  ),
};

export const OnDuplicate = OneOf(
  ['keep', 'again', 'replace', 'debounce'],
  'What happens if the topic already has a task with this `messageId`. `keep` leaves the old task unchanged. `again` adds a new task if the old one is settled. `replace` gives the old task this payload, metadata, priority and `ttlMs`, if it still waits. `debounce` replaces a waiting task, and otherwise adds a new one, which starts only after a running one has ended. Default: `keep`.',
);

const taskFields = {
  ...taskContent,
  messageId: Optional(
    Text(
      'Your own id for the task, at most 2,048 bytes. A topic has only one task with this id, until `dedupWindowMs` after that task is settled.',
      { minLength: 1, maxLength: MESSAGE_ID_BYTES, examples: ['https://example.org/'] },
    ),
  ),
  ...timing,
  maxRunMs: Optional(
    Within(RUN_MS, "The time-out of each attempt, in milliseconds. Default: the topic's `maxRunMs`.", 60_000),
  ),
  onDuplicate: Optional(OnDuplicate),
  maxDelayMs: Optional(
    Within(
      { min: 0, max: DELAY_MS.max },
      'With `replace` or `debounce`: the task is due at most this many milliseconds after its first enqueue, however often it is replaced. Default: no limit.',
      60_000,
    ),
  ),
};

export const TaskInput = Component(
  'TaskInput',
  Strict(taskFields, undefined, { ...requiring('payload'), examples: [{ payload: PAYLOAD }] }),
);

const TOPIC_TASK = { topic: 'crawl/example.org', payload: PAYLOAD };

export const TopicTask = Component(
  'TopicTask',
  Strict({ topic: TOPIC.schema, ...taskFields }, undefined, { ...requiring('payload'), examples: [TOPIC_TASK] }),
);

export const Producer = Strict(
  {
    id: Text('A random id. A producer has one call in flight at a time; use several ids for parallel calls.', {
      pattern: `^[\\x21-\\x7e]{1,${PRODUCER_ID_CHARACTERS}}$`,
      title: `1 to ${PRODUCER_ID_CHARACTERS} visible ASCII characters`,
      examples: ['6f1c1f0e-8c3a-4b52-9d0e-2f7a51c4b9e3'],
    }),
    sequence: Within(
      { min: 0, max: Number.MAX_SAFE_INTEGER - ENQUEUE_TASKS },
      'The number of the first task. The other tasks count on from it, and the next call begins after the last of them.',
      0,
    ),
  },
  'Makes it safe to retry the call for twelve hours, whole or in parts: a task with the same number gets the same result, and is stored once.',
);

export const EnqueueManyBody = Strict(
  {
    tasks: List(TopicTask, undefined, { minItems: 1, maxItems: ENQUEUE_TASKS, examples: [[TOPIC_TASK]] }),
    producer: Optional(Producer),
  },
  undefined,
  { examples: [{ tasks: [TOPIC_TASK] }] },
);

export const EnqueueBody = Strict(
  { tasks: List(TaskInput, undefined, { minItems: 1, maxItems: ENQUEUE_TASKS, examples: [[{ payload: PAYLOAD }]] }) },
  undefined,
  { examples: [{ tasks: [{ payload: PAYLOAD }] }] },
);

export const EnqueueHeaders = {
  type: 'object',
  properties: {
    'idempotency-key': IdempotencyKey(
      'Makes it safe to retry this call: a repeated call with the same key gets the tasks of the first one. Use a new key for each new call; a key that comes with other payloads is refused. Tasks with a `messageId` do not need it.',
    ),
    traceparent: Text(
      'The trace of this call (W3C Trace Context). The server adds it to the metadata of each task, so that workers can continue the trace. An invalid value is ignored.',
      { examples: [TRACE] },
    ),
    tracestate: Text('The second header of the trace context. A value above 512 characters is dropped.'),
  },
};

/**
 * The result of enqueuing one task, accepted or refused. One schema covers both cases. With a union of two schemas, the
 * serializer would have to validate each item to choose one.
 */
export const EnqueueItem = Strict({
  id: Nullable(Text('The id of the task. Null: the task was refused.')),
  deduplicated: Flag('Whether the topic already had a task with this message id. The `id` is that of the old task.'),
  settled: Optional(Flag('Only if `deduplicated`: whether the old task is done, dead, expired or cancelled.')),
  replaced: Optional(
    Flag(
      'Only if `deduplicated`, with `onDuplicate: "replace"`. False: the old payload stays, because the task is leased or settled.',
    ),
  ),
  code: Optional(Text('Why this task was refused. The other tasks of the call are not affected.')),
  detail: Optional(Text('The reason for the refusal, in a sentence.')),
});
export const EnqueueAnswer = Strict(
  { tasks: List(EnqueueItem) },
  'One result for each task, in the same order. Check each `id`: null means that the task was refused.',
);

const errorKind = {
  name: Text('The class of the error.', { examples: ['TypeError'] }),
  code: Optional(Text(undefined, { examples: ['ECONNREFUSED'] })),
  status: Optional(Within(ERROR_STATUS, 'The status of HTTP or SMTP that the error reports.', 503)),
};
export const AttemptError = Strict(
  {
    ...errorKind,
    stack: Optional(Text('The stack trace. The queue keeps the first 2,048 characters.')),
    causes: Optional(
      List(
        Strict({ ...errorKind, message: Text() }),
        'The errors behind this one, the nearest first. The queue keeps four, each with 256 characters of its message.',
        { maxItems: 1_000 },
      ),
    ),
  },
  'The error that failed the attempt. Its message is the `reason`.',
);

export const AttemptInfo = Strict({
  attempt: Count(),
  worker: Nullable(Text()),
  leasedAt: Time(),
  endedAt: Nullable(Time()),
  outcome: Nullable(
    OneOf(
      ATTEMPT_OUTCOMES,
      'How the attempt ended. `lapsed`: its lease ran out. `aborted`: an operator ended it. Null: it is still running.',
    ),
  ),
  reason: Nullable(Text()),
  error: Nullable(AttemptError),
});

export const TaskState = OneOf(TASK_STATES);

export const TaskInfo = Component(
  'Task',
  Strict({
    topic: Text(),
    id: Text(),
    messageId: Nullable(Text()),
    state: TaskState,
    priority: Integer(),
    payload: Payload,
    metadata: Strings(),
    attempt: Count('The number of attempts so far, including the current one.'),
    maxAttempts: Count(),
    maxRunMs: Nullable(Count('The time-out of each attempt, in milliseconds. Null: none.')),
    attempts: List(
      AttemptInfo,
      'The last twenty attempts, oldest first. In a long history, old errors have no `stack`.',
    ),
    progress: Progress,
    result: JsonOrBytes(
      'The result that the worker sent. Null: none.',
      'The result, if it is bytes. `result` is absent then.',
    ),
    enqueuedAt: Time(),
    dueAt: Nullable(Time('When a delayed task can be leased. Null for a debounced task that waits for a running one.')),
    expiresAt: Nullable(Time()),
    leaseUntil: Nullable(Time()),
    settledAt: Nullable(Time()),
    reason: Nullable(Text('Why the task is a dead letter, was cancelled, or expired.')),
  }),
);

/** The filters of all task lists, within one topic or across topics. */
export const taskFilters = {
  state: Optional(OneOf(TASK_STATES, 'Lists only tasks in this state. Default: all.')),
  contains: Optional(
    Text(
      'Lists only tasks with this text in their payload, message id or metadata, in the message, class, code or status of an error, or with this short id. Ignores case, and reads bytes as UTF-8. One call searches a few thousand tasks.',
      { maxLength: SEARCH_CHARACTERS },
    ),
  ),
  reason: Optional(
    Text('Lists only tasks that failed for this reason, as `deadLetterSummary` reports it.', { maxLength: 10_000 }),
  ),
};

export const ListRequest = Strict({
  ...taskFilters,
  order: Optional(
    OneOf(
      LIST_ORDERS,
      'The order within a priority. Delayed tasks come in the order of their due times. Default: `oldest`.',
    ),
  ),
  preview: Optional(
    Flag(
      'Omits progress, results and the errors of attempts, and gives only 200 characters of each payload, as text: the first ones, or those around the text of `contains`. Default: false.',
    ),
  ),
  ...pageRequest('tasks', PAGE_TASKS, 8192),
  messageId: HttpOnly(
    Text('Finds the task with this message id. Use it without the other parameters.', {
      minLength: 1,
      maxLength: MESSAGE_ID_BYTES,
    }),
  ),
});

export const TaskPage = Strict({
  tasks: List(TaskInfo),
  after: Optional(
    Text(
      'Send this as `after` to get the next page. Absent on the last page. A short or empty page can have a next one.',
    ),
  ),
});

export const TaskQuery = Strict({
  waitMs: Optional(
    Within(
      { min: 0, max: WAIT_MS },
      'Waits until the task is settled, at most this many milliseconds. Default: 0.',
      10_000,
    ),
  ),
});

const precondition = {
  ifState: Optional(OneOf(TASK_STATES, 'Fails with `task-changed`, unless the task is in this state.')),
  ifLeasedAt: Optional(Time('Fails with `task-changed`, unless the attempt with this `leasedAt` is still running.')),
};
export const TaskPrecondition = Strict(precondition);

const cancelReason = {
  reason: Optional(
    Text('Why the task is cancelled, for people to read.', { maxLength: 1024, examples: ['no longer wanted'] }),
  ),
};
export const CancelQuery = Strict({ ...cancelReason, ...precondition });
export const CancelTasksQuery = Strict(cancelReason);

export const EndAttemptBody = Strict({
  reason: Optional(Text('Why the attempt is ended, for people to read.', { maxLength: 1024, examples: ['it hangs'] })),
});

export const ComparedPayload = Strict({
  payload: JsonOrBytes('The payload of a repeated enqueue.', 'The payload as base64.'),
});

export const PayloadComparison = Strict({
  differs: Flag('Whether the task was enqueued with another payload. False if a worker may have replaced it.'),
});

export const CancelBody = Strict(
  { ids: List(TaskId(), 'The ids of the tasks to cancel.', { minItems: 1, maxItems: CANCEL_TASKS }) },
  undefined,
  { examples: [{ ids: ['01MANZGSAAVEYXWTQ4DHEJ000N.5.1'] }] },
);

export const CancelAnswer = Strict({
  cancelled: Count(),
  refused: List(Refusal, 'Tasks that do not exist, or were settled already.'),
});

export const RescheduleBody = Strict({ priority: Optional(Priority()), ...timing }, undefined, {
  minProperties: 1,
  examples: [{ priority: 9 }],
});
