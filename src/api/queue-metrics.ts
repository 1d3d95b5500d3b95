/**
 * Histograms of a queue's latencies and batch sizes since its start. Every event is recorded, because that costs only a
 * few additions.
 */

/** A histogram. */
export class Distribution {
  /** The upper bounds of the buckets, in ascending order. A last bucket holds the values above all bounds. */
  readonly bounds: readonly number[];
  /** The number of values in each bucket. */
  readonly counts: number[];
  sum = 0;
  count = 0;

  constructor(bounds: readonly number[]) {
    this.bounds = bounds;
    this.counts = new Array<number>(bounds.length + 1).fill(0);
  }

  /** Records a value. With `by` = -1, removes the value again, for a rollback. */
  observe(value: number, by: 1 | -1 = 1): void {
    let at = 0;
    while (at < this.bounds.length && value > this.bounds[at]!) at++;
    this.counts[at]! += by;
    this.sum += by * value;
    this.count += by;
  }
}

/** The metrics of one kind of call. */
export interface CallMetrics {
  /** The durations in seconds, including failed calls. */
  readonly seconds: Distribution;
  failed: number;
}

/** The metrics since the start of the queue. The queue updates this object in place. */
export interface QueueMetrics {
  /** The duration of enqueue calls in seconds, until the tasks are on disk. */
  readonly enqueue: Distribution;
  /** The duration of lease calls in seconds, from the moment when a task was ready. Only calls that got tasks count. */
  readonly lease: Distribution;
  /** The duration of settle calls in seconds. */
  readonly settle: Distribution;
  /** How long each task was ready before its lease, in seconds. */
  readonly wait: Distribution;
  /** The time from the enqueue of each completed task to its completion, in seconds. */
  readonly ageAtSuccess: Distribution;
  /** Calls to the store, by name. */
  readonly storeCalls: ReadonlyMap<string, CallMetrics>;
  /** The number of rows in each write to the store, by the name of the store call. */
  readonly batches: ReadonlyMap<string, Distribution>;
  /** Calls to peers, by name. A call without an answer counts as failed. */
  readonly peerCalls: ReadonlyMap<string, CallMetrics>;
}

const CALL_SECONDS = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30];
const STORE_SECONDS = [0.0005, 0.002, 0.01, 0.05, 0.2, 1, 5];
const PEER_SECONDS = [0.002, 0.01, 0.05, 0.2, 1, 5, 30];
const WAIT_SECONDS = [0.005, 0.025, 0.1, 0.5, 1, 5, 15, 60, 300, 900, 3_600, 14_400, 86_400];
const BATCH_ROWS = [1, 2, 5, 10, 20, 50, 100, 200];

export class MetricsRecorder implements QueueMetrics {
  readonly enqueue = new Distribution(CALL_SECONDS);
  readonly lease = new Distribution(CALL_SECONDS);
  readonly settle = new Distribution(CALL_SECONDS);
  readonly wait = new Distribution(WAIT_SECONDS);
  readonly ageAtSuccess = new Distribution(WAIT_SECONDS);
  readonly storeCalls = new Map<string, CallMetrics>();
  readonly batches = new Map<string, Distribution>();
  readonly peerCalls = new Map<string, CallMetrics>();

  storeCall(name: string): CallMetrics {
    return ofKey(this.storeCalls, name, () => callMetrics(STORE_SECONDS));
  }

  peerCall(name: string): CallMetrics {
    return ofKey(this.peerCalls, name, () => callMetrics(PEER_SECONDS));
  }

  batch(name: string): Distribution {
    return ofKey(this.batches, name, () => new Distribution(BATCH_ROWS));
  }
}

/**
 * Runs `call`, and records its duration and any failure. Returns the call's own promise, so measuring adds no delay.
 *
 * @param clock milliseconds since an arbitrary moment
 * @param hasFailed whether an error counts as a failure. Default: every error does
 */
export function measured<T>(
  metrics: CallMetrics,
  clock: () => number,
  call: () => Promise<T>,
  hasFailed: (error: unknown) => boolean = () => true,
): Promise<T> {
  const startedAt = clock();
  const answer = call();
  const end = (): void => metrics.seconds.observe((clock() - startedAt) / 1000);
  answer.then(end, (error: unknown) => {
    end();
    if (hasFailed(error)) metrics.failed++;
  });
  return answer;
}

const callMetrics = (bounds: readonly number[]): CallMetrics => ({ seconds: new Distribution(bounds), failed: 0 });

function ofKey<T>(map: Map<string, T>, key: string, make: () => T): T {
  if (!map.has(key)) map.set(key, make());
  return map.get(key)!;
}
