/** Calls between servers over TLS, through real sockets, each showing a certificate to the other. */
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { EventEmitter, once } from 'node:events';
import { createServer as createHttpServer } from 'node:http';
import { type AddressInfo, createServer as listen, type Server, type Socket } from 'node:net';
import { expect, onTestFinished, test, vi } from 'vitest';
import { type Environment, systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import { listenForPeers } from '../../src/cluster/embedded-rpc-server.ts';
import { HttpPeerTransport, IDLE_PEER_MS } from '../../src/cluster/http-peer-transport.ts';
import { Peers, PeerUnreachableError } from '../../src/cluster/peer-client.ts';
import { fromWire, toWire } from '../../src/cluster/peer-encoding.ts';
import { QueueError } from '../../src/core/errors.ts';
import type { TlsCredentials } from '../../src/core/tls.ts';
import { createServer } from '../../src/http/server.ts';
import { makeAuthority } from '../support/authority.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { testQueue } from '../support/queue.ts';
import { countReachable } from '../support/reachable.ts';

/** Lets a server listen until the test ends. @returns it as a peer, and a client that can call it */
async function peerAt(server: Server, env: Environment = manualEnvironment(), scheme = 'http') {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  const calls = new Peers(env, new HttpPeerTransport({}, silentLogger));
  onTestFinished(() => calls.close().then(() => void server.close()));
  const address = `${scheme}://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { calls, peer: { name: 'other', address, secret: '' } };
}

test('an invalid certificate is logged once, and the next connection uses a renewed one', async () => {
  const authority = await makeAuthority('tests');
  const own = await authority.issue('server');
  const { queue } = await testQueue();
  const peers = {
    present: [],
    knows: (secret: string) => secret === 'theirs',
    answer: async (method: string, body: Uint8Array) => {
      if (method === 'refuse') throw new QueueError('forbidden', 'over its quota');
      return { body: toWire([method, (fromWire(body) as unknown[])[1]]), unsent: () => {} };
    },
  };
  const server = await createServer(queue, { peers, tls: { ...own, clientCa: authority.ca } });
  onTestFinished(() => server.stop(0));
  const peer = { name: 'other', address: await server.listen('127.0.0.1', 0), secret: 'theirs' };
  expect(peer.address).toMatch(/^https:/);

  const told: unknown[] = [];
  const tell = (fields: object, message: string) => void told.push([fields, message]);
  let tls: TlsCredentials = {};
  const calls = new Peers(
    systemEnvironment(),
    new HttpPeerTransport(() => tls, { info: tell, warn: tell, error: tell }),
  );
  onTestFinished(() => calls.close());
  const call = () => calls.call(peer, 'look', [1], 30_000);

  for (let index = 0; index < 3; index++) await expect(call()).rejects.toThrow(PeerUnreachableError);
  const message = 'failed to call a peer; check the certificates of both servers';
  const { address } = peer;
  expect(told).toEqual([[{ address, code: 'SELF_SIGNED_CERT_IN_CHAIN' }, message]]);
  tls = { ca: authority.ca };
  await expect(call()).rejects.toThrow(PeerUnreachableError);
  expect(told[1]).toEqual([{ address, code: 'ERR_SSL_TLSV13_ALERT_CERTIFICATE_REQUIRED' }, message]);
  tls = { ca: authority.ca, ...(await (await makeAuthority('strangers')).issue('server')) };
  await expect(call()).rejects.toThrow(PeerUnreachableError);
  expect(told[2]).toEqual([{ address, code: 'UND_ERR_SOCKET' }, message]);
  tls = { ca: authority.ca, ...own };
  await expect(call()).resolves.toEqual(['look', [1]]);

  await expect(calls.call(peer, 'refuse', [], 30_000)).rejects.toMatchObject({
    code: 'forbidden',
    detail: 'over its quota',
  });
  const stranger = calls.call({ ...peer, secret: 'guess' }, 'look', [], 30_000);
  await expect(stranger).rejects.toMatchObject({ name: 'PeerUnreachableError', wasSent: false });
});

test('a call to a peer that never answers ends at its time-out, with an unknown outcome', async () => {
  const [silent, env] = [listen(), manualEnvironment()];
  const { calls, peer } = await peerAt(silent, env);
  const ended = calls.call(peer, 'ping', [], 2_000).catch((error: unknown) => error);
  await once(silent, 'connection');
  await env.advance(2_000);
  expect(await ended).toMatchObject({ name: 'PeerUnreachableError', wasSent: true });
});

test('a call whose route vanishes after the request has an unknown outcome', async () => {
  const lostRoute = Object.assign(new Error('read EHOSTUNREACH'), { code: 'EHOSTUNREACH', syscall: 'read' });
  let outgoing: Socket;
  const onSend = (message: unknown) => (outgoing = (message as { socket: Socket }).socket);
  subscribe('undici:client:sendHeaders', onSend);
  onTestFinished(() => void unsubscribe('undici:client:sendHeaders', onSend));
  const { calls, peer } = await peerAt(createHttpServer(() => outgoing.destroy(lostRoute)));
  await expect(calls.call(peer, 'enqueue', [], 2_000)).rejects.toMatchObject({ wasSent: true });
});

test('closing ends a call that is still connecting, and refuses later calls', async () => {
  const silent = listen((socket) => onTestFinished(() => void socket.destroy()));
  const { calls, peer } = await peerAt(silent, manualEnvironment(), 'https');
  const ended = calls.call(peer, 'rescue', [], 3_600_000).catch((error: unknown) => error);
  await once(silent, 'connection');
  await calls.close();
  expect(await ended).toBeInstanceOf(PeerUnreachableError);
  await expect(calls.call(peer, 'purge', [], 3_600_000)).rejects.toMatchObject({ wasSent: false });
});

test('aborted long polls open no further connections, and an answered one keeps its connection', async () => {
  const POLLS = 20;
  const seen = { connections: 0, requests: 0, closed: 0 };
  const server = createHttpServer((_request, response) => {
    if (++seen.requests > POLLS) response.end(toWire([]));
  });
  server.on('connection', (socket) => {
    seen.connections++;
    socket.on('close', () => seen.closed++);
  });
  const { calls, peer } = await peerAt(server, systemEnvironment());
  const aborts = Array.from({ length: POLLS }, () => new AbortController());
  const polls = Promise.allSettled(aborts.map(({ signal }) => calls.call(peer, 'ready', [], 60_000, signal)));
  await expect.poll(() => seen.requests, { timeout: 30_000 }).toBe(POLLS);
  for (const abort of aborts) abort.abort();
  await polls;
  await expect.poll(() => seen.closed, { timeout: 30_000 }).toBe(POLLS);
  for (let call = 0; call < 3; call++) await calls.call(peer, 'ready', [], 60_000);
  expect(seen.connections).toBe(POLLS + 1);
});

test.each([
  ['task', true],
  ['lease', false],
  ['cancel', false],
])('a large answer to %s waits for a turn of its key (may be refused: %s)', async (method, isRead) => {
  const send = async () => ({ status: 200, body: toWire('x'.repeat(20_000)) });
  const calls = new Peers(systemEnvironment(), { send, disconnect: () => {}, close: async () => {} });
  const key = { id: 'k', share: 1, turn: vi.fn(async () => {}) };
  await calls.call({ name: 'other', address: 'http://other', secret: '' }, method, [], 30_000, undefined, key);
  expect(key.turn.mock.calls).toEqual([[isRead]]);
});

/** Starts the listener of an embedded queue. @returns it as a peer, and a client that can call it */
async function embeddedPeer(answerTo: (method: string) => Promise<unknown>) {
  const answer = async (method: string) => ({ body: toWire(await answerTo(method)), unsent: () => {} });
  const { url, close } = await listenForPeers({ present: [], knows: () => true, answer }, '127.0.0.1', 0, () => {});
  const transport = new HttpPeerTransport({}, silentLogger);
  const calls = new Peers(manualEnvironment(), transport);
  onTestFinished(() => calls.close().then(close));
  return { calls, transport, close, peer: { name: 'other', address: url, secret: '' } };
}

test('Q10: the transport evicts idle peers, but none with a running call', async () => {
  const slow = Promise.withResolvers<string>();
  const { calls, transport, peer } = await embeddedPeer(async (method) => method === 'slow' && slow.promise);
  const clock = vi.spyOn(performance, 'now');
  onTestFinished(() => clock.mockRestore());
  const running = calls.call(peer, 'slow', [], 30_000);
  for (let program = 1; program <= 20; program++) {
    clock.mockReturnValue(program * IDLE_PEER_MS);
    await calls.call({ ...peer, name: `program ${program}` }, 'ping', [], 30_000);
  }
  const keptPools = countReachable([transport], (object) => object instanceof EventEmitter);
  expect(keptPools.get('PoolShares.#usages')).toBe(2);
  slow.resolve('done');
  expect(await running).toBe('done');
});

test('the listener of an embedded queue sends its last answers before it closes', async () => {
  const [called, stopped] = [Promise.withResolvers<void>(), Promise.withResolvers<string>()];
  const { calls, peer, close } = await embeddedPeer(() => {
    called.resolve();
    return stopped.promise;
  });
  const leasing = calls.call(peer, 'lease', [], 30_000);
  await called.promise;
  const closing = close();
  // Larger than the buffers of a socket.
  stopped.resolve('x'.repeat(8_000_000));
  expect(await leasing).toHaveLength(8_000_000);
  await closing;
});
