/** The schemas of the workers' calls: lease, settle, watch and presence. */
import { END_CAUSES } from '../../core/attempt-history.ts';
import {
  DELAY_MS,
  LEASE_MS,
  LEASE_TASKS,
  LEASE_TOPICS,
  RUN_MS,
  SETTLE_ITEMS,
  TIERS,
  TOPIC_BYTES,
  WAIT_MS,
  WORKER_BYTES,
} from '../../core/bounds.ts';
import {
  Count,
  type Fields,
  Flag,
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
import { AttemptError, Payload, Priority, Progress } from './tasks.ts';

const TASKS = { min: 1, max: LEASE_TASKS };
const WorkerName = (description: string, example: string) =>
  Text(description, { minLength: 1, maxLength: WORKER_BYTES, examples: [example] });

export const LeaseOrder = OneOf(
  ['fair', 'priority'],
  '`fair` serves the topics round-robin. `priority` takes the most urgent tasks of all topics first, from at most 100 prefixes. Default: `fair`.',
);

export const LeaseOptions = Strict(
  {
    topics: Optional(
      List(
        Text(undefined, { minLength: 1, maxLength: TOPIC_BYTES + 1, examples: ['mail/example.org'] }),
        'Names of topics, or prefixes that end with `*`. Default: all topics.',
        { minItems: 1, maxItems: LEASE_TOPICS, examples: [['mail/example.org', 'crawl/*']] },
      ),
    ),
    max: Optional(
      Within(TASKS, 'The maximum number of tasks. The call may return fewer, although more are ready. Default: 1.', 10),
    ),
    ahead: Optional(
      Within(
        { ...TASKS, min: 0 },
        'How many of the `max` tasks the worker prefetches, and does not start at once. Tasks of topics with limits, and last attempts, are never prefetched. In a call that waits, it must be less than `max`. Default: 0.',
        5,
      ),
    ),
    maxPerTopic: Optional(
      Within(TASKS, 'The maximum number of tasks of each topic. Default: no limit, but one of an `ordered` topic.', 1),
    ),
    priorities: Optional(
      List(Within({ min: 0, max: TIERS - 1 }, undefined, 9), 'Leases only tasks of these priorities. Default: all.', {
        minItems: 1,
        maxItems: TIERS,
        uniqueItems: true,
        examples: [[9, 8]],
      }),
    ),
    order: Optional(LeaseOrder),
    waitMs: Optional(
      Within({ min: 0, max: WAIT_MS }, 'How long to wait if no task is ready, in milliseconds. Default: 0.', 10_000),
    ),
    leaseMs: Optional(
      Within(LEASE_MS, "How long the lease lasts, in milliseconds. Default: the topic's `leaseMs`.", 30_000),
    ),
    worker: Optional(WorkerName("The name of the worker. It appears in the task's attempts.", 'worker-1')),
    runsSuspect: Optional(
      Flag(
        'Whether the worker runs a task with `lapses`. A server then snoozes such tasks on their last attempt, and may answer early. Default: false.',
      ),
    ),
  },
  undefined,
  { examples: [{ topics: ['mail/example.org'], max: 10, waitMs: 10_000 }] },
);

export const LeasedTask = Strict({
  topic: Text(),
  id: Text(),
  messageId: Nullable(Text()),
  payload: Payload,
  metadata: Strings(),
  priority: Integer(),
  attempt: Count('1 for the first delivery.'),
  maxAttempts: Count('If the attempt with this number fails, the task becomes a dead letter.'),
  maxRunMs: Optional(Count('The attempt times out this many milliseconds after the lease began. Absent: never.')),
  lapses: Optional(
    Count(
      'How many earlier attempts ended without a report. Such a task is a suspect: it may kill its workers. Absent: none.',
    ),
  ),
  progress: Progress,
  enqueuedAt: Time(),
  leaseId: Text('Pass it to `settle`. Only the worker with the current lease can settle the task or extend the lease.'),
  leaseUntil: Time(),
});
export const LeaseAnswer = Strict(
  { tasks: List(LeasedTask) },
  'The leased tasks. The list is empty if no task is ready.',
);

export const PresenceBody = Strict({
  worker: WorkerName(
    'The name that the worker gives in its lease calls. No other process may ever use it.',
    'worker-1/8c2f41',
  ),
  returnAfterMs: Within(LEASE_MS, 'How long the worker may be disconnected, in milliseconds.', 5000),
});
export const PresenceAnswer = Strict({}, 'The server is shutting down. Call again.');

const LEASE_ID = 'kq0Zr1dB3mSxTn7uVw9yAg.5.0.mail/example.org';
const leaseId = Text('The `leaseId` of the task, as the lease call returned it.', {
  minLength: 1,
  maxLength: 1024,
  examples: [LEASE_ID],
});
const inBase64 = (what: string) => `Bytes in place of ${what}, as base64 with padding.`;

const taskChange = {
  priority: Optional(Priority('A new priority. Default: the task keeps its own.')),
  payload: Optional(JsonOrBytes('A new payload. Default: the task keeps its own.', inBase64('a new `payload`'))),
};
export const TaskChange = Strict(taskChange, "A worker's changes to a task that it fails or releases.");

const ranMs = Optional(
  Within(
    { min: 0, max: RUN_MS.max },
    'How long the handler ran, in milliseconds, for the charts. Default and maximum: the time since the lease began.',
    25,
  ),
);

const Settlements = <F extends Fields>(description: string, fields: F, keywords?: object) =>
  Optional(
    List(Strict({ leaseId, ...fields }, undefined, keywords), description, {
      maxItems: SETTLE_ITEMS,
      examples: [[{ leaseId: LEASE_ID }]],
    }),
  );

export const SettleRequest = Strict(
  {
    ack: Settlements('Completes tasks.', {
      result: Optional(
        JsonOrBytes(
          "The result of the task. The queue keeps it for the topic's retention. It may be as large as a payload.",
          inBase64('a `result`'),
        ),
      ),
      ranMs,
    }),
    nack: Settlements('Fails attempts. The queue retries each task that has attempts left.', {
      delayMs: Optional(
        Within(
          { min: 0, max: DELAY_MS.max },
          "The delay before the next attempt, in milliseconds. Default: the topic's back-off.",
          5000,
        ),
      ),
      reason: Optional(
        Text('Why the attempt failed, for people to read. The queue keeps the first 1,024 characters.', {
          examples: ['503 from upstream'],
        }),
      ),
      error: Optional(AttemptError),
      timedOut: Optional(Flag('Records the attempt as `timed-out`.', { examples: [true] })),
      dead: Optional(Flag('Makes the task a dead letter now, even if it has attempts left.', { examples: [true] })),
      ranMs,
      ...taskChange,
    }),
    extend: Settlements('Extends leases.', {
      leaseMs: Within(LEASE_MS, 'How long the lease lasts from now, in milliseconds.', 30_000),
    }),
    progress: Settlements(
      'Saves positions for later attempts.',
      { position: JsonOrBytes('The next attempt gets this as `progress`. At most 64 KiB.', inBase64('a `position`')) },
      requiring('position'),
    ),
    release: Settlements('Returns tasks without counting the attempt.', {
      delayMs: Optional(
        Within({ min: 0, max: DELAY_MS.max }, 'Snoozes the task for this many milliseconds. Default: 0.', 60_000),
      ),
      ...taskChange,
    }),
  },
  undefined,
  { examples: [{ ack: [{ leaseId: LEASE_ID }] }] },
);

const EndCause = OneOf(
  END_CAUSES,
  'Why the lease has ended. `aborted`: an operator ended the attempt. `lease-lost`: any other reason.',
);

export const WatchBody = Strict({
  leaseIds: List(leaseId, 'The leases to watch.', { minItems: 1, maxItems: LEASE_TASKS, examples: [[LEASE_ID]] }),
  waitMs: Optional(
    Within({ min: 0, max: WAIT_MS }, 'How long to wait if no lease has ended, in milliseconds. Default: 0.', 10_000),
  ),
});
export const EndedLease = Strict({ leaseId: Text(), cause: EndCause, detail: Text('The cause, in a sentence.') });
export const WatchAnswer = Strict(
  { ended: List(EndedLease) },
  'Leases that have ended. The list can be incomplete, or empty before `waitMs` is over: call again with the others.',
);

/**
 * The result of one settlement, accepted or refused. One schema covers both cases. With a union of two schemas, the
 * serializer would have to validate each item to choose one.
 */
export const SettleOutcome = Strict({
  leaseId: Text(),
  ok: Flag(),
  leaseUntil: Optional(Time('The end of an extended lease.')),
  maxRunMs: Optional(Count('The time-out of an extended attempt. A new setting of the topic can change it.')),
  cause: Optional(EndCause),
  code: Optional(
    Text(
      'Why the item was refused: `lease-lost`, `lease-invalid`, `run-limit` (extend), `result-too-large` (ack), `payload-too-large` (progress, or a new payload), `topic-full` or `store-full` (a larger payload), `topic-damaged`, or `invalid-input`. After `store-unavailable`, send the item again.',
    ),
  ),
  detail: Optional(Text('The reason for the refusal, in a sentence.')),
});
const outcomes = List(SettleOutcome);
export const SettleAnswer = Strict(
  { ack: outcomes, nack: outcomes, extend: outcomes, progress: outcomes, release: outcomes },
  'One result for each item of the request, in the same order.',
);
