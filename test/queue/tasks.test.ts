import { describe, expect, onTestFinished } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import type { EnqueueResult } from '../../src/api/queue.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { SqliteStore } from '../../src/storage/sqlite/store.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { allPages } from '../support/pages.ts';
import { ackAll, nackAll, nackNext, payloadsOf, tasksOf, testQueue } from '../support/queue.ts';
import { tempFile } from '../support/temp.ts';
import { times } from '../support/times.ts';
import { test } from './fixtures.ts';

const idOf = (result: EnqueueResult): string => {
  if (result.id === null) throw new Error(result.detail);
  return result.id;
};

test('the id of a delayed task is valid only in its own topic', async ({ queue }) => {
  const id = idOf(await queue.enqueue('mine', { payload: 1, delayMs: 5_000 }));
  expect(await queue.task('mine', id)).toMatchObject({ topic: 'mine', state: 'delayed' });
  const calls = [queue.task('other', id), queue.cancel('other', id), queue.reschedule('other', id, { priority: 1 })];
  await Promise.all(calls.map((call) => expect(call).rejects.toMatchObject({ code: 'task-not-found' })));
  expect(await queue.redrive('other', { ids: [id] })).toMatchObject({
    redriven: 0,
    refused: [{ code: 'task-not-found' }],
  });
  expect(await queue.task('mine', id)).toMatchObject({ state: 'delayed', priority: 5 });
});

describe('enqueue and lease', () => {
  test('serves the highest priority of a topic first, in order within it', async ({ queue }) => {
    const inputs = [3, 9, 0, 9, 5].map((priority, index) => ({ payload: index, priority }));
    await queue.enqueue('p', inputs);
    const tasks = await queue.lease({ max: 10 });
    expect(payloadsOf(tasks)).toEqual([1, 3, 4, 0, 2]);
  });

  test('maps wider priorities onto tiers by bands', async ({ queue }) => {
    await queue.configure('p', { bands: [1, 101, 1001] });
    const inputs = [5, 5000, 100, 101].map((priority) => ({ payload: priority, priority }));
    await queue.enqueue('p', inputs);
    const tasks = await queue.lease({ max: 10 });
    expect(payloadsOf(tasks)).toEqual([5000, 101, 5, 100]);
    expect(tasks.map((task) => task.priority)).toEqual([5000, 101, 5, 100]);
    await expect(queue.enqueue('p', { payload: 0, priority: 0 })).rejects.toMatchObject({ code: 'invalid-input' });
  });

  test('goes round the topics', async ({ queue }) => {
    for (const topic of ['a', 'b', 'c']) await queue.enqueue(topic, tasksOf(5, { payload: topic }));
    const seen: string[] = [];
    for (let index = 0; index < 6; index++) seen.push((await queue.lease())[0]!.topic);
    expect(new Set(seen.slice(0, 3))).toEqual(new Set(['a', 'b', 'c']));
    expect(new Set(seen.slice(3))).toEqual(new Set(['a', 'b', 'c']));
    expect((await queue.lease({ max: 6 })).map((task) => task.topic).sort()).toEqual(['a', 'a', 'b', 'b', 'c', 'c']);
  });

  test('leaves tasks that arrive during a lease call to the next call', async ({ queue }) => {
    await queue.enqueue('t', { payload: 1 });
    let isOver = false;
    const publishing = (async () => {
      while (!isOver) await queue.enqueue('t', { payload: 2 });
    })();
    const tasks = await queue.lease({ max: 1_000 });
    isOver = true;
    await publishing;
    expect(tasks.length).toBeLessThan(5);
  });

  test('takes tiers first across topics when asked to', async ({ queue }) => {
    await queue.enqueue('a', [{ payload: 'a1', priority: 1 }]);
    await queue.enqueue('b', [
      { payload: 'b9', priority: 9 },
      { payload: 'b8', priority: 8 },
    ]);
    const tasks = await queue.lease({ max: 2, order: 'priority' });
    expect(payloadsOf(tasks).sort()).toEqual(['b8', 'b9']);
  });

  test('leases by name, by prefix, by tier, and no more than asked of a topic', async ({ queue }) => {
    for (const topic of ['eu-1', 'eu-2', 'us-1']) {
      const inputs = [1, 2, 3].map((index) => ({ payload: index, priority: index }));
      await queue.enqueue(topic, inputs);
    }
    expect((await queue.lease({ topics: ['us-1'], max: 1 })).map((task) => task.topic)).toEqual(['us-1']);
    const europe = await queue.lease({ topics: ['eu-*'], max: 10, maxPerTopic: 1 });
    expect(europe.map((task) => task.topic).sort()).toEqual(['eu-1', 'eu-2']);
    const low = await queue.lease({ priorities: [1], max: 10 });
    expect(payloadsOf(low)).toEqual([1, 1, 1]);
  });

  test('leases ahead neither tasks of topics with limits nor last attempts', async ({ queue }) => {
    const ready: readonly (readonly [string, object])[] = [
      ['limited', { maxInFlight: 5 }],
      ['short', { maxRunMs: 1_000 }],
      ['once', { maxAttempts: 1 }],
      ['free', {}],
    ];
    for (const [topic, settings] of ready) {
      await queue.configure(topic, settings);
      await queue.enqueue(topic, [{ payload: 1 }, { payload: 2, ...(topic === 'free' ? { maxAttempts: 1 } : {}) }]);
    }
    const ahead = await queue.lease({ max: 8, ahead: 8 });
    expect(ahead.map(({ topic, payload }) => [topic, payload])).toEqual([['free', 1]]);
    const [first, ...others] = await queue.lease({ topics: ['limited', 'free'], max: 8, ahead: 7 });
    expect([first!.topic, others]).toEqual(['limited', []]);
    expect(await queue.lease({ max: 8 })).toHaveLength(6);
  });

  test('a lease with `ahead` above `max` only prefetches, and takes at most `max` tasks', async ({ queue }) => {
    await queue.configure('limited', { maxInFlight: 5 });
    for (const topic of ['limited', 'free']) await queue.enqueue(topic, Array(3).fill({ payload: topic }));
    expect(payloadsOf(await queue.lease({ max: 2, ahead: 5 }))).toEqual(['free', 'free']);
  });

  test('a long poll wakes when a task arrives, and ends when its time is over', async ({ queue, env }) => {
    const woken = queue.lease({ topics: ['later'], waitMs: 10_000 });
    const ended = queue.lease({ topics: ['never'], waitMs: 1_000 });
    await env.advance(500);
    await queue.enqueue('later', { payload: 1 });
    expect((await woken).length).toBe(1);
    await env.advance(500);
    expect(await ended).toEqual([]);
  });

  test('a call whose caller went away while it waited takes nothing', async ({ queue, env }) => {
    const gone = new AbortController();
    const call = queue.lease({ waitMs: 10_000, signal: gone.signal });
    await env.advance(10);
    gone.abort();
    expect(await call).toEqual([]);
    await queue.enqueue('t', { payload: 1 });
    expect((await queue.lease()).length).toBe(1);
  });

  test.each(['woken', 'served'])(
    'a caller who goes away as it is %s leaves the task to another one that waits',
    async (when) => {
      const { queue, env } = await testQueue();
      await queue.configure('t', {});
      const gone = new AbortController();
      if (when === 'served') Object.defineProperty(gone.signal, 'aborted', { get: () => queue.status().delivered > 0 });
      const first = queue.lease({ topics: ['t'], waitMs: 10_000, signal: gone.signal });
      const second = queue.lease({ topics: ['t'], waitMs: 10_000 });
      await env.advance(10);
      const enqueued = queue.enqueue('t', { payload: 1 });
      if (when === 'woken') gone.abort();
      await enqueued;
      expect([await first, await second]).toMatchObject([[], [{ payload: 1, attempt: 1 }]]);
    },
  );

  test('spreads tasks over buckets that are leased in turn', async ({ queue }) => {
    await queue.configure('spread', { buckets: 3 });
    await queue.enqueue('spread', tasksOf(6));
    const cursors = await queue.cursors('spread');
    expect(cursors.priorities.map(({ ready }) => ready)).toEqual([2, 2, 2]);
    expect((await queue.lease({ max: 6 })).length).toBe(6);
  });

  test('fills segment after segment, and seals rather than cut a call in two', async () => {
    const { queue } = await testQueue({ segmentSize: 7 });
    for (let index = 0; index < 10; index++)
      await queue.enqueue(
        's',
        times(5, (at) => ({ payload: index * 5 + at })),
      );
    const payloads: unknown[] = [];
    for (let tasks = await queue.lease({ max: 4 }); tasks.length > 0; tasks = await queue.lease({ max: 4 })) {
      payloads.push(...payloadsOf(tasks));
      await ackAll(queue, tasks);
    }
    expect(payloads).toEqual(times(50, (index) => index));
  });
});

describe('answers and turns', () => {
  test('buckets are leased in turn, one by one as well', async ({ queue }) => {
    await queue.configure('spread', { buckets: 3 });
    const inputs = times(30, (index) => ({ payload: index % 3 }));
    await queue.enqueue('spread', inputs);
    const seen: unknown[] = [];
    for (let index = 0; index < 9; index++) seen.push((await queue.lease())[0]!.payload);
    expect([0, 1, 2].map((bucket) => seen.filter((payload) => payload === bucket).length)).toEqual([3, 3, 3]);
  });

  test('an answer is bounded in bytes, of a lease and of a listing', async ({ queue }) => {
    for (const topic of ['a', 'b', 'c']) {
      for (let index = 0; index < 10; index++) await queue.enqueue(topic, tasksOf(3, { payload: 'x'.repeat(250_000) }));
    }
    const leased = await queue.lease({ max: 1000 });
    expect(leased.length).toBeGreaterThan(5);
    expect(leased.length).toBeLessThan(25);
    const { tasks, after } = await queue.tasks('a', { limit: 1000 });
    expect(tasks.length).toBeLessThan(25);
    expect(after).toBeDefined();
  });
});

describe('delays and times to live', () => {
  test('a task that nobody leases ends with its time to live', async ({ queue, env }) => {
    const task = { payload: 1, ttlMs: 5_000, messageId: 'x' };
    const id = idOf(await queue.enqueue('x', task));
    await queue.enqueue('x', [{ payload: 2, ttlMs: 60_000 }, { payload: 3 }]);
    await env.advance(7_000);
    expect((await queue.topic('x')).counts.ready).toBe(2);
    expect((await queue.task('x', id)).state).toBe('expired');
    expect(await queue.enqueue('x', { ...task, onDuplicate: 'again' })).toMatchObject({ deduplicated: false });
    await env.advance(70_000);
    expect((await queue.topic('x')).counts.ready).toBe(1);
    expect(queue.status().expired).toBe(3);
    await expect(queue.enqueue('x', { payload: 1, ttlMs: 1_000, delayMs: 2_000 })).rejects.toMatchObject({
      code: 'invalid-input',
    });
  });

  test('a delayed task that was cancelled can be looked at for the retention', async ({ queue, env }) => {
    const id = idOf(await queue.enqueue('d', { payload: 1, delayMs: 5_000 }));
    await queue.cancel('d', id, { reason: 'no' });
    await env.advance(1_800_000);
    expect(await queue.task('d', id)).toMatchObject({ state: 'cancelled', reason: 'no' });
    await env.advance(2_000_000);
    await expect(queue.task('d', id)).rejects.toMatchObject({ code: 'task-not-found' });
  });

  test('a delayed task comes at its time, not before, and keeps its id', async ({ queue, env }) => {
    const id = idOf(await queue.enqueue('d', { payload: 1, delayMs: 60_000 }));
    expect(await queue.task('d', id)).toMatchObject({ state: 'delayed', dueAt: env.now() + 60_000 });
    await env.advance(59_999);
    expect(await queue.lease()).toEqual([]);
    await env.advance(1_000);
    const [task] = await queue.lease();
    expect(task!.id).toBe(id);
    await ackAll(queue, [task!]);
    expect((await queue.task('d', id)).state).toBe('done');
  });

  test('delayed tasks come up after a restart', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile() });
    await queue.enqueue('d', [
      { payload: 1, delayMs: 60_000 },
      { payload: 2, runAt: env.now() + 1_000_000 },
    ]);
    const again = await restart();
    expect((await again.topic('d')).counts).toMatchObject({ ready: 0, delayed: 2 });
    await env.advance(61_000);
    expect(payloadsOf(await again.lease({ max: 5 }))).toEqual([1]);
    await env.advance(1_000_000);
    expect(payloadsOf(await again.lease({ max: 5 }))).toContain(2);
  });

  test('a task past its time to live is not handed out', async ({ queue, env }) => {
    const id = idOf(await queue.enqueue('x', { payload: 1, ttlMs: 1_000 }));
    await queue.enqueue('x', { payload: 2 });
    await env.advance(1_000);
    expect((await queue.task('x', id)).state).toBe('expired');
    expect(payloadsOf(await queue.lease({ max: 5 }))).toEqual([2]);
    expect(await queue.task('x', id)).toMatchObject({ state: 'expired', reason: 'its time to live is over' });
  });
});

describe('settling', () => {
  test('ack with a result; a repeated ack is good, another settlement is not', async ({ queue }) => {
    const id = idOf(await queue.enqueue('s', { payload: 1 }));
    const { leaseId } = (await queue.lease())[0]!;
    expect((await queue.settle({ ack: [{ leaseId, result: { ok: [1] } }] })).ack).toEqual([{ leaseId, ok: true }]);
    expect((await queue.settle({ ack: [{ leaseId }] })).ack[0]!.ok).toBe(true);
    expect((await queue.settle({ nack: [{ leaseId }] })).nack[0]).toMatchObject({ ok: false, code: 'lease-lost' });
    expect((await queue.settle({ extend: [{ leaseId, leaseMs: 1_000 }] })).extend[0]).toMatchObject({
      code: 'lease-lost',
    });
    expect(await queue.task('s', id)).toMatchObject({ state: 'done', result: { ok: [1] }, attempt: 1 });
  });

  test('a lost lease settles nothing', async ({ queue, env }) => {
    await queue.enqueue('s', { payload: 1 });
    const [stale] = await queue.lease({ leaseMs: 1_000 });
    await env.advance(3_000);
    const [fresh] = await queue.lease();
    expect(fresh!.attempt).toBe(2);
    const { leaseId } = stale!;
    const refused = await queue.settle({
      ack: [{ leaseId }],
      nack: [{ leaseId }],
      extend: [{ leaseId, leaseMs: 1_000 }],
      progress: [{ leaseId, position: 1 }],
      release: [{ leaseId }],
    });
    expect(refused.ack[0]).toMatchObject({ ok: false, code: 'lease-lost' });
    await ackAll(queue, [fresh!]);
    expect(await queue.task('s', fresh!.id)).toMatchObject({
      state: 'done',
      reason: null,
      attempts: [
        { outcome: 'lapsed', reason: 'lease ran out' },
        { outcome: 'done', reason: null },
      ],
    });
    expect(refused.extend[0]).toMatchObject({ ok: false, code: 'lease-lost' });
    expect(refused.progress[0]).toMatchObject({ ok: false, code: 'lease-lost' });
    expect((await ackAll(queue, [fresh!])).ack[0]!.ok).toBe(true);
  });

  test('a late ack succeeds until the task is requeued', async ({ queue, env }) => {
    await queue.enqueue('s', { payload: 1 });
    const [task] = await queue.lease({ leaseMs: 1_000 });
    await env.advance(1_050);
    expect((await ackAll(queue, [task!])).ack[0]!.ok).toBe(true);
    await env.advance(10_000);
    expect(await queue.lease()).toEqual([]);
  });

  test('a stalled task is back within its lease time and two seconds', async ({ queue, env }) => {
    await queue.enqueue('s', { payload: 1 });
    await queue.lease({ leaseMs: 5_000 });
    await env.advance(4_999);
    expect(await queue.lease()).toEqual([]);
    await env.advance(2_001);
    expect((await queue.lease())[0]).toMatchObject({ attempt: 2 });
  });

  test('nack waits for the backoff, or as long as it says, and counts an attempt', async ({ queue, env }) => {
    await queue.configure('n', { backoffMs: 10_000, maxBackoffMs: 60_000 });
    const id = idOf(await queue.enqueue('n', { payload: 1 }));
    await nackNext(queue, { reason: 'no luck' });
    await env.advance(4_999);
    expect(await queue.lease()).toEqual([]);
    await env.advance(5_501);
    const [second] = await queue.lease();
    expect(second).toMatchObject({ id, attempt: 2 });
    await queue.settle({ nack: [{ leaseId: second!.leaseId, delayMs: 0 }] });
    expect((await queue.lease())[0]).toMatchObject({ id, attempt: 3 });
    const info = await queue.task('n', id);
    expect(info.attempts.map(({ attempt, outcome, reason }) => [attempt, outcome, reason])).toEqual([
      [1, 'nack', 'no luck'],
      [2, 'nack', null],
      [3, null, null],
    ]);
  });

  test.each(['nack', 'release', 'ack'] as const)(
    '%s goes together with progress and extend in one call',
    async (end) => {
      const { queue } = await testQueue();
      const id = idOf(await queue.enqueue('s', { payload: 1 }));
      const { leaseId } = (await queue.lease())[0]!;
      const settled = await queue.settle({
        progress: [{ leaseId, position: 17 }],
        extend: [{ leaseId, leaseMs: 60_000 }],
        [end]: [{ leaseId, ...(end === 'nack' ? { delayMs: 0 } : {}) }],
      });
      expect([settled.progress[0]!.ok, settled.extend[0]!.ok, settled[end][0]!.ok]).toEqual([true, true, true]);
      expect((await queue.task('s', id)).progress).toBe(17);
    },
  );

  test('a nack beside extensions of the same lease is not refused', async ({ queue }) => {
    await queue.enqueue('s', { payload: 1 });
    const { leaseId } = (await queue.lease())[0]!;
    const calls = times(5, (index) => queue.settle({ extend: [{ leaseId, leaseMs: 60_000 + index }] }));
    const nacked = await queue.settle({ nack: [{ leaseId, dead: true }] });
    await Promise.all(calls);
    expect(nacked.nack[0]!.ok).toBe(true);
    expect((await queue.topic('s')).counts).toMatchObject({ leased: 0, dead: 1 });
  });

  test('progress goes along to the next attempt', async ({ queue, env }) => {
    await queue.enqueue('p', { payload: 1 });
    const [first] = await queue.lease({ leaseMs: 1_000 });
    await queue.settle({ progress: [{ leaseId: first!.leaseId, position: { offset: 42 } }] });
    await env.advance(3_000);
    expect((await queue.lease())[0]).toMatchObject({ attempt: 2, progress: { offset: 42 } });
  });

  test('an extended lease lasts; maxRunMs bounds it', async ({ queue, env }) => {
    await queue.configure('e', { maxRunMs: 10_000 });
    await queue.enqueue('e', { payload: 1 });
    const [task] = await queue.lease({ leaseMs: 2_000 });
    const { leaseId } = task!;
    for (let index = 0; index < 4; index++) {
      await env.advance(1_500);
      const { extend } = await queue.settle({ extend: [{ leaseId, leaseMs: 4_000 }] });
      expect(extend[0]).toMatchObject({
        ok: true,
        leaseUntil: Math.min(env.now() + 4_000, task!.leaseUntil - 2_000 + 10_000),
      });
    }
    await env.advance(3_900);
    expect((await queue.settle({ extend: [{ leaseId, leaseMs: 4_000 }] })).extend[0]).toMatchObject({ ok: true });
    await env.advance(100);
    expect((await queue.settle({ extend: [{ leaseId, leaseMs: 4_000 }] })).extend[0]).toMatchObject({
      code: 'run-limit',
    });
    await env.advance(2_000);
    expect((await queue.lease())[0]).toMatchObject({ attempt: 2 });
  });

  test('a task extended for ever holds up neither others nor their recovery', async () => {
    const { queue, env } = await testQueue({ segmentSize: 50 });
    await queue.enqueue('busy', { payload: 'slow' });
    const [slow] = await queue.lease({ leaseMs: 10_000 });
    await queue.enqueue('busy', tasksOf(500));
    const dead = await queue.lease({ max: 100, leaseMs: 3_000 });
    await ackAll(queue, await queue.lease({ max: 400 }));
    for (let index = 0; index < 5; index++) {
      await env.advance(1_000);
      await queue.settle({ extend: [{ leaseId: slow!.leaseId, leaseMs: 10_000 }] });
    }
    const back = await queue.lease({ max: 200 });
    expect(back.length).toBe(dead.length);
    expect(back.every((task) => task.attempt === 2)).toBe(true);
    await ackAll(queue, back);
    const [held] = (await queue.cursors('busy')).priorities;
    expect(held).toMatchObject({ completionCursor: 0, oldestUnsettled: { entry: 0, task: slow!.id } });
    // Segments before and after the long-running task are still deleted after their retention.
    await queue.configure('busy', { retentionMs: 300_000 });
    for (let index = 0; index < 45; index++) {
      await env.advance(9_000);
      await queue.settle({ extend: [{ leaseId: slow!.leaseId, leaseMs: 20_000 }] });
    }
    expect((await queue.tasks('busy', { state: 'done', limit: 1000 })).tasks.length).toBeLessThan(150);
    expect((await ackAll(queue, [slow!])).ack[0]!.ok).toBe(true);
  });
});

describe('dead letters', () => {
  test('after its attempts a task is dead, can be listed, and redriven', async ({ queue }) => {
    await queue.configure('d', { maxAttempts: 2, backoffMs: 0 });
    const id = idOf(await queue.enqueue('d', { payload: 1 }));
    for (let index = 0; index < 2; index++) {
      await nackNext(queue, { reason: `try ${index}` });
    }
    expect(await queue.lease()).toEqual([]);
    expect((await queue.topic('d')).counts).toEqual({ ready: 0, delayed: 0, leased: 0, dead: 1 });
    const { tasks } = await queue.tasks('d', { state: 'dead' });
    expect(tasks).toMatchObject([{ id, state: 'dead', reason: 'try 1', attempt: 2 }]);
    expect(await queue.redrive('d')).toEqual({ redriven: 1, refused: [] });
    const [again] = await queue.lease();
    expect(again).toMatchObject({ id, attempt: 1 });
    expect((await queue.topic('d')).counts).toEqual({ ready: 0, delayed: 0, leased: 1, dead: 0 });
  });

  test('redrive of some, and refusal where another task owns the id', async ({ queue, env }) => {
    await queue.configure('d', { maxAttempts: 1, dedupWindowMs: 1_000 });
    const ids: string[] = [];
    for (const messageId of ['a', 'b', 'c']) ids.push(idOf(await queue.enqueue('d', { payload: 1, messageId })));
    await nackAll(queue, await queue.lease({ max: 3 }));
    await env.advance(2_000);
    await queue.enqueue('d', { payload: 2, messageId: 'b' });
    expect(await queue.redrive('d', { ids: [ids[0]!] })).toEqual({ redriven: 1, refused: [] });
    expect(await queue.redrive('d')).toMatchObject({ redriven: 1, refused: [{ code: 'task-replaced' }] });
  });

  test('dead letters expire after their own retention', async ({ queue, env }) => {
    await queue.configure('d', { maxAttempts: 1, deadRetentionMs: 300_000 });
    await queue.enqueue('d', { payload: 1 });
    await nackNext(queue);
    await env.advance(299_000);
    expect((await queue.topic('d')).counts.dead).toBe(1);
    await env.advance(3_000);
    expect((await queue.topic('d')).counts.dead).toBe(0);
  });
});

describe('message ids', () => {
  const duplicateOf = (id: string) => ({ id, deduplicated: true, settled: false });

  test('a known id answers with its task, also in one call, also when calls race', async ({ queue }) => {
    const first = await queue.enqueue('m', { payload: 1, messageId: 'x' });
    expect(await queue.enqueue('m', { payload: 2, messageId: 'x' })).toEqual(duplicateOf(idOf(first)));
    const racing = await Promise.all(
      times(20, () =>
        queue.enqueue('m', [
          { payload: 1, messageId: 'y' },
          { payload: 2, messageId: 'z' },
        ]),
      ),
    );
    for (const index of [0, 1]) {
      expect(new Set(racing.map((results) => results[index]!.id)).size).toBe(1);
      expect(racing.filter((results) => !results[index]!.deduplicated).length).toBe(1);
    }
    expect((await queue.lease({ max: 100 })).length).toBe(3);
    expect((await queue.topic('m')).counts).toMatchObject({ ready: 0, leased: 3 });
  });

  test('the window counts from the settlement', async ({ queue, env }) => {
    await queue.configure('m', { dedupWindowMs: 60_000 });
    const id = idOf(await queue.enqueue('m', { payload: 1, messageId: 'x' }));
    await env.advance(120_000);
    expect(await queue.enqueue('m', { payload: 1, messageId: 'x' })).toEqual(duplicateOf(id));
    await ackAll(queue, await queue.lease());
    await env.advance(59_000);
    expect(await queue.enqueue('m', { payload: 1, messageId: 'x' })).toEqual({ id, deduplicated: true, settled: true });
    await env.advance(2_000);
    const again = await queue.enqueue('m', { payload: 1, messageId: 'x' });
    expect(again.deduplicated).toBe(false);
    expect(idOf(again)).not.toBe(id);
    expect((await queue.lease()).length).toBe(1);
  });

  test('again makes a new task once the old one is settled', async ({ queue }) => {
    const task = { payload: 1, messageId: 'x', onDuplicate: 'again' } as const;
    const id = idOf(await queue.enqueue('m', task));
    expect(await queue.enqueue('m', task)).toEqual(duplicateOf(id));
    await ackAll(queue, await queue.lease());
    expect(await queue.enqueue('m', task)).toMatchObject({ deduplicated: false });
    const [leased] = await queue.lease();
    expect(leased!.id).not.toBe(id);
    expect((await ackAll(queue, [leased!])).ack[0]!.ok).toBe(true);
  });

  test('replace changes payload and priority of a waiting task, also of a delayed one', async ({ queue, env }) => {
    const id = idOf(await queue.enqueue('m', { payload: 'old', messageId: 'x', priority: 1 }));
    await queue.enqueue('m', { payload: 'other', priority: 5 });
    expect(await queue.enqueue('m', { payload: 'new', messageId: 'x', priority: 9, onDuplicate: 'replace' })).toEqual({
      id,
      deduplicated: true,
      settled: false,
      replaced: true,
    });
    const [first] = await queue.lease();
    expect(first).toMatchObject({ id, payload: 'new', priority: 9 });
    await queue.enqueue('m', { payload: 'old', messageId: 'd', delayMs: 60_000 });
    await queue.enqueue('m', { payload: 'new', messageId: 'd', onDuplicate: 'replace' });
    await env.advance(61_000);
    expect(payloadsOf(await queue.lease({ max: 5 }))).toEqual(expect.arrayContaining(['new']));
  });

  test('a delayed task can be replaced several times at once, and be what it was', async ({ queue }) => {
    const put = (delayMs: number) =>
      queue.enqueue('m', { payload: 1, messageId: 'x', delayMs, onDuplicate: 'replace' });
    await put(1_000);
    await Promise.all([put(2_000), put(1_000)]);
    await put(3_000);
    expect((await queue.tasks('m', { state: 'delayed' })).tasks).toHaveLength(1);
  });

  test('replace says so where the task keeps its old payload', async ({ queue }) => {
    const id = idOf(await queue.enqueue('m', { payload: 'old', messageId: 'x' }));
    const replace = { payload: 'new', messageId: 'x', onDuplicate: 'replace' } as const;
    expect(await queue.enqueue('m', [replace, replace])).toEqual([
      { id, deduplicated: true, settled: false, replaced: true },
      { id, deduplicated: true, settled: false, replaced: true },
    ]);
    const leased = await queue.lease();
    expect(await queue.enqueue('m', replace)).toEqual({ id, deduplicated: true, settled: false, replaced: false });
    await ackAll(queue, leased);
    expect(await queue.enqueue('m', replace)).toEqual({ id, deduplicated: true, settled: true, replaced: false });
  });

  test('an idempotency key makes a repeated call safe', async ({ queue }) => {
    const call = () => queue.enqueue('k', [{ payload: 1 }, { payload: 2 }], { idempotencyKey: 'call-17' });
    const first = await call();
    expect((await call()).map(({ id, deduplicated }) => [id, deduplicated])).toEqual(first.map(({ id }) => [id, true]));
    expect((await queue.lease({ max: 10 })).length).toBe(2);
  });
});

describe('admin calls', () => {
  test('cancel of a ready, a delayed and a leased task', async ({ queue }) => {
    const [leased, ready, delayed] = (
      await queue.enqueue('c', [{ payload: 1 }, { payload: 2 }, { payload: 3, delayMs: 60_000 }])
    ).map(idOf);
    const [task] = await queue.lease();
    expect(await queue.cancel('c', ready!, { reason: 'not needed' })).toMatchObject({
      state: 'cancelled',
      reason: 'not needed',
    });
    expect(await queue.cancel('c', delayed!)).toMatchObject({ state: 'cancelled' });
    expect(await queue.cancel('c', leased!)).toMatchObject({ state: 'cancelled' });
    expect((await ackAll(queue, [task!])).ack[0]).toMatchObject({ ok: false, code: 'lease-lost' });
    await expect(queue.cancel('c', leased!)).rejects.toMatchObject({ code: 'task-settled' });
    expect((await queue.topic('c')).counts).toEqual({ ready: 0, delayed: 0, leased: 0, dead: 0 });
    expect(await queue.lease()).toEqual([]);
  });

  test('reschedule changes priority and due time of a waiting task', async ({ queue, env }) => {
    const [a, b] = (await queue.enqueue('r', [{ payload: 'a' }, { payload: 'b', delayMs: 600_000 }])).map(idOf);
    await queue.enqueue('r', { payload: 'c', priority: 8 });
    expect(await queue.reschedule('r', a!, { priority: 9 })).toMatchObject({ id: a, priority: 9, state: 'ready' });
    expect(await queue.reschedule('r', b!, { delayMs: 0 })).toMatchObject({ id: b, state: 'ready' });
    const [first] = await queue.lease();
    expect(first).toMatchObject({ id: a });
    await expect(queue.reschedule('r', a!, { priority: 1 })).rejects.toMatchObject({ code: 'task-leased' });
    expect(await queue.reschedule('r', b!, { delayMs: 5_000 })).toMatchObject({ state: 'delayed' });
    await env.advance(6_000);
    expect((await queue.lease({ max: 5 })).map((task) => task.id)).toContain(b);
  });

  test('waits for a result', async ({ queue, env }) => {
    const id = idOf(await queue.enqueue('w', { payload: 1 }));
    const waiting = queue.task('w', id, { waitMs: 30_000 });
    const early = queue.task('w', id, { waitMs: 1_000 });
    await env.advance(1_000);
    expect((await early).state).toBe('ready');
    const [task] = await queue.lease();
    await queue.settle({ ack: [{ leaseId: task!.leaseId, result: 'fine' }] });
    expect(await waiting).toMatchObject({ state: 'done', result: 'fine' });
  });

  test('waits no longer than asked while the store’s clock stands still', async () => {
    const env = manualEnvironment();
    const at = env.now();
    // The store's clock also stands still for an hour if the system clock is set back by an hour.
    const store = new SqliteStore(':memory:', { now: () => at });
    const queue = await EngineQueue.start(store, { ...env, now: () => at, soon: setImmediate }, silentLogger);
    onTestFinished(() => queue.stop());
    const id = idOf(await queue.enqueue('w', { payload: 1, priority: 1 }));
    const waits = [
      queue.lease({ topics: ['nothing'], waitMs: 1_000 }),
      queue.task('w', id, { waitMs: 1_000 }),
      queue.drained('w', { timeoutMs: 1_000 }),
    ];
    await env.advance(1_000);
    expect(await Promise.all(waits)).toMatchObject([[], { state: 'ready' }, false]);
  });

  test('lists tasks by state, page by page', async () => {
    const { queue } = await testQueue({ segmentSize: 10 });
    const inputs = times(30, (index) => ({ payload: index, priority: index % 3 }));
    await queue.enqueue('l', inputs);
    await ackAll(queue, await queue.lease({ max: 8 }));
    await queue.lease({ max: 5 });
    await queue.enqueue('l', { payload: 'later', delayMs: 9_000 });
    const count = async (state: 'ready' | 'leased' | 'done' | 'delayed') => {
      const pages = await allPages((from) => queue.tasks('l', { state, limit: 4, ...from }));
      const ids = pages.flatMap((page) => page.tasks.map((task) => task.id));
      expect(new Set(ids).size).toBe(ids.length);
      return ids.length;
    };
    expect([await count('ready'), await count('leased'), await count('done'), await count('delayed')]).toEqual([
      17, 5, 8, 1,
    ]);
    expect((await queue.tasks('l', { limit: 1000 })).tasks.length).toBe(31);
  });
});

describe('topics', () => {
  test('pause, resume', async ({ queue, env }) => {
    await queue.enqueue('t', { payload: 1 });
    await queue.pause('t');
    const waiting = queue.lease({ waitMs: 10_000 });
    await env.advance(1_000);
    expect(await queue.lease()).toEqual([]);
    await queue.resume('t');
    expect((await waiting).length).toBe(1);
  });

  test('purge ends waiting and leased tasks', async ({ queue, env }) => {
    await queue.enqueue('t', [{ payload: 1 }, { payload: 2 }, { payload: 3 }, { payload: 4, delayMs: 1_000 }]);
    const [acked, nacked] = await queue.lease({ max: 2 });
    await Promise.all([queue.purge('t'), env.advance(1)]);
    await queue.enqueue('t', { payload: 'new' });
    expect((await ackAll(queue, [acked!])).ack[0]!.ok).toBe(false);
    expect((await queue.settle({ nack: [{ leaseId: nacked!.leaseId, delayMs: 0 }] })).nack[0]!.ok).toBe(false);
    await env.advance(2_000);
    expect(payloadsOf(await queue.lease({ max: 10 }))).toEqual(['new']);
    expect((await queue.topic('t')).counts).toEqual({ ready: 0, delayed: 0, leased: 1, dead: 0 });
  });

  test('a purge ends no later task, though the clock was ahead and is set back', async ({ queue, env }) => {
    env.correct(3_600_000);
    await queue.enqueue('t', { payload: 'old' });
    await queue.purge('t');
    env.correct(-3_600_000);
    await queue.enqueue('t', { payload: 'new', messageId: 'x' });
    expect(payloadsOf(await queue.lease({ max: 10 }))).toEqual(['new']);
    await queue.enqueue('t', { payload: 'purged as well' });
    await queue.purge('t');
    expect(await queue.lease()).toEqual([]);
  });

  test('a purge leaves counts as they are then, delayed and dead ones included, and frees their ids', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile() });
    await queue.configure('t', { maxAttempts: 1 });
    await queue.enqueue('t', { payload: 'dead' });
    await nackNext(queue);
    const tasks = times(500, (index) => ({ payload: index, messageId: `m${index}` }));
    const [first] = await queue.enqueue('t', tasks);
    await queue.enqueue('t', { payload: 'later', delayMs: 3_600_000 });
    await Promise.all([queue.purge('t'), env.advance(1)]);
    expect((await queue.topic('t')).counts).toEqual({ ready: 0, delayed: 0, leased: 0, dead: 0 });
    expect(await queue.drained('t', { timeoutMs: 0 })).toBe(true);
    await expect(queue.cancel('t', first!.id!)).rejects.toMatchObject({ code: 'task-settled' });
    expect(await queue.enqueue('t', { payload: 'new', messageId: 'm0', onDuplicate: 'again' })).toMatchObject({
      deduplicated: false,
    });
    expect(payloadsOf(await queue.lease({ max: 5 }))).toEqual(['new']);
    expect(await queue.redrive('t')).toMatchObject({ redriven: 0 });
    const again = await restart();
    expect((await again.topic('t')).counts).toEqual({ ready: 0, delayed: 0, leased: 1, dead: 0 });
  });

  test('a purge of more than is counted at a start is seen after one', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile() });
    for (let index = 0; index < 13; index++) await queue.enqueue('t', tasksOf(1_000, { payload: 1 }));
    const purge = queue.purge('t');
    await Promise.resolve();
    await env.advance(1);
    await purge;
    const again = await restart();
    await env.advance(10_000);
    expect((await again.topic('t')).counts).toEqual({ ready: 0, delayed: 0, leased: 0, dead: 0 });
    await expect(again.purge('never')).rejects.toMatchObject({ code: 'topic-not-found' });
  });

  test('a read of a missing topic fails, and leaves nothing in memory', async ({ queue }) => {
    const noTopic = { code: 'topic-not-found' };
    const id = idOf(await queue.enqueue('t', { payload: 1, messageId: 'x' }));
    const calls = [queue.topic('typo'), queue.tasks('typo'), queue.cursors('typo'), queue.why('typo')];
    await Promise.all(calls.map((call) => expect(call).rejects.toMatchObject(noTopic)));
    await expect(queue.task('typo', id)).rejects.toMatchObject({ code: 'task-not-found' });
    await expect(queue.taskByMessageId('typo', 'x')).rejects.toMatchObject({ code: 'task-not-found' });
    expect(queue.status().activeTopics).toBe(1);
    expect((await queue.topics()).topics).toMatchObject([{ topic: 't' }]);
    expect((await queue.busiest()).map(({ topic }) => topic)).toEqual(['t']);
  });

  test('drained resolves when nothing waits, is delayed or leased', async ({ queue, env }) => {
    await queue.enqueue('t', [{ payload: 1 }, { payload: 2, delayMs: 1_000 }]);
    const drained = queue.drained('t');
    expect(await Promise.race([queue.drained('t', { timeoutMs: 0 }), env.advance(1).then(() => 'still')])).not.toBe(
      true,
    );
    await ackAll(queue, await queue.lease());
    await env.advance(2_000);
    await ackAll(queue, await queue.lease());
    expect(await drained).toBe(true);
  });

  test('retention trims settled tasks', async () => {
    const { queue, env } = await testQueue({ segmentSize: 10 });
    await queue.configure('t', { retentionMs: 300_000 });
    const ids = (await queue.enqueue('t', tasksOf(25))).map(idOf);
    await ackAll(queue, await queue.lease({ max: 25 }));
    await env.advance(290_000);
    expect((await queue.task('t', ids[0]!)).state).toBe('done');
    await env.advance(60_000);
    await expect(queue.task('t', ids[0]!)).rejects.toMatchObject({ code: 'task-not-found' });
    expect(await queue.cursors('t')).toMatchObject({
      priorities: [{ nextId: 25, scanCursor: 25, completionCursor: 25, trimmed: 25, segments: 0 }],
    });
    expect(queue.status().activeTopics).toBeLessThanOrEqual(1);
  });

  test('retention trims settled tasks around a task that takes long, which the cursors name', async () => {
    const { queue, env } = await testQueue({ segmentSize: 10 });
    await queue.configure('t', { retentionMs: 300_000 });
    await queue.enqueue('t', tasksOf(45));
    const [slow, ...others] = await queue.lease({ max: 45, leaseMs: 3_600_000 });
    await ackAll(queue, others);
    await env.advance(1_000);
    expect((await queue.cursors('t')).priorities).toMatchObject([{ segments: 5, oldestUnsettled: { task: slow!.id } }]);
    await env.advance(360_000);
    expect((await queue.cursors('t')).priorities).toMatchObject([
      // Two segments remain: the first holds the slow task, and the last is not full.
      { scanCursor: 45, completionCursor: 0, trimmed: 0, segments: 2, oldestUnsettled: { entry: 0, task: slow!.id } },
    ]);
    await ackAll(queue, [slow!]);
  });

  test('limits: in flight, interval, cooldown, rate, block', async ({ queue, env }) => {
    const fill = (topic: string) => queue.enqueue(topic, tasksOf(10));
    for (const topic of ['flight', 'interval', 'cooldown', 'rate', 'block']) await fill(topic);
    const leased = async (topic: string) => (await queue.lease({ topics: [topic], max: 10 })).length;

    await queue.configure('flight', { maxInFlight: 2 });
    const two = await queue.lease({ topics: ['flight'], max: 10 });
    expect([two.length, await leased('flight')]).toEqual([2, 0]);
    await ackAll(queue, two.slice(1));
    expect(await leased('flight')).toBe(1);

    await queue.configure('interval', { minIntervalMs: 1_000 });
    expect([await leased('interval'), await leased('interval')]).toEqual([1, 0]);
    await env.advance(1_000);
    expect(await leased('interval')).toBe(1);

    await queue.configure('cooldown', { maxInFlight: 1, cooldownMs: 1_000 });
    await env.advance(1_000);
    await ackAll(queue, await queue.lease({ topics: ['cooldown'], max: 10 }));
    expect(await leased('cooldown')).toBe(0);
    const waiting = queue.lease({ topics: ['cooldown'], waitMs: 5_000 });
    await env.advance(1_000);
    expect((await waiting).length).toBe(1);

    await queue.configure('rate', { rate: { tasks: 2, perMs: 1_000, burst: 3 } });
    await env.advance(10_000);
    expect([await leased('rate'), await leased('rate')]).toEqual([3, 0]);
    await env.advance(500);
    expect(await leased('rate')).toBe(1);

    await queue.configure('block', { blockedUntil: env.now() + 5_000 });
    expect(await leased('block')).toBe(0);
    await env.advance(5_000);
    expect(await leased('block')).toBe(10);
  });

  test('a server keeps the leases of its earlier run for ten seconds, so a long stop costs no attempt', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile(), hasRemoteWorkers: true });
    await queue.enqueue('t', tasksOf(3));
    const [finished, orphan] = await queue.lease({ max: 2 });
    const restarted = await restart(600_000);
    const [fresh] = await restarted.lease({ leaseMs: 1_000 });
    await env.advance(9_000);
    expect((await ackAll(restarted, [finished!, fresh!])).ack).toMatchObject([{ ok: true }, { code: 'lease-lost' }]);
    await env.advance(1_500);
    expect((await ackAll(restarted, [orphan!])).ack).toMatchObject([{ code: 'lease-lost' }]);
  });

  test('everything is there after a restart', async () => {
    const { queue, env, restart } = await testQueue({ path: tempFile(), segmentSize: 10 });
    await queue.configure('t', { maxInFlight: 30 });
    const inputs = times(40, (index) => ({ payload: index, messageId: `m${index}` }));
    await queue.enqueue('t', inputs);
    await ackAll(queue, await queue.lease({ max: 15 }));
    const held = await queue.lease({ max: 10 });
    const before = await queue.cursors('t');
    const again = await restart();
    expect((await again.topic('t')).counts).toEqual({ ready: 15, delayed: 0, leased: 10, dead: 0 });
    const after = await again.cursors('t');
    expect(after.priorities[0]).toMatchObject({
      nextId: before.priorities[0]!.nextId,
      scanCursor: before.priorities[0]!.scanCursor,
    });
    expect((await ackAll(again, held)).ack.every((item) => item.ok)).toBe(true);
    expect(await again.enqueue('t', { payload: 1, messageId: 'm3' })).toMatchObject({ deduplicated: true });
    await env.advance(1_000);
    expect((await again.lease({ max: 100 })).length).toBe(15);
  });
});
