/** The schemas of the operators' queries: top topics, dead letters, workers, cursors and blockers. */
import { DEFAULT_LIMITS, PAGE_TASKS } from '../../core/bounds.ts';
import { Limit, lowerBound, OldestReadyMs, PrefixFilter, TaskId } from './common.ts';
import {
  Component,
  Count,
  Flag,
  List,
  Nullable,
  OneOf,
  Optional,
  type Schema,
  Strict,
  Text,
  Time,
  TRAITS,
} from './schema.ts';
import { TaskState } from './tasks.ts';
import { TopicCounts, TopicInfo, topicSummary, WaitingBytes } from './topics.ts';

export const BLOCKERS = [
  ...['no-owner', 'damaged', 'paused', 'blocked', 'in-flight-limit', 'interval', 'cooldown', 'rate'],
  ...['no-ready-task', 'behind-others', 'in-order', 'not-due', 'leased', 'dead', 'settled'],
] as const;

const blocker = {
  code: OneOf(BLOCKERS),
  detail: Text('The reason, in a sentence.'),
  until: Nullable(Time('When the blocker ends by itself. Null: unknown, or never.')),
};
export const Blocker = Strict(
  {
    ...blocker,
    remedy: Text('What you can do about it.'),
    leases: List(
      Strict({ id: Text(), worker: Nullable(Text()), until: Time() }),
      'The leases that cause it: the ten oldest, the oldest first.',
    ),
  },
  'One reason why workers cannot lease from a topic, or cannot lease a task.',
);

const HasWorkers = Flag(
  'Whether a worker has asked for the topic within the last minute, or waits for it. A worker does not count if its `priorities` exclude the ready tasks.',
);

export const WhyQuery = Strict({ task: Optional(TaskId('The id of a task. Default: explains the topic as a whole.')) });

export const Explanation = Strict({
  topic: Text(),
  task: Nullable(Strict({ id: Text(), state: TaskState }, 'Null: the call asked about the topic.')),
  servable: Flag('Whether the next lease call can get a task. If so, there are no blockers.'),
  blockers: List(Blocker),
  hasWorkers: Optional(HasWorkers),
  running: Optional(
    Strict(
      {
        oldest: Text('The id of the task that has been running for longest.'),
        oldestAt: Time('When its attempt began.'),
        newestAt: Time('When the newest of the running attempts began.'),
      },
      "The topic's running tasks, across all priorities. Absent: no task is running.",
    ),
  ),
});

export const TOPIC_SORTS = ['stuck', 'oldest', 'ready', 'delayed', 'leased', 'dead', 'bytes', 'paused'] as const;
export const TopicSort = OneOf(
  TOPIC_SORTS,
  'The sort key: `stuckMs`, `oldestReadyMs`, one of the counts, or `waitingBytes`. Topics with a key of zero are omitted. `paused` lists only paused topics. `stuck` lists other topics whose ready tasks are held back by a limit, by their order, or by a lack of workers. Default: `ready`.',
);

export const TopTopicsRequest = Strict({
  prefix: PrefixFilter,
  sort: Optional(TopicSort),
  limit: Limit('topics', 100, DEFAULT_LIMITS.ranking),
});

export const RankedTopic = Strict({
  ...topicSummary,
  waitingBytes: WaitingBytes,
  oldestReadyMs: OldestReadyMs,
  stuckMs: Nullable(Count('How long tasks have been ready without a lease, in milliseconds. Null: no task is ready.')),
  hasWorkers: HasWorkers,
  blocker: Nullable(Strict(blocker, 'The first reason why workers cannot lease its ready tasks. Null: they can.')),
});

export const TopicPrefix = Strict({
  prefix: Text(),
  topics: Count(),
  counts: TopicCounts,
  isLowerBound: lowerBound('`topics` and `counts`'),
});

const sums = {
  count: Count('The number of active topics with the prefix.'),
  counts: TopicCounts,
  isLowerBound: lowerBound('`count` and `counts`'),
  sampledTopics: Count('The number of topics that the servers have ranked.'),
  isSampled: Flag('True: the servers have ranked only a sample, so `topics` and `prefixes` may lack any other topic.'),
  prefixes: List(
    TopicPrefix,
    'Sums for each longer prefix, up to the next `/`. The 100 prefixes with the most topics.',
  ),
};

export const TopTopics = Strict({ ...sums, topics: List(RankedTopic) });

export const OverviewRequest = Strict({
  prefix: PrefixFilter,
  limit: Limit('topics in each order', 100, DEFAULT_LIMITS.ranking),
});

const Ranking = List(RankedTopic);
export const Rankings = Strict(
  Object.fromEntries(TOPIC_SORTS.map((sort) => [sort, Ranking])) as Record<
    (typeof TOPIC_SORTS)[number],
    typeof Ranking
  >,
  'The first topics for each `sort` of `topTopics`.',
);
export const Overview = Strict({ ...sums, topics: Rankings });

export const DeadLetterQuery = Strict({ prefix: PrefixFilter });

export const DeadLetterGroup = Strict({
  reason: Text(
    'What the failures have in common: the class and the place of the error, or else its message with `…` for names and numbers. Empty: workers gave no reason.',
  ),
  count: Count(),
  topicCount: Count(),
  topics: List(Strict({ topic: Text(), count: Count() }), 'The ten topics with the most dead letters of this group.'),
  last: Strict(
    { topic: Text(), id: Text(), at: Time(), reason: Nullable(Text()) },
    'The newest dead letter of this group.',
  ),
});

export const DeadLetterSummary = Strict({
  at: Time('When `dead` was counted. The groups include only some of the later dead letters.'),
  dead: Count('The number of all dead letters.'),
  isLowerBound: lowerBound('`dead`'),
  read: Count('The size of the sample: the newest dead letters of some topics with many or recent failures.'),
  groups: List(
    DeadLetterGroup,
    'The sample, grouped by reason. At most 100 groups, the largest first. If they do not add up to `dead`, the count of each can be too low.',
  ),
});

export const DiscardRequest = Strict(
  {
    prefix: PrefixFilter,
    reason: Text('The reason of a group, as `deadLetterSummary` reports it.', { maxLength: 10_000 }),
    until: Optional(Time('Spares the tasks that became dead letters after this time, such as `last.at` of the group.')),
    topics: Optional(
      List(
        Strict({ topic: Text(), count: Count() }),
        'Discards only in these topics, and at most `count` letters in each, the oldest first. Pass `topics` of the group. Default: no limit.',
        { maxItems: PAGE_TASKS },
      ),
    ),
  },
  undefined,
  { examples: [{ prefix: 'mail/', reason: '550 mailbox … is full' }] },
);
export const DiscardResult = Strict({
  discarded: Count('The number of discarded letters. It can be too low if a server fails during the call.'),
});

export const WorkerInfo = Strict({
  name: Nullable(Text('The name that the worker gives. Null: all workers without a name.')),
  leases: Count("The number of the worker's leases."),
  topics: Count('The number of topics of these leases.'),
  waiting: Count('Lease calls that wait for a task.'),
  completed: Count('Tasks that the worker has completed within the last minute.'),
  failed: Count('Its failed attempts within the last minute.'),
  recentTopics: List(Text(), 'Up to five topics that the worker has worked on or waits for.'),
});

export const LeaseInfo = Strict({
  topic: Text(),
  id: Text(),
  messageId: Nullable(Text()),
  attempt: Count(),
  worker: Nullable(Text()),
  leasedAt: Time(),
  leaseUntil: Time(),
});

export const WorkerList = Strict({
  workers: List(WorkerInfo, 'The 1,000 workers with the most leases.'),
  leases: List(LeaseInfo, 'The 100 oldest leases.'),
});

export const PriorityCursors = Strict({
  priority: {
    type: ['integer', 'string'],
    description:
      'The priority, or `dead` for the dead letters. With `bands` or `buckets`, the index of the band or bucket. With `ordered`, 5.',
    [TRAITS]: { typeText: "number | 'dead'" },
  } as Schema<number | 'dead'>,
  nextId: Count('The auto-increment id of the next task.'),
  scanCursor: Count('All tasks below this id were leased or have ended.'),
  completionCursor: Count('All tasks below this id are settled, or have moved, as a retry can.'),
  trimmed: Count('All tasks below this id were deleted after their retention.'),
  lag: Count('`scanCursor` − `completionCursor`.'),
  ready: Count(),
  readyAhead: Count('The ready tasks from the scan cursor on. The other ready tasks are retries that are due.'),
  inFlight: Count(),
  oldestReadyMs: OldestReadyMs,
  segments: Count('The number of segments of the log that contain tasks.'),
  oldestUnsettled: Nullable(
    Strict(
      { entry: Count(), task: Text(), leaseUntil: Nullable(Time()) },
      'The unsettled task that stops the completion cursor.',
    ),
  ),
  openCount: Count('The number of tasks between the cursors that are not settled: leased tasks and retries.'),
  open: List(Count(), 'The first 100 ids between the cursors whose tasks are not settled.'),
});

export const ScannerStatus = Strict(
  {
    lastPass: Nullable(
      Strict(
        { startedAt: Time(), finishedAt: Time() },
        'Between these times, the scanner has read each checkpoint that existed at the start. Null: it has not finished a pass yet.',
      ),
    ),
    repairs: Strict(
      {
        stalledTasks: Count('Tasks that the scanner re-enqueued or ended, because their timer had not fired.'),
        completionCursors: Count('Completion cursors that were stuck at a settled task.'),
        indexEntries: Count('Logs that the index of active logs, or the memory of their owner, lacked.'),
        timers: Count('Lost timers of delayed tasks, expiry or retention.'),
        wakeUps: Count('Topics with ready tasks that workers could not get.'),
      },
      'The repairs of all passes. Each repair points to a bug or to a damaged store.',
    ),
    lastRepairAt: Nullable(Time()),
  },
  'The completion scanner. These values cover all topics.',
);

export const TopicCursors = Component(
  'Cursors',
  Strict({ topic: Text(), priorities: List(PriorityCursors), scanner: ScannerStatus }),
);

export const TopicSnapshot = Strict(
  {
    info: TopicInfo,
    why: Explanation,
    cursors: TopicCursors,
    waitingBytes: WaitingBytes,
    isStoreFull: Flag('Whether the store refuses new tasks with `store-full`.'),
  },
  'The answers of `topic`, `why` and `cursors`, all from the same moment.',
);
