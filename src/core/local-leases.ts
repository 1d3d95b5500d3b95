/**
 * A local lease is held by a client of an embedded queue. A handler that blocks their shared event loop also delays the
 * lease's extension. The lease reaper could run first afterwards, so it spares leases whose extension is late.
 */

/** The period during which a lease stays alive although its extension is late. In milliseconds since 1970. */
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
