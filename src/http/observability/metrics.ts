import { Counter, collectDefaultMetrics, Gauge, Histogram, type MetricValueWithName, Registry } from 'prom-client';
import { systemTimers, within } from '../../api/environment.ts';
import type { CallMeasures, Distribution, Queue, QueueMeasures, QueueStatus } from '../../api/queue.ts';
import type { Budgets, BudgetUsage, Usage } from '../overload/budgets.ts';
import { VERSION } from '../version.ts';

/** A snapshot of the server's state. All metrics of one scrape come from the same snapshot. */
interface Look {
  readonly status: QueueStatus;
  readonly measures: QueueMeasures;
  readonly ready: boolean;
  /** Null: this process serves no requests. */
  readonly budgets: BudgetUsage | null;
  /** Null: not counted. */
  readonly logLinesDropped: number | null;
}

/** One value, or one for each value of the label. */
type Values = number | Iterable<readonly [label: string, value: number]>;
type Simple<V> = readonly [name: string, help: string, read: (look: Look) => V, label?: string];
type Distributions = Distribution | Iterable<readonly [label: string, distribution: Distribution]>;
type Classes = readonly [name: string, help: string, read: (look: Look) => Distributions, label?: string];

const bothShares = ({ budgets }: Look, read: (usage: Usage) => number): Values =>
  budgets === null
    ? []
    : [
        ['input', read(budgets.memory.input)],
        ['rest', read(budgets.memory.rest)],
      ];

const failures = (calls: ReadonlyMap<string, CallMeasures>): Values =>
  [...calls].map(([name, { failed }]) => [name, failed] as const);
const durations = (calls: ReadonlyMap<string, CallMeasures>): Distributions =>
  [...calls].map(([name, { seconds }]) => [name, seconds] as const);

/** A gauge is absent while its value is undefined. */
const GAUGES: readonly Simple<Values | undefined>[] = [
  ['ebbmark_ready', 'Whether /readyz says that this server is ready: 1 or 0.', ({ ready }) => Number(ready)],
  [
    'ebbmark_topics_active',
    'Topics in memory: those with tasks, or with recently settled ones.',
    ({ status }) => status.activeTopics,
  ],
  [
    'ebbmark_topic_memory_ratio',
    'The share of the memory for topics that is in use. From 1 on, the server refuses new topics.',
    ({ status }) => status.topicMemory,
  ],
  ['ebbmark_servers', 'Servers that share the store, as this server sees it.', ({ status }) => status.servers],
  ['ebbmark_shards', 'Shards of the store. Each topic belongs to one shard.', ({ status }) => status.shards.total],
  [
    'ebbmark_shards_held',
    'Shards that this server holds. Only this server works on their topics.',
    ({ status }) => status.shards.owned,
  ],
  ['ebbmark_tasks_ready', 'Tasks that workers can lease now.', ({ status }) => status.ready],
  ['ebbmark_tasks_delayed', 'Tasks that are not due yet.', ({ status }) => status.delayed],
  ['ebbmark_tasks_leased', 'Tasks that workers hold.', ({ status }) => status.leased],
  ['ebbmark_tasks_dead', 'Dead letters.', ({ status }) => status.dead],
  [
    'ebbmark_oldest_ready_seconds',
    'How long the oldest ready task has waited, at most; 0: no task is ready.',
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
    (look) => bothShares(look, ({ now }) => now),
    'share',
  ],
  [
    'ebbmark_memory_budget_limit_bytes',
    'Limit of memory for requests and answers, by share.',
    (look) => bothShares(look, ({ limit }) => limit),
    'share',
  ],
];

const COUNTERS: readonly Simple<Values>[] = [
  [
    'ebbmark_log_lines_dropped_total',
    'Log lines that were dropped because the reader of the log was too slow.',
    ({ logLinesDropped }) => logLinesDropped ?? [],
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
  ['ebbmark_scanner_rows_total', 'Rows that the completion scanner has read.', ({ status }) => status.scannedRows],
  ['ebbmark_scanner_repairs_total', 'Faults that the completion scanner has repaired.', ({ status }) => status.repairs],
  [
    'ebbmark_store_errors_total',
    'Failed calls to the store, by operation.',
    ({ measures }) => failures(measures.storeCalls),
    'operation',
  ],
  [
    'ebbmark_peer_errors_total',
    'Failed calls to other servers, by call.',
    ({ measures }) => failures(measures.peerCalls),
    'call',
  ],
  [
    'ebbmark_requests_refused_total',
    'Requests refused because the server had reached a limit, by reason.',
    ({ budgets }) => Object.entries(budgets?.refused ?? {}),
    'reason',
  ],
];

const HISTOGRAMS: readonly Classes[] = [
  [
    'ebbmark_enqueue_duration_seconds',
    'Duration of enqueue calls, until the tasks are on disk.',
    ({ measures }) => measures.enqueue,
  ],
  [
    'ebbmark_lease_duration_seconds',
    'Duration of lease calls that got tasks, from when a task was ready.',
    ({ measures }) => measures.lease,
  ],
  [
    'ebbmark_settle_duration_seconds',
    'Duration of calls that settle tasks, extend leases or save progress.',
    ({ measures }) => measures.settle,
  ],
  [
    'ebbmark_task_wait_seconds',
    'How long tasks waited from when they were ready until they were leased.',
    ({ measures }) => measures.wait,
  ],
  ['ebbmark_task_age_at_success_seconds', 'Time from enqueue to completion.', ({ measures }) => measures.ageAtSuccess],
  [
    'ebbmark_store_call_duration_seconds',
    'Duration of calls to the store, by operation.',
    ({ measures }) => durations(measures.storeCalls),
    'operation',
  ],
  [
    'ebbmark_store_batch_rows',
    'Rows in each write to the store, by operation.',
    ({ measures }) => measures.batches,
    'operation',
  ],
  [
    'ebbmark_peer_call_duration_seconds',
    'Duration of calls to other servers on the same store, by call. `ready` waits for tasks.',
    ({ measures }) => durations(measures.peerCalls),
    'call',
  ],
];

/** A long poll takes up to a minute. */
const REQUEST_SECONDS = [0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60];
/** A scrape waits this long to learn whether the server is ready. After that, it counts as not ready. */
const READY_MS = 2_000;

export interface Metrics {
  readonly contentType: string;
  /**
   * Counts an answered request.
   * @param route the template of the route, never the address: the number of labels must stay small
   * @param seconds from the arrival of the request to the end of its answer
   */
  answered(method: string, route: string, status: number, seconds: number): void;
  /** The current metrics, in the text format of Prometheus. */
  read(): Promise<string>;
}

export interface MetricsOptions {
  /** Adds metrics of the process. Only one server in a process can do that. */
  readonly processMetrics?: boolean;
  readonly budgets?: Pick<Budgets, 'usage'> | undefined;
  /** Tells how many log lines were dropped. */
  readonly logLinesDropped?: (() => number) | undefined;
}

/** Makes the Prometheus metrics. Each scrape reads the queue's counters. No label names a topic, because there are millions. */
export function metricsOf(
  queue: Pick<Queue, 'status' | 'busiest' | 'measures' | 'readiness'>,
  { processMetrics = false, budgets, logLinesDropped }: MetricsOptions = {},
): Metrics {
  const registry = new Registry();
  const look = async (): Promise<Look> => ({
    status: queue.status(),
    measures: queue.measures(),
    ready: await within(
      systemTimers,
      READY_MS,
      queue.readiness().then(
        ({ ready }) => ready,
        () => false,
      ),
      false,
    ),
    budgets: budgets?.usage() ?? null,
    logLinesDropped: logLinesDropped?.() ?? null,
  });
  let now: Look;
  const registers = [registry];
  for (const [name, help, read, label] of GAUGES) {
    const gauge = new Gauge({
      name,
      help,
      labelNames: label === undefined ? [] : [label],
      registers,
      collect: () => {
        const values = read(now);
        gauge.reset();
        // Otherwise the gauge would show 0 in place of nothing.
        if (values === undefined) gauge.remove();
        else each(values, label, (labels, value) => gauge.set(labels, value));
      },
    });
  }
  for (const [name, help, read, label] of COUNTERS) {
    const counter = new Counter({
      name,
      help,
      labelNames: label === undefined ? [] : [label],
      registers,
      collect: () => {
        counter.reset();
        each(read(now), label, (labels, value) => counter.inc(labels, value));
      },
    });
  }
  for (const [name, help, read, label] of HISTOGRAMS) new Counted(name, help, label, () => read(now), registry);
  new Gauge({
    name: 'ebbmark_build_info',
    help: 'Always 1. The label is the version of the server.',
    labelNames: ['version'],
    registers,
  })
    .labels(VERSION)
    .set(1);
  const requests = new Histogram({
    name: 'ebbmark_http_request_duration_seconds',
    help: 'Duration of requests, by method, route (`none`: a wrong address) and class of the status.',
    labelNames: ['method', 'route', 'status'],
    buckets: REQUEST_SECONDS,
    registers,
  });
  // Looking up the series by its labels each time would take as long as all the rest.
  const answered = new Map<string, { observe(seconds: number): void }>();
  if (processMetrics) collectDefaultMetrics({ register: registry });
  return {
    contentType: registry.contentType,
    answered: (method, route, status, seconds) => {
      const labels = [method, route, `${Math.floor(status / 100)}xx`];
      const key = labels.join(' ');
      let series = answered.get(key);
      if (series === undefined) {
        series = requests.labels(...labels);
        answered.set(key, series);
      }
      series.observe(seconds);
    },
    read: async () => {
      // Refreshes the age of the oldest ready task. Only this metric needs the store, so a failure is ignored.
      await queue.busiest().catch(() => []);
      now = await look();
      return registry.metrics();
    },
  };
}

function each(values: Values, label: string | undefined, tell: (labels: object, value: number) => void): void {
  if (typeof values === 'number') tell({}, values);
  else for (const [of, value] of values) tell({ [label!]: of }, value);
}

/** A histogram that exports the buckets of a `Distribution`. */
class Counted extends Histogram {
  readonly #name: string;
  readonly #help: string;
  readonly #label: string | undefined;
  readonly #read: () => Distributions;

  constructor(name: string, help: string, label: string | undefined, read: () => Distributions, registry: Registry) {
    super({ name, help, labelNames: label === undefined ? [] : [label], registers: [registry] });
    this.#name = name;
    this.#help = help;
    this.#label = label;
    this.#read = read;
  }

  /** The registry reads the values of a histogram with this method. */
  async getForPromString() {
    const read = this.#read();
    const all = 'counts' in read ? [['', read] as const] : [...read];
    return {
      name: this.#name,
      help: this.#help,
      type: 'histogram',
      aggregator: 'sum',
      values: all.flatMap(([of, distribution]) => this.#values(of, distribution)),
    };
  }

  #values(of: string, { bounds, counts, sum, count }: Distribution): MetricValueWithName<string>[] {
    const labels: Record<string, string | number> = this.#label === undefined ? {} : { [this.#label]: of };
    let below = 0;
    const classes = counts.map((some, at) => {
      below += some;
      return { metricName: `${this.#name}_bucket`, labels: { ...labels, le: bounds[at] ?? '+Inf' }, value: below };
    });
    return [
      ...classes,
      { metricName: `${this.#name}_sum`, labels, value: sum },
      { metricName: `${this.#name}_count`, labels, value: count },
    ];
  }
}
