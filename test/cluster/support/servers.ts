/** Several servers in this process. They use real sockets, and share the simulator's database in memory. */
import { Agent } from 'undici';
import { expect, onTestFinished } from 'vitest';
import { systemEnvironment } from '../../../src/api/environment.ts';
import { silentLogger } from '../../../src/api/logger.ts';
import { ClusterQueue } from '../../../src/cluster/cluster-queue.ts';
import { HttpPeerTransport } from '../../../src/cluster/http-peer-transport.ts';
import { type PeerRequest, type PeerResponse, PeerUnreachableError } from '../../../src/cluster/peer-client.ts';
import { ROLES } from '../../../src/core/api-key.ts';
import { shardOf } from '../../../src/core/message-keys.ts';
import { createServer, type ServerOptions } from '../../../src/http/server.ts';
import { systemRuntime } from '../../../src/storage/cassandra/cql/system-runtime.ts';
import { startKeyspace } from '../../../src/storage/cassandra/keyspace.ts';
import type { Mutation, RowsQuery, WideColumnDatabase } from '../../../src/storage/cassandra/wide-column.ts';
import { StoreUnavailableError } from '../../../src/storage/store.ts';
import { connectTo } from '../../cassandra/memory-keyspace.ts';
import { MemoryDatabase } from '../../simulation/wide-column/memory-database.ts';
import type { ManualEnvironment } from '../../support/manual-environment.ts';

const SHARDS = 6;
export const SOON = { timeout: 30_000, interval: 10 };

type Server = Awaited<ReturnType<typeof startServer>>;

/** Starts servers that require API keys, and waits until each owns its share of the shards. */
export async function startServers(count: number, options: ServerOptions = {}) {
  const tables = new MemoryDatabase(Date.now);
  const direct = connectTo(tables);
  let gate: (query: RowsQuery) => Promise<void> | null = () => null;
  const read: WideColumnDatabase['read'] = async (query) => {
    await gate(query);
    return direct.read(query);
  };
  let failing = { times: 0, matches: (_: Mutation): boolean => false };
  const write: WideColumnDatabase['write'] = async (mutations) => {
    if (mutations.some(failing.matches) && failing.times-- > 0) throw new StoreUnavailableError('timed out');
    return direct.write(mutations);
  };
  const servers: Server[] = [];
  const startOne = () => startServer({ ...direct, read, write }, options);
  while (servers.length < count) {
    const server = await startOne();
    await server.queue.reachableAt(server.url);
    servers.push(server);
  }
  const sharesOf = async ({ queue }: Server) => (await queue.servers()).map(({ shards }) => shards.length);
  const even = servers.map(() => servers.map(() => SHARDS / count));
  await expect.poll(() => Promise.all(servers.map(sharesOf)), SOON).toEqual(even);
  const agent = new Agent();
  onTestFinished(() => agent.destroy());

  return {
    servers,
    /** The first two servers: tests call `entry`, which forwards to `owner`. */
    entry: servers[0]!,
    owner: servers[1]!,
    tables,

    /** Fails the next batches that have a matching mutation. */
    failWrites(times: number, matches: (mutation: Mutation) => boolean): void {
      failing = { times, matches };
    },

    /** Starts one more server. It gets no shards until the test calls `reachableAt`. */
    startOne,

    /** Finds a topic with this prefix that a server owns. */
    async topicAt({ queue, url }: Server, prefix: string): Promise<string> {
      const { shards } = (await queue.servers()).find(({ address }) => address === url)!;
      const names = Array.from({ length: 100 }, (_, index) => prefix + index);
      return names.find((name) => shards.includes(shardOf(name, SHARDS)))!;
    },

    /** Creates an API key with one prefix. @returns a function that calls a server with that key */
    async tenant(prefix: string) {
      const { key } = await servers[0]!.queue.keys.createKey({ name: prefix, roles: ROLES, prefixes: [prefix] });
      const headers = { authorization: `Bearer ${key}`, 'content-type': 'application/json' };
      return async ({ url }: Server, method: string, path: string, body?: unknown) => {
        const request = { origin: url, path, method, headers, body: body === undefined ? null : JSON.stringify(body) };
        const response = await agent.request(request);
        return { status: response.statusCode, json: await response.body.json() };
      };
    },

    /** Holds back the reads of a topic's message ids, until `release` or the end of the test. */
    holdMessageIds(topic: string) {
      const { promise, resolve: release } = Promise.withResolvers<void>();
      onTestFinished(() => release());
      const held = { reads: 0, release };
      gate = ({ table, key }) => {
        if (table.name !== 'message' || key.topic !== topic) return null;
        held.reads++;
        return promise;
      };
      return held;
    },
  };
}

/** A transport on which a connection can break while its request is still on the way. */
class LateTransport extends HttpPeerTransport {
  #onSend: { readonly method: string; take(request: PeerRequest): void } | null = null;

  /** Fails the next request of this method. @returns a function that delivers that request after all */
  holdNext(method: string): Promise<() => Promise<PeerResponse>> {
    return new Promise((resolve) => {
      this.#onSend = { method, take: (request) => resolve(() => super.send(request)) };
    });
  }

  override async send(request: PeerRequest): Promise<PeerResponse> {
    if (this.#onSend?.method !== request.pool) return super.send(request);
    this.#onSend.take({ ...request, signal: new AbortController().signal });
    this.#onSend = null;
    throw new PeerUnreachableError('the connection broke', true);
  }
}

export function startQueue(database: WideColumnDatabase, transport = new HttpPeerTransport({}, silentLogger)) {
  const connection = { database, runtime: systemRuntime, log: silentLogger };
  const open = () => startKeyspace(connection, { shards: SHARDS, consistency: 'global', isNew: true });
  const env = { ...systemEnvironment(), soon: setImmediate };
  return ClusterQueue.start(open, { env, log: silentLogger, transport });
}

async function startServer(database: WideColumnDatabase, options: ServerOptions) {
  const transport = new LateTransport({}, silentLogger);
  const queue = await startQueue(database, transport);
  const http = await createServer(queue, { ...options, keys: queue.keys, peers: queue.peers });
  onTestFinished(() => http.stop(0).then(() => queue.stop()));
  const url = await http.listen('127.0.0.1', 0);
  /** The number of calls of a method that this server has made to its peers, and that have ended. */
  const peerCalls = (method: string): number => queue.metrics().peerCalls.get(method)?.seconds.count ?? 0;
  return { queue, transport, budgets: http.budgets, url, peerCalls };
}

/** Starts a queue with two shards. The database shows the time of `env`, and the start needs that time to pass. */
export function startOnManualClock(env: ManualEnvironment & { soon: typeof setImmediate }, direct: WideColumnDatabase) {
  const readClocks = async () => [{ theirs: env.now(), sentAt: env.monotonic(), answeredAt: env.monotonic() }];
  const connection = { database: { ...direct, readClocks }, runtime: { ...env, wall: env.now }, log: silentLogger };
  const open = () => startKeyspace(connection, { shards: 2, consistency: 'global', isNew: true });
  return ClusterQueue.start(open, { env, log: silentLogger, transport: new HttpPeerTransport({}, silentLogger) });
}
