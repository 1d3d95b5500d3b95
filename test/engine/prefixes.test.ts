/** Settings and counts of all topics below a prefix. */
import { expect } from 'vitest';
import type { SettingsPatch } from '../../src/api/queue.ts';
import { ackAll } from '../support/queue.ts';
import { auditStore } from './support/audit.ts';
import { test } from './support/fixtures.ts';
import { type Server, started } from './support/server.ts';

async function work(server: Server, topics: readonly string[], tasks = 100): Promise<number> {
  const leased = await server.queue.lease({ topics, max: tasks });
  await ackAll(server.queue, leased);
  return leased.length;
}

test('settings of a prefix apply to existing topics, to later ones, and after a restart', async ({ server }) => {
  await server.queue.enqueue('crawl/a', [{ payload: 1 }, { payload: 2 }]);
  await server.queue.enqueue('mail', [{ payload: 1 }, { payload: 2 }]);
  const info = await server.queue.configure('crawl/*', { maxInFlight: 1 });
  expect(info).toMatchObject({ topic: 'crawl/*', counts: { ready: 2 }, sources: { maxInFlight: 'crawl/*' } });
  await server.queue.enqueue('crawl/b', [{ payload: 3 }, { payload: 4 }]);
  const leased = await server.queue.lease({ max: 100 });
  expect(leased.map(({ topic }) => topic).toSorted()).toEqual(['crawl/a', 'crawl/b', 'mail', 'mail']);
  await server.start();
  expect(await server.queue.lease({ max: 100 })).toEqual([]);
  expect((await server.queue.topic('crawl/c').catch(({ code }) => code)) as unknown).toBe('topic-not-found');
  const [blocker] = (await server.queue.why('crawl/b')).blockers;
  expect(blocker).toMatchObject({ code: 'in-flight-limit', leases: [{}] });
  expect(blocker!.remedy).toContain("ebbmark set 'crawl/*' maxInFlight=2");
});

test('resuming a prefix wakes a waiting worker', async ({ server }) => {
  await server.queue.pause('crawl/*');
  await server.queue.enqueue('crawl/a', { payload: 1 });
  const leased = server.queue.lease({ waitMs: 1_000 });
  await server.settle();
  expect((await server.queue.why('crawl/a')).blockers[0]).toMatchObject({
    code: 'paused',
    remedy: "ebbmark resume 'crawl/*'",
  });
  await server.queue.resume('crawl/*');
  expect(await leased).toHaveLength(1);
});

test('the closest prefix wins, setting by setting, and a topic over all of them', async ({ queue }) => {
  await queue.configure('*', { leaseMs: 1_000, maxAttempts: 2, weight: 2 });
  await queue.configure('crawl/slow/*', { leaseMs: 3_000 });
  await queue.configure('crawl/*', { leaseMs: 2_000, maxAttempts: 3 });
  const own = await queue.configure('crawl/slow/a', { maxInFlight: null, weight: 4 });
  expect(own.settings).toMatchObject({ leaseMs: 3_000, maxAttempts: 3, weight: 4, maxInFlight: null });
  expect(own.sources).toEqual({
    ...{ leaseMs: 'crawl/slow/*', maxAttempts: 'crawl/*', weight: 'crawl/slow/a', maxInFlight: 'crawl/slow/a' },
  });
  await queue.configure('crawl/*', { maxInFlight: 1 });
  expect((await queue.topic('crawl/slow/a')).settings.maxInFlight).toBe(null);
  const back = await queue.configure('crawl/slow/a', { unset: ['maxInFlight', 'weight'] });
  expect(back.settings).toMatchObject({ maxInFlight: 1, weight: 2 });
  // A resumed topic stays paused while its prefix is paused.
  await queue.pause('crawl/slow/a');
  await queue.pause('crawl/*');
  expect((await queue.resume('crawl/slow/a')).settings.paused).toBe(true);
  await expect(queue.configure('crawl*', { weight: 1 })).rejects.toMatchObject({ code: 'topic-invalid' });
  await expect(queue.enqueue('crawl/*', { payload: 1 })).rejects.toMatchObject({ code: 'topic-invalid' });
});

test('counts of a prefix are exact after refused commits, restarts, and evictions', async ({ server }) => {
  const names = Array.from({ length: 20 }, (_, index) => `crawl/${index % 2 === 0 ? 'even/' : ''}${index}`);
  for (const name of names) await server.queue.enqueue(name, [{ payload: 1 }, { payload: 2, delayMs: 60_000 }]);
  server.store.failCommit(1);
  await expect(work(server, ['crawl/even/*'])).rejects.toMatchObject({ code: 'store-unavailable' });
  expect(await server.queue.topic('crawl/*')).toMatchObject({ counts: { ready: 20, delayed: 20, leased: 0 }, done: 0 });
  expect(await work(server, ['crawl/even/*'])).toBe(10);
  for (let times = 0; times < 2; times++) {
    expect(await server.queue.topic('crawl/even/*')).toMatchObject({ counts: { ready: 0, delayed: 10 }, done: 10 });
    expect(await server.queue.topic('*')).toMatchObject({ counts: { ready: 10, delayed: 20 }, done: 10 });
    await server.restart({ spareTopics: 0 });
  }
  await server.pass(60_100);
  expect(await work(server, ['*'])).toBe(30);
  // The retention ends, so the engine deletes all tasks and evicts their topics.
  await server.pass(3 * 3_600_000);
  await server.queue.enqueue('mail', { payload: 1 });
  expect(server.queue.status().activeTopics).toBe(1);
  expect(await server.queue.topic('crawl/*')).toMatchObject({ counts: { ready: 0, dead: 0 }, done: 40 });
  expect(await server.queue.topic('none/*')).toMatchObject({ counts: { ready: 0 }, done: 0 });
});

test('waits until all topics below a prefix are drained', async ({ server }) => {
  await server.queue.enqueue('crawl/a', { payload: 1 });
  await server.queue.enqueue('crawl/b', { payload: 1 });
  await server.queue.enqueue('mail', { payload: 1 });
  expect(await server.queue.drained('crawl/*', { timeoutMs: 0 })).toBe(false);
  let isDrained = false;
  const drained = server.queue.drained('crawl/*').then(() => (isDrained = true));
  await work(server, ['crawl/a']);
  await server.settle();
  expect(isDrained).toBe(false);
  await work(server, ['crawl/b']);
  expect(await drained).toBe(true);
});

test('a purge with `forget` lets a crawl begin anew, also in idle topics', async ({ server }) => {
  await server.queue.configure('crawl/*', { dedupWindowMs: null, retentionMs: 300_000 });
  const page = { payload: 1, messageId: 'page' };
  const add = async (topic: string) => (await server.queue.enqueue(topic, [page]))[0];
  for (const topic of ['crawl/a', 'crawl/b', 'other/a']) await add(topic);
  expect(await work(server, ['crawl/a', 'other/a'])).toBe(2);
  expect(await add('crawl/a')).toMatchObject({ deduplicated: true, settled: true });
  expect(await add('crawl/b')).toMatchObject({ deduplicated: true, settled: false });
  const [held] = await server.queue.lease({ topics: ['crawl/b'] });
  await server.pass(1_000_000);
  await server.queue.purge('crawl/*', { forget: true });
  expect(await server.queue.topic('crawl/*')).toMatchObject({ counts: { ready: 0 }, done: 0 });
  for (let times = 0; times < 2; times++) {
    for (const topic of ['crawl/a', 'crawl/b']) expect(await add(topic)).toMatchObject({ deduplicated: times > 0 });
    expect(await add('other/a')).toMatchObject({ deduplicated: true });
    await server.restart();
  }
  // The worker of the old task cannot settle the new task.
  const { ack } = await server.queue.settle({ ack: [{ leaseId: held!.leaseId }] });
  expect(ack).toMatchObject([{ ok: false }]);
  expect(await work(server, ['crawl/*'])).toBe(2);
  expect(await server.queue.topic('crawl/*')).toMatchObject({ done: 2 });
  await server.queue.purge('crawl/a', { forget: true });
  expect(await add('crawl/a')).toMatchObject({ deduplicated: false });
  expect(await add('crawl/b')).toMatchObject({ deduplicated: true });
  expect(await auditStore(server.store)).toEqual([]);
});

test.each(['mail/a', 'mail/*'])('a precondition guards the own settings of %s', async (name) => {
  const { queue } = await started();
  await queue.configure('*', { maxInFlight: 5 });
  const refusal = (patch: SettingsPatch) => queue.configure(name, patch).catch(({ code }) => code);
  expect(await refusal({ weight: 2, ifOwn: { maxInFlight: 5 } })).toBe('settings-conflict');
  expect(await refusal({ weight: 2, ifOwn: { maxInFlight: null } })).toBe('settings-conflict');
  expect(await refusal({ weight: 2, ifOwn: { wait: 1 } as SettingsPatch })).toBe('invalid-input');
  const race = [1, 2].map((maxInFlight) => refusal({ maxInFlight, ifOwn: { unset: ['maxInFlight'] } }));
  expect(await Promise.all(race)).toMatchObject([{ settings: { maxInFlight: 1, weight: 1 } }, 'settings-conflict']);
  const undo = { unset: ['maxInFlight'], ifOwn: { maxInFlight: 1, paused: false } } as const;
  for (const _ of ['first call', 'repeated call'])
    expect((await queue.configure(name, undo)).settings.maxInFlight).toBe(5);
});
