/** A watch of more leases than one call takes. */
import { expect, it, onTestFinished, vi } from 'vitest';
import { untilAborted } from '../../src/client/abort.ts';
import type { Backend } from '../../src/client/backend.ts';
import { LeaseWatcher } from '../../src/client/lease-watcher.ts';
import { LEASE_TASKS } from '../../src/core/bounds.ts';
import { times } from '../support/times.ts';

/** Starts a watch of two calls. `purge` answers a call with its first lease. */
async function startWatch() {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  const ended: string[] = [];
  const leases = new Set(
    times(LEASE_TASKS + 1, (n) => {
      const end = (): void => {
        ended.push(lease.leaseId);
        leases.delete(lease);
      };
      const lease = { leaseId: String(n), arrivedAt: 0, end };
      return lease;
    }),
  );
  const calls: { readonly leaseIds: readonly string[]; purge(): Promise<unknown> }[] = [];
  const watchLeases: Backend['watchLeases'] = async ({ leaseIds, signal }) => {
    const purged = Promise.withResolvers<void>();
    const purge = () => {
      purged.resolve();
      return vi.advanceTimersByTimeAsync(0);
    };
    calls.push({ leaseIds, purge });
    await untilAborted(purged.promise, signal!);
    return { ended: [{ leaseId: leaseIds[0]!, cause: 'purged', detail: '' }] };
  };
  new LeaseWatcher({ watchLeases } as Backend, leases, new AbortController().signal).start();
  await vi.advanceTimersToNextTimerAsync();
  return { calls, ended };
}

it('the answer to one call does not drop the answer to another', async () => {
  const { calls, ended } = await startWatch();
  for (const call of calls) await call.purge();
  expect(ended).toEqual(['0', String(LEASE_TASKS)]);
});

it('the other leases of an answered call are watched again, while another call still waits', async () => {
  const { calls } = await startWatch();
  await calls[0]!.purge();
  await vi.advanceTimersToNextTimerAsync();
  expect(calls.map(({ leaseIds }) => leaseIds.length)).toEqual([LEASE_TASKS, 1, LEASE_TASKS]);
});
