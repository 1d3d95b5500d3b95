/** A periodic job is a service that repeats one step, with a pause after each run. Two runs never overlap. */
import type { Environment } from '../../api/environment.ts';
import type { QueueLogger } from '../../api/logger.ts';
import type { Service } from './service.ts';

export interface Periodic {
  /** What the job does, for the log message «failed to ACTION; will retry». */
  readonly action: string;
  /** The pause before each run, also after a failure. */
  readonly pauseMs: number;
  /** Runs the job once. If it resolves to a number, that is the next pause in milliseconds, instead of `pauseMs`. */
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
