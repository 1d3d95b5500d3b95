/**
 * A service is work that no call waits for, such as ending leases. `create-services.ts` lists all services with their
 * budgets.
 */
import type { QueueLogger } from '../../api/logger.ts';
import type { Engine } from '../engine.ts';

export interface Service {
  start(): void;
  /** Cancels the service's timers, and starts no more steps. Running steps finish. */
  stop(): void;
}

export interface ServiceContext {
  readonly engine: Engine;
  readonly log: QueueLogger;
  /** Like `log.warn`, but throttled. */
  readonly warn: QueueLogger['warn'];
  /** Runs a step, and makes a stopping queue wait for it before closing the store. */
  run<T>(step: () => Promise<T>): Promise<T>;
  /** Waits for some time. @throws QueueError `shutting-down` as soon as the queue stops */
  sleep(ms: number): Promise<void>;
}
