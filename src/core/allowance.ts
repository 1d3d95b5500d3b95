/** An allowance says how many leases a topic's limits permit now. If they permit none, it says when they next will. */
import type { TopicSettings } from './settings.ts';

type LimitSettings = Pick<
  TopicSettings,
  'maxInFlight' | 'minIntervalMs' | 'cooldownMs' | 'rate' | 'blockedUntil' | 'paused'
>;

/** The state of a topic's limits. Times are in milliseconds on the caller's clock; -Infinity means never. */
export interface LimitState {
  readonly lastLeaseAt: number;
  readonly lastSettledAt: number;
  /** The number of tokens that the rate limit's bucket had at `refilledAt`. */
  readonly tokens: number;
  readonly refilledAt: number;
}

export interface Allowance {
  /** How many tasks may be leased now. */
  readonly allowed: number;
  /** When the limits permit the next lease. Null if they permit one now, or if waiting alone does not lift them. */
  readonly nextAt: number | null;
}

export const hasLimits = (settings: LimitSettings): boolean =>
  settings.paused ||
  settings.blockedUntil !== null ||
  settings.maxInFlight !== null ||
  settings.minIntervalMs !== null ||
  settings.cooldownMs !== null ||
  settings.rate !== null;

/** Tokens in the bucket of the rate limit at a given time. The bucket fills evenly, up to `burst`. */
export function tokensAt(state: LimitState, rate: NonNullable<LimitSettings['rate']>, now: number): number {
  const refill = (Math.max(0, now - state.refilledAt) * rate.tasks) / rate.perMs;
  return Math.min(rate.burst, state.tokens + refill);
}

/** Returns the first millisecond at which the bucket has a whole token, free of rounding errors. */
function firstTokenAt(state: LimitState, rate: NonNullable<LimitSettings['rate']>): number {
  const estimate = state.refilledAt + Math.ceil(((1 - state.tokens) * rate.perMs) / rate.tasks);
  return [estimate - 1, estimate].find((at) => tokensAt(state, rate, at) >= 1) ?? estimate + 1;
}

/** Computes how many tasks a topic's limits allow to be leased now. @param inFlight the number of leased tasks */
export function allowanceOf(state: LimitState, inFlight: number, settings: LimitSettings, now: number): Allowance {
  if (settings.paused) return { allowed: 0, nextAt: null };
  let allowed = Number.POSITIVE_INFINITY;
  let nextAt: number | null = null;
  const closedUntil = (at: number): void => {
    allowed = 0;
    nextAt = Math.max(nextAt ?? 0, at);
  };
  if (settings.blockedUntil !== null && settings.blockedUntil > now) closedUntil(settings.blockedUntil);
  if (settings.minIntervalMs !== null) {
    allowed = Math.min(allowed, 1);
    if (state.lastLeaseAt + settings.minIntervalMs > now) closedUntil(state.lastLeaseAt + settings.minIntervalMs);
  }
  if (settings.cooldownMs !== null && state.lastSettledAt + settings.cooldownMs > now) {
    closedUntil(state.lastSettledAt + settings.cooldownMs);
  }
  if (settings.rate !== null) {
    const tokens = tokensAt(state, settings.rate, now);
    if (tokens < 1) closedUntil(firstTokenAt(state, settings.rate));
    else allowed = Math.min(allowed, Math.floor(tokens));
  }
  if (settings.maxInFlight !== null && inFlight >= settings.maxInFlight) return { allowed: 0, nextAt: null };
  if (settings.maxInFlight !== null) allowed = Math.min(allowed, settings.maxInFlight - inFlight);
  return { allowed, nextAt };
}

const OPEN: LimitSettings = {
  paused: false,
  blockedUntil: null,
  maxInFlight: null,
  minIntervalMs: null,
  cooldownMs: null,
  rate: null,
};
export type Limit = keyof LimitSettings;

/** Lists the limits that prevent a lease now. `until` is null if waiting alone does not lift the limit. */
export function closedBy(
  state: LimitState,
  inFlight: number,
  settings: LimitSettings,
  now: number,
): readonly { readonly limit: Limit; readonly until: number | null }[] {
  return (Object.keys(OPEN) as Limit[]).flatMap((limit) => {
    const { allowed, nextAt } = allowanceOf(state, inFlight, { ...OPEN, [limit]: settings[limit] }, now);
    return allowed === 0 ? [{ limit, until: nextAt }] : [];
  });
}

/**
 * Returns the state after `count` tasks were leased.
 * @param at the time of the lease. Calls may pass their times out of order
 */
export function afterLease(state: LimitState, settings: LimitSettings, count: number, at: number): LimitState {
  if (count === 0) return state;
  const tokens = settings.rate ? tokensAt(state, settings.rate, at) - count : 0;
  const lastLeaseAt = Math.max(state.lastLeaseAt, at);
  return {
    ...state,
    lastLeaseAt,
    tokens,
    refilledAt: Math.max(state.refilledAt, at),
  };
}

/** Returns the state after a lease was settled or has expired. */
export const afterSettle = (state: LimitState, at: number): LimitState => ({
  ...state,
  lastSettledAt: Math.max(state.lastSettledAt, at),
});
