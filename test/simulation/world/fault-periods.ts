import type { EventLoop } from './event-loop.ts';

/**
 * The kind of a fault period:
 * - `process`: the server was paused, or has crashed.
 * - `database`, `link`: its connection to the database, or to a peer, was slow or failed.
 * - `resume`: the moment at which a pause ended.
 * - `stop`: a graceful stop. The checkers tolerate fewer anomalies for it than for `process`.
 * - `lost answer`: the server's answer to a lease call did not reach the peer that asked.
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
