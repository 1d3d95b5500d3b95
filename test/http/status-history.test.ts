import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import type { QueueStatus, ServerInfo } from '../../src/api/queue.ts';
import { History } from '../../src/http/observability/status-history.ts';

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const server = (name: string, startedAt: number, status: Partial<QueueStatus> | null): ServerInfo => ({
  ...{ name, address: null, shards: [] },
  status: status && ({ startedAt, succeeded: 0, ready: 0, ...status } as QueueStatus),
});

it('sums all servers, also if one does not answer, joins or restarts', async () => {
  let servers = [server('a', 1, { ready: 3, succeeded: 100 }), server('b', 1, { ready: 4, succeeded: 50 })];
  const history = new History({ servers: async () => servers });
  const after = async (next: readonly ServerInfo[]) => {
    servers = [...next];
    await vi.advanceTimersByTimeAsync(10_000);
  };
  await after([server('a', 1, { ready: 3, succeeded: 110 }), server('b', 1, null)]);
  await after([server('a', 1, { ready: 3, succeeded: 110 }), server('b', 1, { ready: 4, succeeded: 70 })]);
  await after([server('a', 2, { ready: 1, succeeded: 5 }), server('c', 2, { ready: 2, succeeded: 1_000 })]);
  await after([server('a', 2, { ready: 1, succeeded: 6 }), server('c', 2, { ready: 2, succeeded: 1_001 })]);
  const { at, ready, succeeded } = await history.read('hour');
  history.stop();
  expect(at).toHaveLength(5);
  expect(ready).toEqual([7, 3, 7, 3, 3]);
  expect(succeeded).toEqual([0, 10, 30, 30, 32]);
});
