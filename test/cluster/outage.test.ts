/** One server whose database in memory stops answering, on a clock that the test moves. */
import { expect, onTestFinished, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { ClusterQueue } from '../../src/cluster/cluster-queue.ts';
import { HttpPeerTransport } from '../../src/cluster/http-peer-transport.ts';
import { refused } from '../../src/core/errors.ts';
import type { WideColumnDatabase } from '../../src/storage/cassandra/wide-column.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { connectTo } from '../cassandra/memory-keyspace.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { startOnManualClock } from './support/servers.ts';

const LEASE_MS = 20_000;

/** Starts an otherwise idle server, and leases a task. No call of a client is in flight when the outage begins. */
async function leaseOnIdleServer() {
  const env = { ...manualEnvironment(), soon: setImmediate };
  const direct = connectTo(new MemoryDatabase(env.now));
  let outage = Promise.resolve();
  const database: WideColumnDatabase = {
    ...direct,
    read: (query) => outage.then(() => direct.read(query)),
    readRange: (query) => outage.then(() => direct.readRange(query)),
    scan: (query) => outage.then(() => direct.scan(query)),
    writeIf: (mutations) => outage.then(() => direct.writeIf(mutations)),
  };
  const settled = async <T>(call: Promise<T>): Promise<T> => (await Promise.all([call, env.advance(1_000)]))[0];
  const queue = await settled(startOnManualClock(env, database));
  onTestFinished(() => settled(queue.stop()));
  await settled(queue.enqueue('mail', { payload: 1 }));
  const [task] = await settled(queue.lease({ leaseMs: LEASE_MS }));
  await env.advance(LEASE_MS / 2);
  return {
    env,
    async outageOf(ms: number): Promise<void> {
      const { promise, resolve: end } = Promise.withResolvers<void>();
      outage = promise;
      await env.advance(ms);
      end();
    },
    state: async () => (await settled(queue.task('mail', task!.id))).state,
  };
}

test.each([
  ['during the outage', 2 * LEASE_MS],
  ['right after the outage', LEASE_MS / 2 - 2_000],
])('a lease that would run out %s lasts until its worker could have extended it', async (_, outageMs) => {
  const { env, outageOf, state } = await leaseOnIdleServer();
  await outageOf(outageMs);
  await env.advance(5_000);
  expect(await state()).toBe('leased');
  await env.advance(10_000);
  expect(await state()).toBe('ready');
});

test('the log says what is wrong with an address that the database refuses after an outage', async () => {
  const env = { ...manualEnvironment(), soon: setImmediate };
  const lines: object[] = [];
  const log = { ...silentLogger, warn: (fields: object) => void lines.push(fields) };
  const open = () => Promise.reject(lines.length === 0 ? new StoreUnavailableError('away') : refused('dc', 'unknown'));
  const queue = await ClusterQueue.start(open, { env, log, transport: new HttpPeerTransport({}, silentLogger) }, 0);
  onTestFinished(() => queue.stop());
  await env.advance(5_000);
  expect(lines[1]).toMatchObject({ detail: 'dc: unknown' });
});
