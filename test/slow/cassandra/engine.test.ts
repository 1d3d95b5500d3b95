/** The engine on a real node. */
import { isDeepStrictEqual } from 'node:util';
import { afterEach, describe, expect, it, onTestFinished } from 'vitest';
import { openQueue, type Queue } from '../../../src/index.ts';
import { openCassandraStore } from '../../../src/storage/cassandra/open-store.ts';
import type { TaskRow } from '../../../src/storage/tables.ts';
import { testDatabase } from '../../support/cassandra/database.ts';
import { kill, type ServerProcess, startServer, until, untilReady } from '../faults/support/servers.ts';
import { TcpProxy } from '../faults/support/tcp-proxy.ts';
import { mainCalls } from './support/main-calls.ts';

const database = await testDatabase();

describe.skipIf(database === null)('a queue on Cassandra', () => {
  const addresses: string[] = [];
  const embedded: Queue[] = [];
  afterEach(async () => {
    await Promise.all(embedded.splice(0).map((queue) => queue.stop()));
    for (const address of addresses.splice(0)) await database!.drop(address);
  });
  const newAddress = (): string => {
    const address = database!.newAddress('replication=1');
    addresses.push(address);
    return address;
  };
  const serve = async (address: string): Promise<ServerProcess> => {
    const server = await startServer(address);
    onTestFinished(() => kill(server));
    await untilReady(server);
    return server;
  };

  it('serves the main calls, and stops at a signal', async () => {
    const server = await serve(newAddress());
    await mainCalls(server.queue, 'over/http');
    server.child.kill('SIGTERM');
    expect(await server.ended).toMatchObject({ code: 0, err: '' });
  });

  it('loses nothing when the server is killed at any moment', async () => {
    const address = newAddress();
    const acknowledged = new Set<string>();
    const settled = new Set<string>();
    /** Topics of tasks, and acks whose answers may be lost in a crash. */
    const topics = new Map<string, string>();
    const asked = new Set<string>();
    for (let round = 0; round < 3; round++) {
      const server = await serve(address);
      const { queue } = server;
      const atIts = async (work: (index: number) => Promise<void>): Promise<void> => {
        for (let index = 0; ; index++) await work(index);
      };
      const producers = Array.from({ length: 8 }, (_, producer) =>
        atIts(async (index) => {
          const topic = `t/${producer % 2 === 0 ? 'one' : `${round}/${producer}/${index}`}`;
          const tasks = await queue.enqueue(topic, [
            { payload: 1, maxAttempts: 100, messageId: `${round}/${producer}/${index}` },
            { payload: 2, maxAttempts: 100 },
          ]);
          for (const { id } of tasks) {
            acknowledged.add(id!);
            topics.set(id!, topic);
          }
        }),
      );
      const worker = atIts(async () => {
        const tasks = await queue.lease({ max: 20, waitMs: 100, leaseMs: 1_000 });
        // Half of them are never settled: their leases run out.
        const half = tasks.filter((_, index) => index % 2 === 0);
        for (const { id } of half) asked.add(id);
        const { ack = [] } = await queue.settle({ ack: half.map(({ leaseId }) => ({ leaseId })) });
        for (const [index, { ok }] of ack.entries()) if (ok) settled.add(half[index]!.id);
      });
      const ended = Promise.allSettled([...producers, worker]);
      // Enough commits to overwrite the journal's records a few times.
      await until(60_000, async () => expect(acknowledged.size).toBeGreaterThan((round + 1) * 300));
      await kill(server);
      await ended;
    }
    const { queue } = await serve(address);
    const found = new Set<string>();
    for (;;) {
      // After a start no lease ends within ten seconds.
      const tasks = await queue.lease({ max: 200, waitMs: 15_000 });
      if (tasks.length === 0) break;
      for (const { id } of tasks) {
        expect(settled.has(id), 'a task was settled before').toBe(false);
        found.add(id);
      }
      await queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
    }
    for (const id of acknowledged) {
      if (settled.has(id) || found.has(id)) continue;
      const { state, result } = await queue.task(topics.get(id)!, id);
      expect([id, state, asked.has(id), result]).toEqual([id, 'done', true, null]);
    }
  });

  const embed = async (store: string, more: { readonly maxPayloadBytes?: number } = {}): Promise<Queue> => {
    const queue = await openQueue({ store, ...more });
    embedded.push(queue);
    return queue;
  };

  it('takes payloads and results of 1 MiB, and of 16 MiB by a setting', async () => {
    const address = newAddress();
    const [large, largest] = [new Uint8Array(2 ** 20).fill(1), new Uint8Array(2 ** 24).fill(2)];
    const first = await embed(address);
    const [taken, refused] = await first.enqueue('images', [{ payload: large }, { payload: largest }]);
    expect(refused).toMatchObject({ code: 'payload-too-large' });
    await first.stop();
    const second = await embed(address, { maxPayloadBytes: 2 ** 24 });
    const [task] = await second.lease({ waitMs: 10_000 });
    await second.settle({ ack: [{ leaseId: task!.leaseId, result: largest }] });
    await second.enqueue('images', { payload: largest });
    await second.stop();
    const third = await embed(address);
    const [next] = await third.lease({ waitMs: 10_000 });
    const { result } = await third.task('images', taken!.id!);
    expect(isDeepStrictEqual([task!.payload, result, next!.payload], [large, largest, largest])).toBe(true);
  });

  it('counts all tasks of a prefix, also while servers join and load their topics', async () => {
    const [address, topics] = [newAddress(), 2_000];
    const first = await embed(address);
    await Promise.all(
      Array.from({ length: topics }, (_, index) => first.enqueue(`crawl/${index}`, { payload: index })),
    );
    const joined = embed(address).then(() => embed(address));
    const counts = new Set<number>();
    do counts.add((await first.topic('crawl/*')).counts.ready);
    while (embedded.length < 3 || embedded.some((queue) => queue.status().shards.owned < 10));
    counts.add((await (await joined).topic('crawl/*')).counts.ready);
    expect([...counts]).toEqual([topics]);
  });

  it('takes a batch that is larger than one write to Cassandra may be', async () => {
    const address = newAddress();
    const store = await openCassandraStore({ address });
    onTestFinished(() => store.close());
    const content = (id: number) =>
      id % 2 === 0
        ? `"${id}${'🌊'.repeat(id === 98 ? 1_000_000 : 100_000)}"`
        : new Uint8Array(id === 99 ? 17_000_000 : 200_000).fill(id);
    const rows = Array.from({ length: 100 }, (_, id): TaskRow => ({ ...TASK, id, payload: content(id) }));
    await store.commit(
      rows.map((after) => ({ table: 'task', before: null, after })),
      [],
    );
    const done = rows.map((row): TaskRow => ({ ...row, version: 2, status: 'done', result: row.payload }));
    await store.commit(
      done.map((after, id) => ({ table: 'task', before: rows[id]!, after })),
      [],
    );
    const next = await openCassandraStore({ address });
    onTestFinished(() => next.close());
    // Vitest would compare byte by byte, and take a minute.
    expect(isDeepStrictEqual(await next.readRange('task', { ...TASK, id: 0 }, 100), done)).toBe(true);
    expect(isDeepStrictEqual(await next.read('task', [done[7]!, done[8]!]), done.slice(7, 9))).toBe(true);
    const small: TaskRow = { ...TASK, id: 100, payload: '{"small":true}' };
    await next.commit([{ table: 'task', before: null, after: small }], []);
    expect(isDeepStrictEqual(await next.readRange('task', { ...TASK, id: 99 }, 5), [done[99], small])).toBe(true);
  });

  it('learns the outcome of commits whose answers were lost', async () => {
    const address = newAddress();
    const proxy = new TcpProxy(/\/\/([^/,]+)/.exec(address)![1]!);
    const port = await proxy.listen();
    onTestFinished(() => proxy.close());
    const store = await openCassandraStore({ address: address.replace(/\/\/[^/]+/, `//127.0.0.1:${port}`) });
    onTestFinished(() => store.close());
    const row = (id: number): TaskRow => ({ ...TASK, id });
    for (let round = 0; round < 5; round++) {
      proxy.hold();
      const ids = Array.from({ length: 10 }, (_, index) => round * 10 + index);
      const commits = ids.map((id) => store.commit([{ table: 'task', before: null, after: row(id) }], []));
      // The batch is on its way, and its answer never comes.
      await new Promise((resolve) => setTimeout(resolve, 50));
      proxy.cut();
      await Promise.all(commits);
    }
    const all = Array.from({ length: 50 }, (_, id) => row(id));
    expect(await store.readRange('task', row(0), 50)).toEqual(all);
    const next = await openCassandraStore({ address });
    onTestFinished(() => next.close());
    expect(await next.readRange('task', row(0), 50)).toEqual(all);
  });
});

const TASK: Omit<TaskRow, 'id'> = {
  ...{ topic: 't', tier: 5, uid: 'u', version: 1, status: 'ready', messageId: null, priority: 5, attempt: 0, era: 0 },
  ...{ maxAttempts: null, enqueuedAt: 1, expiresAt: null, leaseId: null, worker: null, leasedAt: null, dueAt: null },
  ...{ leaseUntil: null, changedAt: 1, keepUntil: null, reason: null, taskId: null, metadata: null, history: null },
  ...{ progress: null, result: null, payload: '1' },
};
