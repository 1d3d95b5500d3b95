/**
 * Local leases are held by the clients of an embedded queue. Both share one event loop, so a handler that blocks it also
 * delays the extensions. The lease reaper waits for them, because it could otherwise run first after the block.
 */

/** The time in which a lease is kept for a client that fails to extend it, in milliseconds since 1970. */
export interface Cover {
  readonly from: number;
  readonly until: number;
}

/** Maps the id of each local lease to its `Cover`. The clients keep this map up to date (`client/standby.ts`). */
export const localLeases = new Map<string, Cover>();

export function isExtensionLate(leaseId: string, now: number): boolean {
  const cover = localLeases.get(leaseId);
  return cover !== undefined && cover.from <= now && now < cover.until;
}
