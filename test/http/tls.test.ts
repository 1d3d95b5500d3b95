/** HTTPS on real sockets: which clients the server admits, how it refuses the others, and how it stops. */
import { once } from 'node:events';
import { connect as connectPlain } from 'node:net';
import { type ConnectionOptions, connect, type TLSSocket } from 'node:tls';
import { describe, expect, it, onTestFinished } from 'vitest';
import { ConnectionError } from '../../src/client/errors.ts';
import { HttpQueue } from '../../src/client/http-queue.ts';
import type { TlsCredentials, TlsSource } from '../../src/core/tls.ts';
import type { HttpLogger } from '../../src/http/app.ts';
import type { ServerOptions } from '../../src/http/server.ts';
import { makeAuthority } from '../support/authority.ts';
import { connectRaw, eventually, rawGet, rawPost, sendRaw, serverForTest, type TestServer } from './support/server.ts';

const authority = await makeAuthority('tests');
const stranger = await makeAuthority('stranger');
const own = await authority.issue('server', { uses: ['server'] });
const client = await authority.issue('client', { uses: ['client'] });

interface Logged {
  readonly level: string;
  readonly fields: object;
  readonly message: string;
}

/** A server with TLS, and what it logs. */
async function serve(options: ServerOptions = {}): Promise<TestServer & { readonly logged: readonly Logged[] }> {
  const logged: Logged[] = [];
  const keep = (level: string) => (fields: object, message: string) => void logged.push({ level, fields, message });
  const log: HttpLogger = { debug: keep('debug'), info: keep('info'), warn: keep('warn'), error: keep('error') };
  const clients = { ca: authority.ca, ...client };
  const server = await serverForTest({ tls: own, log, ...options }, () => {}, clients);
  return { ...server, logged };
}

function callsOf(server: TestServer, tls: TlsSource): HttpQueue {
  const queue = new HttpQueue(server.url, { tls });
  onTestFinished(() => queue.close());
  return queue;
}

/** Calls the server once, on a new connection. @returns the error code, or null after a success */
async function failureOf(server: TestServer, tls: TlsCredentials): Promise<string | null> {
  try {
    await callsOf(server, tls).topics();
    return null;
  } catch (error) {
    if (!(error instanceof ConnectionError)) throw error;
    return String((error.cause as NodeJS.ErrnoException).code);
  }
}

async function secureSocket(server: TestServer, options: ConnectionOptions = {}): Promise<TLSSocket> {
  const socket = connect({ host: '127.0.0.1', port: server.port, ca: authority.ca, ...options });
  socket.on('error', () => {});
  onTestFinished(() => void socket.destroy());
  await once(socket, 'secureConnect');
  return socket;
}

describe('a server with a certificate', () => {
  it('serves the API over HTTPS', async () => {
    const server = await serve();
    expect(server.url).toMatch(/^https:\/\/127\.0\.0\.1:\d+$/);
    await server.expectAlive();
    expect(await failureOf(server, { ca: authority.ca })).toBeNull();
  });

  it('is trusted only by clients that know its CA, and only under its name', async () => {
    const server = await serve();
    expect(await failureOf(server, {})).toBe('UNABLE_TO_VERIFY_LEAF_SIGNATURE');
    expect(await failureOf(server, { ca: stranger.ca })).toBe('UNABLE_TO_VERIFY_LEAF_SIGNATURE');
    const elsewhere = await serve({ tls: await authority.issue('elsewhere', { addresses: ['127.0.0.9'] }) });
    expect(await failureOf(elsewhere, { ca: authority.ca })).toBe('ERR_TLS_CERT_ALTNAME_INVALID');
    const expired = await serve({ tls: await authority.issue('expired', { days: [-2, -1] }) });
    expect(await failureOf(expired, { ca: authority.ca })).toBe('CERT_HAS_EXPIRED');
  });

  it.each(['TLSv1', 'TLSv1.1'] as const)('speaks no %s', async (version) => {
    const server = await serve();
    // The client enables these old versions, so that the refusal comes from the server.
    const options = { minVersion: version, maxVersion: version, ciphers: 'DEFAULT@SECLEVEL=0' } as const;
    await expect(secureSocket(server, options)).rejects.toMatchObject({
      code: expect.stringMatching(/PROTOCOL_VERSION|ECONNRESET/),
    });
    await server.expectAlive();
  });

  it.each(['TLSv1.2', 'TLSv1.3'] as const)('speaks %s', async (version) => {
    const socket = await secureSocket(await serve(), { minVersion: version, maxVersion: version });
    expect(socket.getProtocol()).toBe(version);
  });

  it('tells a plain HTTP caller to use HTTPS, and logs it at debug', async () => {
    const server = await serve();
    const body = 'x'.repeat(100_000);
    const raw = await sendRaw(
      server.port,
      `POST /v1/leases HTTP/1.1\r\nHost: localhost\r\nContent-Length: ${body.length}\r\n\r\n${body}`,
    );
    const answer = await raw.closed;
    expect(answer).toMatch(/^HTTP\/1\.1 400 Bad Request\r\n/);
    expect(answer).toContain('content-type: application/problem+json');
    expect(answer).toContain(
      '"code":"invalid-input","detail":"This port needs HTTPS (TLS 1.2 or newer); for example: https',
    );
    expect(server.logged).toEqual([
      { level: 'debug', fields: { ip: '127.0.0.1' }, message: 'refused plain HTTP on a TLS port' },
    ]);
    await server.expectAlive();
  });

  it('survives invalid and aborted handshakes', async () => {
    const server = await serve();
    const hello = Buffer.from('1603010200010001fc0303', 'hex');
    for (const bytes of [hello, Buffer.concat([hello, Buffer.alloc(600, 7)]), Buffer.from('160000', 'hex')]) {
      for (const isReset of [true, false]) {
        const raw = await sendRaw(server.port, bytes);
        if (isReset) raw.socket.resetAndDestroy();
        else raw.socket.end();
        await raw.closed;
      }
    }
    const silent = await connectRaw(server.port);
    silent.socket.end();
    await silent.closed;
    await server.expectAlive();
    expect(server.logged.filter(({ level }) => level !== 'debug')).toEqual([]);
  });

  it.each([
    ['that says nothing', Buffer.alloc(0)],
    ['that begins a handshake and goes no further', Buffer.from('16030102', 'hex')],
  ])('gives up a connection %s', async (_name, bytes) => {
    const server = await serve({ handshakeMs: 1_000 });
    const secure = await secureSocket(server);
    const raw = await sendRaw(server.port, bytes);
    expect(await raw.closed).toBe('');
    // After the handshake, only the time limits of HTTP apply.
    secure.write('GET /healthz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n');
    expect(String(await once(secure, 'data'))).toMatch(/^HTTP\/1\.1 200 /);
  });

  it('stops at once beside connections that are not secure yet', async () => {
    const server = await serve();
    const silent = await connectRaw(server.port);
    const halfway = await sendRaw(server.port, Buffer.from('16030102', 'hex'));
    // A later call succeeds, so the server has accepted both connections.
    await server.expectAlive();
    await server.server.stop(3_600_000);
    await Promise.all([silent.closed, halfway.closed]);
  });

  it('ends the long poll of a disconnected caller', async () => {
    const server = await serve();
    const calls = callsOf(server, { ca: authority.ca });
    const gone = new AbortController();
    const waiting = calls.lease({ topics: ['quiet'], waitMs: 60_000, signal: gone.signal });
    await eventually(() => server.queue.status().waiting === 1);
    gone.abort();
    expect(await waiting).toEqual([]);
    await eventually(() => server.queue.status().waiting === 0);
  });

  it('presents a renewed certificate, and keeps open connections', async () => {
    const server = await serve();
    const before = await secureSocket(server);
    const other = await stranger.issue('renewed');
    server.server.renewTls(other);
    expect(await failureOf(server, { ca: authority.ca })).toBe('UNABLE_TO_VERIFY_LEAF_SIGNATURE');
    expect(await failureOf(server, { ca: stranger.ca })).toBeNull();
    expect(() => server.server.renewTls({ cert: other.cert, key: own.key })).toThrow(/key values mismatch/);
    expect(await failureOf(server, { ca: stranger.ca })).toBeNull();
    before.write(rawGet('/healthz'));
    expect(String(await once(before, 'data'))).toMatch(/^HTTP\/1\.1 200 /);
  });
});

describe('a server that asks for client certificates', () => {
  const RESET = /ECONNRESET|EPIPE/;
  const asking = (more: ServerOptions = {}) => serve({ tls: { ...own, clientCa: authority.ca }, ...more });

  it.each([
    ['none', async () => ({}), /CERTIFICATE_REQUIRED/, 'ERR_SSL_PEER_DID_NOT_RETURN_A_CERTIFICATE'],
    ['one of another signer', () => stranger.issue('client'), RESET, 'UNABLE_TO_VERIFY_LEAF_SIGNATURE'],
    ['one that is over', () => authority.issue('client', { days: [-2, -1] }), RESET, 'CERT_HAS_EXPIRED'],
    ['one that begins tomorrow', () => authority.issue('client', { days: [1, 2] }), RESET, 'CERT_NOT_YET_VALID'],
    ['one of a server', () => authority.issue('client', { uses: ['server'] }), RESET, 'INVALID_PURPOSE'],
  ])('refuses a client with %s, and logs why at debug', async (_name, issue, code, logged) => {
    const server = await asking();
    expect(await failureOf(server, { ca: authority.ca, ...(await issue()) })).toMatch(code);
    await eventually(() => server.logged.length > 0);
    expect(server.logged).toMatchObject([
      { level: 'debug', fields: { code: logged }, message: 'TLS handshake failed' },
    ]);
    await server.expectAlive();
  });

  it('reads no request of a refused client', async () => {
    const server = await asking();
    const before = server.queue.status().enqueued;
    // In TLS 1.3, a client may send its request before it learns of the refusal.
    const socket = connect({ host: '127.0.0.1', port: server.port, ca: authority.ca, ...(await stranger.issue('x')) });
    socket.on('error', () => {});
    socket.write(rawPost('/v1/topics/t/tasks', '{"tasks":[{"payload":1}]}'));
    let answer = '';
    socket.on('data', (chunk) => {
      answer += chunk;
    });
    await once(socket, 'close');
    await server.expectAlive();
    expect(answer).toBe('');
    expect(server.queue.status().enqueued).toBe(before + 1);
  });

  it('trusts new CAs after a renewal', async () => {
    const server = await asking();
    const other = { ca: authority.ca, ...(await stranger.issue('client')) };
    expect(await failureOf(server, other)).toMatch(RESET);
    server.server.renewTls({ ...own, clientCa: stranger.ca });
    expect(await failureOf(server, other)).toBeNull();
    expect(await failureOf(server, { ca: authority.ca, ...client })).toMatch(RESET);
    server.server.renewTls({ ...own, clientCa: authority.ca });
  });

  it('refuses plain HTTP', async () => {
    const server = await asking();
    const socket = connectPlain(server.port, '127.0.0.1');
    socket.write(rawGet('/v1/topics'));
    expect(String(await once(socket, 'data'))).toContain('This port needs HTTPS');
  });
});

describe('a caller', () => {
  it('uses renewed certificates for its next connection, and recovers from a refusal', async () => {
    const server = await serve({ tls: { ...own, clientCa: authority.ca } });
    let tls: TlsCredentials = { ca: authority.ca, ...(await stranger.issue('client')) };
    const calls = callsOf(server, () => tls);
    await expect(calls.topics()).rejects.toThrow(ConnectionError);
    tls = { ca: authority.ca, ...client };
    await expect(calls.topics()).resolves.toMatchObject({ topics: [] });
    // The client reports invalid certificates, and loads them again for the next call.
    tls = { ca: authority.ca, cert: client.cert, key: own.key };
    await expect(calls.topics()).rejects.toMatchObject({ name: 'ConnectionError', mayHaveArrived: false });
    tls = { ca: authority.ca, ...client };
    await expect(calls.topics()).resolves.toMatchObject({ topics: [] });
  });

  it('knows that a call did not arrive if the server was not trusted', async () => {
    const server = await serve();
    await expect(callsOf(server, {}).topics()).rejects.toMatchObject({ mayHaveArrived: false });
  });

  it('fails at once with invalid certificates, without showing them', () => {
    const wrong = { ca: 'canary-1', cert: 'canary-2', key: 'canary-3' };
    const make = () => new HttpQueue('https://127.0.0.1:1', { tls: wrong });
    expect(make).toThrow(/tls: "…" is not a certificate with its private key, as PEM text \(ERR_\w+\); for example/);
    expect(make).not.toThrow(/canary/);
  });

  it('hides the password of an unreachable or invalid URL', async () => {
    const queue = new HttpQueue('http://me:canary@127.0.0.1:9/base');
    onTestFinished(() => queue.close());
    const failure = await queue.topics().catch((error: unknown) => error);
    expect(failure).toMatchObject({ name: 'ConnectionError', url: 'http://127.0.0.1:9/base' });
    expect(String(failure)).not.toContain('canary');
    const make = () => new HttpQueue('ftp://me:canary@x');
    expect(make).toThrow(/"…@x" is not the address of a server/);
    expect(make).not.toThrow(/canary/);
  });
});
