/**
 * A local lease is held by a client in the same process as its embedded queue. If a handler blocks the event loop, the
 * client cannot extend the lease in time. When the loop resumes, the lease reaper may run before the extension does. So
 * the reaper skips a local lease while `isExtensionLate` is true.
 */

/**
 * The grace period in which the reaper spares a lease whose extension is late. Both times are milliseconds since 1970.
 */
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
