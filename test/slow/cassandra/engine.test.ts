/** The engine on a real node. */
import { isDeepStrictEqual } from 'node:util';
import { describe, expect, it } from 'vitest';
import type { TaskRow } from '../../../src/storage/tables.ts';
import { task as taskRow } from '../../storage/rows.ts';
import { serveReady } from '../../support/serve.ts';
import { kill, until } from '../../support/server-process.ts';
import { behindProxy, database, newKeyspace, queueOn, storeOn } from './support/keyspace.ts';
import { mainCalls } from './support/main-calls.ts';

describe.skipIf(database === null)('a queue on Cassandra', () => {
  it('serves the main calls, and stops at a signal', async () => {
    const server = await serveReady(newKeyspace());
    await mainCalls(server.queue, 'over/http');
    server.child.kill('SIGTERM');
    expect(await server.ended).toMatchObject({ code: 0, err: '' });
  });

  it('loses nothing when the server is killed at any moment', async () => {
    const address = newKeyspace();
    const acknowledged = new Set<string>();
    const settled = new Set<string>();
    /** Topics of tasks, and acks whose answers may be lost in a crash. */
    const topics = new Map<string, string>();
    const asked = new Set<string>();
    for (let round = 0; round < 3; round++) {
      const server = await serveReady(address);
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
    const { queue } = await serveReady(address);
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

  it('takes payloads and results of 1 MiB, and of 16 MiB by a setting', async () => {
    const address = newKeyspace();
    const [large, largest] = [new Uint8Array(2 ** 20).fill(1), new Uint8Array(2 ** 24).fill(2)];
    const first = await queueOn(address);
    const [taken, refused] = await first.enqueue('images', [{ payload: large }, { payload: largest }]);
    expect(refused).toMatchObject({ code: 'payload-too-large' });
    await first.stop();
    const second = await queueOn(address, { maxPayloadBytes: 2 ** 24 });
    const [task] = await second.lease({ waitMs: 10_000 });
    await second.settle({ ack: [{ leaseId: task!.leaseId, result: largest }] });
    await second.enqueue('images', { payload: largest });
    await second.stop();
    const third = await queueOn(address);
    const [next] = await third.lease({ waitMs: 10_000 });
    const { result } = await third.task('images', taken!.id!);
    expect(isDeepStrictEqual([task!.payload, result, next!.payload], [large, largest, largest])).toBe(true);
  });

  it('counts all tasks of a prefix, also while servers join and load their topics', async () => {
    const [address, topics] = [newKeyspace(), 2_000];
    const first = await queueOn(address);
    await Promise.all(
      Array.from({ length: topics }, (_, index) => first.enqueue(`crawl/${index}`, { payload: index })),
    );
    const queues = [first];
    const join = async () => queues.push(await queueOn(address));
    const joined = join().then(join);
    const counts = new Set<number>();
    do counts.add((await first.topic('crawl/*')).counts.ready);
    while (queues.length < 3 || queues.some((queue) => queue.status().shards.owned < 10));
    await joined;
    counts.add((await queues[2]!.topic('crawl/*')).counts.ready);
    expect([...counts]).toEqual([topics]);
  });

  it('takes a batch that is larger than one write to Cassandra may be', async () => {
    const address = newKeyspace();
    const store = await storeOn(address);
    const content = (id: number) =>
      id % 2 === 0
        ? `"${id}${'🌊'.repeat(id === 98 ? 1_000_000 : 100_000)}"`
        : new Uint8Array(id === 99 ? 17_000_000 : 200_000).fill(id);
    const rows = Array.from({ length: 100 }, (_, id) => taskRow('t', id, { payload: content(id) }));
    await store.commit(
      rows.map((after) => ({ table: 'task', before: null, after })),
      [],
    );
    const done = rows.map((row): TaskRow => ({ ...row, version: 2, status: 'done', result: row.payload }));
    await store.commit(
      done.map((after, id) => ({ table: 'task', before: rows[id]!, after })),
      [],
    );
    const next = await storeOn(address);
    // Vitest would compare byte by byte, and take a minute.
    expect(isDeepStrictEqual(await next.readRange('task', rows[0]!, 100), done)).toBe(true);
    expect(isDeepStrictEqual(await next.read('task', [done[7]!, done[8]!]), done.slice(7, 9))).toBe(true);
    const small = taskRow('t', 100, { payload: '{"small":true}' });
    await next.commit([{ table: 'task', before: null, after: small }], []);
    expect(isDeepStrictEqual(await next.readRange('task', rows[99]!, 5), [done[99], small])).toBe(true);
  });

  it('learns the outcome of commits whose answers were lost', async () => {
    const address = newKeyspace();
    const { proxy, address: through } = await behindProxy(address);
    const store = await storeOn(through);
    const row = (id: number) => taskRow('t', id);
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
    const next = await storeOn(address);
    expect(await next.readRange('task', row(0), 50)).toEqual(all);
  });
});
