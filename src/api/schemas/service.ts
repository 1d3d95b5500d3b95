/** Error answers, and the state of the server. */
import Type, { type Static } from 'typebox';
import { Count, Nullable, Strict, Time } from './schema.ts';
import { BusyTopic } from './topics.ts';

/** RFC 9457. */
export const Problem = Strict(
  {
    type: Type.String({ format: 'uri-reference', examples: ['/docs/errors#lease-lost'] }),
    title: Type.String(),
    status: Type.Integer({ minimum: 400, maximum: 599 }),
    code: Type.String({ description: 'A stable error code. /docs/errors explains each.' }),
    detail: Type.String({ description: 'What went wrong in this case.' }),
    errors: Type.Optional(
      Type.Array(
        Strict({
          path: Type.String({ description: 'Where the mistake is, as a JSON pointer.' }),
          message: Type.String({ description: 'The value, the rule, and an example that follows it.' }),
          code: Type.Optional(
            Type.String({ description: 'Why this task was refused, if an enqueue was refused as a whole.' }),
          ),
        }),
      ),
    ),
  },
  { $id: 'Problem' },
);

/** For calls without a query. */
export const NoQuery = Strict({});

/** For calls without a body. An empty object is fine, too. */
export const NoBody = Strict({}, { examples: [{}] });

export const Health = Strict({ status: Type.Unsafe<'ok'>({ type: 'string', enum: ['ok'] }) });

export const Ready = Strict({
  ready: Type.Boolean(),
  reasons: Type.Array(Type.String(), { description: 'Why the server is not ready. Empty if it is.' }),
});

export const QueueStatus = Strict({
  startedAt: Time(),
  store: Type.String(),
  space: Nullable(
    Strict({
      bytes: Count({ description: 'Size of the store file.' }),
      freeBytes: Count({ description: 'Free space inside the file.' }),
      logBytes: Count({ description: 'Size of the write-ahead log beside the file.' }),
      limitBytes: Nullable(
        Count({ description: 'The store refuses new tasks when it uses this much. Null: no limit.' }),
      ),
    }),
  ),
  activeTopics: Count({ description: 'Topics with tasks, among those that this server holds.' }),
  topicMemory: Type.Number({
    description: 'The share of the memory for topics that is in use. From 1 on, new topics are refused.',
  }),
  shards: Strict(
    { owned: Count(), total: Count() },
    { description: 'How many of the shards this server holds. Each topic belongs to one shard.' },
  ),
  servers: Count({ description: 'Servers that share the store, including this one.' }),
  ready: Count(),
  delayed: Count(),
  leased: Count(),
  dead: Count(),
  oldestReadyMs: Nullable(
    Count({
      description: 'How long the oldest ready task has waited, at most. Null: no task is ready.',
    }),
  ),
  waiting: Count({ description: 'Lease calls that wait for a task.' }),
  enqueued: Count(),
  deduplicated: Count(),
  refused: Count({ description: 'Tasks refused because their topic or the store was full.' }),
  delivered: Count(),
  redelivered: Count(),
  succeeded: Count(),
  failed: Count(),
  deadLettered: Count(),
  expired: Count(),
  firings: Count({ description: 'Tasks enqueued by schedules.' }),
  firingsMissed: Count({ description: 'Tasks of schedules that were skipped after downtime.' }),
});

export const Servers = Strict({
  servers: Type.Array(
    Strict({
      name: Type.String(),
      address: Nullable(Type.String({ description: 'Where other servers reach it. Null: they do not have to.' })),
      shards: Type.Array(Count(), { description: 'The shards of topics that it holds. No other server does.' }),
      status: Type.Unsafe<Static<typeof QueueStatus> | null>({
        ...QueueStatus,
        type: ['object', 'null'],
        description: 'Null: it does not answer.',
      }),
    }),
  ),
  gone: Type.Array(Strict({ address: Type.String(), lastSeenAt: Time() }), {
    description:
      'Servers that stopped or died in the last three days, and that no new server has replaced. The latest comes first.',
  }),
});

const Use = Strict({ now: Count(), limit: Count() });
const BudgetUsage = Strict({
  connections: Use,
  tasks: Use,
  memory: Strict({ input: Use, rest: Use }, { description: 'Bytes.' }),
  refused: Type.Record(Type.String(), Count(), { description: 'Refused requests, by reason.' }),
});

/** `/status` as JSON. */
export const StatusAnswer = Strict({
  version: Type.String(),
  uptimeMs: Count(),
  queue: QueueStatus,
  topics: Type.Array(BusyTopic, { description: 'The busiest topics, among those that this server holds.' }),
  budgets: Type.Optional(BudgetUsage),
  logLinesDropped: Type.Optional(
    Count({ description: 'Log lines that were dropped because the reader of the log was too slow.' }),
  ),
});
