/** Tests `why`, which explains why a topic or a task is not being leased. */
import { describe, expect } from 'vitest';
import type { Explanation, SettingsPatch } from '../../src/api/queue.ts';
import { ackAll, nackNext, tasksOf, testQueue, withPayloads } from '../support/queue.ts';
import { test } from './fixtures.ts';

const codes = ({ blockers }: Explanation): readonly string[] => blockers.map(({ code }) => code);

describe('a topic', () => {
  test('without blockers', async ({ queue }) => {
    await queue.enqueue('t', { payload: 1 });
    expect(await queue.why('t')).toMatchObject({ topic: 't', task: null, servable: true, blockers: [] });
  });

  test('whose workers ask only for other priorities', async ({ queue }) => {
    const [low] = await queue.enqueue('t', [{ payload: 1, priority: 2 }]);
    const diagnosis = async () => [
      (await queue.why('t')).hasWorkers,
      (await queue.why('t', { task: low!.id! })).hasWorkers,
      (await queue.overview()).topics.stuck.length,
    ];
    await queue.lease({ topics: ['t*'], priorities: [9] });
    expect(await diagnosis()).toEqual([false, false, 1]);
    await queue.enqueue('t', [
      { payload: 2, priority: 9 },
      { payload: 3, priority: 9 },
    ]);
    expect((await diagnosis()).slice(0, 2)).toEqual([true, false]);
    await queue.lease({ topics: ['t'], priorities: [2, 9] });
    expect((await diagnosis()).slice(0, 2)).toEqual([true, true]);
  });

  test.each<readonly [code: string, patch: SettingsPatch, lasts: number | null]>([
    ['paused', { paused: true }, null],
    ['interval', { minIntervalMs: 5_000 }, 5_000],
    ['rate', { rate: { tasks: 1, perMs: 4_000, burst: 1 } }, 4_000],
  ])('that a limit blocks: %s', async (code, patch, lasts) => {
    const { queue, env } = await testQueue();
    await queue.configure('t', { ...patch, paused: false });
    await env.advance(10_000);
    await queue.enqueue('t', [{ payload: 1 }, { payload: 2 }]);
    expect(await queue.lease()).toHaveLength(1);
    await queue.configure('t', patch);
    const why = await queue.why('t');
    expect(codes(why)).toEqual([code]);
    expect(why).toMatchObject({ servable: false, blockers: [{ until: lasts === null ? null : env.now() + lasts }] });
    expect(await queue.lease()).toEqual([]);
    if (lasts === null) await queue.resume('t');
    else await env.advance(lasts);
    expect(await queue.why('t')).toMatchObject({ servable: true });
    expect(await queue.lease()).toHaveLength(1);
  });

  test('that cools down, or is blocked', async ({ queue, env }) => {
    await queue.configure('t', { cooldownMs: 1_000, maxInFlight: 1 });
    await env.advance(2_000);
    await queue.enqueue('t', [{ payload: 1 }, { payload: 2 }]);
    await ackAll(queue, await queue.lease());
    expect(await queue.why('t')).toMatchObject({ blockers: [{ code: 'cooldown', until: env.now() + 1_000 }] });
    await queue.configure('t', { blockedUntil: env.now() + 60_000 });
    expect(codes(await queue.why('t'))).toEqual(['blocked', 'cooldown']);
  });

  test('at its maxInFlight names the workers', async ({ queue, env }) => {
    await queue.configure('t', { maxInFlight: 2 });
    await queue.enqueue('t', withPayloads([1, 2, 3]));
    const tasks = await queue.lease({ max: 3, worker: 'w-1', leaseMs: 20_000 });
    const [blocker] = (await queue.why('t')).blockers;
    expect(blocker).toMatchObject({
      code: 'in-flight-limit',
      leases: tasks.map(({ id }) => ({ id, worker: 'w-1', until: env.now() + 20_000 })),
      remedy: expect.stringContaining('ebbmark set t maxInFlight=3'),
    });
  });

  test('without ready tasks gives its counts and the next due time', async ({ queue, env }) => {
    await queue.enqueue('t', [{ payload: 1, delayMs: 90_000 }, { payload: 2 }]);
    await queue.lease();
    expect(await queue.why('t')).toMatchObject({
      servable: false,
      blockers: [
        {
          code: 'no-ready-task',
          detail: expect.stringContaining('1 delayed, 1 leased, 0 dead'),
          until: env.now() + 90_000,
        },
      ],
    });
  });

  test('without ready tasks counts the end of a back-off as a due time', async ({ queue, env }) => {
    await queue.enqueue('t', [{ payload: 1, delayMs: 90_000 }, { payload: 2 }]);
    await nackNext(queue, { delayMs: 5_000 });
    expect((await queue.why('t')).blockers).toMatchObject([{ until: env.now() + 5_000 }]);
  });

  test('with more leases than a lowered limit suggests a limit that lets a task out', async ({ queue }) => {
    await queue.enqueue('t', tasksOf(4));
    await queue.lease({ max: 3 });
    await queue.configure('t', { maxInFlight: 1 });
    expect((await queue.why('t')).blockers[0]!.remedy).toContain('maxInFlight=4');
  });
});

describe('a task', () => {
  test('that waits behind others', async ({ queue }) => {
    const [first, , low] = await queue.enqueue('t', [{ payload: 1 }, { payload: 2 }, { payload: 3, priority: 1 }]);
    expect(await queue.why('t', { task: first!.id! })).toMatchObject({
      servable: true,
      task: { id: first!.id, state: 'ready' },
    });
    const why = await queue.why('t', { task: low!.id! });
    expect(why.blockers).toMatchObject([{ code: 'behind-others', detail: expect.stringContaining('2 tasks') }]);
    await queue.pause('t');
    expect(codes(await queue.why('t', { task: low!.id! }))).toEqual(['paused', 'behind-others']);
  });

  test('that is a retry behind new tasks, or a new task behind a retry', async ({ queue, env }) => {
    const [retry] = await queue.enqueue('t', tasksOf(4));
    const [leased] = await queue.lease({});
    const detailOf = async (id: string) => (await queue.why('t', { task: id })).blockers[0]?.detail;
    await env.advance(10);
    await queue.settle({ nack: [{ leaseId: leased!.leaseId, delayMs: 0 }] });
    expect(await detailOf(retry!.id!)).toContain('Up to 3 tasks');
    await queue.lease({ max: 3 });
    await env.advance(10);
    const { id } = await queue.enqueue('t', { payload: 1 });
    expect([await detailOf(retry!.id!), await detailOf(id!)]).toEqual([
      undefined,
      expect.stringContaining('Up to 1 task'),
    ]);
    expect(await queue.lease({})).toMatchObject([{ id: retry!.id }]);
  });

  test('that expires before its retry', async ({ queue }) => {
    const { id } = await queue.enqueue('t', { payload: 1, ttlMs: 60_000 });
    await nackNext(queue, { delayMs: 120_000 });
    expect(await queue.why('t', { task: id! })).toMatchObject({
      blockers: [{ code: 'not-due', detail: 'It will expire before its retry is due.' }],
    });
  });

  test('that is leased, delayed, dead, or settled', async ({ queue, env }) => {
    await queue.configure('t', { maxAttempts: 1 });
    const { id } = await queue.enqueue('t', { payload: 1 });
    const [task] = await queue.lease({ worker: 'w', leaseMs: 5_000 });
    expect(await queue.why('t', { task: id! })).toMatchObject({
      blockers: [{ code: 'leased', until: env.now() + 5_000, leases: [{ id, worker: 'w' }] }],
    });
    await queue.settle({ nack: [{ leaseId: task!.leaseId, reason: 'broken' }] });
    expect(await queue.why('t', { task: id! })).toMatchObject({
      blockers: [{ code: 'dead', detail: expect.stringContaining('broken'), remedy: `ebbmark redrive t --id ${id}` }],
    });
    const later = await queue.enqueue('t', { payload: 2, delayMs: 7_000 });
    expect(await queue.why('t', { task: later.id! })).toMatchObject({
      blockers: [{ code: 'not-due', until: env.now() + 7_000 }],
    });
    const codesWith = async (patch: SettingsPatch) => {
      await queue.configure('t', patch);
      return (await queue.why('t', { task: later.id! })).blockers.map(({ code }) => code);
    };
    expect(await codesWith({ blockedUntil: env.now() + 5_000 })).toEqual(['not-due']);
    expect(await codesWith({ blockedUntil: env.now() + 9_000, paused: true })).toEqual([
      'not-due',
      'paused',
      'blocked',
    ]);
    await queue.cancel('t', later.id!, { reason: 'not needed' });
    expect(await queue.why('t', { task: later.id! })).toMatchObject({
      blockers: [{ code: 'settled', detail: expect.stringContaining('cancelled (not needed)') }],
    });
    await expect(queue.why('t', { task: 'nonsense' })).rejects.toMatchObject({ code: 'task-not-found' });
  });

  test('proposes commands that are safe to copy, whatever the topic is called', async ({ queue }) => {
    await queue.pause("$(id)'s");
    const { blockers } = await queue.why("$(id)'s");
    expect(blockers[0]!.remedy).toBe(`ebbmark resume '$(id)'\\''s'`);
  });
});
