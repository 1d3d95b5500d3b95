import type { LeaseRequest } from '../api/queue.ts';
import type { HttpQueue, QueueCalls } from './http-queue.ts';

/**
 * The queue operations that a client needs. Both an embedded queue (`openQueue`) and HttpQueue implement them.
 * An aborted `lease` call must still return the tasks that it has already leased.
 */
export type Backend = Pick<QueueCalls, 'enqueue' | 'enqueueMany' | 'lease' | 'settle' | 'watchLeases' | 'task'> &
  Partial<Pick<HttpQueue, 'presence'>> & {
    /** Waits until a task is ready for the request. Only a `TestQueue` has this method. */
    readonly whenReady?: (request: LeaseRequest) => Promise<boolean>;
  };

/** The backend of each `Client`, for `ingest` and `outbox`. It is not part of the client's public interface. */
export const clientBackends = new WeakMap<object, Backend>();
