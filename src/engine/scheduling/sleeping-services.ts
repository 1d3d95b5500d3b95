/**
 * Tracks the services that sleep in the middle of their work, so that the rescuer can wake a service whose timer was
 * lost. Each sleep has its own `env.timer`. With one shared timer, losing that timer would also stop the completion
 * scanner, which sleeps here too. Then nothing would start the repair.
 */
import type { Environment } from '../../api/environment.ts';
import { isOverdue } from '../scanner-protocol.ts';
import type { SystemTimer } from './timer-queue.ts';

interface Sleeper {
  /** The end of the sleep, in monotonic time. */
  readonly until: number;
  wake(): void;
}

export class SleepingServices implements SystemTimer {
  readonly #env: Pick<Environment, 'timer' | 'monotonic'>;
  readonly #sleepers = new Set<Sleeper>();

  constructor(env: Pick<Environment, 'timer' | 'monotonic'>) {
    this.#env = env;
  }

  async sleep(ms: number): Promise<void> {
    const { promise, resolve: wake } = Promise.withResolvers<void>();
    const cancel = this.#env.timer(ms, wake);
    const sleeper = { until: this.#env.monotonic() + ms, wake };
    this.#sleepers.add(sleeper);
    await promise;
    this.#sleepers.delete(sleeper);
    cancel();
  }

  get overdueSystemTimer(): object | null {
    return this.#overdue[0] ?? null;
  }

  rearm(): void {
    for (const { wake } of this.#overdue) wake();
  }

  wakeAll(): void {
    for (const { wake } of this.#sleepers) wake();
  }

  get #overdue(): readonly Sleeper[] {
    return [...this.#sleepers].filter(({ until }) => isOverdue(until, this.#env.monotonic()));
  }
}
