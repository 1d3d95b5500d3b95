/** The options of a subscriber, with their defaults and validation. */
import { randomBytes } from 'node:crypto';
import { hostname } from 'node:os';
import type { LeaseRequest } from '../api/queue.ts';
import { LEASE_MS, LEASE_TASKS, WAIT_MS, WORKER_BYTES } from '../core/bounds.ts';
import { checkFields } from '../core/fields.ts';
import { optionalInteger } from '../core/numbers.ts';

export interface SubscriberOptions extends Pick<LeaseRequest, 'maxPerTopic' | 'priorities' | 'order' | 'worker'> {
  /**
   * How long a lease lasts, in milliseconds. Default: 30,000. The client extends the lease while the handler runs. If
   * the worker dies, other workers get its tasks after this time. It must not exceed the topic's `maxRunMs`.
   */
  readonly leaseMs?: number;
  /**
   * How many tasks to lease ahead of free slots. A prefetched task waits for this worker, even if another one is idle.
   * Default: as many as the handlers of `run` finish in 100 milliseconds, and no tasks of topics with limits.
   */
  readonly prefetch?: number;
  /**
   * The server ends this worker's leases once it has been disconnected for this many milliseconds. Each counts as an attempt.
   * Combine it with a long `leaseMs` if handlers block the event loop. It has no effect on an embedded queue.
   * Default: the tasks return when their leases expire.
   */
  readonly returnAfterMs?: number;
  /** The duration of each long poll for tasks, in milliseconds. Default: 20,000. */
  readonly waitMs?: number;
}

export interface SubscriberSettings {
  /** The fields that all lease calls of the subscriber share. */
  readonly request: Omit<LeaseRequest, 'max' | 'signal'> &
    Required<Pick<LeaseRequest, 'worker' | 'leaseMs' | 'waitMs'>>;
  /** The number of tasks to prefetch. Null means that it adapts to the speed of the handlers. */
  readonly prefetch: number | null;
  readonly returnAfterMs: number | null;
}

const OPTIONS: ReadonlySet<string> = new Set<keyof SubscriberOptions>([
  'leaseMs',
  'prefetch',
  'returnAfterMs',
  'waitMs',
  'maxPerTopic',
  'priorities',
  'order',
  'worker',
]);

/** Validates the options of a subscriber, and applies the defaults. @throws QueueError `invalid-input` */
export function subscriberSettings(topics: readonly string[], options: SubscriberOptions): SubscriberSettings {
  checkFields(options, '', "a subscriber's options", OPTIONS, '{"leaseMs": 30000}');
  const { leaseMs, prefetch, returnAfterMs, waitMs, worker = defaultWorker(), ...filters } = options;
  const presenceMs = optionalInteger(returnAfterMs, '/returnAfterMs', LEASE_MS.min, LEASE_MS.max);
  return {
    request: {
      ...filters,
      topics,
      // With `returnAfterMs`, the name gets a random suffix. A restarted container has the same host name and process id.
      worker: presenceMs === null ? worker : `${worker}/${randomBytes(3).toString('hex')}`,
      leaseMs: optionalInteger(leaseMs, '/leaseMs', LEASE_MS.min, LEASE_MS.max) ?? 30_000,
      waitMs: optionalInteger(waitMs, '/waitMs', 0, WAIT_MS) ?? 20_000,
    },
    prefetch: optionalInteger(prefetch, '/prefetch', 0, LEASE_TASKS),
    returnAfterMs: presenceMs,
  };
}

const defaultWorker = (): string => `${hostname()}:${process.pid}`.slice(-WORKER_BYTES);
