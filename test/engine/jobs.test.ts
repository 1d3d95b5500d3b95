import { expect, test, vi } from 'vitest';
import { type Job, KeyedJob } from '../../src/engine/services/keyed-job.ts';
import { PeriodicJob } from '../../src/engine/services/periodic-job.ts';
import { Server } from './support/server.ts';

function jobOf(step: Job['step']) {
  const [server, warn] = [new Server(), vi.fn()];
  const job = new KeyedJob(
    { action: 'sweep', concurrency: 200, step },
    { ...server.clock.environment, soon: queueMicrotask },
    warn,
  );
  job.start();
  return { server, warn, job };
}

test('a job runs a bounded number of keys at a time, and all of them in the end', async () => {
  const finished = Promise.withResolvers<void>();
  const step = vi.fn(() => finished.promise);
  const { server, job } = jobOf(step);
  job.add(Array.from({ length: 1_000 }, (_, index) => `t${index}`));
  await server.settle();
  expect(step).toHaveBeenCalledTimes(200);
  finished.resolve();
  await server.settle();
  expect(step).toHaveBeenCalledTimes(1_000);
});

test.each([
  ['evil/', 'good/t'],
  ['evil/', 'good'],
  ['tenants/evil/', 'tenants/good/t'],
])('Q10: the long steps of %s* leave a slot for %s', async (evil, good) => {
  const finished = Promise.withResolvers<void>();
  const step = vi.fn((_key: string) => finished.promise);
  const { server, job } = jobOf(step);
  job.add(Array.from({ length: 1_000 }, (_, index) => `${evil}${index % 500}/${index}`));
  await server.settle();
  job.add([good]);
  await server.settle();
  expect(step).toHaveBeenLastCalledWith(good);
  finished.resolve();
  await server.settle();
  expect(step).toHaveBeenCalledTimes(1_001);
});

test('Q10: the failing keys of one prefix leave a slot for another, and get their slots back', async () => {
  const step = vi.fn(async (key: string) => (key === 'good' ? null : Promise.reject(new Error('no quorum'))));
  const { server, job } = jobOf(step);
  job.add(Array.from({ length: 1_000 }, (_, index) => `evil/${index}`));
  await server.settle();
  job.add(['good']);
  await server.settle();
  expect(step).toHaveBeenLastCalledWith('good');
  step.mockReset().mockResolvedValue(null);
  await server.pass(1_000);
  expect(step).toHaveBeenCalledTimes(1_000);
});

test('a key that is added while it runs gets one more run afterwards', async () => {
  const finished = Promise.withResolvers<void>();
  const step = vi.fn(() => finished.promise);
  const { server, job } = jobOf(step);
  for (let adds = 0; adds < 3; adds++) {
    job.add(['a']);
    await server.settle();
  }
  expect(step).toHaveBeenCalledTimes(1);
  finished.resolve();
  await server.settle();
  expect(step).toHaveBeenCalledTimes(2);
});

test('a key that fails is logged, and retried with back-off', async () => {
  const times: number[] = [];
  const { server, warn, job } = jobOf(async () => {
    if (times.push(server.clock.environment.monotonic()) < 7) throw new Error('the disk is full');
  });
  job.add(['a']);
  await server.settle();
  await server.pass(60_000);
  expect(times).toEqual([0, 500, 1_500, 3_500, 7_500, 11_500, 15_500]);
  expect(warn).toHaveBeenCalledWith(expect.objectContaining({ key: 'a' }), 'failed to sweep; will retry');
});

test('a periodic job goes on after a failure, lets a step choose its pause, and ends at stop', async () => {
  const [server, warn, times] = [new Server(), vi.fn(), [] as number[]];
  const step = async () => {
    const runs = times.push(server.clock.environment.monotonic());
    if (runs === 1) throw new Error('the disk is full');
    return runs === 2 ? 10 : null;
  };
  const job = new PeriodicJob({ action: 'sweep', pauseMs: 1_000, step }, server.clock.environment, warn);
  job.start();
  await server.pass(3_500);
  job.stop();
  await server.pass(5_000);
  expect(times).toEqual([1_000, 2_000, 2_010, 3_010]);
  expect(warn).toHaveBeenCalledExactlyOnceWith(expect.anything(), 'failed to sweep; will retry');
});

test.each(['evil/', 'evil-'])("another tenant's key overtakes a backlog of keys that begin with %s", async (begin) => {
  const begun: string[] = [];
  const { server, job } = jobOf(async (key) => begun.push(key));
  job.add([...Array.from({ length: 1_000 }, (_, index) => begin + index), 'good/t']);
  await server.settle();
  expect(begun.slice(0, 3)).toEqual([`${begin}0`, 'good/t', `${begin}1`]);
});
