import { Counter, collectDefaultMetrics, Gauge, Histogram, type MetricValueWithName, Registry } from 'prom-client';
import { systemTimers, within } from '../../api/environment.ts';
import type { Distribution, Queue } from '../../api/queue.ts';
import type { Budgets } from '../overload/budgets.ts';
import { VERSION } from '../version.ts';
import { COUNTERS, type Distributions, GAUGES, HISTOGRAMS, type Snapshot, type Values } from './metric-table.ts';

/** The histogram buckets for request durations. They reach 60 seconds, the maximum duration of a long poll. */
const REQUEST_SECONDS = [0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60];
/** The time-out of the readiness check in a scrape. After a time-out, the scrape reports the server as not ready. */
const READY_MS = 2_000;

export interface Metrics {
  readonly contentType: string;
  /**
   * Counts an answered request.
   * @param route the route's template, never the actual URL, so that the label has a low cardinality
   * @param seconds from the arrival of the request to the end of its answer
   */
  answered(method: string, route: string, status: number, seconds: number): void;
  /** The current metrics, in the text format of Prometheus. */
  read(): Promise<string>;
}

export interface MetricsOptions {
  /** Whether to export Node's process metrics. Only one server in a process can enable this. */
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
  const snapshot = async (): Promise<Snapshot> => ({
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
  let now: Snapshot;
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
        // Removes a gauge without a value, because it would otherwise be exported as 0.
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
  for (const [name, help, read, label] of HISTOGRAMS)
    new DistributionHistogram(name, help, label, () => read(now), registry);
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
  if (processMetrics) collectDefaultMetrics({ register: registry });
  return {
    contentType: registry.contentType,
    answered: (method, route, status, seconds) =>
      requests.observe({ method, route, status: `${Math.floor(status / 100)}xx` }, seconds),
    read: async () => {
      // Refreshes the age of the oldest ready task. Only this metric needs the store, so a failure is ignored.
      await queue.busiest().catch(() => []);
      now = await snapshot();
      return registry.metrics();
    },
  };
}

function each(values: Values, label: string | undefined, record: (labels: object, value: number) => void): void {
  if (typeof values === 'number') record({}, values);
  else for (const [of, value] of values) record({ [label!]: of }, value);
}

/** A histogram that exports the buckets of a `Distribution`. */
class DistributionHistogram extends Histogram {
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
    const buckets = counts.map((some, at) => {
      below += some;
      return { metricName: `${this.#name}_bucket`, labels: { ...labels, le: bounds[at] ?? '+Inf' }, value: below };
    });
    return [
      ...buckets,
      { metricName: `${this.#name}_sum`, labels, value: sum },
      { metricName: `${this.#name}_count`, labels, value: count },
    ];
  }
}
