/** The client behind a reverse proxy that has limits of its own, and behind the forward proxy of a company network. */
import { channel } from 'node:diagnostics_channel';
import { once } from 'node:events';
import http from 'node:http';
import net from 'node:net';
import { expect, it, onTestFinished, vi } from 'vitest';
import { proxyAuthorization, proxyFor } from '../../src/client/forward-proxy.ts';
import { type Client, type ClientOptions, HttpQueue } from '../../src/client/index.ts';
import { eventually, serverForTest, type TestServer } from '../http/support/server.ts';
import { makeAuthority } from '../support/authority.ts';
import { listen } from '../support/listen.ts';
import { times } from '../support/times.ts';
import { clientFor } from './support/queue.ts';

/** Starts a proxy that passes requests and tunnels on to a server, whatever host they name. */
async function startProxy(
  { port }: TestServer,
  statusFor: (bytes: number, path: string) => number | null = () => null,
  page = '<html>',
) {
  const seen: http.IncomingMessage[] = [];
  const proxy = http.createServer((request, response) => {
    seen.push(request);
    const status = statusFor(Number(request.headers['content-length'] ?? 0), request.url!);
    if (status !== null) return void request.resume().once('end', () => response.writeHead(status).end(page));
    const { method, headers, url } = request;
    const options = { port, method, path: new URL(url!, 'http://x').pathname, agent: false };
    const passed = http.request({ ...options, headers: { ...headers, host: `127.0.0.1:${port}` } }, (answer) =>
      answer.pipe(response.writeHead(answer.statusCode!, { ...answer.headers, server: 'nginx' })),
    );
    request.pipe(passed);
  });
  proxy.on('connect', (request, socket) => {
    seen.push(request);
    if (request.headers['proxy-authorization'] === undefined) return void socket.end('HTTP/1.1 407 No\r\n\r\n');
    const tunnel = net.connect(port, '127.0.0.1', () => socket.write('HTTP/1.1 200 OK\r\n\r\n'));
    for (const end of [socket, tunnel]) end.on('error', () => {});
    socket.pipe(tunnel).pipe(socket);
  });
  return { seen, host: (await listen(proxy)).host };
}

function connect(url: string, options: ClientOptions = {}, env: Record<string, string> = {}): Client {
  for (const [name, value] of Object.entries(env)) vi.stubEnv(name, value);
  const client = clientFor(url, options);
  vi.unstubAllEnvs();
  return client;
}

it('counts the size of a call in bytes, so that text in any script passes a default nginx', async () => {
  const server = await serverForTest();
  const { host, seen } = await startProxy(server);
  const publisher = connect(`http://${host}`).publisher();
  await Promise.all(times(40, () => publisher.publish('mail', '日'.repeat(10_000))));
  expect(seen.map(({ headers }) => Number(headers['content-length']) <= 1024 * 1024)).toEqual([true, true]);
});

it('splits a call that a proxy finds too large, keeps the order, and fails only a task that never fits', async () => {
  const server = await serverForTest();
  const { host, seen } = await startProxy(server, (bytes) => (bytes > 5_000 ? 413 : null));
  const publisher = connect(`http://${host}`).publisher();
  const publishAll = (sizes: readonly number[]) =>
    Promise.allSettled(sizes.map((size, n) => publisher.publish('mail', { n, text: 'x'.repeat(size) })));
  const outcomes = await publishAll([1_000, 1_000, 1_000, 6_000, 1_000, 1_000, 1_000, 1_000]);
  expect(outcomes[3]).toMatchObject({ reason: { code: 'body-too-large', detail: expect.stringContaining('proxy') } });
  expect(await server.queue.lease({ max: 9 })).toMatchObject([0, 1, 2, 4, 5, 6, 7].map((n) => ({ payload: { n } })));
  seen.length = 0;
  await publishAll(new Array(8).fill(1_000));
  expect(seen.filter(({ headers }) => Number(headers['content-length']) > 5_000)).toEqual([]);
});

it('returns to large calls a minute after a proxy has refused one', async () => {
  const statuses = [413];
  const { host, seen } = await startProxy(await serverForTest(), () => statuses.pop() ?? null);
  const publisher = connect(`http://${host}`).publisher();
  const publishTwo = () => Promise.all([1, 2].map((n) => publisher.publish('mail', n)));
  await publishTwo();
  const now = performance.now.bind(performance);
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => now() + 60_000);
  onTestFinished(() => clock.mockRestore());
  seen.length = 0;
  await publishTwo();
  expect(seen).toHaveLength(1);
});

it('stops sending a body that was refused, because a reset of that connection would end the process', async () => {
  const proxy = net.createServer();
  const publisher = connect((await listen(proxy)).url).publisher();
  const bytes = 20_000_000;
  const published = publisher.publish('mail', 'x'.repeat(bytes));
  const [socket] = (await once(proxy, 'connection')) as [net.Socket];
  await once(socket, 'readable');
  socket.write('HTTP/1.1 413 Too Large\r\ncontent-length: 0\r\n\r\n');
  await expect(published).rejects.toMatchObject({ code: 'body-too-large' });
  await new Promise((resolve) => socket.on('error', resolve).on('close', resolve).resume());
  expect(socket.bytesRead).toBeLessThan(bytes);
});

it.each([
  [401, 'unauthenticated'],
  [403, 'forbidden'],
])('does not take the status %i of a proxy for an outage', async (status, code) => {
  const { host, seen } = await startProxy(await serverForTest(), () => status);
  await expect(connect(`http://${host}`).publisher().publish('mail', 1)).rejects.toMatchObject({ code });
  expect(seen).toHaveLength(1);
});

it.each([
  [403, '<html>'],
  [401, '{"code": "unauthenticated", "detail": "a gateway"}'],
  [200, '{"status": "maintenance"}'],
  [204, ''],
])('a worker outlasts the answer %i %s of a proxy, to a lease call and to a settlement', async (status, page) => {
  const server = await serverForTest();
  const blocked = new Set(['/v1/leases', '/v1/leases/settle']);
  const { host } = await startProxy(server, (_, path) => (blocked.delete(path) ? status : null), page);
  const client = connect(`http://${host}`, { onError: () => {} });
  void client.subscriber('mail').run(({ attempt }) => attempt);
  expect(await (await client.publisher().publish('mail', 1)).result()).toBe(1);
});

it('a drain lets a young lease call end by itself, because a proxy drops the answer after a half-close', async () => {
  const server = await serverForTest();
  const { host } = await startProxy(server);
  const client = connect(`http://${host}`);
  await client.me();
  void client.subscriber('mail').run(() => {});
  await eventually(() => server.queue.status().waiting === 1);
  const drained = client.drain();
  await server.queue.enqueue('mail', { payload: 1 });
  await drained;
  expect(server.queue.status()).toMatchObject({ leased: 0 });
});

it('a drain expects a proxy without headers in front of any address but the loopback', async () => {
  const server = await serverForTest({ anyHost: true });
  const client = connect(`http://0.0.0.0:${server.port}`, {}, { no_proxy: '*' });
  void client.subscriber('mail').run(() => {});
  const startedAt = performance.now();
  await eventually(() => server.queue.status().waiting === 1);
  await client.drain();
  expect(performance.now() - startedAt).toBeGreaterThan(900);
});

it('an aborted lease call still reads an answer that has begun', async () => {
  const server = http.createServer();
  const queue = new HttpQueue((await listen(server)).url);
  const controller = new AbortController();
  const leased = queue.lease({ signal: controller.signal });
  const [, response] = await once(server, 'request');
  const heads = channel('http.client.response.finish');
  const onHead = () =>
    setImmediate(() => {
      controller.abort();
      setTimeout(() => response.end('[{"id":"a"}]}'), 100);
    });
  heads.subscribe(onHead);
  onTestFinished(() => void heads.unsubscribe(onHead));
  response.write('{"tasks":');
  expect(await leased).toMatchObject([{ id: 'a' }]);
});

it('leases fewer tasks after a download that has used up much of their time', async () => {
  const server = await serverForTest();
  await server.queue.enqueue('mail', Array(16).fill({ payload: 1, maxRunMs: 200 }));
  const sizes: number[] = [];
  const link = net.createServer((socket) => {
    const upstream = net.connect(server.port, '127.0.0.1');
    for (const end of [socket, upstream]) end.on('error', () => {});
    socket.pipe(upstream);
    socket.on('data', (data) => sizes.push(...(String(data).match(/(?<="max":)\d+/) ?? []).map(Number)));
    upstream.on('data', (data: Buffer) => {
      upstream.pause();
      socket.write(data.subarray(0, -1));
      setTimeout(() => socket.write(data.subarray(-1), () => upstream.resume()), 800);
    });
  });
  const client = connect((await listen(link)).url, { onError: () => {} });
  void client.subscriber('mail').runBatch(() => {}, { size: 16 });
  await eventually(() => sizes.length > 1);
  expect(sizes.slice(0, 2)).toEqual([16, 2]);
});

it('sends plain requests to HTTP_PROXY', async () => {
  const { host, seen } = await startProxy(await serverForTest());
  const client = connect('http://queue.test:8080', {}, { http_proxy: `ada:p%20w@${host}`, no_proxy: 'other.test' });
  await client.publisher().publish('mail', 1);
  const headers = { host: 'queue.test:8080', 'proxy-authorization': `Basic ${btoa('ada:p w')}` };
  expect(seen).toMatchObject([{ url: 'http://queue.test:8080/v1/tasks', headers }]);
});

it('opens a tunnel through HTTPS_PROXY, and checks the certificate of the server', async () => {
  const authority = await makeAuthority('company');
  const tls = await authority.issue('server', { addresses: ['127.0.0.1', '192.0.2.1'] });
  const { host, seen } = await startProxy(await serverForTest({ tls, anyHost: true }));
  const me = (address: string, proxy: string) =>
    connect(address, { tls: { ca: authority.ca }, retryMs: 0 }, { https_proxy: proxy, no_proxy: 'other.test' }).me();
  await expect(me('https://192.0.2.1', `http://ada:pw@${host}`)).resolves.toMatchObject({ requiresKeys: false });
  expect(seen).toMatchObject([{ method: 'CONNECT', url: '192.0.2.1:443' }]);
  await expect(me('https://192.0.2.2', `http://ada:pw@${host}`)).rejects.toThrow('ERR_TLS_CERT_ALTNAME_INVALID');
  await expect(me('https://192.0.2.1', `http://${host}`)).rejects.toThrow('refused the tunnel with the status 407');
});

it.each([
  ['https://queue.example.org', 'example.org', false],
  ['https://queue.example.org', 'a.test, .EXAMPLE.org', false],
  ['https://queue.example.org', 'queue.example.org:443', false],
  ['https://queue.example.org', '*', false],
  ['https://10.1.2.3', '10.0.0.0/8', false],
  ['https://localhost:8080', '', false],
  ['https://[::1]:8080', '', false],
  ['http://queue.example.org', '', false],
  ['https://queue.example.org', 'ample.org,queue.example.org:80,10.0.0.0/8,', true],
  ['https://11.1.2.3', '10.0.0.0/8', true],
])('%s with NO_PROXY=%s uses the proxy: %s', (url, NO_PROXY, isUsed) => {
  expect(proxyFor(new URL(url), { HTTPS_PROXY: 'proxy.test:3128', NO_PROXY }) !== null).toBe(isUsed);
});

it('a proxy that never opens the tunnel outlasts neither requestTimeoutMs nor close()', async () => {
  const proxy = net.createServer((socket) => socket.resume());
  const env = { https_proxy: (await listen(proxy)).host, no_proxy: 'other.test' };
  const client = connect('https://queue.test', { retryMs: 0, requestTimeoutMs: 20 }, env);
  const connected = once(proxy, 'connection');
  await expect(client.me()).rejects.toThrow('no answer within 20 ms');
  const [socket] = await connected;
  client.close();
  await once(socket, 'close', { signal: AbortSignal.timeout(8_000) });
});

it('reads the address of a proxy as curl does', () => {
  const proxy = proxyFor(new URL('https://queue.test'), { HTTPS_PROXY: 'HTTP://ada:50%x%21@proxy.test' });
  expect(proxyAuthorization(proxy!)).toEqual({ 'proxy-authorization': `Basic ${btoa('ada:50%x!')}` });
});

it.each(['100%', 'ab%cd'])('accepts the password %s, which is not valid percent-encoding', async (password) => {
  const { host, seen } = await startProxy(await serverForTest());
  const client = connect(`http://bob:${password}@queue.test`, {}, { http_proxy: `ada:${password}@${host}` });
  await client.publisher().publish('mail', 1);
  expect(seen).toHaveLength(1);
});
