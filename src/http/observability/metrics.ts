import { collectDefaultMetrics, Gauge, Histogram, type MetricValueWithName, Registry } from 'prom-client';
import { systemTimers, within } from '../../api/environment.ts';
import type { Distribution, Queue } from '../../api/queue.ts';
import type { Budgets } from '../overload/budgets.ts';
import { VERSION } from '../version.ts';
import { COUNTERS, GAUGES, HISTOGRAMS, type Metric, type Snapshot } from './metric-table.ts';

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

/**
 * Makes the Prometheus metrics. Each scrape reads the queue's counters. No label names a topic, because there are
 * millions.
 */
export function metricsOf(
  queue: Pick<Queue, 'status' | 'busiest' | 'metrics' | 'readiness'>,
  { processMetrics = false, budgets, logLinesDropped }: MetricsOptions = {},
): Metrics {
  const registry = new Registry();
  const isReady = async (): Promise<boolean> => (await queue.readiness()).ready;
  const snapshot = async (): Promise<Snapshot> => ({
    status: queue.status(),
    metrics: queue.metrics(),
    ready: await within(systemTimers, READY_MS, isReady(), false).catch(() => false),
    budgets: budgets?.usage() ?? null,
    logLinesDropped: logLinesDropped?.() ?? null,
  });
  let now: Snapshot;
  const registers = [registry];
  // Registers a stateless metric. The queue keeps the counts, and `get` reads them from the current snapshot.
  const register = <V>(type: string, [name, help, read, label]: Metric<V>, samplesOf: Sampler<V>): void => {
    const get = () => {
      const series = read(now) ?? [];
      const values = Array.isArray(series)
        ? series.flatMap(([of, value]) => samplesOf(name, { [label!]: of }, value))
        : samplesOf(name, {}, series as V);
      return { name, help, type, values };
    };
    registry.registerMetric({ name, get } as never);
  };
  for (const metric of GAUGES) register('gauge', metric, numberSamples);
  for (const metric of COUNTERS) register('counter', metric, numberSamples);
  for (const metric of HISTOGRAMS) register('histogram', metric, histogramSamples);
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
      // `busiest` also refreshes `oldestReadyMs`. Ignores its failure, so that a scrape works during a store outage.
      await queue.busiest().catch(() => []);
      now = await snapshot();
      return registry.metrics();
    },
  };
}

/** Converts one value of a metric to the lines of a scrape. */
type Sampler<V> = (name: string, labels: Record<string, string>, value: V) => MetricValueWithName<string>[];

const numberSamples: Sampler<number> = (metricName, labels, value) => [{ metricName, labels, value }];

const histogramSamples: Sampler<Distribution> = (name, labels, { bounds, counts, sum, count }) => {
  let below = 0;
  const buckets = counts.map((some, at) => {
    below += some;
    return { metricName: `${name}_bucket`, labels: { ...labels, le: bounds[at] ?? '+Inf' }, value: below };
  });
  return [...buckets, ...numberSamples(`${name}_sum`, labels, sum), ...numberSamples(`${name}_count`, labels, count)];
};
