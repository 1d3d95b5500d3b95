/** An embedded caller may change its objects as soon as a call has begun. */
import { describe, expect, onTestFinished, test } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { Client, HttpQueue } from '../../src/client/index.ts';
import { serverForTest } from '../http/support/server.ts';
import { inCalmCluster } from '../simulation/world/calm-cluster.ts';
import { testQueue } from '../support/queue.ts';

type Use = (queue: Pick<Queue, 'enqueue' | 'enqueueMany' | 'tasks' | 'setSchedule' | 'configure'>) => Promise<void>;

const onOneServer = async (use: Use) => use((await testQueue()).queue);
const inFailover = (use: Use) =>
  inCalmCluster({ servers: 2, shards: 2, timeScale: 1_000 }, (_loop, { running: [victim, survivor] }) => {
    victim!.process.exit('kill');
    return use(survivor!.queue);
  });
/** These topics have different owners. */
const TOPICS = ['a', 'b'];

class Trace {
  #step = 'first';

  get step(): string {
    return this.#step;
  }

  toJSON(): string {
    return 'a trace';
  }

  set step(step: string) {
    this.#step = step;
  }
}

class Order {
  readonly #priority = 7;
  readonly metadata = new Trace() as { step: string };
  readonly payload: { id: number };

  constructor(id: number) {
    this.payload = { id };
  }

  get messageId(): string {
    return `order-${this.payload.id}`;
  }

  get priority(): number {
    return this.#priority;
  }
}

const storedOrders = (...ids: number[]) =>
  ids.map((id) => ({ payload: { id }, messageId: `order-${id}`, priority: 7, metadata: { step: 'first' } }));

test('the client publishes the getters of a class', async () => {
  const { queue } = await testQueue();
  const client = new Client(queue);
  await client.publisher().publishMany([Object.assign(new Order(1), { topic: 'a' })]);
  client.close();
  expect((await queue.tasks('a')).tasks).toMatchObject(storedOrders(1));
});

test('the HTTP client sends the getters of a class', async () => {
  const queue = new HttpQueue((await serverForTest()).url);
  onTestFinished(() => queue.close());
  await queue.enqueue('a', [new Order(1), new Order(1), new Order(2)]);
  expect((await queue.tasks('a')).tasks).toMatchObject(storedOrders(1, 2));
  expect((await queue.tasks('a', Object.create({ limit: 1 }))).tasks).toHaveLength(1);
  expect(await queue.lease(Object.create({ topics: ['b'] }))).toEqual([]);
});

describe.each([
  ['on one server', onOneServer],
  ['during a failover', inFailover],
])('%s', (_where, run) => {
  test.each(TOPICS)('one object gives different tasks in %s', (topic) =>
    run(async (queue) => {
      const task = { payload: { pages: [0] }, metadata: { page: '' }, messageId: '' };
      const forPage = (page: number) => {
        task.payload.pages[0] = page;
        task.messageId = task.metadata.page = String(page);
        return task;
      };
      const calls = [
        queue.enqueue(topic, forPage(1)),
        queue.enqueue(topic, [forPage(2)]),
        queue.enqueueMany([{ ...forPage(3), topic }]),
      ];
      forPage(0);
      await Promise.all(calls);
      const { tasks } = await queue.tasks(topic);
      expect(tasks.toSorted((a, b) => Number(a.messageId) - Number(b.messageId))).toMatchObject(
        [1, 2, 3].map((page) => structuredClone(forPage(page))),
      );
    }),
  );

  test.each(TOPICS)('instances of a class keep the values of their getters in %s', (topic) =>
    run(async (queue) => {
      const orders = [new Order(1), new Order(2)];
      const call = queue.enqueue(topic, orders);
      for (const { metadata } of orders) metadata.step = 'second';
      await call;
      await queue.enqueueMany([Object.assign(new Order(3), { topic })]);
      expect((await queue.tasks(topic)).tasks).toMatchObject(storedOrders(1, 2, 3));
    }),
  );

  test('a misplaced option, a Map and a hole in a list are refused', () =>
    run(async (queue) => {
      const [misplaced, refusal] = [{ delayMs: 5_000 } as never, { code: 'invalid-input' }];
      await expect(queue.enqueue('a', { payload: 1 }, misplaced)).rejects.toMatchObject(refusal);
      await expect(queue.enqueueMany([{ topic: 'a', payload: 1 }], misplaced)).rejects.toMatchObject(refusal);
      await expect(queue.enqueue('a', { payload: 1, metadata: new Map() as never })).rejects.toMatchObject(refusal);
      expect(await queue.enqueue('a', Array(1))).toMatchObject([refusal]);
    }));

  test.each(TOPICS)('a schedule and the settings of %s keep their values', (topic) =>
    run(async (queue) => {
      const [payload, rate] = [Uint8Array.of(1), { tasks: 1, perMs: 1_000, burst: 1 }];
      const calls = [
        queue.setSchedule('s', { topic, pattern: '0 0 * * *', payload }),
        queue.configure(topic, { rate }),
      ];
      payload[0] = rate.tasks = 2;
      expect(await Promise.all(calls)).toMatchObject([
        { payload: Uint8Array.of(1) },
        { settings: { rate: { tasks: 1 } } },
      ]);
    }),
  );
});

test('over HTTP, misplaced options are refused, and a missing await does not pass for no options', async () => {
  const { url } = await serverForTest();
  const [http, client] = [new HttpQueue(url), new Client(url)];
  onTestFinished(async () => void (await Promise.all([http.close(), client.close()])));
  const [misplaced, unawaited] = [{ delayMs: 5_000 } as never, Promise.resolve({ limit: 1 }) as never];
  for (const call of [
    () => http.enqueue('a', [{ payload: 1 }], misplaced),
    () => http.enqueueMany([{ topic: 'a', payload: 1 }], misplaced),
    () => http.redrive('a', unawaited),
    () => client.redrive('a', unawaited),
  ])
    await expect(call()).rejects.toMatchObject({ code: 'invalid-input' });
});
