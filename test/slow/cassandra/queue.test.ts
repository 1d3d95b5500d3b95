/**
 * The queue on a real node: whole servers as processes, and a network that holds answers back. Two servers on one keyspace
 * are in servers.test.ts; what happens where nodes die is in faults.test.ts.
 */
import { describe, expect, it, onTestFinished } from 'vitest';
import { openQueue, type TaskInput } from '../../../src/index.ts';
import { run } from '../../cli/support/run.ts';
import { keyspaceOf } from '../../support/cassandra/database.ts';
import { serve, serveReady } from '../../support/serve.ts';
import { POLL_MS, type ServerProcess, until, untilEven, untilReady } from '../../support/server-process.ts';
import { behindProxy, database, newKeyspace, queueOn } from './support/keyspace.ts';
import { mainCalls } from './support/main-calls.ts';

describe.skipIf(database === null)('the queue on Cassandra', () => {
  const leaseIds = (tasks: readonly { readonly leaseId: string }[]) => tasks.map(({ leaseId }) => ({ leaseId }));

  describe('serves the main calls', () => {
    it('in process', async () => {
      const queue = await queueOn(newKeyspace());
      await mainCalls(queue, 'in-process');
    });

    it('keeps its tasks over a restart', async () => {
      const address = newKeyspace();
      const first = await openQueue({ store: address });
      await first.enqueue('kept', [
        { payload: 1, messageId: 'm' },
        { payload: 2, delayMs: 5_000 },
      ]);
      expect(await first.lease({ topics: ['kept'], leaseMs: 120_000, waitMs: 10_000 })).toMatchObject([{ payload: 1 }]);
      await first.stop();
      const second = await queueOn(address);
      const { ready, delayed, ...counts } = (await second.topic('kept')).counts;
      // The delayed task may be due by now.
      expect([ready + delayed, counts]).toEqual([1, { leased: 1, dead: 0 }]);
      expect(await second.enqueue('kept', { payload: 3, messageId: 'm' })).toMatchObject({ deduplicated: true });
      expect(await second.lease({ topics: ['kept'], waitMs: 10_000 })).toMatchObject([{ payload: 2 }]);
    });
  });

  describe('an outage of answers', () => {
    /** A queue through a proxy, that has done all that a first call does. */
    const slow = async () => {
      const { proxy, address } = await behindProxy(newKeyspace());
      const server = await serveReady(address);
      await server.queue.enqueue('t', [{ payload: 0, messageId: 'zero' }]);
      const [task] = await server.queue.lease({ topics: ['t'], leaseMs: 120_000, waitMs: 10_000 });
      return { proxy, server, task: task! };
    };
    /** All that is there, leased and settled. */
    const drain = async ({ queue }: ServerProcess): Promise<unknown[]> => {
      const payloads: unknown[] = [];
      for (;;) {
        const lease = () => queue.lease({ topics: ['t'], max: 50, waitMs: 2_000 });
        const { value: tasks } = await until(30_000, lease);
        if (tasks.length === 0) return payloads;
        payloads.push(...tasks.map(({ payload }) => payload));
        await queue.settle({ ack: leaseIds(tasks) });
      }
    };

    it('that is short gives the caller the true outcome, and duplicates nothing', async () => {
      const { proxy, server, task } = await slow();
      proxy.hold();
      // An error that promises that nothing was written allows a retry.
      const unlessWritten = <T>(call: () => Promise<T>): Promise<T> =>
        call().catch((error: { code?: string }) => {
          if (error.code !== 'store-unavailable') throw error;
          return new Promise<T>((resolve) => setTimeout(() => resolve(unlessWritten(call)), POLL_MS));
        });
      const put = (task: TaskInput) => unlessWritten(() => server.queue.enqueue('t', [task]));
      const all = Promise.all([
        ...Array.from({ length: 20 }, (_, n) => put({ payload: n + 1 })),
        put({ payload: 21, messageId: 'twenty-one' }),
      ]);
      const settled = unlessWritten(() => server.queue.settle({ ack: [{ leaseId: task.leaseId, result: 'done' }] }));
      // The driver's time-out is 6 s. The lost answers were the ones that reported the outcome.
      await until(20_000, async () => {
        if ((await server.readiness()).ready) throw new Error('still thought to be well');
      });
      proxy.cut();
      const results = (await all).flat();
      expect(results.some(({ deduplicated }) => deduplicated)).toBe(false);
      expect(new Set(results.map(({ id }) => id)).size).toBe(21);
      expect((await settled).ack[0]).toMatchObject({ ok: true });
      expect(await server.queue.task('t', task.id)).toMatchObject({ state: 'done', result: 'done' });
      await untilReady(server);
      // The server may need a moment to serve again.
      await untilEven([server], 20_000);
      expect((await drain(server)).sort((a, b) => Number(a) - Number(b))).toEqual(
        Array.from({ length: 21 }, (_, n) => n + 1),
      );
    });

    it('that is long gives a 503, and a retry with the same message id is safe', async () => {
      const { proxy, server, task } = await slow();
      proxy.hold();
      const tried = await Promise.allSettled([
        server.queue.enqueue('t', [{ payload: 'a', messageId: 'a' }]),
        server.queue.settle({ ack: [{ leaseId: task.leaseId, result: 'done' }] }),
      ]);
      for (const one of tried) {
        expect(one).toMatchObject({ status: 'rejected' });
        expect(['outcome-unknown', 'store-unavailable']).toContain((one as PromiseRejectedResult).reason.code);
      }
      expect((await server.readiness()).ready).toBe(false);
      proxy.cut();
      await untilReady(server);
      const retry = () => server.queue.enqueue('t', [{ payload: 'a', messageId: 'a' }]);
      const ids = new Set([(await until(30_000, retry)).value[0]!.id, (await retry())[0]!.id]);
      expect(ids.size).toBe(1);
      const acked = await until(30_000, () => server.queue.settle({ ack: leaseIds([task]) }));
      expect(acked.value.ack[0]!.ok).toBe(true);
      // The server may need a moment to serve again.
      await untilEven([server], 20_000);
      expect(await drain(server)).toEqual(['a']);
    });
  });

  it('ends by a signal also while it tries to reach a cluster that answers nothing', async () => {
    const { proxy, address } = await behindProxy(newKeyspace());
    proxy.hold();
    const server = await serve(address);
    server.child.kill('SIGTERM');
    expect(await server.ended).toMatchObject({ code: 0, err: '' });
  });

  describe('the schema', () => {
    it('can be created by two processes at once', async () => {
      const address = newKeyspace();
      const both = await Promise.all([run(['migrate', '--store', address]), run(['migrate', '--store', address])]);
      for (const one of both) expect(one.code, one.err).toBe(0);
      expect(both.map(({ out }) => out).join()).toContain('was created (schema 1)');
      expect((await run(['migrate', '--store', address])).out).toBe(`${address} is up to date (schema 1).\n`);
      await serveReady(address, { args: ['--migrate', 'off'] });
    });

    it('is not created with --migrate off, and a waiting server starts once it exists', async () => {
      const address = newKeyspace();
      const refused = await run(['serve', '--listen', '127.0.0.1:0', '--store', address, '--migrate', 'off']);
      expect(refused).toMatchObject({ code: 1 });
      expect(refused.err).toContain('ebbmark migrate --store');
      const topics = await run(['topics', '--store', address]);
      expect(topics).toMatchObject({ code: 1, err: expect.stringContaining('ebbmark migrate') });

      const { proxy, port, address: through } = await behindProxy(address);
      await proxy.close();
      const server = await serve(through, { env: { EBBMARK_MIGRATE: 'off' } });
      await proxy.listen(port);
      await until(20_000, async () => expect((await server.readiness()).reasons[0]).toMatch(/migrations are off/));
      await run(['migrate', '--store', address]);
      await untilReady(server);
    });

    it('of a newer version is refused', async () => {
      const address = newKeyspace();
      await run(['migrate', '--store', address]);
      const client = await database!.connect();
      onTestFinished(() => client.shutdown());
      const table = `${keyspaceOf(address)}.meta`;
      await client.execute(`UPDATE ${table} SET value = '999' WHERE name = 'schema' IF EXISTS`);
      const refused = await run(['serve', '--listen', '127.0.0.1:0', '--store', address]);
      expect(refused).toMatchObject({ code: 1 });
      expect(refused.err).toMatch(/was written by a newer Ebbmark \(schema 999; this version knows up to 1\)/);
      expect(await run(['migrate', '--store', address])).toMatchObject({ code: 1, out: '' });
    });
  });
});
