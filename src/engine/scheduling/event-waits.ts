/** Calls that wait for something to happen: a task is settled, a topic is drained. */
import { type Environment, whenOver } from '../../api/environment.ts';
import { deferred } from '../util/deferred.ts';
import { note, unnote } from '../util/set-index.ts';

export class EventWaits {
  readonly #env: Pick<Environment, 'timer' | 'monotonic'>;
  readonly #waiting = new Map<string, Set<() => void>>();
  #isStopped = false;

  constructor(env: Pick<Environment, 'timer' | 'monotonic'>) {
    this.#env = env;
  }

  get isIdle(): boolean {
    return this.#waiting.size === 0;
  }

  /**
   * Looks again each time that `what` happens, until it finds what the caller wants, the time is over, or the caller has gone.
   * @param timeoutMs null: no end
   * @returns what the last look has found
   */
  async until<T>(
    what: string,
    timeoutMs: number | null,
    signal: AbortSignal | undefined,
    look: () => Promise<T>,
    isWanted: (found: T) => boolean,
  ): Promise<T> {
    const deadline = timeoutMs === null ? null : this.#env.monotonic() + timeoutMs;
    for (;;) {
      const left = deadline === null ? null : Math.max(0, deadline - this.#env.monotonic());
      if (left === 0 || signal?.aborted || this.#isStopped) return look();
      // The wait begins before the look, so that nothing can happen in between.
      const { promise, resolve } = deferred<void>();
      note(this.#waiting, what, resolve);
      const cancel = whenOver(this.#env, left, signal, resolve);
      try {
        const found = await look();
        if (isWanted(found)) return found;
        await promise;
      } finally {
        unnote(this.#waiting, what, resolve);
        cancel();
      }
    }
  }

  happened(what: string): void {
    if (this.isIdle) return;
    for (const end of this.#waiting.get(what) ?? []) end();
  }

  /** Ends all waits; later ones end at once. */
  stop(): void {
    this.#isStopped = true;
    this.interrupt();
  }

  /** Makes all calls look again, because their topics may have another holder now. */
  interrupt(): void {
    for (const what of this.#waiting.keys()) this.happened(what);
  }
}
