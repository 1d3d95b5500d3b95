import { LRUCache } from 'lru-cache';
import type { ApiKey } from '../../core/api-key.ts';
import { KEYS } from '../../core/bounds.ts';

/** Request rates of API keys: a token bucket for each key. Each server counts on its own. */
export class RateLimits {
  /** For each key id, the time at which its token bucket is full again, in milliseconds. */
  readonly #fullAt = new LRUCache<string, number>({ max: KEYS });

  /**
   * Takes a token for a request.
   * @param now milliseconds on a monotonic clock
   * @returns 0 if the request is allowed; otherwise the milliseconds until the bucket has a token
   */
  take({ id, rate }: Pick<ApiKey, 'id' | 'rate'>, now: number): number {
    if (rate === null) return 0;
    const eachMs = 1000 / rate.perSecond;
    const fullAt = Math.max(this.#fullAt.get(id) ?? 0, now) + eachMs;
    const waitMs = fullAt - now - rate.burst * eachMs;
    // Tolerates a tiny excess, which can come from floating-point rounding.
    if (waitMs > eachMs * 1e-6) return waitMs;
    this.#fullAt.set(id, fullAt);
    return 0;
  }
}
