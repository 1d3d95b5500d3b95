import { randomBytes } from 'node:crypto';
import { backoffMs } from '../core/backoff.ts';
import { type Runtime, whenOver } from '../core/runtime.ts';
import type { Warn } from '../core/throttled-warnings.ts';
import type { QueueLogger } from '../open.ts';
import type { PipelineMetrics } from './metrics.ts';
import type { Input, Keep, Owner, Preprocessor, QueuePort, Reader, SinkPort } from './ports.ts';

/** Time and randomness. Tests and the simulator provide their own. */
export type IngestEnvironment = Pick<Runtime, 'monotonic' | 'random' | 'token' | 'timer'>;

export const systemEnvironment: IngestEnvironment = {
  monotonic: () => performance.now(),
  random: Math.random,
  token: () => randomBytes(16).toString('base64url'),
  timer: (ms, call) => {
    const timer = setTimeout(call, ms);
    return () => clearTimeout(timer);
  },
};

export interface Limits {
  readonly records: number;
  readonly bytes: number;
  readonly ms: number;
}

/**
 * What happens at a bad record. `dead` stops its input. `reject` stores the record in `ebbmark_rejects`, and goes on.
 */
export type BadRecords = 'dead' | 'reject';

/** The options of a pipeline, checked and with defaults. */
export interface Settings {
  readonly name: string;
  readonly queue: QueuePort;
  readonly preprocess: Preprocessor;
  /** `Reader.identify`, if the reader has it. */
  readonly identify: ((input: Input, signal: AbortSignal) => Promise<Input>) | undefined;
  readonly filter: (input: Input) => boolean;
  /** Whether two inputs can have the same name and different contents, as two versions of a file do. */
  readonly hasVersions: boolean;
  readonly badRecords: BadRecords;
  readonly commitTimeoutMs: number;
  /** The time-out of a call to the queue, the reader or the database: twice the commit time-out. */
  readonly callTimeoutMs: number;
  readonly batch: Limits;
  readonly concurrency: number;
  readonly prefetch: number;
  /**
   * The worker takes no more inputs while its payloads total this many bytes. `prefetch` alone would allow 2,000
   * payloads of 1 MiB.
   */
  readonly heldBytes: number;
  readonly retryMs: number;
  readonly keep: Keep;
  readonly log: QueueLogger;
  /** Logs a warning at a limited rate. Use it for warnings that may recur for each record or commit. */
  readonly warnThrottled: Warn;
  readonly environment: IngestEnvironment;
  readonly metrics: PipelineMetrics;
}

/** The settings, and the parts that depend on the kind of records and on the database. */
export interface Context<R, T> extends Settings {
  readonly reader: Reader<R>;
  readonly sink: SinkPort<T>;
  readonly write: (records: readonly R[], transaction: T) => unknown;
}

export const ownerOf = ({ name, commitTimeoutMs, environment }: Settings): Owner => ({
  pipeline: name,
  token: environment.token(),
  commitTimeoutMs,
});

/** The back-off between retries. The first pause takes 125–250 ms, and pauses then double up to 15–30 s. */
const PAUSES = { backoffMs: 250, maxBackoffMs: 30_000 } as const;

export const pauseMs = (failures: number, { random }: IngestEnvironment): number =>
  backoffMs(failures, PAUSES, random());

/** Waits for `ms`. Resolves early if the signal is aborted. */
export function sleep(environment: IngestEnvironment, ms: number, signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => {
    if (signal.aborted) return resolve();
    const cancel = whenOver(environment, ms, signal, () => {
      cancel();
      resolve();
    });
  });
}
