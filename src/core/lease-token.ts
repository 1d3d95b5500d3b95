/** The position of a task: its log and its id there. */
interface Place {
  readonly topic: string;
  readonly tier: number;
  readonly id: number;
}

/**
 * What a lease token contains: the id of the lease and the position of the task. So a settlement finds the task at
 * once.
 */
export interface LeaseToken {
  readonly leaseId: string;
  readonly place: Place;
}

/** The lease id has 128 bits in base64url. Tier, id and topic follow. */
const TOKEN = /^([A-Za-z0-9_-]{22})\.(0|[1-9]\d?)\.(0|[1-9]\d{0,14})\.(.+)$/s;

/** Makes the token of a lease. Callers must not read it, because its format may change. */
export const formatLeaseToken = (leaseId: string, place: Place): string =>
  `${leaseId}.${place.tier}.${place.id}.${place.topic}`;

/** Reads a token. Null: the text is not a token. */
export function parseLeaseToken(text: string): LeaseToken | null {
  const parts = TOKEN.exec(text);
  return parts && { leaseId: parts[1]!, place: { topic: parts[4]!, tier: Number(parts[2]), id: Number(parts[3]) } };
}
