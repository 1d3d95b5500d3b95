/** A call faster than this doubles the limit. A slower call is closer to its time-out, so it adds only 5 %. */
const FAST_MS = 2_500;

/**
 * Limits the number of tasks in a call, so that calls fit into their time-out on a slow link. Otherwise the same large
 * call would fail for ever. Like TCP's congestion window (RFC 5681), the limit falls after a failure, and grows after
 * each call that has used all of it.
 */
export class AdaptiveLimit {
  readonly #max: number;
  #limit: number;

  constructor(max: number) {
    this.#max = max;
    this.#limit = max;
  }

  get value(): number {
    return this.#limit;
  }

  /** Raises the limit if the call, which carried `count` tasks, has used all of it. */
  succeeded(count: number, tookMs: number): void {
    if (count >= this.#limit) this.#limit = Math.min(this.#max, Math.ceil(count * (tookMs < FAST_MS ? 2 : 1.05)));
  }

  /** Cuts the limit to an eighth of `count`, the most tasks that the failed call may have carried. */
  failed(count: number): void {
    this.#limit = Math.ceil(count / 8);
  }
}
