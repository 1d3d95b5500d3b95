/** The options of a subscriber, with their defaults and validation. */
import { randomBytes } from 'node:crypto';
import { hostname } from 'node:os';
import type { LeaseRequest } from '../api/queue.ts';
import { LEASE_MS, LEASE_TASKS, RUN_MS, WAIT_MS, WORKER_BYTES } from '../core/bounds.ts';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { optionalInteger } from '../core/numbers.ts';
import type { WithUnits } from './with-units.ts';

export type SubscriberOptions = WithUnits<PlainSubscriberOptions>;
export type BatchOptions = WithUnits<PlainBatchOptions>;

export interface PlainSubscriberOptions extends Pick<LeaseRequest, 'maxPerTopic' | 'priorities' | 'order' | 'worker'> {
  /**
   * How long a lease lasts, in milliseconds. Default: 30,000. The client extends the lease while the handler runs. If
   * the worker dies, other workers get its tasks after this time.
   */
  readonly leaseMs?: number;
  /**
   * The time-out of each attempt, in milliseconds from the start of its handler. If the task or its topic has a
   * `maxRunMs` too, the shorter one applies. Default: none.
   */
  readonly maxRunMs?: number;
  /**
   * The most tasks to lease before a handler is free. Default: as many as the handlers of `run` finish in 100 ms. Even
   * if you set a higher number, the worker prefetches only the tasks that it can start within a second.
   *
   * If a prefetched task waits too long, the worker releases all prefetched tasks. They go behind their topic's other
   * tasks. The longest wait is three seconds if you set this option, and half a second otherwise.
   *
   * The queue never prefetches a task that is on its last attempt, has lost its worker twice, or is in a topic with
   * limits, such as `maxInFlight`. Nor does it prefetch a task if the task or its topic has a `maxRunMs`.
   */
  readonly prefetch?: number;
  /**
   * If this worker stays disconnected for this many milliseconds, the server ends the worker's leases. Each ended lease
   * counts as an attempt. The worker cannot reconnect while a handler blocks the event loop. An embedded queue
   * ignores this option. Default: the tasks return when their leases expire.
   */
  readonly returnAfterMs?: number;
  /** The duration of each long poll for tasks, in milliseconds. Default: 20,000. */
  readonly waitMs?: number;
}

export interface RunOptions {
  /** How many calls of the handler may run at the same time. Default: 1. */
  readonly concurrency?: number | undefined;
}

export interface PlainBatchOptions extends RunOptions {
  /** The maximum number of tasks in a batch, at most 1,000. Default: 100. */
  readonly size?: number;
  /**
   * How long a batch waits for more tasks after its first one, in milliseconds. Default: 50. A lease call in flight can
   * add up to 500 ms. A task with a time-out waits for at most a tenth of that time-out.
   */
  readonly waitMs?: number;
}

export type RunSettings = Readonly<Record<keyof BatchOptions, number>>;

export interface SubscriberSettings {
  /** The fields that all lease calls of the subscriber share. */
  readonly request: Omit<LeaseRequest, 'max' | 'signal'> &
    Required<Pick<LeaseRequest, 'worker' | 'leaseMs' | 'waitMs'>>;
  /** The most tasks to prefetch. Null: the option is unset, so `AutomaticPrefetch` decides. */
  readonly prefetch: number | null;
  readonly returnAfterMs: number | null;
  readonly maxRunMs: number | null;
}

const OPTIONS: ReadonlySet<string> = new Set<keyof PlainSubscriberOptions>([
  'leaseMs',
  'maxRunMs',
  'prefetch',
  'returnAfterMs',
  'waitMs',
  'maxPerTopic',
  'priorities',
  'order',
  'worker',
]);

/** Validates the options of a subscriber, and applies the defaults. @throws QueueError `invalid-input` */
export function subscriberSettings(topics: readonly string[], options: PlainSubscriberOptions): SubscriberSettings {
  checkFields(options, '', "a subscriber's options", OPTIONS, '{"leaseMs": 30000}');
  const { leaseMs, maxRunMs, prefetch, returnAfterMs, waitMs, worker = defaultWorker(), ...filters } = options;
  const presenceMs = optionalInteger(returnAfterMs, '/returnAfterMs', LEASE_MS.min, LEASE_MS.max);
  return {
    request: {
      ...filters,
      topics,
      worker: presenceMs === null ? worker : uniqueName(worker),
      leaseMs: optionalInteger(leaseMs, '/leaseMs', LEASE_MS.min, LEASE_MS.max) ?? 30_000,
      waitMs: optionalInteger(waitMs, '/waitMs', 0, WAIT_MS) ?? 20_000,
    },
    prefetch: optionalInteger(prefetch, '/prefetch', 0, LEASE_TASKS),
    returnAfterMs: presenceMs,
    maxRunMs: optionalInteger(maxRunMs, '/maxRunMs', 1, RUN_MS.max),
  };
}

/**
 * Adds a random suffix to a worker's name, and cuts off its start if it gets too long. A restarted container has the
 * same host name and process id. Without the suffix, it would look like the old worker reconnecting.
 */
function uniqueName(worker: string): string {
  const bytes = Buffer.from(`${worker}/${randomBytes(3).toString('hex')}`);
  return bytes
    .subarray(-WORKER_BYTES)
    .toString()
    .replace(/^\ufffd+/, '');
}

const RUN_OPTIONS: ReadonlySet<string> = new Set<keyof RunOptions>(['concurrency']);
const BATCH_OPTIONS: ReadonlySet<string> = new Set<keyof PlainBatchOptions>(['concurrency', 'size', 'waitMs']);

/** Validates the arguments of `run`. @throws QueueError `invalid-input` */
export function runSettings(handler: unknown, options: RunOptions): RunSettings {
  checkFields(options, '', 'the options of run()', RUN_OPTIONS, '{"concurrency": 10}');
  return batchSettings(handler, { ...options, size: 1 });
}

/** Validates the arguments of `runBatch`. @throws QueueError `invalid-input` */
export function batchSettings(handler: unknown, options: PlainBatchOptions): RunSettings {
  checkFields(options, '', 'the options of runBatch()', BATCH_OPTIONS, '{"size": 100}');
  if (typeof handler !== 'function') {
    throw invalid('/handler', handler, 'a function', 'async (task) => send(task.payload)');
  }
  const concurrency = optionalInteger(options.concurrency, '/concurrency', 1, LEASE_TASKS) ?? 1;
  return {
    // Caps `concurrency` at the pool size of an `isolated` handler. Otherwise tasks would wait for a free thread while
    // their time-outs run.
    concurrency: Math.min(concurrency, (handler as { readonly poolSize?: number }).poolSize ?? concurrency),
    size: optionalInteger(options.size, '/size', 1, LEASE_TASKS) ?? 100,
    waitMs: optionalInteger(options.waitMs, '/waitMs', 0, WAIT_MS) ?? 50,
  };
}

export const defaultWorker = (): string => `${hostname()}:${process.pid}`.slice(-WORKER_BYTES);
