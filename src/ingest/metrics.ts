/** The counters of a pipeline. They are also exported through OpenTelemetry, if the process has an SDK. */
import { type Counter, type Histogram, metrics } from '@opentelemetry/api';

/** Counts since the pipeline was created in this process. */
export interface IngestCounts {
  /** Deliveries, including repeated ones. */
  readonly received: number;
  /** Messages that were acknowledged. */
  readonly acknowledged: number;
  /** Messages that were released for redelivery. */
  readonly released: number;
  /** Messages without an input, such as test events. */
  readonly discarded: number;
  /** Messages that could not be understood. */
  readonly malformed: number;
  /** Inputs that this process has finished. */
  readonly done: number;
  /** Inputs that this process has marked as dead. */
  readonly dead: number;
  /** Records that this process has committed. */
  readonly records: number;
  /** Bad records that this process has set aside in `ebbmark_rejects`. */
  readonly rejected: number;
  readonly commits: number;
  /** Commits that failed, or whose result was unknown. */
  readonly failedCommits: number;
}

type Name = keyof IngestCounts;

const HELP: Readonly<Record<Name, readonly [name: string, description: string]>> = {
  received: ['received', 'Deliveries, including repeated ones.'],
  acknowledged: ['acknowledged', 'Messages that were acknowledged.'],
  released: ['released', 'Messages that were released for redelivery.'],
  discarded: ['discarded', 'Messages without an input, such as test events.'],
  malformed: ['malformed', 'Messages that could not be understood.'],
  done: ['inputs.done', 'Inputs that were finished.'],
  dead: ['inputs.dead', 'Inputs that were marked as dead.'],
  records: ['records', 'Records that were committed.'],
  rejected: ['records.rejected', 'Bad records that were set aside.'],
  commits: ['commits', 'Transactions that were committed.'],
  failedCommits: ['commits.failed', 'Transactions that failed, or whose result was unknown.'],
};
const NAMES = Object.keys(HELP) as readonly Name[];

export class PipelineMetrics {
  readonly counts = Object.fromEntries(NAMES.map((name) => [name, 0])) as Record<Name, number>;
  readonly #counters: Readonly<Record<Name, Counter>>;
  readonly #commitSeconds: Histogram;
  readonly #attributes: { readonly 'ebbmark.pipeline': string };

  constructor(pipeline: string) {
    const meter = metrics.getMeter('ebbmark');
    const counter = (name: Name): Counter => {
      const [suffix, description] = HELP[name];
      return meter.createCounter(`ebbmark.ingest.${suffix}`, { description });
    };
    this.#counters = Object.fromEntries(NAMES.map((name) => [name, counter(name)])) as Record<Name, Counter>;
    this.#commitSeconds = meter.createHistogram('ebbmark.ingest.commit.duration', {
      unit: 's',
      description: 'The duration of transactions.',
    });
    this.#attributes = { 'ebbmark.pipeline': pipeline };
  }

  count(name: Name, by = 1): void {
    if (by === 0) return;
    this.counts[name] += by;
    this.#counters[name].add(by, this.#attributes);
  }

  committed(seconds: number): void {
    this.count('commits');
    this.#commitSeconds.record(seconds, this.#attributes);
  }
}
