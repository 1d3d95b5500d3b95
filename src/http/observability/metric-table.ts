/** The table of Prometheus metrics: name, help text, how to read the value, and an optional label. */
import type { CallMetrics, Distribution, QueueMetrics, QueueStatus } from '../../api/queue.ts';
import type { BudgetUsage, Usage } from '../overload/budgets.ts';

/** A snapshot of the server's state. All metrics of one scrape come from the same snapshot. */
export interface Snapshot {
  readonly status: QueueStatus;
  readonly metrics: QueueMetrics;
  readonly ready: boolean;
  /** The usage of the HTTP server's budgets. Null if this process serves no requests. */
  readonly budgets: BudgetUsage | null;
  /** The number of dropped log lines. Null if the logger does not count them. */
  readonly logLinesDropped: number | null;
}

/** One value, or one for each value of a metric's label. */
type Series<V> = V | readonly (readonly [label: string, value: V])[];

/** The definition of a metric. If `read` returns undefined, the scrape has no value for it. */
export type Metric<V> = readonly [
  name: string,
  help: string,
  read: (snapshot: Snapshot) => Series<V> | undefined,
  label?: string,
];

const bothShares = ({ budgets }: Snapshot, read: (usage: Usage) => number): Series<number> =>
  budgets === null
    ? []
    : [
        ['input', read(budgets.memory.input)],
        ['rest', read(budgets.memory.rest)],
      ];

const failures = (calls: ReadonlyMap<string, CallMetrics>): Series<number> =>
  [...calls].map(([name, { failed }]) => [name, failed] as const);
const durations = (calls: ReadonlyMap<string, CallMetrics>): Series<Distribution> =>
  [...calls].map(([name, { seconds }]) => [name, seconds] as const);

export const GAUGES: readonly Metric<number>[] = [
  ['ebbmark_ready', 'Whether /readyz says that this server is ready: 1 or 0.', ({ ready }) => Number(ready)],
  [
    'ebbmark_topics_active',
    'Topics with tasks, or with recently settled ones, in memory or not.',
    ({ status }) => status.activeTopics,
  ],
  ['ebbmark_topics_resident', 'Topics in memory.', ({ status }) => status.residentTopics],
  [
    'ebbmark_topic_memory_ratio',
    'The share of the cache of topics that is in use. At 1, the server evicts topics.',
    ({ status }) => status.topicMemory,
  ],
  [
    'ebbmark_timer_lag_seconds',
    'How long the oldest due timer in the store has waited to be read.',
    ({ status }) => status.timerLagMs / 1000,
  ],
  ['ebbmark_servers', 'Servers that share the store, as this server sees it.', ({ status }) => status.servers],
  ['ebbmark_shards', 'Shards of the store. Each topic belongs to one shard.', ({ status }) => status.shards.total],
  [
    'ebbmark_shards_owned',
    'Shards that this server owns. Only this server works on their topics.',
    ({ status }) => status.shards.owned,
  ],
  ['ebbmark_tasks_ready', 'Tasks that workers can lease now.', ({ status }) => status.ready],
  ['ebbmark_tasks_delayed', 'Tasks that are not due yet.', ({ status }) => status.delayed],
  ['ebbmark_tasks_leased', 'Tasks that workers hold.', ({ status }) => status.leased],
  ['ebbmark_tasks_dead', 'Dead letters.', ({ status }) => status.dead],
  [
    'ebbmark_oldest_ready_seconds',
    'How long the oldest ready task of the topics in memory has waited, at most; 0: they have none. If tasks are replaced or expire, it goes on growing until a worker gets one. It omits other topics, whose tasks may be older.',
    ({ status }) => (status.oldestReadyMs ?? 0) / 1000,
  ],
  ['ebbmark_lease_calls_waiting', 'Lease calls that wait for a task.', ({ status }) => status.waiting],
  [
    'ebbmark_store_bytes',
    'Size of the store file, including free space inside it.',
    ({ status }) => status.space?.bytes,
  ],
  ['ebbmark_store_free_bytes', 'Free space inside the store file.', ({ status }) => status.space?.freeBytes],
  [
    'ebbmark_store_log_bytes',
    'Size of the write-ahead log beside the store file.',
    ({ status }) => status.space?.logBytes,
  ],
  [
    'ebbmark_store_limit_bytes',
    'The store refuses new tasks when it uses this many bytes.',
    ({ status }) => status.space?.limitBytes ?? undefined,
  ],
  ['ebbmark_connections', 'Open connections.', ({ budgets }) => budgets?.connections.now],
  ['ebbmark_connections_limit', 'Limit of open connections.', ({ budgets }) => budgets?.connections.limit],
  [
    'ebbmark_tasks_in_hand',
    'Tasks in progress: those being enqueued, leased tasks, and waits for results.',
    ({ budgets }) => budgets?.tasks.now,
  ],
  ['ebbmark_tasks_in_hand_limit', 'Limit of tasks in progress.', ({ budgets }) => budgets?.tasks.limit],
  [
    'ebbmark_memory_budget_used_bytes',
    'Memory in use for requests and answers, by share: input (published payloads) or rest.',
    (snapshot) => bothShares(snapshot, ({ now }) => now),
    'share',
  ],
  [
    'ebbmark_memory_budget_limit_bytes',
    'Limit of memory for requests and answers, by share.',
    (snapshot) => bothShares(snapshot, ({ limit }) => limit),
    'share',
  ],
];

export const COUNTERS: readonly Metric<number>[] = [
  [
    'ebbmark_log_lines_dropped_total',
    'Log lines that were dropped because the reader of the log was too slow.',
    ({ logLinesDropped }) => logLinesDropped ?? 0,
  ],
  ['ebbmark_tasks_enqueued_total', 'Enqueued tasks.', ({ status }) => status.enqueued],
  [
    'ebbmark_tasks_deduplicated_total',
    'Tasks that were not enqueued because their message id was taken.',
    ({ status }) => status.deduplicated,
  ],
  [
    'ebbmark_tasks_refused_total',
    'Tasks refused because their topic or the store was full.',
    ({ status }) => status.refused,
  ],
  ['ebbmark_tasks_delivered_total', 'Leased tasks, including repeated attempts.', ({ status }) => status.delivered],
  ['ebbmark_tasks_redelivered_total', 'Leased tasks that had been leased before.', ({ status }) => status.redelivered],
  ['ebbmark_tasks_succeeded_total', 'Completed tasks.', ({ status }) => status.succeeded],
  ['ebbmark_tasks_failed_total', 'Failed attempts.', ({ status }) => status.failed],
  ['ebbmark_tasks_dead_lettered_total', 'Tasks that became dead letters.', ({ status }) => status.deadLettered],
  ['ebbmark_tasks_expired_total', 'Tasks that expired.', ({ status }) => status.expired],
  ['ebbmark_schedule_firings_total', 'Tasks enqueued by schedules.', ({ status }) => status.firings],
  [
    'ebbmark_schedule_firings_missed_total',
    'Tasks of schedules that were skipped after downtime.',
    ({ status }) => status.firingsMissed,
  ],
  ['ebbmark_topic_loads_total', 'Topics that were loaded into memory.', ({ status }) => status.loads],
  ['ebbmark_topic_evictions_total', 'Topics that were evicted from memory.', ({ status }) => status.evictions],
  [
    'ebbmark_feeder_rounds_total',
    'Rounds that the feeder has finished over the topics of one shard and selection.',
    ({ status }) => status.rounds,
  ],
  [
    'ebbmark_scanner_rows_total',
    'Rows that the completion scanner has read. A query counts as ten.',
    ({ status }) => status.scannedRows,
  ],
  ['ebbmark_scanner_repairs_total', 'Faults that the completion scanner has repaired.', ({ status }) => status.repairs],
  [
    'ebbmark_store_errors_total',
    'Failed calls to the store, by operation.',
    ({ metrics }) => failures(metrics.storeCalls),
    'operation',
  ],
  [
    'ebbmark_peer_errors_total',
    'Failed calls to other servers, by call.',
    ({ metrics }) => failures(metrics.peerCalls),
    'call',
  ],
  [
    'ebbmark_requests_refused_total',
    'Requests refused because the server had reached a limit, by reason.',
    ({ budgets }) => Object.entries(budgets?.refused ?? {}),
    'reason',
  ],
];

export const HISTOGRAMS: readonly Metric<Distribution>[] = [
  [
    'ebbmark_enqueue_duration_seconds',
    'Duration of enqueue calls, until the tasks are on disk.',
    ({ metrics }) => metrics.enqueue,
  ],
  [
    'ebbmark_lease_duration_seconds',
    'Duration of lease calls that got tasks, from when a task was ready.',
    ({ metrics }) => metrics.lease,
  ],
  [
    'ebbmark_settle_duration_seconds',
    'Duration of calls that settle tasks, extend leases or save progress.',
    ({ metrics }) => metrics.settle,
  ],
  [
    'ebbmark_task_wait_seconds',
    'How long tasks waited from when they were ready until they were leased.',
    ({ metrics }) => metrics.wait,
  ],
  ['ebbmark_task_age_at_success_seconds', 'Time from enqueue to completion.', ({ metrics }) => metrics.ageAtSuccess],
  [
    'ebbmark_store_call_duration_seconds',
    'Duration of calls to the store, by operation.',
    ({ metrics }) => durations(metrics.storeCalls),
    'operation',
  ],
  [
    'ebbmark_store_batch_rows',
    'Rows in each write to the store, by operation.',
    ({ metrics }) => [...metrics.batches],
    'operation',
  ],
  [
    'ebbmark_peer_call_duration_seconds',
    'Duration of calls to other servers on the same store, by call. `ready` waits for tasks.',
    ({ metrics }) => durations(metrics.peerCalls),
    'call',
  ],
];
