/** Tasks: enqueue, read, list, cancel, reschedule. */
import Type from 'typebox';
import { DELAY_MS, ENQUEUE_TASKS, MESSAGE_ID_BYTES, PAGE_TASKS, WAIT_MS } from '../../core/bounds.ts';
import { LIST_ORDERS, type OnDuplicate, TASK_STATES } from '../queue.ts';
import { AnyJson, Count, Ms, Nullable, OneOf, Ref, Strict, Strings, Time } from './schema.ts';

/** Base64 of RFC 4648, section 4, with padding. */
export const BASE64 = '^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$';

export const Base64 = (description: string) =>
  Type.String({
    description,
    contentEncoding: 'base64',
    pattern: BASE64,
    examples: ['AP8='],
  });

/** A field that is a JSON value, or bytes in a field beside it. */
export const progressOrBytes = {
  progress: Type.Optional(AnyJson({ description: 'What an attempt has saved. Null: nothing.' })),
  progressBase64: Type.Optional(Base64('The same, if it is bytes; `progress` is missing then.')),
};

export const payloadOrBytes = {
  payload: Type.Optional(
    AnyJson({
      description:
        'Any JSON value, at most 1 MiB by default (`EBBMARK_MAX_PAYLOAD_BYTES`). Numbers are 64-bit floats: an integer beyond 2^53 that would lose digits is refused, as is a number beyond ±1.8e308. Send such numbers as strings.',
      examples: [{ url: 'https://example.org/' }],
    }),
  ),
  payloadBase64: Type.Optional(Base64('Bytes in place of a `payload`, as base64 with padding.')),
};

export const ONE_PAYLOAD = [{ required: ['payload'] }, { required: ['payloadBase64'] }];

export const Priority = Type.Integer({
  minimum: Number.MIN_SAFE_INTEGER,
  maximum: Number.MAX_SAFE_INTEGER,
  description: '0 to 9; 9 is the most urgent. Any integer, if the topic has `bands`. Default: 5.',
  examples: [5],
});
const DelayMs = Ms(0, DELAY_MS.max, {
  description: 'How long to wait before the task can be leased, in milliseconds.',
  examples: [5000],
});
const RunAt = Time({
  description:
    'When the task can be leased, in milliseconds since 1970; at most 366 days ahead. Use either this or `delayMs`.',
  // An hour after the start of the server.
  examples: [Math.ceil(Date.now() / 3_600_000 + 1) * 3_600_000],
});
const ON_DUPLICATE: readonly OnDuplicate[] = ['keep', 'again', 'replace'];

export const TaskInput = Strict(
  {
    ...payloadOrBytes,
    priority: Type.Optional(Priority),
    messageId: Type.Optional(
      Type.String({
        minLength: 1,
        maxLength: MESSAGE_ID_BYTES,
        description:
          'Your own id for the task, to avoid duplicates: a topic has at most one task with this id within its `dedupWindowMs`. At most 2,048 bytes.',
        examples: ['https://example.org/'],
      }),
    ),
    delayMs: Type.Optional(DelayMs),
    runAt: Type.Optional(RunAt),
    ttlMs: Type.Optional(
      Ms(1, DELAY_MS.max, {
        description: 'The task expires if it is not completed within this many milliseconds. Default: never.',
        examples: [86_400_000],
      }),
    ),
    metadata: Type.Optional(
      Strings({
        description:
          'Strings that the worker gets with the task; at most 8 KiB. The server adds the `traceparent` and `tracestate` of the request, unless you set them here.',
        examples: [{ traceparent: '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01' }],
      }),
    ),
    maxAttempts: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: 1_000,
        description: "After this many attempts the task becomes a dead letter. Default: the topic's `maxAttempts`.",
        examples: [5],
      }),
    ),
    onDuplicate: Type.Optional(
      OneOf(ON_DUPLICATE, {
        description:
          'What happens if the topic already has a task with this `messageId`. `keep` leaves it as it is. `again` adds a new task if the old one is settled. `replace` gives the old one this payload, metadata, priority and `ttlMs`, if it still waits. Default: `keep`.',
      }),
    ),
  },
  { $id: 'TaskInput', oneOf: ONE_PAYLOAD, examples: [{ payload: { url: 'https://example.org/' } }] },
);

export const EnqueueBody = Strict(
  {
    tasks: Type.Array(Ref(TaskInput), {
      minItems: 1,
      maxItems: ENQUEUE_TASKS,
      examples: [[{ payload: { url: 'https://example.org/' } }]],
    }),
  },
  { examples: [{ tasks: [{ payload: { url: 'https://example.org/' } }] }] },
);

export const EnqueueHeaders = Type.Object({
  'idempotency-key': Type.Optional(
    Type.String({
      pattern: '^[\\x21-\\x7e]{1,255}$',
      title: '1 to 255 visible ASCII characters',
      description:
        'Makes it safe to retry this call: a repeated call with the same key gets the tasks of the first one. Use a new key for each new call; a key that comes with other payloads is refused. Tasks with a `messageId` do not need it.',
      examples: ['2f1c8a'],
    }),
  ),
  traceparent: Type.Optional(
    Type.String({
      description:
        'The trace of this call (W3C Trace Context). The server adds it to the metadata of each task, so that workers can continue the trace. An invalid value is ignored.',
      examples: ['00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'],
    }),
  ),
  tracestate: Type.Optional(Type.String({ description: 'The second header of the trace context.' })),
});

/** One flat shape for accepted and refused tasks. Serializing a union would cost a validation for each item. */
export const EnqueueItem = Strict({
  id: Type.Unsafe<string | null>({
    type: ['string', 'null'],
    description: 'The id of the task. Null: the task was refused.',
  }),
  deduplicated: Type.Boolean({
    description: 'Whether the topic already had a task with this message id. The `id` is that of the old task.',
  }),
  settled: Type.Optional(
    Type.Boolean({
      description: 'Only if the topic already had the task: whether it is done, dead, expired or cancelled.',
    }),
  ),
  replaced: Type.Optional(
    Type.Boolean({
      description:
        'Only with `onDuplicate: "replace"`, and if the topic already had the task. False: the old payload stays, because a worker has the task or it is settled.',
    }),
  ),
  code: Type.Optional(Type.String({ description: 'Why this task was refused. The others are not affected.' })),
  detail: Type.Optional(Type.String()),
});
export const EnqueueAnswer = Strict(
  { tasks: Type.Array(EnqueueItem) },
  {
    description: 'One result for each task, in the same order. Check each `id`: null means that the task was refused.',
  },
);

export const AttemptInfo = Strict({
  attempt: Count(),
  worker: Nullable(Type.String()),
  leasedAt: Time(),
  endedAt: Nullable(Time()),
  outcome: Type.Unsafe<'done' | 'nack' | 'dead' | 'lapsed' | 'released' | 'cancelled' | null>({
    type: ['string', 'null'],
    enum: ['done', 'nack', 'dead', 'lapsed', 'released', 'cancelled', null],
    description: 'How the attempt ended. Null: it is still running.',
  }),
  reason: Nullable(Type.String()),
});

export const Task = Strict(
  {
    topic: Type.String(),
    id: Type.String(),
    messageId: Nullable(Type.String()),
    state: OneOf(TASK_STATES),
    priority: Type.Integer(),
    ...payloadOrBytes,
    metadata: Strings(),
    attempt: Count({ description: 'How many times the task was leased.' }),
    maxAttempts: Count(),
    attempts: Type.Array(AttemptInfo, { description: 'The last twenty attempts, oldest first.' }),
    ...progressOrBytes,
    result: Type.Optional(AnyJson({ description: 'The result that the worker sent. Null: none.' })),
    resultBase64: Type.Optional(Base64('The same, if it is bytes; `result` is missing then.')),
    enqueuedAt: Time(),
    dueAt: Nullable(Time({ description: 'When a delayed task can be leased.' })),
    expiresAt: Nullable(Time()),
    leaseUntil: Nullable(Time()),
    settledAt: Nullable(Time()),
    reason: Nullable(Type.String({ description: 'Why the task is a dead letter, was cancelled, or expired.' })),
  },
  { $id: 'Task' },
);

export const TaskPage = Strict({
  tasks: Type.Array(Ref(Task)),
  after: Type.Optional(
    Type.String({
      description:
        'Send this as `after` to get the next page. Absent on the last page. A page can be short, or empty, and not be the last.',
    }),
  ),
});

export const TaskParams = Type.Object({
  topic: Type.String({ description: 'The name of the topic, percent-encoded.', examples: ['mail/example.org'] }),
  id: Type.String({ description: 'The id of the task, as the enqueue returned it.' }),
});

export const TaskQuery = Strict({
  waitMs: Type.Optional(
    Ms(0, WAIT_MS, {
      description: 'Waits for the task to be settled, at most this many milliseconds. Default: 0.',
      examples: [10_000],
    }),
  ),
});

export const CancelBody = Strict(
  {
    ids: Type.Array(Type.String({ minLength: 1, maxLength: 8192 }), {
      minItems: 1,
      maxItems: 100,
      description: 'The ids of the tasks to cancel.',
    }),
  },
  { examples: [{ ids: ['01MANZGSAAVEYXWTQ4DHEJ000N.5.1'] }] },
);

export const CancelAnswer = Strict({
  cancelled: Count(),
  refused: Type.Array(Strict({ id: Type.String(), code: Type.String(), detail: Type.String() }), {
    description: 'Tasks that do not exist, or were settled already.',
  }),
});

export const CancelQuery = Strict({
  reason: Type.Optional(
    Type.String({
      maxLength: 1024,
      description: 'Why the task is cancelled, for people to read.',
      examples: ['no longer wanted'],
    }),
  ),
});

export const RescheduleBody = Strict(
  {
    priority: Type.Optional(Priority),
    delayMs: Type.Optional(DelayMs),
    runAt: Type.Optional(RunAt),
  },
  { minProperties: 1, examples: [{ priority: 9 }] },
);

export const ListQuery = Strict({
  state: Type.Optional(OneOf(TASK_STATES, { description: 'Lists only tasks in this state. Default: all.' })),
  order: Type.Optional(
    OneOf(LIST_ORDERS, {
      description: 'What comes first within a priority. Delayed tasks come as they are due. Default: `oldest`.',
    }),
  ),
  contains: Type.Optional(
    Type.String({
      maxLength: 1_000,
      description:
        'Lists only tasks with this text in their payload, message id, metadata or reasons. Upper and lower case are the same. A page looks through some thousand tasks: if it is empty and has an `after`, go on.',
    }),
  ),
  preview: Type.Optional(
    Type.Boolean({
      description:
        'Leaves out progress and results, and gives only the first 200 characters of each payload, as text. Default: false.',
    }),
  ),
  after: Type.Optional(Type.String({ maxLength: 8192, description: 'The `after` of the previous page.' })),
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: PAGE_TASKS,
      description: 'Tasks on a page at most. Default: 100.',
      examples: [100],
    }),
  ),
  messageId: Type.Optional(
    Type.String({
      minLength: 1,
      maxLength: MESSAGE_ID_BYTES,
      description: 'Finds the task with this message id. Use it without the other parameters.',
    }),
  ),
});
