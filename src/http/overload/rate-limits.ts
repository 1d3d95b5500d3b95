import { LRUCache } from 'lru-cache';
import type { ApiKey } from '../../core/api-key.ts';
import { KEYS } from '../../core/bounds.ts';

/** Request rates of API keys: a token bucket for each key. Each server counts on its own. */
export class RateLimits {
  /** When the bucket of each key is full again, in milliseconds, by the id of the key. */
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
    // A sum of fractions can exceed the limit by a rounding error.
    if (waitMs > eachMs * 1e-6) return waitMs;
    this.#fullAt.set(id, fullAt);
    return 0;
  }
}
