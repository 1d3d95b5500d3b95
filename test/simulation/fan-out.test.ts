import { expect, test } from 'vitest';
import { measureFanOut } from './fan-out.ts';

// `test/slow/fan-out.test.ts` has up to 64 servers.
test('among 16 servers, a task causes few calls, and soon finds the only free worker', async () => {
  const { everywhere, atTwo, pastBusyMs, byPriority } = await measureFanOut(16);
  expect(everywhere).toBeLessThanOrEqual(1);
  expect(atTwo).toBeLessThanOrEqual(5);
  expect(byPriority).toBeLessThanOrEqual(3);
  expect(pastBusyMs).toBeLessThan(300);
});
