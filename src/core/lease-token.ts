/** The position of a task: its topic, its priority tier, and its sequence number in that tier. */
interface Place {
  readonly topic: string;
  readonly tier: number;
  readonly id: number;
}

/**
 * A lease token holds the id of the lease and the position of the task. So a settlement needs no index to find the
 * task.
 */
export interface LeaseToken {
  readonly leaseId: string;
  readonly place: Place;
}

/**
 * The length of a lease id's random part: 128 bits in base64url. The id of the caller's API key follows, if there is
 * one.
 */
const RANDOM_LENGTH = 22;

/** The id of the API key that has taken a lease. Null: the caller had no key. */
export const keyOfLease = (leaseId: string): string | null => leaseId.slice(RANDOM_LENGTH) || null;

/** Matches a lease token: `LEASE_ID.TIER.TASK_NUMBER.TOPIC`. */
const TOKEN = /^([A-Za-z0-9_-]{22}(?:[0-9a-f]{12})?)\.(0|[1-9]\d?)\.(0|[1-9]\d{0,14})\.(.+)$/s;

/** Makes the token of a lease. The token is opaque to workers, so its format may change. */
export const formatLeaseToken = (leaseId: string, place: Place): string =>
  `${leaseId}.${place.tier}.${place.id}.${place.topic}`;

/** Reads a token. Null: the text is not a token. */
export function parseLeaseToken(text: string): LeaseToken | null {
  const parts = TOKEN.exec(text);
  return parts && { leaseId: parts[1]!, place: { topic: parts[4]!, tier: Number(parts[2]), id: Number(parts[3]) } };
}
