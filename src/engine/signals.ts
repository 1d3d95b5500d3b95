/** Calls that wait for something to happen: a task is settled, a topic is drained. */
import type { Environment } from '../queue/environment.ts';
import { note, unnote } from './ring.ts';

export class Signals {
  readonly #env: Pick<Environment, 'timer'>;
  readonly #waiting = new Map<string, Set<() => void>>();
  #isStopped = false;

  constructor(env: Pick<Environment, 'timer'>) {
    this.#env = env;
  }

  get isIdle(): boolean {
    return this.#waiting.size === 0;
  }

  /** Resolves when `what` happens, the time is over, or the caller has gone. @param timeoutMs null: no end */
  wait(what: string, timeoutMs: number | null, signal: AbortSignal | undefined): Promise<void> {
    return new Promise((resolve) => {
      let cancel = (): void => {};
      const end = (): void => {
        unnote(this.#waiting, what, end);
        cancel();
        signal?.removeEventListener('abort', end);
        resolve();
      };
      note(this.#waiting, what, end);
      if (timeoutMs !== null) cancel = this.#env.timer(timeoutMs, end);
      signal?.addEventListener('abort', end, { once: true });
      if (this.#isStopped || signal?.aborted) end();
    });
  }

  happened(what: string): void {
    if (this.isIdle) return;
    for (const end of [...(this.#waiting.get(what) ?? [])]) end();
  }

  /** Ends all waits; later ones end at once. */
  stop(): void {
    this.#isStopped = true;
    this.interrupt();
  }

  /** Ends all waits: what they wait for may not be heard of here any more. */
  interrupt(): void {
    for (const what of [...this.#waiting.keys()]) this.happened(what);
  }
}
