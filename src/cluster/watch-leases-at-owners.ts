/** Sends a `watchLeases` call to the owners of its leases. With `waitMs`, it returns as soon as one owner answers. */

import type { FullArgs, Output } from '../api/operations/index.ts';
import { checkLeaseIds } from '../api/validate.ts';
import { UNWANTED } from '../core/errors.ts';
import { parseLeaseToken } from '../core/lease-token.ts';
import { shardOf } from '../core/message-keys.ts';
import type { Session } from './membership.ts';
import type { Router } from './router.ts';

/**
 * Groups the leases by owner, and sends each owner a `watchLeases` call for its group. The groups stay fixed during the
 * call. If a shard moves, its former owner answers early, and the worker's next call groups the leases anew.
 */
export async function watchLeasesAtOwners(
  router: Router,
  { members, store }: Session,
  ...[{ signal, ...request }]: FullArgs<'watchLeases'>
): Promise<Output<'watchLeases'>> {
  const topicOf = (leaseId: string): string => parseLeaseToken(leaseId)?.place.topic ?? '';
  const ownerOf = (leaseId: string) => members.ownerOf(shardOf(topicOf(leaseId), store.shards))?.name;
  const byOwner = Map.groupBy(new Set(checkLeaseIds(request.leaseIds)), ownerOf);
  const over = new AbortController();
  const end = (): void => over.abort(UNWANTED);
  if (signal?.aborted) end();
  signal?.addEventListener('abort', end);
  const calls = [...byOwner.values()].map((leaseIds) =>
    router.of(topicOf(leaseIds[0]!), 'watchLeases', [{ ...request, leaseIds, signal: over.signal }]),
  );
  try {
    if (request.waitMs) return await Promise.race(calls);
    return { ended: (await Promise.all(calls)).flatMap(({ ended }) => ended) };
  } catch (error) {
    if (error === UNWANTED) return { ended: [] };
    throw error;
  } finally {
    signal?.removeEventListener('abort', end);
    end();
  }
}
