import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { DepartedServers } from '../../src/http/observability/departed-servers.ts';

beforeEach(() => void vi.useFakeTimers({ now: 0 }));
afterEach(() => void vi.useRealTimers());

/** Feeds `DepartedServers` one list of addresses each second. */
async function after(...lists: (readonly (string | null)[])[]): Promise<DepartedServers> {
  const roster = new DepartedServers({
    servers: async () => lists.shift()!.map((address) => ({ name: 'server', address, shards: [], status: null })),
  });
  while (lists.length > 0) {
    vi.advanceTimersByTime(1_000);
    await roster.servers();
  }
  return roster;
}

it('remembers a server that is gone for three days', async () => {
  const roster = await after(['a'], ['a', 'b'], ['a'], ['a']);
  expect(roster.gone).toEqual([{ address: 'b', lastSeenAt: 2_000 }]);
  vi.advanceTimersByTime(3 * 86_400_000);
  expect(roster.gone).toEqual([]);
});

it('forgets a server that comes back', async () => {
  expect((await after(['a', 'b', 'c'], ['a'], ['a', 'c'])).gone).toMatchObject([{ address: 'b' }]);
});

it('forgets the latest loss when a new server joins', async () => {
  expect((await after(['a', 'b', 'c'], ['a', 'b'], ['a'], ['a', 'd'])).gone).toMatchObject([{ address: 'c' }]);
});

it('misses no peer while this server has lost its store', async () => {
  expect((await after(['a', 'b'], [null])).gone).toEqual([]);
});
