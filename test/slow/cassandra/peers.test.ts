/** Two servers that both reach Cassandra. Each reaches the other through a proxy, which can hold back answers. */
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { HttpQueue } from '../../../src/client/http-queue.ts';
import { openKeys } from '../../../src/open.ts';
import {
  kill,
  type ServerProcess,
  shardsOf,
  startServer,
  until,
  untilEven,
  untilReady,
} from '../../support/server-process.ts';
import { TcpProxy } from '../../support/tcp-proxy.ts';
import { Probes } from '../faults/support/probes.ts';
import { database, queueOn, sharedKeyspace } from './support/keyspace.ts';

const SOON_MS = 60_000;

interface Proxied extends ServerProcess {
  readonly proxy: TcpProxy;
}

describe.skipIf(database === null)('two servers behind proxies', () => {
  const address = sharedKeyspace();
  const servers: Proxied[] = [];
  const topicOf = (server: Proxied, prefix: string): string =>
    new Probes(prefix, shardsOf(server).slice(0, 1)).topics[0]!;

  let adminKey: string;

  async function addServer(): Promise<void> {
    const proxy = new TcpProxy('127.0.0.1:1');
    const proxyPort = await proxy.listen();
    const args = ['--advertise', `http://127.0.0.1:${proxyPort}`, '--require-keys', 'on'];
    const server = await startServer(address, { args });
    proxy.target = new URL(server.url).host;
    servers.push({ ...server, queue: new HttpQueue(server.url, { key: adminKey }), proxy });
    await untilReady(server);
  }

  beforeAll(async () => {
    const { keys, close } = await openKeys({ store: address });
    const { key } = await keys.createKey({ name: 'tests', roles: ['admin', 'produce', 'consume'] });
    await close();
    adminKey = key;
    for (const _ of [1, 2]) await addServer();
    await untilEven(servers);
  });
  afterAll(async () => {
    await Promise.all(servers.flatMap((server) => [kill(server), server.proxy.close()]));
  });

  it('pass payloads on unchanged, and accept the same sizes', async () => {
    const [owner, other] = servers as [Proxied, Proxied];
    const topic = topicOf(owner, 'same-');
    const payloads = [`\uFEFF${'a;b\n'.repeat(99)}`, `${'x'.repeat(300)}\ud83d`, new Uint8Array([0, 255])];
    await other.queue.enqueue(
      topic,
      payloads.map((payload) => ({ payload })),
    );
    const tasks = await other.queue.lease({ topics: [topic], max: 3, waitMs: SOON_MS, leaseMs: 3_600_000 });
    expect(tasks.map(({ payload }) => payload)).toEqual(payloads);
    const floats = new Array(7).fill({ payload: new Array(140_000).fill(0.5) });
    expect((await other.queue.enqueue(topic, floats)).filter(({ id }) => id !== null)).toHaveLength(7);
  });

  it('watch the leases of both owners in one call', async () => {
    const topics = servers.map((server) => topicOf(server, 'watched-'));
    const { queue } = servers[0]!;
    for (const topic of topics) await queue.enqueue(topic, [{ payload: 1 }]);
    const tasks = [];
    for (const topic of topics) tasks.push(...(await queue.lease({ topics: [topic], waitMs: SOON_MS })));
    for (let task = tasks.at(-1); task !== undefined; tasks.pop(), task = tasks.at(-1)) {
      const watching = queue.watchLeases({ leaseIds: tasks.map(({ leaseId }) => leaseId), waitMs: SOON_MS });
      await queue.cancel(task.topic, task.id);
      expect((await watching).ended).toMatchObject([{ leaseId: task.leaseId, cause: 'cancelled' }]);
    }
  });

  it('release the tasks of a lease call whose answer was lost between them', async () => {
    const [owner, other] = servers as [Proxied, Proxied];
    const topic = topicOf(owner, 'lost-');
    await owner.queue.enqueue(topic, [{ payload: 1, maxAttempts: 1 }]);
    const request = { topics: [topic], leaseMs: 3_600_000 };
    const leased = async (count: number) => expect((await owner.queue.topic(topic)).counts.leased).toBe(count);
    owner.proxy.hold();
    expect(await other.queue.lease(request)).toEqual([]);
    owner.proxy.cut();
    await until(SOON_MS, () => leased(0));
    expect(await other.queue.lease({ ...request, waitMs: SOON_MS })).toMatchObject([{ attempt: 1 }]);
    await untilEven(servers);
  });

  it('notice a cut: a revoked key ends, one server serves all topics, and the other is not ready', async () => {
    const [zero, other] = (shardsOf(servers[0]!).includes(0) ? servers : servers.toReversed()) as [Proxied, Proxied];
    const { id, key } = await zero.queue.createKey({ name: 'revoked', roles: ['produce'] });
    const topic = topicOf(other, 'key-');
    const use = () => new HttpQueue(other.url, { key }).enqueue(topic, [{ payload: 1 }]);
    await until(SOON_MS, use);
    const probes = new Probes('cut-');
    await probes.put(zero.queue);

    for (const { proxy } of servers) proxy.hold();
    await zero.queue.revokeKey(id);
    await until(SOON_MS, () => expect(use()).rejects.toMatchObject({ code: 'unauthenticated' }));
    const { value: heir } = await until(SOON_MS, async () => {
      const heir = servers.find((server) => shardsOf(server).length === 32);
      expect(await heir?.readiness()).toMatchObject({ ready: true });
      return heir!;
    });
    const cutOff = servers.find((server) => server !== heir)!;
    expect(await cutOff.readiness()).toEqual({
      ready: false,
      reasons: [expect.stringContaining('cannot reach other servers')],
    });
    await cutOff.until(/failed to reach a peer/);
    expect((await probes.serve(heir.queue, SOON_MS)).settled).toBe(32);

    for (const { proxy } of servers) proxy.cut();
    await untilEven(servers);
    for (const server of servers) await untilReady(server);
  });

  it('take the shards of a third server that they cannot call, although it can call them', async () => {
    await addServer();
    await untilEven(servers);
    const [first, second, third] = servers as [Proxied, Proxied, Proxied];
    const probes = new Probes('one-way-');
    await probes.put(first.queue);
    third.proxy.hold();
    await until(SOON_MS, async () => expect(shardsOf(third)).toEqual([]));
    for (const server of [first, second]) await untilReady(server);
    expect(await third.readiness()).toMatchObject({ ready: false });
    expect((await probes.serve(second.queue, SOON_MS)).settled).toBe(32);

    third.proxy.cut();
    await untilEven(servers);
    for (const server of servers) await untilReady(server);
  });

  it('are replaced while they are frozen, and the replacement is ready only when it serves', async () => {
    await servers[0]!.queue.enqueue('frozen', [{ payload: 1 }]);
    for (const { child } of servers) child.kill('SIGSTOP');
    const replacement = await queueOn(address);
    await until(SOON_MS, async () => expect(await replacement.readiness()).toMatchObject({ ready: true }));
    expect(replacement.status().shards.owned).toBe(32);
    expect(await replacement.lease({ topics: ['frozen'] })).toHaveLength(1);
  });
});
