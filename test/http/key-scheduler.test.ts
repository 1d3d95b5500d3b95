/** The key scheduler shares the event loop among API keys (Q10). */
import { setImmediate } from 'node:timers/promises';
import { expect, it } from 'vitest';
import type { ApiKey } from '../../src/core/api-key.ts';
import { KEY_TIME, TURNS_OF_A_CALL } from '../../src/core/bounds.ts';
import { Accounts } from '../../src/http/overload/key-accounts.ts';
import { KeyScheduler } from '../../src/http/overload/key-scheduler.ts';
import { currentPayer } from '../../src/http/overload/query-meter.ts';
import { times } from '../support/times.ts';

/** An answer of this size pauses a key for the longest time. */
const HUGE_BYTES = 1024 ** 3;

type Work = Partial<Parameters<KeyScheduler['queue']>[1] & { workMs: number }>;

function setUp() {
  const [accounts, scheduler] = [new Accounts(true), new KeyScheduler(true, () => {})];
  const begun: string[] = [];
  const keyFor = (id: string, prefixes: readonly string[] | null) => {
    const account = accounts.of({ id, prefixes } as ApiKey);
    const call = (name: string, { urgency = 'normal', bytes = 0, workMs = 0 }: Work = {}) =>
      new Promise<string>((resolve) => {
        scheduler.queue(account, {
          urgency,
          bytes,
          begin: (refusal) => {
            begun.push(name);
            for (const until = performance.now() + workMs; performance.now() < until;);
            resolve(refusal?.code ?? 'served');
          },
        });
      });
    return { account, call, stall: () => scheduler.chargeBytes(account, HUGE_BYTES) };
  };
  return { scheduler, begun, keyFor, evil: keyFor('evil', ['evil/']), good: keyFor('good', ['good/']) };
}

/** Both tenants have made a call, so the scheduler protects each from the other. */
async function withActiveTenants() {
  const world = setUp();
  await Promise.all([world.evil.call('first'), world.good.call('first')]);
  return world;
}

it('alternates between keys, however many calls one of them has queued', async () => {
  const { begun, evil, good } = setUp();
  const slice = { workMs: KEY_TIME.sliceMs };
  const flood = times(10, () => evil.call('evil', slice));
  await Promise.all([...flood, good.call('good', slice), good.call('good', slice)]);
  expect(begun.slice(0, 5)).toEqual(['evil', 'good', 'evil', 'good', 'evil']);
});

it("lets another tenant's call finish between two slices of a key with a backlog", async () => {
  const { begun, evil, good } = setUp();
  const flood = times(3, () => evil.call('evil', { workMs: KEY_TIME.sliceMs }));
  await good.call('good');
  for (let turn = 0; turn < TURNS_OF_A_CALL; turn++) await setImmediate();
  expect(begun).toEqual(['evil', 'good']);
  await Promise.all(flood);
});

it('gives a key a longer slice after other work has made it wait', async () => {
  const { begun, good } = await withActiveTenants();
  const slice = { workMs: KEY_TIME.sliceMs };
  const [first, ...backlog] = times(20, () => good.call('good', slice));
  let [turns, isOver] = [0, false];
  await first;
  void Promise.all(backlog).then(() => (isOver = true));
  for (; !isOver; turns++) {
    await setImmediate();
    // Blocks the event loop without using a processor.
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 12);
  }
  expect(begun).toHaveLength(22);
  expect(turns).toBeLessThan(backlog.length * TURNS_OF_A_CALL);
});

it('runs the urgent calls of a key first', async () => {
  const { begun, good } = setUp();
  await Promise.all([good.call('normal'), good.call('urgent', { urgency: 'urgent' })]);
  expect(begun).toEqual(['urgent', 'normal']);
});

it('pauses a key after a stall, but serves its urgent calls and other tenants', async () => {
  const { begun, evil, good } = await withActiveTenants();
  evil.stall();
  const calls = [evil.call('normal'), evil.call('urgent', { urgency: 'urgent' }), good.call('other')];
  expect(await Promise.all(calls)).toEqual(['busy', 'served', 'served']);
  expect(begun.at(-1)).toBe('normal');
});

it('finishes a call that has begun, although its key is paused and its window is full', async () => {
  const { evil } = await withActiveTenants();
  evil.stall();
  evil.account.uncommittedBytes.normal = KEY_TIME.windowBytes;
  expect(await evil.call('next step', { urgency: 'begun' })).toBe('served');
});

it('paces the urgent calls of a paused key by their cost', async () => {
  const { begun, evil, good } = await withActiveTenants();
  evil.stall();
  const costly = { urgency: 'urgent', bytes: 20 * KEY_TIME.bytesPerMs } as const;
  await evil.call('costly', costly);
  await Promise.all([evil.call('paced', costly), good.call('other')]);
  expect(begun.slice(2)).toEqual(['costly', 'other', 'paced']);
});

it('holds back a key with a full window until its commits are done, but not its urgent calls', async () => {
  const { begun, evil, good } = setUp();
  evil.account.uncommittedBytes.normal = KEY_TIME.windowBytes;
  await evil.call('alone');
  await good.call('first');
  const held = evil.call('held');
  await evil.call('urgent', { urgency: 'urgent' });
  await good.call('other');
  evil.account.uncommittedBytes.normal = 0;
  expect(await held).toBe('served');
  expect(begun).toEqual(['alone', 'first', 'urgent', 'other', 'held']);
});

it.each([
  ['shares its topics with the other key', ['good/sub/']],
  ['is for all topics', null],
])('never pauses a key that %s', async (_title, prefixes) => {
  const { keyFor, good } = setUp();
  const key = keyFor('third', prefixes);
  await Promise.all([key.call('first'), good.call('first')]);
  key.stall();
  expect(await key.call('next')).toBe('served');
});

it("charges a query's later steps to its own key, and then ends all queries of that key but the last", async () => {
  const { scheduler, evil, good } = await withActiveTenants();
  [evil.account.queries, good.account.queries] = [2, 2];
  const commit = setImmediate();
  const query = (costUs: number) => async () => {
    await commit;
    for (const [cpu, until] = [process.cpuUsage(), performance.now() + costUs / 1_000]; ;)
      if (process.cpuUsage(cpu).user >= costUs && performance.now() > until) break;
    await setImmediate();
    currentPayer()!.checkTime();
  };
  const costlyUs = (1_500 * KEY_TIME.creditMs) / KEY_TIME.pauseFactor;
  const calls = [scheduler.meter(good.account, query(0)), scheduler.meter(evil.account, query(costlyUs))];
  expect(await Promise.allSettled(calls)).toMatchObject([{ status: 'fulfilled' }, { reason: { code: 'busy' } }]);
  evil.account.queries = 0;
  await expect(scheduler.meter(evil.account, query(0))).resolves.toBeUndefined();
  expect(currentPayer()).toBeUndefined();
});

it('ends the waiting lease calls of a key that it pauses', async () => {
  const { scheduler, evil, good } = await withActiveTenants();
  const poll = (signal: AbortSignal) => setImmediate().then(() => signal.aborted);
  const polls = [evil, good].map(({ account }) => scheduler.untilPaused(account, new AbortController().signal, poll));
  evil.stall();
  expect(await Promise.all(polls)).toEqual([true, false]);
});

it("refuses a paused key's running reads, except the last, and lets its writes go on", async () => {
  const { scheduler, evil } = await withActiveTenants();
  evil.stall();
  evil.account.queries = 2;
  await expect(scheduler.resume(evil.account, true)).rejects.toMatchObject({ code: 'busy' });
  await expect(scheduler.resume(evil.account, false)).resolves.toBeUndefined();
  evil.account.queries = 1;
  await expect(scheduler.resume(evil.account, true)).resolves.toBeUndefined();
});
