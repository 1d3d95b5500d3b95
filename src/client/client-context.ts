import type { EnqueueResult, Producer } from '../api/queue.ts';
import type { Backend } from './backend.ts';
import type { Connection } from './connection.ts';
import type { LongPollPool } from './long-poll-pool.ts';
import type { Standby } from './standby.ts';
import type { SchemaRegistry } from './topic-schemas.ts';

/** Describes where a background failure happened. */
export interface ErrorContext {
  /**
   * - `connection`: the client cannot reach the queue. It reports this once for each back-off.
   * - `lease`, `extend`, `settle`: a subscriber failed to lease tasks, to extend a lease, or to settle a task.
   * - `handler`: a handler has thrown an error or hangs (`HandlerHungError`), or a payload does not fit its schema.
   * - `attempt`: an attempt has timed out, or has lost its lease.
   * - `drain`: a drain has left work unfinished.
   */
  readonly during: 'connection' | 'lease' | 'extend' | 'settle' | 'handler' | 'attempt' | 'drain';
  readonly topic?: string;
  /** The id of the task. */
  readonly id?: string;
}

/** The parts that the publishers and subscribers of a client share. */
export interface ClientContext {
  readonly backend: Backend;
  /** Calls `enqueueMany` with tasks that are JSON text. */
  readonly enqueueJson: (tasks: readonly string[], producer: Producer) => Promise<readonly EnqueueResult[]>;
  readonly connection: Connection;
  readonly standbyFor: (leaseMs: number) => Standby;
  readonly topics: SchemaRegistry;
  readonly polls: LongPollPool;
  readonly requestTimeoutMs: number;
  readonly retryMs: number;
  report(error: unknown, context: ErrorContext): void;
}
