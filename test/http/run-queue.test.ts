import { existsSync } from 'node:fs';
import { expect, test, vi } from 'vitest';
import { startBurst } from '../../src/http/overload/query-meter.ts';
import { runQueueMs } from '../../src/http/overload/run-queue.ts';

vi.mock('../../src/http/overload/run-queue.ts', { spy: true });

// Only Linux reports how long a thread has waited for a processor.
test.runIf(existsSync('/proc/thread-self/schedstat'))('the wait for a processor is part of the uptime', () => {
  expect(runQueueMs()).toBeGreaterThan(0);
  expect(runQueueMs()).toBeLessThan(process.uptime() * 1_000 + 1_000);
});

test('a burst excludes the time in which other processes ran', () => {
  vi.mocked(runQueueMs).mockReturnValueOnce(500).mockReturnValueOnce(530);
  expect(startBurst()(32).elapsedMs).toBe(2);
});
