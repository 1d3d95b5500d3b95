/**
 * An isolating job is a keyed job with a second work queue, for the keys whose rows the store cannot read now. A failed
 * key keeps its slot during its back-off. With a single queue, a few hundred such keys would block all healthy ones.
 */
import type { QueueLogger } from '../../api/logger.ts';
import type { SystemTimer } from '../scheduling/timer-queue.ts';
import { type Job, type JobEnvironment, KeyedJob } from './keyed-job.ts';
import type { Service } from './service.ts';

export class IsolatingJob implements Service {
  readonly #healthy: KeyedJob;
  readonly #isolated: KeyedJob;

  /**
   * @param isolates whether an error moves the failed key to `#isolated`. The key stays there until its work is done
   */
  constructor(job: Job, isolates: (error: unknown) => boolean, env: JobEnvironment, warn: QueueLogger['warn']) {
    const isolated = new KeyedJob(job, env, warn);
    const step = async (key: string): Promise<unknown> => {
      try {
        if (!isolated.has(key)) return await job.step(key);
      } catch (error) {
        if (!isolates(error)) throw error;
      }
      return isolated.add([key]);
    };
    this.#healthy = new KeyedJob({ ...job, step }, env, warn);
    this.#isolated = isolated;
  }

  /** The number of healthy keys that wait for a slot. */
  get backlog(): number {
    return this.#healthy.backlog;
  }

  /** The number of isolated keys that wait for a slot. */
  get isolatedBacklog(): number {
    return this.#isolated.backlog;
  }

  /** Whether no key is queued or running. Keys in their back-off do not count. */
  get isIdle(): boolean {
    return this.#healthy.isIdle && this.#isolated.isIdle;
  }

  get systemTimers(): readonly SystemTimer[] {
    return [...this.#healthy.systemTimers, ...this.#isolated.systemTimers];
  }

  has(key: string): boolean {
    return this.#healthy.has(key) || this.#isolated.has(key);
  }

  /** Whether a key is running, in its back-off, or isolated. */
  hasBegun(key: string): boolean {
    return this.#healthy.hasBegun(key) || this.#isolated.has(key);
  }

  /** Removes a healthy key that waits for a slot. */
  withdraw(key: string): void {
    this.#healthy.withdraw(key);
  }

  add(keys: readonly string[]): void {
    this.#healthy.add(keys);
  }

  start(): void {
    this.#healthy.start();
    this.#isolated.start();
  }

  stop(): void {
    this.#healthy.stop();
    this.#isolated.stop();
  }
}
