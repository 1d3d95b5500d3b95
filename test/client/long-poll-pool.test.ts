import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { sleep } from '../../src/client/abort.ts';
import { Connection } from '../../src/client/connection.ts';
import { ConnectionError } from '../../src/client/errors.ts';
import { LongPollPool, pollUntil } from '../../src/client/long-poll-pool.ts';
import { times } from '../support/times.ts';

const never = new AbortController().signal;

test('long waits while there is room; then one look for each new wait, and short turns in line', async () => {
  const turns = new LongPollPool(8, 20_000);
  const begun: (readonly [number, number])[] = [];
  const ends = times(12, () => Promise.withResolvers<void>());
  const take = (index: number, isFirst: boolean) =>
    turns.take(never, isFirst, (ms) => {
      begun.push([index, ms]);
      return ends[index]!.promise;
    });
  const all = [0, 1, 2, 3, 4, 5, 6].map((index) => take(index, true));
  all.push(...[7, 8, 9, 10, 11].map((index) => take(index, false)));
  await Promise.resolve();
  expect(begun).toEqual([
    ...[0, 1, 2, 3].map((index) => [index, 20_000]),
    // A quarter of the places is for first looks: 6 waits for one.
    [4, 0],
    [5, 0],
    [7, 250],
    [8, 250],
  ]);
  ends[4]!.resolve();
  ends[7]!.resolve();
  await Promise.all([all[4], all[7]]);
  // Two more are in line for two places.
  expect(begun.slice(8).sort()).toEqual([
    [6, 0],
    [9, 167],
  ]);
  for (const { resolve } of ends) resolve();
  await Promise.all(all);
});

test('two connections give each of 150 waits a turn within a second', async () => {
  const turns = new LongPollPool(8, 20_000);
  const take = () => turns.take(new AbortController().signal, false, async (ms) => ms);
  const durations = await Promise.all(times(150, take));
  // Four long polls and two short ones begin before a line forms.
  expect((durations[6]! * 150) / 2).toBeLessThan(1_100);
});

test('a wait that is called off leaves the line', async () => {
  const turns = new LongPollPool(4, 20_000);
  const end = Promise.withResolvers<void>();
  // Two long ones, and a short one.
  const held = [1, 2, 3].map(() => turns.take(never, false, () => end.promise));
  const gone = new AbortController();
  const second = turns.take(gone.signal, false, async () => 'second');
  const third = turns.take(never, false, async () => 'third');
  gone.abort(new Error('called off'));
  await expect(second).rejects.toThrow('called off');
  await expect(turns.take(gone.signal, false, async () => 'late')).rejects.toThrow('called off');
  end.resolve();
  await Promise.all(held);
  expect(await third).toBe('third');
});

test('a wait that fails lets the next one in', async () => {
  const turns = new LongPollPool(4, 20_000);
  for (let index = 0; index < 9; index++) {
    await expect(turns.take(never, true, () => Promise.reject(new Error('lost')))).rejects.toThrow('lost');
  }
  expect(await turns.take(never, true, async () => 'next')).toBe('next');
});

test('a wait outlasts a proxy that cuts each long poll', async () => {
  const context = { connection: new Connection(true, () => {}), polls: new LongPollPool(8, 20_000), retryMs: 10 };
  let answers = 0;
  const ask = async (ms: number) =>
    ms > 0 ? Promise.reject(new ConnectionError('http://queue', 'answered 504')) : ++answers;
  const wait = { ask, isOver: (answer: number) => answer === 3, forMs: 60_000, signals: [] };
  expect(await pollUntil(context, wait)).toBe(3);
});

test('in an outage, queued waits fail with the first ones, and a later wait tries again', async () => {
  const context = { connection: new Connection(true, () => {}), polls: new LongPollPool(4, 20_000), retryMs: 0 };
  const wait = (ask: () => Promise<string>) => pollUntil(context, { ask, isOver: () => true, forMs: 1, signals: [] });
  const lost = new ConnectionError('http://queue', 'gives no answer');
  const ask = vi.fn(() => Promise.reject(lost));
  await Promise.all(times(20, () => expect(wait(ask)).rejects.toBe(lost)));
  expect(ask).toHaveBeenCalledTimes(3);
  expect(await wait(async () => 'back')).toBe('back');
});

describe('1,000 waits of a second', () => {
  /** Runs the waits in virtual time. @returns their outcomes, and when each has ended */
  async function waitAll(answerMs: (index: number) => number) {
    vi.useFakeTimers();
    onTestFinished(() => void vi.useRealTimers());
    const context = { connection: new Connection(true, () => {}), polls: new LongPollPool(16, 20_000), retryMs: 0 };
    const startedAt = performance.now();
    const endedAt: number[] = [];
    const waits = times(1_000, async (index) => {
      const ask = (_: number, signal: AbortSignal) => sleep(answerMs(index), signal).then(() => true);
      const wait = { ask, isOver: Boolean, forMs: 1_000, signals: [], unanswered: () => false };
      return pollUntil(context, wait).finally(() => (endedAt[index] = performance.now() - startedAt));
    });
    await vi.runAllTimersAsync();
    return { outcomes: await Promise.all(waits), endedAt };
  }

  test('each find their answer, although the line takes longer', async () => {
    expect((await waitAll(() => 50)).outcomes).not.toContain(false);
  });

  test('end within two seconds of their time-out if the server is silent', async () => {
    const { endedAt } = await waitAll(() => 60_000);
    expect([endedAt[0], Math.max(...endedAt)]).toEqual([1_000, 3_000]);
  });

  test('give up a silent poll, although the others get answers', async () => {
    const { outcomes, endedAt } = await waitAll((index) => (index === 0 ? 60_000 : 50));
    expect([outcomes.lastIndexOf(false), endedAt[0]]).toEqual([0, 1_000]);
  });
});

test('a wait behind hanging first polls times out, although short polls get answers', async () => {
  vi.useFakeTimers();
  const ending = new AbortController();
  onTestFinished(() => {
    ending.abort();
    vi.useRealTimers();
  });
  const context = { connection: new Connection(true, () => {}), polls: new LongPollPool(4, 20_000), retryMs: 0 };
  const wait = (forMs: number, extraMs: number) => {
    const ask = (ms: number, signal: AbortSignal) => sleep(ms + extraMs, signal).then(() => 'answered');
    const options = { ask, isOver: () => false, forMs, signals: [ending.signal], unanswered: () => 'unanswered' };
    return pollUntil(context, options).catch(() => 'aborted');
  };
  void times(3, () => wait(60_000, 10));
  void wait(60_000, 60_000);
  const outcome = vi.fn();
  void wait(1_000, 10).then(outcome);
  await vi.advanceTimersByTimeAsync(2_000);
  expect(outcome).toHaveBeenCalledWith('unanswered');
});
