/** A periodic job is a service that repeats one step, with a pause after each run. Two runs never overlap. */
import type { Environment } from '../../api/environment.ts';
import type { QueueLogger } from '../../api/logger.ts';
import type { Service } from './service.ts';

export interface Periodic {
  /** Completes the log line «failed to …; will retry». */
  readonly action: string;
  /** The budget: the pause before each run, also after a failure. */
  readonly pauseMs: number;
  /** @returns a number to replace the next pause, in milliseconds */
  step(): Promise<unknown>;
}

export class PeriodicJob implements Service {
  readonly #job: Periodic;
  readonly #env: Pick<Environment, 'timer'>;
  readonly #warn: QueueLogger['warn'];
  #cancelTimer = (): void => {};
  #isStopped = false;

  constructor(job: Periodic, env: Pick<Environment, 'timer'>, warn: QueueLogger['warn']) {
    this.#job = job;
    this.#env = env;
    this.#warn = warn;
  }

  start(): void {
    this.#runAfter(this.#job.pauseMs);
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancelTimer();
  }

  #runAfter(ms: number): void {
    if (!this.#isStopped) this.#cancelTimer = this.#env.timer(ms, () => void this.#run());
  }

  async #run(): Promise<void> {
    const pauseMs = await this.#job.step().catch((error: unknown) => {
      if (!this.#isStopped) this.#warn({ err: error }, `failed to ${this.#job.action}; will retry`);
    });
    this.#runAfter(typeof pauseMs === 'number' ? pauseMs : this.#job.pauseMs);
  }
}
