/** Leases: how workers take tasks, and settle them. */
import Type, { type TObjectOptions, type TProperties } from 'typebox';
import {
  DELAY_MS,
  LEASE_MS,
  LEASE_TASKS,
  LEASE_TOPICS,
  SETTLE_ITEMS,
  TIERS,
  TOPIC_BYTES,
  WAIT_MS,
  WORKER_BYTES,
} from '../../core/bounds.ts';
import type { LeaseOrder } from '../queue.ts';
import { AnyJson, Count, Ms, Nullable, OneOf, Strict, Strings, Time } from './schema.ts';
import { Base64, Priority, progressOrBytes, Task } from './tasks.ts';

const ORDERS: readonly LeaseOrder[] = ['fair', 'priority'];

const LeaseMs = Ms(LEASE_MS.min, LEASE_MS.max, {
  description: "How long the lease lasts, in milliseconds. Default: the topic's `leaseMs`.",
});

export const LeaseBody = Strict(
  {
    topics: Type.Optional(
      Type.Array(Type.String({ minLength: 1, maxLength: TOPIC_BYTES + 1, examples: ['mail/example.org'] }), {
        minItems: 1,
        maxItems: LEASE_TOPICS,
        description: 'Names of topics, or prefixes that end with `*`. Default: all topics.',
        examples: [['mail/example.org', 'crawl/*']],
      }),
    ),
    max: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: LEASE_TASKS,
        description: 'How many tasks to lease at most. Default: 1.',
        examples: [10],
      }),
    ),
    ahead: Type.Optional(
      Type.Integer({
        minimum: 0,
        maximum: LEASE_TASKS,
        description:
          'How many of the `max` tasks are leased ahead: nobody works on them at once. Tasks of topics with limits, and last attempts, are not leased ahead. In a call that waits, it must be less than `max`. Default: 0.',
        examples: [5],
      }),
    ),
    maxPerTopic: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: LEASE_TASKS,
        description: 'How many tasks of each topic to lease at most. Default: no limit, but one of an `ordered` topic.',
        examples: [1],
      }),
    ),
    priorities: Type.Optional(
      Type.Array(Type.Integer({ minimum: 0, maximum: TIERS - 1, examples: [9] }), {
        minItems: 1,
        maxItems: TIERS,
        uniqueItems: true,
        description: 'Lease only tasks of these priorities. Default: all.',
        examples: [[9, 8]],
      }),
    ),
    order: Type.Optional(
      OneOf(ORDERS, {
        description:
          '`fair` serves the topics in turn. `priority` takes the most urgent tasks of all topics first. Default: `fair`.',
      }),
    ),
    waitMs: Type.Optional(
      Ms(0, WAIT_MS, {
        description: 'How long to wait if no task is ready, in milliseconds. Default: 0.',
        examples: [10_000],
      }),
    ),
    leaseMs: Type.Optional(LeaseMs),
    worker: Type.Optional(
      Type.String({
        minLength: 1,
        maxLength: WORKER_BYTES,
        description: 'The name of the worker. People see it on the task.',
        examples: ['worker-1'],
      }),
    ),
  },
  { examples: [{ topics: ['mail/example.org'], max: 10, waitMs: 10_000 }] },
);

export const PresenceBody = Strict({
  worker: Type.String({
    minLength: 1,
    maxLength: WORKER_BYTES,
    description: 'The name that the worker shows when it leases tasks. No other process may ever have the same.',
    examples: ['worker-1/8c2f41'],
  }),
  returnAfterMs: Ms(LEASE_MS.min, LEASE_MS.max, {
    description: 'How long the worker may be gone, in milliseconds.',
    examples: [5000],
  }),
});
export const PresenceAnswer = Strict({}, { description: 'The server is shutting down. Call again.' });

export const LeasedTask = Strict({
  topic: Type.String(),
  id: Type.String(),
  messageId: Nullable(Type.String()),
  payload: Task.properties.payload,
  payloadBase64: Task.properties.payloadBase64,
  metadata: Strings(),
  priority: Type.Integer(),
  attempt: Count({ description: '1 for the first delivery.' }),
  ...progressOrBytes,
  enqueuedAt: Time(),
  leaseId: Type.String({
    description: 'Proves that the worker holds the task. Send it to settle or extend the lease.',
  }),
  leaseUntil: Time(),
});
export const LeaseAnswer = Strict(
  { tasks: Type.Array(LeasedTask) },
  { description: 'The leased tasks. The list is empty if no task is ready.' },
);

const LEASE_ID = 'kq0Zr1dB3mSxTn7uVw9yAg.5.0.mail/example.org';
const LeaseId = Type.String({
  minLength: 1,
  maxLength: 1024,
  description: 'The `leaseId` of the task, as the lease call returned it.',
  examples: [LEASE_ID],
});

/** What a worker changes of a task that it gives back. */
const change = {
  priority: Type.Optional({ ...Priority, description: 'A new priority. Default: the task keeps its own.' }),
  payload: Type.Optional(AnyJson({ description: 'A new payload. Default: the task keeps its own.' })),
  payloadBase64: Type.Optional(Base64('Bytes in place of a new `payload`, as base64 with padding.')),
};

const items = <P extends TProperties>(properties: P, options: TObjectOptions = {}) =>
  Type.Optional(
    Type.Array(Strict({ leaseId: LeaseId, ...properties }, options), {
      maxItems: SETTLE_ITEMS,
      examples: [[{ leaseId: LEASE_ID }]],
    }),
  );

export const SettleBody = Strict(
  {
    ack: items({
      result: Type.Optional(
        AnyJson({
          description:
            'The result of the task. The queue keeps it for the retention of the topic. It may be as large as a payload.',
        }),
      ),
      resultBase64: Type.Optional(Base64('Bytes in place of a `result`, as base64 with padding.')),
    }),
    nack: items({
      delayMs: Type.Optional(
        Ms(0, DELAY_MS.max, {
          description:
            'When to try the task again, in milliseconds from now; 0: at once. Default: the backoff of the topic.',
          examples: [5000],
        }),
      ),
      reason: Type.Optional(
        Type.String({
          description: 'Why the attempt failed, for people to read. The queue keeps the first 1,024 characters.',
          examples: ['503 from upstream'],
        }),
      ),
      dead: Type.Optional(
        Type.Boolean({
          description: 'Makes the task a dead letter now, even if it has attempts left.',
          examples: [true],
        }),
      ),
      ...change,
    }),
    extend: items({
      leaseMs: Ms(LEASE_MS.min, LEASE_MS.max, {
        description: 'How long the lease lasts from now, in milliseconds.',
      }),
    }),
    progress: items(
      {
        position: Type.Optional(AnyJson({ description: 'What the next attempt should know. At most 64 KiB.' })),
        positionBase64: Type.Optional(Base64('Bytes in place of a `position`, as base64 with padding.')),
      },
      { oneOf: [{ required: ['position'] }, { required: ['positionBase64'] }] },
    ),
    release: items(change),
  },
  { examples: [{ ack: [{ leaseId: LEASE_ID }] }] },
);

export const SettleItem = Strict({
  leaseId: Type.String(),
  ok: Type.Boolean(),
  leaseUntil: Type.Optional(Time()),
  code: Type.Optional(
    Type.String({
      description:
        'Why the item was refused: `lease-lost`, `lease-invalid`, `run-limit` (extend), `result-too-large` (ack, progress), `payload-too-large`, or `invalid-input`.',
    }),
  ),
  detail: Type.Optional(Type.String()),
});
const SettleItems = Type.Array(SettleItem);
/** An answer for each item of the request, in the same order. */
export const SettleAnswer = Strict({
  ack: SettleItems,
  nack: SettleItems,
  extend: SettleItems,
  progress: SettleItems,
  release: SettleItems,
});
