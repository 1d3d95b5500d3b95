/** The schemas of error answers, and of the state of servers. */
import {
  Component,
  Count,
  Flag,
  Integer,
  List,
  Nullable,
  OneOf,
  Optional,
  Real,
  Strict,
  Text,
  Time,
} from './schema.ts';
import { BusyTopic } from './topics.ts';

/** An error answer, as RFC 9457 defines it. */
export const Problem = Component(
  'Problem',
  Strict({
    type: Text(undefined, { format: 'uri-reference', examples: ['/docs/errors#lease-lost'] }),
    title: Text(),
    status: Integer(undefined, { minimum: 400, maximum: 599 }),
    code: Text('A stable error code. /docs/errors explains each.'),
    detail: Text('What went wrong in this case.'),
    errors: Optional(
      List(
        Strict({
          path: Text('Where the mistake is, as a JSON pointer.'),
          message: Text('The value, the rule, and an example that follows it.'),
          code: Optional(Text('Why this task was refused, if an enqueue was refused as a whole.')),
        }),
      ),
    ),
  }),
);

export const Health = Strict({ status: OneOf(['ok']) });

export const Readiness = Strict({
  ready: Flag(),
  reasons: List(Text(), 'Why the server is not ready. Empty if it is.'),
});

export const QueueStatus = Strict({
  startedAt: Time(),
  store: Text(),
  space: Nullable(
    Strict(
      {
        bytes: Count('Size of the store file.'),
        freeBytes: Count('Free space inside the file.'),
        logBytes: Count('Size of the write-ahead log beside the file.'),
        limitBytes: Nullable(Count('The store refuses new tasks when it uses this much. Null: no limit.')),
      },
      'The disk space of a SQLite store. Null for Cassandra, and before the store was reached.',
    ),
  ),
  activeTopics: Count("This server's topics that have tasks, or had some recently."),
  residentTopics: Count('The topics in memory. The server loads the others when it needs them.'),
  topicMemory: Real('The share of the cache of topics that is in use. At 1, the server evicts topics.'),
  timerLagMs: Count('How long the oldest due timer in the store has waited to be read.'),
  shards: Strict(
    { owned: Count(), total: Count() },
    'How many of the shards this server owns. Each topic belongs to one shard.',
  ),
  servers: Count('Servers that share the store, including this one.'),
  ready: Count(),
  delayed: Count(),
  leased: Count(),
  dead: Count(),
  oldestReadyMs: Nullable(
    Count(
      'An upper bound for how long the oldest ready task of the topics in memory has waited, in milliseconds. Null: they have none. With more than 1,000 active topics, it comes from the last scan for the busiest topics.',
    ),
  ),
  waiting: Count('Lease calls that wait for a task.'),
  enqueued: Count(),
  deduplicated: Count(),
  refused: Count('Tasks refused because their topic or the store was full.'),
  delivered: Count(),
  redelivered: Count(),
  succeeded: Count(),
  failed: Count(),
  deadLettered: Count(),
  expired: Count(),
  firings: Count('Tasks enqueued by schedules.'),
  firingsMissed: Count('Runs of schedules that were skipped after downtime.'),
  loads: Count('Topics that the server has loaded into memory.'),
  evictions: Count('Topics that the server has evicted from memory.'),
  rounds: Count('Rounds that the feeder has finished over the topics of one shard and selection.'),
  scannedRows: Count('Rows that the completion scanner has read. A query counts as ten.'),
  repairs: Count('Faults that the completion scanner has repaired on this server.'),
});

export const ServerInfo = Strict({
  name: Text(),
  address: Nullable(Text('Where other servers reach this one. Null: the store has a single server.')),
  shards: List(Count(), 'The shards that the server owns.'),
  status: Nullable({ ...QueueStatus, description: 'Null: the server does not answer.' }),
});

export const Servers = Strict({
  servers: List(ServerInfo),
  gone: List(
    Strict({ address: Text(), lastSeenAt: Time() }),
    'Servers that stopped or died in the last three days, and that no new server has replaced. The latest comes first.',
  ),
});

const Usage = Strict({ now: Count(), limit: Count() });

/** The JSON form of the status page. */
export const StatusAnswer = Strict({
  version: Text(),
  uptimeMs: Count(),
  queue: QueueStatus,
  topics: List(BusyTopic, 'The busiest topics in the memory of this server.'),
  budgets: Optional(
    Strict({
      connections: Usage,
      tasks: Usage,
      memory: Strict({ input: Usage, rest: Usage }, 'Bytes.'),
      refused: { type: 'object', additionalProperties: Count(), description: 'Refused requests, by reason.' },
    }),
  ),
  logLinesDropped: Optional(Count('Log lines that were dropped because the reader of the log was too slow.')),
});
