import type { EventLoop } from './event-loop.ts';

/**
 * A fault's target: a server's process, database connection or peer link. `resume` marks the end of a pause. `stop` is
 * a graceful stop, which excuses less than a fault of the process. `lost answer`: a peer did not get a lease's answer.
 */
export type FaultTarget = 'process' | 'database' | 'link' | 'resume' | 'stop' | 'lost answer';

/** The periods in which faults have hit one server. Checkers use them to decide whether a fault explains an anomaly. */
export class FaultPeriods {
  readonly #loop: EventLoop;
  readonly #periods: { readonly kind: FaultTarget; readonly from: number; to: number }[] = [];

  constructor(loop: EventLoop) {
    this.#loop = loop;
  }

  /** Records a fault that begins now. @returns a function that ends it now, for a fault of unknown length */
  add(kind: FaultTarget, ms = Number.POSITIVE_INFINITY): () => void {
    const period = { kind, from: this.#loop.now, to: this.#loop.now + ms };
    this.#periods.push(period);
    return () => {
      period.to = this.#loop.now;
    };
  }

  /** Whether a fault of one of these kinds was active between two simulation times. */
  during(from: number, to: number, kinds: readonly FaultTarget[]): boolean {
    return this.#periods.some((period) => period.from <= to && period.to >= from && kinds.includes(period.kind));
  }
}
