/** Topics: counts, settings, cursors, and calls for operators. */
import Type, { type Static } from 'typebox';
import { PAGE_TASKS, TOPIC_BYTES, WAIT_MS } from '../../core/bounds.ts';
import { BLOCKERS, TASK_STATES, TOPIC_SORTS } from '../queue.ts';
import { Count, Ms, Nullable, OneOf, Ref, Strict, Strings, Time } from './schema.ts';
import { TopicSettings } from './topic-settings.ts';

export const TopicCounts = Strict({ ready: Count(), delayed: Count(), leased: Count(), dead: Count() });

const topic = {
  topic: Type.String(),
  counts: TopicCounts,
  done: Type.Optional(
    Count({
      description: 'Only of a prefix: tasks that workers have completed since its message ids were last forgotten.',
      examples: [120],
    }),
  ),
  settings: TopicSettings,
  sources: Type.Optional(
    Strings({
      description: 'Where each setting was set that is not a default: the topic itself, or a prefix.',
      examples: [{ maxInFlight: 'crawl/*' }],
    }),
  ),
};
export const Topic = Strict(topic, { $id: 'Topic' });
export const TopicAnswer = Strict({
  ...topic,
  drained: Type.Optional(
    Type.Boolean({
      description: 'Whether the topic has no ready, delayed or leased tasks. Only with `drainedWaitMs`.',
    }),
  ),
});

export const TopicParams = Type.Object({
  topic: Type.String({ description: 'The name of the topic, percent-encoded.', examples: ['mail/example.org'] }),
});

export const TopicsParams = Type.Object({
  topic: Type.String({
    description: 'The name of the topic, percent-encoded. `crawl/*` stands for all topics that begin with `crawl/`.',
    examples: ['mail/example.org', 'crawl/*'],
  }),
});

export const TopicQuery = Strict({
  drainedWaitMs: Type.Optional(
    Ms(0, WAIT_MS, {
      description: 'Waits until the topic has no ready, delayed or leased tasks, at most this many milliseconds.',
      examples: [10_000],
    }),
  ),
});

export const PurgeQuery = Strict({
  forget: Type.Optional(
    Type.Boolean({
      description: 'Frees all message ids, so that the same tasks can be enqueued anew. Default: false.',
      examples: [true],
    }),
  ),
});

export const TopicsQuery = Strict({
  after: Type.Optional(Type.String({ maxLength: 1024, description: 'The `after` of the previous page.' })),
  limit: Type.Optional(
    Type.Integer({
      minimum: 1,
      maximum: PAGE_TASKS,
      description: 'Topics on a page at most. Default: 100.',
      examples: [100],
    }),
  ),
  prefix: Type.Optional(
    Type.String({
      maxLength: TOPIC_BYTES,
      description: 'Lists only topics whose names begin with this.',
      examples: ['crawl/'],
    }),
  ),
});

export const TopicPage = Strict({
  topics: Type.Array(Strict({ topic: Type.String(), counts: TopicCounts, paused: Type.Boolean() })),
  after: Type.Optional(
    Type.String({ description: 'Send this as `after` to get the next page. Absent on the last page.' }),
  ),
});

const Blocker = Strict({
  code: OneOf(BLOCKERS),
  detail: Type.String({ description: 'The reason, in a sentence.' }),
  until: Nullable(Time({ description: 'When the blocker goes away by itself. Null: unknown, or never.' })),
  remedy: Type.String({ description: 'What you can do about it.' }),
  leases: Type.Array(Strict({ id: Type.String(), worker: Nullable(Type.String()), until: Time() }), {
    description: 'The leases that cause it, at most ten.',
  }),
});

export const SurveyQuery = Strict({
  prefix: TopicsQuery.properties.prefix,
  sort: Type.Optional(
    OneOf(TOPIC_SORTS, {
      description:
        'What comes first: the topic whose ready tasks workers could not get for the longest time, because of a limit or its order, or because no worker asks for them (`stuck`), the one whose oldest ready task has waited longest (`oldest`), or the one that has most of these. `paused` lists paused topics only, and `stuck` lists none of them. Default: `ready`.',
    }),
  ),
  limit: Type.Optional(
    Type.Integer({ minimum: 1, maximum: 100, description: 'Topics at most. Default: 20.', examples: [20] }),
  ),
});

export const BusyTopic = Strict({
  ...TopicPage.properties.topics.items.properties,
  waitingBytes: Count({
    description: 'Size of the waiting tasks. An estimate, unless the topic has `maxWaitingBytes`.',
  }),
  subscribers: Count({
    description: 'Workers that got a task of this topic within the last minute, or wait for one.',
  }),
  idle: Count({ description: 'Lease calls that wait for a task of this topic.' }),
});

const HasWorkers = Type.Boolean({
  description: 'Whether a worker has asked for the topic within the last minute, or waits for it.',
});

export const Survey = Strict({
  count: Count({ description: 'How many active topics have the prefix.' }),
  counts: TopicCounts,
  topics: Type.Array(
    Strict({
      ...TopicPage.properties.topics.items.properties,
      waitingBytes: BusyTopic.properties.waitingBytes,
      oldestReadyMs: Nullable(
        Count({ description: 'How long the oldest ready task has waited. Null: no task is ready.' }),
      ),
      stuckMs: Nullable(
        Count({ description: 'For how long tasks have been ready, and workers got none. Null: no task is ready.' }),
      ),
      hasWorkers: HasWorkers,
      blocker: Type.Unsafe<Pick<Static<typeof Blocker>, 'code' | 'detail' | 'until'> | null>({
        ...Type.Pick(Blocker, ['code', 'detail', 'until']),
        type: ['object', 'null'],
        description: 'The first reason why workers get no ready task of it. Null: they do.',
      }),
    }),
  ),
  prefixes: Type.Array(Strict({ prefix: Type.String(), topics: Count(), counts: TopicCounts }), {
    description:
      'Topics whose names are the same up to the next `/`, and their sums. Those with most topics, at most 100.',
  }),
});

export const LettersQuery = Strict({ prefix: TopicsQuery.properties.prefix });

export const Letters = Strict({
  dead: Count({ description: 'All dead letters.' }),
  read: Count({ description: 'So many of them were looked at: the newest ones of the topics with most.' }),
  groups: Type.Array(
    Strict({
      reason: Type.String({ description: 'The reason, with `…` for numbers and ids. Empty: workers gave none.' }),
      count: Count(),
      topicCount: Count(),
      topics: Type.Array(Strict({ topic: Type.String(), count: Count() }), {
        description: 'The ten topics with most of them.',
      }),
      last: Strict({ topic: Type.String(), id: Type.String(), at: Time() }, { description: 'The one that died last.' }),
    }),
    { description: 'Dead letters that died for the same reason, at most 100 groups, the largest first.' },
  ),
});

export const Workers = Strict({
  workers: Type.Array(
    Strict({
      name: Nullable(Type.String({ description: 'As the worker calls itself. Null: all that gave no name.' })),
      leases: Count({ description: 'Tasks that it has.' }),
      topics: Count({ description: 'Topics of these tasks.' }),
      waiting: Count({ description: 'Lease calls that wait for a task.' }),
    }),
    { description: 'At most 1,000, those with most tasks first.' },
  ),
  leases: Type.Array(
    Strict({
      topic: Type.String(),
      id: Type.String(),
      messageId: Nullable(Type.String()),
      attempt: Count(),
      worker: Nullable(Type.String()),
      leasedAt: Time(),
      leaseUntil: Time(),
    }),
    { description: 'The 100 tasks that a worker has had for the longest time.' },
  ),
});

export const PriorityCursors = Strict({
  priority: Type.Unsafe<number | 'dead'>({
    type: ['integer', 'string'],
    description: 'The priority level; `dead`: the dead letters.',
  }),
  nextId: Count(),
  scanCursor: Count({ description: 'All tasks below this id were handed out.' }),
  completionCursor: Count({ description: 'All tasks below this id are settled.' }),
  trimmed: Count({ description: 'All tasks below this id were deleted after their retention.' }),
  lag: Count({ description: '`scanCursor` − `completionCursor`.' }),
  ready: Count(),
  inFlight: Count(),
  oldestReadyMs: Nullable(Count({ description: 'How long the oldest ready task has waited. Null: no task is ready.' })),
  segments: Count({ description: 'How many segments of the log hold tasks.' }),
  oldestUnsettled: Nullable(
    Strict(
      { entry: Count(), task: Type.String(), leaseUntil: Nullable(Time()) },
      { description: 'The unsettled task that stops the completion cursor.' },
    ),
  ),
  open: Type.Array(Count(), { description: 'The first 100 ids between the cursors whose tasks are not settled.' }),
});
export const Cursors = Strict({ topic: Type.String(), priorities: Type.Array(PriorityCursors) }, { $id: 'Cursors' });
export const CursorsRef = Ref(Cursors);

export const WhyQuery = Strict({
  task: Type.Optional(
    Type.String({
      minLength: 1,
      maxLength: 8192,
      description: 'The id of a task. Default: explains the topic as a whole.',
    }),
  ),
});
export const Explanation = Strict(
  {
    topic: Type.String(),
    task: Nullable(Strict({ id: Type.String(), state: OneOf(TASK_STATES) })),
    servable: Type.Boolean({ description: 'Whether the next lease call can get it. If so, there are no blockers.' }),
    blockers: Type.Array(Blocker),
    hasWorkers: Type.Optional(HasWorkers),
  },
  { $id: 'Explanation' },
);

export const RedriveBody = Strict(
  {
    ids: Type.Optional(
      Type.Array(Type.String({ minLength: 1, maxLength: 8192 }), {
        minItems: 1,
        maxItems: PAGE_TASKS,
        description: 'The ids of the tasks to redrive. Default: all dead letters.',
      }),
    ),
    reason: Type.Optional(
      Type.String({
        maxLength: 10_000,
        description: 'Redrives only tasks that died for this reason, as `GET /v1/admin/dead-letters` gives it.',
        examples: ['connect ETIMEDOUT …'],
      }),
    ),
    limit: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: 1_000_000_000,
        description: 'Redrives at most this many tasks, the oldest first. Default: all.',
        examples: [100],
      }),
    ),
  },
  { examples: [{ limit: 100 }] },
);

export const RedriveAnswer = Strict({
  redriven: Count(),
  refused: Type.Array(Strict({ id: Type.String(), code: Type.String(), detail: Type.String() }), {
    description:
      'Tasks that were not redriven: they were not dead letters, or another task has taken over their message id.',
  }),
});
