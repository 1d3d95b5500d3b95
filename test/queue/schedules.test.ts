/** Tests schedules: their firing times, exactly one task for each firing, and invalid input. */
import { describe, expect } from 'vitest';
import { timetableOf } from '../../src/api/cron.ts';
import type { Queue, ScheduleInput } from '../../src/api/queue.ts';
import { dueFirings, scheduleInputOf, type Timetable } from '../../src/core/schedule.ts';
import { firedFor as firedForIn, seconds } from '../support/firings.ts';
import { payloadsOf, testQueue } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { test } from './fixtures.ts';

/** The initial time of the test clock: 22:13:20 UTC. */
const START = 1_700_000_000_000;
const EVERY_SECOND = { topic: 't', pattern: '* * * * * *', payload: { n: 1 } };
const iso = (at: number): string => new Date(at).toISOString();
const at = (text: string): number => Date.parse(text);
const firedFor = (queue: Queue, topic = 't') => firedForIn(queue, topic);

test('a schedule can be paused after new bands have made its priority invalid', async ({ queue }) => {
  const input = { ...EVERY_SECOND, priority: 0 };
  await queue.setSchedule('s', input);
  await queue.configure('t', { bands: [1, 101] });
  expect(await queue.setSchedule('s', { ...input, paused: true })).toMatchObject({ paused: true, priority: 0 });
  for (const change of [{ paused: false }, { paused: true, priority: -1 }])
    await expect(queue.setSchedule('s', { ...input, ...change })).rejects.toMatchObject({ code: 'invalid-input' });
});

test('a list by prefix has exactly the schedules that begin with it, page by page', async ({ queue }) => {
  for (const name of ['a', 'b', 'b/1', 'b/2', 'c']) await queue.setSchedule(name, EVERY_SECOND);
  const list = async (request: Parameters<Queue['schedules']>[0]) =>
    (await queue.schedules(request)).schedules.map(({ name }) => name);
  expect(await list({ prefix: 'b' })).toEqual(['b', 'b/1', 'b/2']);
  expect(await list({ prefix: 'b', after: 'a', limit: 1 })).toEqual(['b']);
  expect(await list({ prefix: 'b', after: 'b' })).toEqual(['b/1', 'b/2']);
  expect(await list({ prefix: 'a', after: 'b' })).toEqual([]);
});

describe('a schedule', () => {
  test('that is paused does not fire, and does not catch up when it resumes', async ({ queue, env }) => {
    await queue.setSchedule('s', EVERY_SECOND);
    await env.advance(2_000);
    expect(await queue.setSchedule('s', { ...EVERY_SECOND, paused: true })).toMatchObject({
      paused: true,
      fired: 2,
      nextAt: null,
      next: [],
    });
    await env.advance(10_000);
    expect(await queue.setSchedule('s', { ...EVERY_SECOND, payload: 'new' })).toMatchObject({ paused: true });
    expect(await queue.setSchedule('s', { ...EVERY_SECOND, paused: false })).toMatchObject({
      paused: false,
      fired: 2,
      missed: 0,
      nextAt: START + 13_000,
    });
    await env.advance(1_000);
    expect(await firedFor(queue)).toEqual([1, 2, 13].map((second) => START + 1_000 * second));
  });

  test('puts a task into its topic at each time of its pattern, in its time zone', async ({ queue, env }) => {
    const input: ScheduleInput = {
      topic: 'reports',
      pattern: '30 8 * * MON-FRI',
      timeZone: 'Europe/Berlin',
      payload: { kind: 'daily' },
      priority: 8,
      metadata: { traceparent: '00-1' },
      maxAttempts: 2,
      ttlMs: 7_200_000,
    };
    const made = await queue.setSchedule('nightly', input);
    // It is Tuesday; Berlin is an hour ahead.
    const times = ['2023-11-15T07:30:00.000Z', '2023-11-16T07:30:00.000Z', '2023-11-17T07:30:00.000Z'];
    expect(made).toMatchObject({ ...input, name: 'nightly', fired: 0, missed: 0, lastFiredFor: null, lastRuns: [] });
    expect(made.next.map(iso)).toEqual(times);
    await env.advance(at(times[0]!) - START - 1);
    expect(await queue.lease()).toEqual([]);
    await env.advance(1);
    const [task, ...others] = await queue.lease({ max: 10 });
    expect(others).toEqual([]);
    expect(task).toMatchObject({
      topic: 'reports',
      payload: { kind: 'daily' },
      priority: 8,
      metadata: { traceparent: '00-1', 'ebbmark-schedule': 'nightly', 'ebbmark-fired-for': times[0] },
      messageId: expect.stringMatching(new RegExp(`^schedule:nightly:[0-9A-Z]{26}:${at(times[0]!)}$`)),
    });
    expect(await queue.task('reports', task!.id)).toMatchObject({
      maxAttempts: 2,
      expiresAt: at(times[0]!) + 7_200_000,
    });
    const shown = await queue.schedule('nightly');
    expect(shown).toMatchObject({
      fired: 1,
      lastFiredFor: at(times[0]!),
      lastRuns: [{ task: task!.id, outcome: null }],
      firedUpTo: at(times[0]!),
    });
    expect(shown.next.map(iso)).toEqual([times[1], times[2], '2023-11-20T07:30:00.000Z']);
    expect(shown.nextAt).toBe(at(times[1]!));
    expect(queue.status()).toMatchObject({ firings: 1, firingsMissed: 0 });
  });

  test('may have seconds, and bytes', async ({ queue, env }) => {
    await queue.setSchedule('tick', { ...EVERY_SECOND, pattern: '*/5 * * * * *', payload: new Uint8Array([1, 2]) });
    await env.advance(15_000);
    expect(await firedFor(queue)).toEqual([START + 5_000, START + 10_000, START + 15_000]);
    expect((await queue.lease())[0]?.payload).toEqual(new Uint8Array([1, 2]));
    expect((await queue.schedule('tick')).payload).toEqual(new Uint8Array([1, 2]));
  });

  test('is unchanged by an identical update', async ({ queue, env }) => {
    const made = await queue.setSchedule('tick', { ...EVERY_SECOND, payload: new Uint8Array([1, 2]) });
    await env.advance(1_500);
    const again = await queue.setSchedule('tick', { ...EVERY_SECOND, payload: new Uint8Array([1, 2]) });
    expect(again).toMatchObject({ createdAt: made.createdAt, updatedAt: made.updatedAt, fired: 1 });
    await env.advance(1_500);
    expect(await firedFor(queue)).toEqual(seconds(START, START + 3_000));
  });

  test('that is changed continues from its last firing', async ({ queue, env }) => {
    await queue.setSchedule('s', { ...EVERY_SECOND, pattern: '0 * * * *' });
    await env.advance(40 * 60_000);
    // It is 22:53:20. The old pattern has not fired yet, and the new pattern does not catch up on past minutes.
    const changed = await queue.setSchedule('s', { ...EVERY_SECOND, pattern: '*/10 * * * *' });
    expect(changed).toMatchObject({ fired: 0, missed: 0, createdAt: START, updatedAt: env.now() });
    await env.advance(10 * 60_000);
    expect((await firedFor(queue)).map(iso)).toEqual(['2023-11-14T23:00:00.000Z']);
    // A change of payload or priority keeps the firing times, and repeats no firing.
    await queue.setSchedule('s', { ...EVERY_SECOND, pattern: '*/10 * * * *', payload: 'new', priority: 9 });
    await env.advance(7 * 60_000);
    expect(await queue.lease({ max: 5 })).toMatchObject([{ payload: 'new' }, { payload: { n: 1 } }]);
    expect(await queue.schedule('s')).toMatchObject({ fired: 2, missed: 0 });
  });

  test('that moves to another topic forgets the id of its last task', async ({ queue, env }) => {
    await queue.setSchedule('s', EVERY_SECOND);
    await env.advance(1_000);
    expect((await queue.setSchedule('s', { ...EVERY_SECOND, payload: 2 })).lastRuns).toHaveLength(1);
    expect(await queue.setSchedule('s', { ...EVERY_SECOND, topic: 'u' })).toMatchObject({ fired: 1, lastRuns: [] });
  });

  test('that was read and is set again overwrites no later change or deletion', async ({ queue, env }) => {
    const stale = { ...scheduleInputOf(await queue.setSchedule('s', EVERY_SECOND)), paused: true };
    await env.advance(1);
    const pause = { ...scheduleInputOf(await queue.setSchedule('s', { ...EVERY_SECOND, payload: 2 })), paused: true };
    await expect(queue.setSchedule('s', stale)).rejects.toMatchObject({ code: 'settings-conflict' });
    await env.advance(2_000);
    for (const _ of ['call', 'retry'])
      expect(await queue.setSchedule('s', pause)).toMatchObject({ paused: true, payload: 2 });
    await queue.deleteSchedule('s');
    await expect(queue.setSchedule('s', pause)).rejects.toMatchObject({ code: 'schedule-not-found' });
  });

  test('that is deleted stops firing and keeps its tasks; its name can be reused', async ({ queue, env }) => {
    await queue.setSchedule('s', EVERY_SECOND);
    await env.advance(2_000);
    await queue.deleteSchedule('s');
    await env.advance(3_000);
    expect(await firedFor(queue)).toEqual([START + 1_000, START + 2_000]);
    await expect(queue.schedule('s')).rejects.toMatchObject({ code: 'schedule-not-found' });
    await expect(queue.deleteSchedule('s')).rejects.toMatchObject({ code: 'schedule-not-found' });
    expect(await queue.setSchedule('s', EVERY_SECOND)).toMatchObject({ fired: 0, firedUpTo: START + 5_000 });
    await env.advance(1_000);
    expect(await firedFor(queue)).toEqual([START + 1_000, START + 2_000, START + 6_000]);
  });

  test('puts its tasks into a topic that is paused', async ({ queue, env }) => {
    await queue.pause('t');
    await queue.setSchedule('s', EVERY_SECOND);
    await env.advance(2_000);
    expect((await queue.topic('t')).counts.ready).toBe(2);
  });

  test('reports a refused firing, and continues', async ({ queue, env }) => {
    await queue.configure('t', { bands: [1, 101] });
    await queue.setSchedule('s', { ...EVERY_SECOND, priority: 500 });
    await env.advance(1_000);
    await queue.configure('t', { bands: null });
    await env.advance(1_000);
    const refused = await queue.schedule('s');
    expect(refused).toMatchObject({ fired: 1, firedUpTo: START + 2_000, lastFiredFor: START + 1_000 });
    expect(refused.refusal).toMatch(/priority.*500/);
    await queue.configure('t', { bands: [1, 101] });
    await env.advance(1_000);
    expect(await queue.schedule('s')).toMatchObject({ fired: 2, refusal: null });
  });

  test('fires together with many others that are due at the same time', async ({ queue, env }) => {
    const names = Array.from({ length: 300 }, (_, index) => `s${index}`);
    for (const name of names) await queue.setSchedule(name, { ...EVERY_SECOND, pattern: '0 23 * * *', payload: name });
    await env.advance(at('2023-11-14T23:00:00Z') - START + 500);
    const tasks = await queue.lease({ max: 1_000 });
    expect(new Set(payloadsOf(tasks))).toEqual(new Set(names));
    expect(tasks).toHaveLength(300);
  });
});

test('a schedule that fired while the clock was a day ahead goes on once it is set again', async ({ queue, env }) => {
  env.correct(86_400_000);
  await queue.setSchedule('s', EVERY_SECOND);
  await env.advance(2_500);
  env.correct(-86_400_000);
  expect((await queue.setSchedule('s', EVERY_SECOND)).nextAt).toSatisfy((at: number) => at <= START + 10_000);
  await env.advance(1_500);
  expect((await queue.schedule('s')).fired).toBeGreaterThan(3);
});

describe('each firing is one task', () => {
  test('also where servers were stopped between them', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile() });
    await queue.setSchedule('s', EVERY_SECOND);
    await env.advance(2_400);
    const second = await restart();
    await env.advance(1_200);
    const third = await restart();
    await env.advance(2_400);
    expect(await firedFor(third)).toEqual(seconds(START, START + 6_000));
    expect(await third.schedule('s')).toMatchObject({ fired: 6, missed: 0 });
    await second.stop();
  });
});

describe('firings that were missed', () => {
  test('are all caught up after a short outage', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile() });
    await queue.setSchedule('s', EVERY_SECOND);
    await env.advance(1_000);
    const again = await restart(50_000);
    await env.advance(1_000);
    expect(await firedFor(again)).toEqual(seconds(START, START + 52_000));
    expect(again.status()).toMatchObject({ firings: 51, firingsMissed: 0 });
  });

  test('are counted after a long outage, and the last is caught up', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile() });
    await queue.setSchedule('s', { ...EVERY_SECOND, pattern: '0 * * * *' });
    const again = await restart(3 * 86_400_000);
    await env.advance(100);
    expect((await firedFor(again)).map(iso)).toEqual(['2023-11-17T22:00:00.000Z']);
    expect(await again.schedule('s')).toMatchObject({ fired: 1, missed: 71, firedUpTo: at('2023-11-17T22:00:00Z') });
    expect(again.status()).toMatchObject({ firings: 1, firingsMissed: 71 });
  });

  test('are caught up as far back as catchUpMs', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile() });
    await queue.setSchedule('s', { ...EVERY_SECOND, pattern: '0 * * * *', catchUpMs: 3 * 3_600_000 });
    await queue.setSchedule('last', { ...EVERY_SECOND, topic: 'last', pattern: '0 * * * *', catchUpMs: 0 });
    const again = await restart(86_400_000);
    await env.advance(100);
    const hours = ['2023-11-15T20:00:00.000Z', '2023-11-15T21:00:00.000Z', '2023-11-15T22:00:00.000Z'];
    expect((await firedFor(again)).map(iso)).toEqual(hours);
    expect(await again.schedule('s')).toMatchObject({ fired: 3, missed: 21 });
    expect((await firedFor(again, 'last')).map(iso)).toEqual(hours.slice(2));
    expect(await again.schedule('last')).toMatchObject({ fired: 1, missed: 23 });
    await env.advance(3_600_000);
    expect(await again.schedule('last')).toMatchObject({ fired: 2, missed: 23 });
  });

  test('are counted up to a limit', () => {
    const everySecond = timetableOf('* * * * * *', 'UTC');
    const now = START + 10 * 86_400_000;
    const due = dueFirings({ firedUpTo: START, catchUpMs: 2_500 }, everySecond, now);
    expect(due).toEqual({ times: [now - 2_000, now - 1_000, now], missed: 100, nextAt: now + 1_000 });
  });

  test('are counted up to a limit if only the last is caught up', () => {
    const everyMinute = timetableOf('* * * * *', 'UTC');
    const now = START + 10 * 86_400_000;
    const last = now - 20_000;
    const due = dueFirings({ firedUpTo: START, catchUpMs: 1_000 }, everyMinute, now);
    expect(due).toEqual({ times: [last], missed: 99, nextAt: last + 60_000 });
  });

  test('are enqueued in several steps if there are many', () => {
    const times = Array.from({ length: 45 }, (_, index) => index + 1);
    const timetable: Timetable = {
      next: (after) => times.find((time) => time > after) ?? null,
      previous: (before) => times.findLast((time) => time < before) ?? null,
    };
    const found: number[] = [];
    for (let firedUpTo = 0; ;) {
      const due = dueFirings({ firedUpTo, catchUpMs: 100 }, timetable, 100);
      if (due.times.length === 0) break;
      expect(due.times.length).toBeLessThanOrEqual(20);
      found.push(...due.times);
      firedUpTo = due.times.at(-1)!;
    }
    expect(found).toEqual(times);
  });
});

describe('when a pattern fires', () => {
  const times = (pattern: string, timeZone: string, from: string, count: number): string[] => {
    const timetable = timetableOf(pattern, timeZone);
    const found: string[] = [];
    for (let time: number | null = at(from); found.length < count;) {
      time = timetable.next(time);
      if (time === null) break;
      found.push(iso(time).replace('.000Z', 'Z'));
    }
    return found;
  };

  test.each([
    ['30 2 * * *', '2025-03-29T12:00:00Z', ['2025-03-30T01:00:00Z', '2025-03-31T00:30:00Z']],
    ['30 2,14 * * *', '2025-03-30T00:00:00Z', ['2025-03-30T01:00:00Z', '2025-03-30T12:30:00Z']],
  ])('a time that is skipped in spring: right after the gap (%s)', (pattern, from, expected) => {
    expect(times(pattern, 'Europe/Berlin', from, 2)).toEqual(expected);
  });

  test.each([
    ['30 2 * * *', 'Europe/Berlin', '2025-10-25T12:00:00Z', ['2025-10-26T00:30:00Z', '2025-10-27T01:30:00Z']],
    ['30 2,14 * * *', 'Europe/Berlin', '2025-10-25T20:00:00Z', ['2025-10-26T00:30:00Z', '2025-10-26T13:30:00Z']],
    ['30 1 * * *', 'America/New_York', '2025-11-01T12:00:00Z', ['2025-11-02T05:30:00Z', '2025-11-03T06:30:00Z']],
  ])('a time that comes twice in autumn: the first time (%s)', (pattern, timeZone, from, expected) => {
    expect(times(pattern, timeZone, from, 2)).toEqual(expected);
  });

  test('with a wildcard or a step: whenever that is, both times too', () => {
    expect(times('*/30 * * * *', 'Europe/Berlin', '2025-10-25T23:45:00Z', 5)).toEqual([
      '2025-10-26T00:00:00Z',
      '2025-10-26T00:30:00Z',
      '2025-10-26T01:00:00Z',
      '2025-10-26T01:30:00Z',
      '2025-10-26T02:00:00Z',
    ]);
    expect(times('*/30 * * * *', 'Europe/Berlin', '2025-03-30T00:15:00Z', 3)).toEqual([
      '2025-03-30T00:30:00Z',
      '2025-03-30T01:00:00Z',
      '2025-03-30T01:30:00Z',
    ]);
  });

  test.each([
    ['@hourly', ['2025-01-01T01:00:00Z', '2025-01-01T02:00:00Z']],
    ['0 0 L * *', ['2025-01-31T00:00:00Z', '2025-02-28T00:00:00Z']],
    ['0 9 * * FRI#2', ['2025-01-10T09:00:00Z', '2025-02-14T09:00:00Z']],
    ['0 0 29 2 *', ['2028-02-29T00:00:00Z', '2032-02-29T00:00:00Z']],
    ['15,45 30 12 * JAN *', ['2025-01-01T12:30:15Z', '2025-01-01T12:30:45Z']],
  ])('%s', (pattern, expected) => {
    expect(times(pattern, 'UTC', '2025-01-01T00:00:00Z', 2)).toEqual(expected);
  });

  test('the next and the previous firing exclude the given time', () => {
    const { next, previous } = timetableOf('* * * * * *', 'UTC');
    expect([next(START - 1), next(START), next(START + 999)]).toEqual([START, START + 1_000, START + 1_000]);
    expect([previous(START), previous(START + 1)]).toEqual([START - 1_000, START]);
  });
});

describe('input that is refused', () => {
  const good: ScheduleInput = EVERY_SECOND;

  test.each([
    [
      'pattern',
      { pattern: '61 * * * *' },
      /"61 \* \* \* \*" is not a cron pattern of five fields.*61.*"30 8 \* \* MON-FRI"/,
    ],
    ['pattern', { pattern: '* * *' }, /"\* \* \*" is not a cron pattern/],
    ['pattern', { pattern: '' }, /"" is not a cron pattern/],
    ['pattern', { pattern: '0 0 0 1 1 * 2030' }, /is not a cron pattern/],
    ['pattern', { pattern: '2030-01-01T00:00:00' }, /it is a date/],
    ['pattern', { pattern: '0 0 30 2 *' }, /there is no such day/],
    ['pattern', { pattern: '@reboot' }, /is not a cron pattern/],
    ['pattern', { pattern: `${'1,'.repeat(200)}1 * * * *` }, /more than 256 characters/],
    ['pattern', { pattern: 5 }, /5 is not a cron pattern/],
    ['timeZone', { timeZone: 'Mars/Base' }, /"Mars\/Base" is not the IANA name of a time zone.*"Europe\/Berlin"/],
    ['timeZone', { timeZone: '+02:00' }, /"\+02:00" is not the IANA name/],
    ['timeZone', { timeZone: '' }, /"" is not the IANA name/],
    ['priority', { priority: 10 }, /10 is not/],
    ['ttlMs', { ttlMs: 0 }, /"0" is not an integer from 1/],
    ['maxAttempts', { maxAttempts: 0 }, /"0" is not an integer from 1 to 1000/],
    ['catchUpMs', { catchUpMs: -1 }, /"-1" is not an integer from 0 to 86400000/],
    ['catchUpMs', { catchUpMs: 86_400_001 }, /is not an integer/],
    ['metadata', { metadata: { a: 'x'.repeat(8_150) } }, /bytes as JSON are more than the limit of 8192/],
    ['metadata', { metadata: ['a'] }, /is not an object of strings/],
    ['metadata/ebbmark-schedule', { metadata: { 'ebbmark-schedule': 'x' } }, /is not a name that does not begin with/],
    ['payload', { payload: undefined }, /is not a JSON value/],
    ['messageId', { messageId: 'm' }, /"messageId" is not a field of the options of setSchedule \(topic, pattern/],
    ['runAt', { runAt: 1 }, /"runAt" is not a field of the options of setSchedule/],
  ])('%s (%#)', async (path, wrong, message) => {
    const { queue } = await testQueue();
    const call = queue.setSchedule('s', { ...good, ...wrong } as ScheduleInput);
    await expect(call).rejects.toMatchObject({ code: 'invalid-input', issues: [{ path: `/${path}` }] });
    await expect(call).rejects.toThrow(message);
    expect((await queue.schedules()).schedules).toEqual([]);
  });

  test('a payload that is too large, an invalid topic, a non-object', async ({ queue }) => {
    const set = (input: unknown) => queue.setSchedule('s', input as ScheduleInput);
    await expect(set({ ...good, payload: 'x'.repeat(256 * 1024) })).rejects.toMatchObject({
      code: 'payload-too-large',
    });
    await expect(set({ ...good, topic: 'a*' })).rejects.toMatchObject({ code: 'topic-invalid' });
    await expect(set({ ...good, topic: undefined })).rejects.toMatchObject({ code: 'topic-invalid' });
    for (const none of [null, 'text', []]) await expect(set(none)).rejects.toMatchObject({ code: 'invalid-input' });
  });

  test.each(['', 'a*', '\u0001', 'x'.repeat(256), '..'])('a name (%#)', async (name) => {
    const { queue } = await testQueue();
    const refusal = {
      code: 'invalid-input',
      issues: [{ path: '/name', message: expect.stringContaining('"nightly-report"') }],
    };
    await expect(queue.setSchedule(name, good)).rejects.toMatchObject(refusal);
    await expect(queue.schedule(name)).rejects.toMatchObject(refusal);
    await expect(queue.deleteSchedule(name)).rejects.toMatchObject(refusal);
  });
});
