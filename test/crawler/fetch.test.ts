import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { once } from 'node:events';
import { brotliCompressSync, deflateSync, gzipSync } from 'node:zlib';
import { expect, it, onTestFinished } from 'vitest';
import { newGet, parseRetryAfter } from '../../crawler-example/fetch.ts';
import { send, serve, site } from './support/web.ts';

const MiB = 1024 * 1024;
const GZIP = { 'content-encoding': 'gzip' };
const get = newGet({ allowPrivate: true, contact: 'me@example.org' });

it('names the crawler and its owner, and decompresses the answer', async () => {
  const { origin } = await serve(({ headers }, r) =>
    send(r, { headers: GZIP, body: gzipSync(`${headers['user-agent']} ${headers.accept}`) }),
  );
  expect(String((await get(origin)).body)).toBe('ebbmark-crawler/0.1 (+me@example.org) */*');
});

it.each([
  ['x-gzip', gzipSync],
  ['gzip \t', gzipSync],
  ['deflate', deflateSync],
  ['br', brotliCompressSync],
  ['UTF-8', (text: string) => Buffer.from(text)],
])('decodes %s, although it has not asked for it', async (encoding, encode) => {
  const { origin } = await serve(site({ '/': { headers: { 'content-encoding': encoding }, body: encode('text') } }));
  expect(String((await get(origin)).body)).toBe('text');
});

it('returns a redirect without following it', async () => {
  const { origin, asked } = await serve(site({ '/': { status: 302, headers: { location: '/next#part' } } }));
  expect(await get(origin)).toMatchObject({ status: 302, location: `${origin}/next` });
  expect(asked).toHaveLength(1);
});

it('keeps the raw bytes of a Location header, as browsers do', async () => {
  const answer = 'HTTP/1.1 302 Found\r\nlocation: /\xe6\x97\xa5?\x93\xfa\r\n\r\n';
  const { origin } = await serve(({ socket }) => socket.end(answer, 'latin1'));
  expect((await get(origin)).location).toBe(`${origin}/%E6%97%A5?%93%FA`);
});

it.each([
  ['gzip', 'Z_DATA_ERROR'],
  ['gzip, gzip', 'unknown content-encoding'],
  ['zstd', 'unknown content-encoding'],
])('refuses noise that claims to be %s', async (encoding, message) => {
  const { origin } = await serve(site({ '/': { headers: { 'content-encoding': encoding }, body: 'noise' } }));
  await expect(get(origin)).rejects.toThrow(message);
});

it('takes an empty body as it is, whatever its encoding', async () => {
  const { origin } = await serve(site({ '/': { headers: { ...GZIP, 'content-length': '0' } } }));
  expect((await get(origin)).body).toHaveLength(0);
});

it('stops a compression bomb at the limit', async () => {
  const { origin } = await serve(site({ '/': { headers: GZIP, body: gzipSync(Buffer.alloc(128 * MiB)) } }));
  const before = process.memoryUsage().arrayBuffers;
  expect((await get(origin, { maxBytes: MiB })).body.length).toBe(MiB);
  expect(process.memoryUsage().arrayBuffers - before).toBeLessThan(16 * MiB);
});

it.each([
  [200, {}, 5 * MiB],
  [200, GZIP, 5 * MiB],
  [404, {}, 0],
])('cuts the connection of an endless body: %d %j', async (status, headers, bytes) => {
  const chunk = gzipSync(Buffer.alloc(64 * 1024), { level: 0 });
  let closed: Promise<unknown> | undefined;
  const { origin } = await serve((_, response) => {
    closed = once(response, 'close');
    const more = (): void => {
      while (!response.destroyed && response.write(chunk));
    };
    response.writeHead(status, headers).on('drain', more);
    more();
  });
  expect((await get(origin)).body.length).toBe(bytes);
  await closed;
});

it.each(['/silent', '/slow', '/slow-gzip'])('gives up on %s', async (path) => {
  const { origin } = await serve((_, response) => {
    if (path === '/silent') return;
    response.writeHead(200, path === '/slow' ? {} : GZIP);
    const timer = setInterval(() => response.write(gzipSync('')), 20);
    response.on('close', () => clearInterval(timer));
  });
  const impatient = newGet({ allowPrivate: true, timeoutMs: 300 });
  await expect(impatient(origin + path)).rejects.toMatchObject({ message: 'timeout', remedy: 'wait' });
});

it.each([
  ['no answer', '', 'wait'],
  ['noise', 'this is not HTTP\r\n\r\n', 'retry'],
  ['huge headers', `HTTP/1.1 200 OK\r\nx: ${'y'.repeat(100_000)}\r\n\r\n`, 'retry'],
])('fails on %s', async (_, text, remedy) => {
  const { origin } = await serve(({ socket }) => socket.end(text));
  await expect(get(origin)).rejects.toMatchObject({ remedy });
});

it('fails if a reset cuts a body without a length', async () => {
  const { origin } = await serve(({ socket }) => {
    const reset = (): void => void socket.resetAndDestroy();
    subscribe('undici:request:headers', reset);
    onTestFinished(() => void unsubscribe('undici:request:headers', reset));
    socket.write('HTTP/1.0 200 OK\r\n\r\nhalf a page');
  });
  await expect(get(origin)).rejects.toMatchObject({ remedy: 'wait' });
});

it('ends when the lease is lost', async () => {
  const lease = new AbortController();
  const { origin } = await serve(() => lease.abort('lost'));
  await expect(get(origin, { signal: lease.signal })).rejects.toBe('lost');
});

it.each([
  ['', null],
  ['0', 0],
  ['120', 120_000],
  ['999999999', 3_600_000],
  ['Thu, 01 Jan 2026 00:00:30 GMT', 30_000],
  ['Thursday, 01-Jan-26 00:00:30 GMT', 30_000],
  ['Wed, 31 Dec 2025 00:00:00 GMT', 0],
  ['-5', null],
  ['1.5', null],
  ['soon', null],
])('Retry-After: %s is %s ms', (text, ms) => {
  expect(parseRetryAfter(text, Date.parse('2026-01-01T00:00:00Z'))).toBe(ms);
});
