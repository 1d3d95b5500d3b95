/** Tests what a pipeline does with calls that get no answer. */
import { EventEmitter, once } from 'node:events';
import { describe, expect, test } from 'vitest';
import { type QueuePort, type Reader, topic } from '../../src/ingest/index.ts';
import { sqlite } from '../../src/ingest/sqlite/index.ts';
import { eventually } from '../http/support/server.ts';
import { counting, environment, named, never, range, startWorld, untilCounted } from './support/world.ts';

describe('a call that gets no answer', () => {
  test('a reader that stalls loses its input', async () => {
    const { texts, publish, make, run, warnings } = await startWorld();
    await publish('a');
    const stalled = run({
      messages: named,
      read: counting(9, (at) => (at === 4 ? never() : undefined)),
      commitTimeoutMs: 100,
    });
    await eventually(() => warnings.some((line) => line.includes('leaving it to any worker: no data for 200 ms')));
    const healthy = make({ messages: named, read: counting(9) });
    expect(await healthy.redrive()).toMatchObject({ dead: 0 });
    await stalled.drain();
    await healthy.redrive();
    expect(texts()).toEqual(range('a', 9));
  });

  test('a heartbeat does not take back an input that a commit has released', async () => {
    const { database, publish, run } = await startWorld();
    await publish('a');
    const into = sqlite(database);
    const [open, commit] = [into.open.bind(into), into.commit.bind(into)];
    const calls = new EventEmitter();
    into.open = (...args) => open(...args).finally(() => calls.emit('open'));
    into.commit = async (owner, moves, write) => {
      const passed = await commit(owner, moves, write);
      // The answer comes after the next heartbeat.
      if (moves[0]!.state === 'waiting') await once(calls, 'open');
      return passed;
    };
    const read = counting(9, (at) => (at === 4 && calls.emit('stall') ? never() : undefined));
    const pipeline = run({ into, messages: named, read, commitTimeoutMs: 20_000, batch: { records: 2 } });
    await once(calls, 'stall');
    await pipeline.drain();
    expect((await pipeline.inputs()).inputs).toMatchObject([{ state: 'waiting' }]);
  });

  test('an input on which every reader stalls becomes dead', async () => {
    const { publish, run } = await startWorld();
    await publish('a');
    const pipeline = run({ messages: named, read: counting(9, never), commitTimeoutMs: 100, retryMs: 500 });
    await untilCounted(pipeline, { dead: 1 });
    expect((await pipeline.inputs()).inputs).toMatchObject([{ error: expect.stringContaining('no data for 200 ms') }]);
  });

  test('a backlog gets through a link on which large leases time out', async () => {
    const { queue, texts, publish, run } = await startWorld();
    await publish(...range('a', 300));
    const lease: typeof queue.lease = (request) =>
      request!.max! > 20 ? Promise.reject(new Error('no answer')) : queue.lease(request);
    run({ from: topic({ lease, settle: queue.settle.bind(queue) } as typeof queue, 'texts/*') });
    await eventually(() => texts().length === 300);
  });

  const CALLS = ['receive', 'acknowledge', 'open', 'commit', 'partlyStored', 'identify'] as const;

  /** A pipeline in which one call gets no answer, `times` times. */
  async function silent(call: (typeof CALLS)[number], times: number, commitTimeoutMs: number) {
    const world = await startWorld();
    const calls = { count: 0 };
    const muted = <P extends object>(port: P): P =>
      new Proxy(port, {
        get: (target, name) => {
          const method = Reflect.get(target, name) as ((...args: unknown[]) => unknown) | undefined;
          return (
            method &&
            ((...args: unknown[]) => (name === call && calls.count++ < times ? never() : method.apply(target, args)))
          );
        },
      });
    await world.publish('a');
    const pipeline = world.make({
      from: muted<QueuePort>(topic(world.queue, 'texts/*')),
      messages: named,
      read: muted<Reader<string>>({ ...counting(1), identify: async (input) => input }),
      into: muted(sqlite(world.database)),
      commitTimeoutMs,
      environment,
    });
    return { ...world, pipeline, calls, running: pipeline.run() };
  }

  test.each(CALLS)('%s times out with a log line, and the work goes on', async (call) => {
    const { texts, warnings } = await silent(call, 1, 1_000);
    await eventually(() => texts().length === 1 && warnings.some((line) => line.includes('did not answer within')));
  });

  test.each(CALLS)('%s does not keep drain from ending', async (call) => {
    const { pipeline, calls, running } = await silent(call, Number.POSITIVE_INFINITY, 3_600_000);
    await eventually(() => calls.count > 0);
    await pipeline.drain();
    await expect(running).resolves.toBeUndefined();
  });

  test('a listing fails the backfill', async () => {
    const { make } = await startWorld();
    const list = async function* () {
      yield await never();
    };
    const pipeline = make<null>({ messages: named, read: { ...counting(1), list }, commitTimeoutMs: 100 });
    await expect(pipeline.backfill(null)).rejects.toThrow('the listing did not answer within 200 ms');
  });
});
