/** A program that opens a store, leases without waiting, and stops, gets the tasks that have become due since its last run. */
import { expect, test } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { openQueue } from '../../src/index.ts';
import { tempStore } from '../support/temp.ts';

test('on SQLite, the first lease gets delayed tasks, tasks whose lease has run out, and firings', async () => {
  const store = tempStore();
  const openAt = (time: string) => {
    const [system, aheadMs] = [systemEnvironment(), Date.parse(time) - Date.now()];
    return openQueue({ store, environment: { ...system, now: () => system.now() + aheadMs } });
  };
  const first = await openAt('2030-01-01T00:10:00Z');
  await first.enqueue('lapsed', { payload: 1 });
  await first.lease({ leaseMs: 60_000 });
  await first.enqueue('delayed', { payload: 1, delayMs: 60_000 });
  await first.setSchedule('hourly', { topic: 'fired', pattern: '0 * * * *', payload: 1 });
  await first.stop();

  const second = await openAt('2030-01-01T01:00:10Z');
  const tasks = await second.lease({ max: 10 });
  await second.stop();
  expect(tasks.map(({ topic }) => topic).sort()).toEqual(['delayed', 'fired', 'lapsed']);
});
