/** The checks on the bytes of a body, before validation sees its fields. */
import { randomBytes } from 'node:crypto';
import type { Socket } from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { brotliCompressSync, deflateSync, gzipSync } from 'node:zlib';
import * as fc from 'fast-check';
import { afterEach, describe, expect, it } from 'vitest';
import { structureFault } from '../../src/http/parsing/json-checks.ts';
import { times } from '../support/times.ts';
import {
  type CallOptions,
  expectProblem,
  rawHead,
  sendRaw,
  serverForFile,
  serverForTest,
  tasksPath,
} from './support/server.ts';

const LIMIT = 1024 * 1024;
const PATH = tasksPath('bodies');

const server = await serverForFile({ maxBodyBytes: LIMIT });
afterEach(() => server.expectAlive());

const task = (payload: string) => `{"tasks":[{"payload":${payload}}]}`;
const bytes = (...parts: readonly (string | readonly number[])[]) =>
  Buffer.concat(parts.map((part) => Buffer.from(part as string)));
const zeros = Buffer.alloc(200 * 1024 * 1024);

/** The bodies that the server refuses, by the status and the code of its answer. */
const REFUSED: readonly (readonly [number, string, Readonly<Record<string, CallOptions>>])[] = [
  [
    400,
    'invalid-input',
    {
      'no body': {},
      'an empty body': { raw: '' },
      'broken JSON': { raw: '{"tasks":[' },
      'JSON and more': { raw: `${task('1')}x` },
      'two JSON texts': { raw: `${task('1')}\n${task('2')}` },
      'a comment': { raw: '/* */{}' },
      'single quotes': { raw: "{'tasks':[]}" },
      NaN: { raw: task('NaN') },
      null: { raw: 'null' },
      'a text': { raw: '"tasks"' },
      'a list': { raw: '[]' },
      'a control character in a text': { raw: task('"\u0001"') },
      'invalid UTF-8: a lone continuation byte': { raw: bytes('{"tasks":[{"payload":"', [0x80], '"}]}') },
      'invalid UTF-8: overlong': { raw: bytes('{"tasks":[{"payload":"', [0xc0, 0xaf], '"}]}') },
      'invalid UTF-8: a surrogate': { raw: bytes('{"tasks":[{"payload":"', [0xed, 0xa0, 0x80], '"}]}') },
      'invalid UTF-8: cut off': { raw: bytes('{"tasks":[{"payload":"', [0xf0, 0x9f], '"}]}') },
      'invalid UTF-8: beyond Unicode': { raw: bytes('{"tasks":[{"payload":"', [0xf5, 0x80, 0x80, 0x80], '"}]}') },
      'UTF-16': { raw: Buffer.from(task('1'), 'utf16le') },
      '129 levels of lists': { raw: task('['.repeat(126) + ']'.repeat(126)) },
      '100,000 levels of lists': { raw: task('['.repeat(100_000) + ']'.repeat(100_000)) },
      '100,000 open lists': { raw: '['.repeat(100_000) },
      '50,000 levels of objects': { raw: task(`${'{"a":'.repeat(50_000)}1${'}'.repeat(50_000)}`) },
      '__proto__ in a payload': { raw: task('{"__proto__":{"admin":true}}') },
      '__proto__ by escapes': { raw: task('{"\\u005f_proto__":{"admin":true}}') },
      '__proto__ beside tasks': { raw: '{"__proto__":{"tasks":[]},"tasks":[{"payload":1}]}' },
      '__proto__ in metadata': { raw: '{"tasks":[{"payload":1,"metadata":{"__proto__":"x"}}]}' },
      'constructor.prototype': { raw: task('{"constructor":{"prototype":{"admin":true}}}') },
      'a number beyond a float': { raw: task('[{"n":-1e999}]') },
      'an integer that another program wrote exactly, but that would come back rounded': {
        raw: task('1152921504606846976'),
      },
      'a long number with a short exponent': { raw: `{"tasks":[{"payload":1,"priority":${'9'.repeat(250)}e99}]}` },
      'a number beyond a float at the end of a large body': { raw: task(`[${'1.5,'.repeat(200_000)}1E+999]`) },
      'a number of 400 digits': { raw: task('9'.repeat(400)) },
      'an integer that would lose digits': { raw: task('{"id":9007199254740993}') },
      'very many digits under a key that comes twice': { raw: task(`{"n":1${'0'.repeat(900_000)}1,"n":1}`) },
      'a negative one': { raw: task('[-12345678901234567890]') },
      'gzip that is none': { raw: task('1'), headers: { 'content-encoding': 'gzip' } },
      'gzip that is cut off': { raw: gzipSync(task('1')).subarray(0, 20), headers: { 'content-encoding': 'gzip' } },
      'gzip of gzip': { raw: gzipSync(gzipSync(task('1'))), headers: { 'content-encoding': 'gzip' } },
    },
  ],
  [
    413,
    'body-too-large',
    {
      'more arrays than one parse should take': { raw: task(`[${'[],'.repeat(150_000)}1]`) },
      'a body over the limit': { raw: task(`"${'x'.repeat(LIMIT)}"`) },
      'a body far over the limit': { raw: task(`"${'x'.repeat(20 * LIMIT)}"`) },
      'a gzip bomb': { raw: gzipSync(zeros), headers: { 'content-encoding': 'gzip' } },
      'a deflate bomb': { raw: deflateSync(zeros), headers: { 'content-encoding': 'deflate' } },
    },
  ],
  [
    415,
    'unsupported-encoding',
    {
      'an unknown encoding': { raw: task('1'), headers: { 'content-encoding': 'zstd' } },
      brotli: { raw: brotliCompressSync(task('1')), headers: { 'content-encoding': 'br' } },
      'two encodings': { raw: task('1'), headers: { 'content-encoding': 'gzip, gzip' } },
      'an encoding named like an object property': { raw: task('1'), headers: { 'content-encoding': 'constructor' } },
    },
  ],
  [
    415,
    'unsupported-media-type',
    {
      'a form': { raw: 'a=1', headers: { 'content-type': 'application/x-www-form-urlencoded' } },
      'plain text': { raw: task('1'), headers: { 'content-type': 'text/plain' } },
      'a media type that is none': { raw: task('1'), headers: { 'content-type': ';' } },
      'another charset': { raw: task('1'), headers: { 'content-type': 'application/json; charset=utf-16' } },
    },
  ],
];

describe.each(REFUSED)('bodies that get %i %s', (status, code, bodies) => {
  it.each(Object.entries(bodies))('%s', async (_name, options) => {
    const before = server.queue.status().enqueued;
    expectProblem(await server.call('POST', PATH, options), status, code);
    expect(server.queue.status().enqueued).toBe(before);
  });
});

describe('accepted bodies', () => {
  const TAKEN: Readonly<Record<string, CallOptions>> = {
    gzip: { raw: gzipSync(task('1')), headers: { 'content-encoding': 'gzip' } },
    GZIP: { raw: gzipSync(task('1')), headers: { 'content-encoding': ' GZIP ' } },
    deflate: { raw: deflateSync(task('1')), headers: { 'content-encoding': 'deflate' } },
    identity: { raw: task('1'), headers: { 'content-encoding': 'identity' } },
    'a charset': { raw: task('"é"'), headers: { 'content-type': 'application/json; charset="UTF-8"' } },
    'a byte order mark': { raw: bytes([0xef, 0xbb, 0xbf], task('1')) },
    '126 levels of a payload': { raw: task('['.repeat(125) + ']'.repeat(125)) },
    'the greatest number': { raw: task('[1.7976931348623157e308, 1e-999, "1e999"]') },
    'integers beyond 2^53 as JavaScript writes them': {
      raw: task(JSON.stringify([2 ** 53, 2 ** 60, -(10 ** 19), 2 ** 64, 2 ** 80, 1_766_000_000_000 * 1e6])),
    },
    'the same with all their zeros': { raw: task(`[1${'0'.repeat(25)},12345${'0'.repeat(20)}]`) },
    'as many arrays as a payload can hold': { raw: task(`[${'[],'.repeat(87_000)}1]`) },
    'digits that are no integer': {
      raw: task(
        '["9007199254740993","\\"9007199254740993",0.12345678901234567,1234567890123456.7,1e-0000000000000000001]',
      ),
    },
    'brackets in texts': { raw: task(JSON.stringify(`\\"${'['.repeat(1000)}\\`)) },
    'a key called constructor': { raw: task('{"constructor":"McLaren"}') },
  };
  it.each(Object.entries(TAKEN))('%s', async (_name, options) => {
    const answer = await server.call('POST', PATH, options);
    expect(answer.status, answer.text).toBe(201);
  });
});

it('a compressed body may grow a hundredfold beyond 1 MiB, and no more', async () => {
  const large = await serverForTest();
  const send = (text: string) =>
    large.call('POST', PATH, { raw: gzipSync(text), headers: { 'content-encoding': 'gzip' } });
  const tasks = (payload: (index: number) => unknown) =>
    JSON.stringify({ tasks: times(20, (index) => ({ payload: payload(index) })) });
  const refused = await send(tasks(() => 'x'.repeat(100_000)));
  expectProblem(refused, 413, 'body-too-large');
  expect(refused.json.detail).toMatch(/more than 100 times as large/);
  const ordinary = await send(tasks(() => randomBytes(3_000).toString('hex').repeat(16)));
  expect(ordinary.status, ordinary.text).toBe(201);
});

it('long numbers take no longer to check than other bytes', async () => {
  const large = await serverForTest();
  const raw = task(`[${new Array(26_000).fill('9'.repeat(300)).join()}]`);
  const before = process.cpuUsage();
  expectProblem(await large.call('POST', PATH, { raw }), 400, 'invalid-input');
  expect(process.cpuUsage(before).user / 1000).toBeLessThan(1_500);
});

describe('bodies that never end', () => {
  it('counts bytes as they come where no length was given', async () => {
    const raw = await sendRaw(server.port, rawHead(`POST ${PATH}`, 'Transfer-Encoding: chunked'));
    const chunk = `10000\r\n${'x'.repeat(0x10000)}\r\n`;
    for (let sent = 0; sent <= LIMIT; sent += 0x10000) raw.socket.write(chunk);
    expect(await raw.until(/body-too-large/)).toMatch(/^HTTP\/1\.1 413 /);
  });

  it('drops a body whose client has disconnected', async () => {
    for (const encoding of ['identity', 'gzip']) {
      const raw = await sendRaw(
        server.port,
        `${rawHead(`POST ${PATH}`, `Content-Encoding: ${encoding}`, 'Content-Length: 1000')}{"tasks"`,
      );
      raw.socket.end();
      await raw.closed;
    }
  });

  it('goes on with the next request of a connection after a body that was too large', async () => {
    const length = 2 * LIMIT;
    const raw = await sendRaw(server.port, rawHead(`POST ${PATH}`, `Content-Length: ${length}`));
    await raw.until(/body-too-large/);
    raw.socket.write(`${'x'.repeat(length)}GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n`);
    expect(await raw.until(/"status":"ok"/)).toMatch(/HTTP\/1\.1 413 [\s\S]*HTTP\/1\.1 200 /);
  });
});

describe('structureFault', () => {
  it.each([
    ['[[]]', 1, 'deep'],
    ['[[]]', 2, null],
    ['[[],[],[]]', 2, null],
    ['"[[[["', 1, null],
    ['["\\"[[[["]', 1, null],
    ['{"a":{"b":[1]}}', 2, 'deep'],
    ['{"a":{"b":[1]}}', 3, null],
    ['"unterminated [[[[', 1, null],
    ['"\\', 1, null],
  ])('%s with at most %d levels: %s', (text, levels, fault) => {
    expect(structureFault(Buffer.from(text), levels)).toBe(fault);
  });

  it('skips strings of every length, whatever they contain', async () => {
    const text = fc.array(fc.constantFrom('\\', '"', '[', '[[[', 'x'.repeat(40)), { maxLength: 20 });
    await fc.assert(
      fc.property(text, (parts) => {
        const json = JSON.stringify([parts.join('')]);
        expect(structureFault(Buffer.from(json), 1)).toBeNull();
        expect(structureFault(Buffer.from(`[${json}]`), 1)).toBe('deep');
        expect(structureFault(Buffer.from(`[${json.slice(1, -1)},[]]`), 1)).toBe('deep');
      }),
    );
  });

  it.each([
    ['[[],[]]', 3, null],
    ['[[],[]]', 2, 'many'],
    ['{"a":1,"b:":2}', 3, null],
    ['{"a":1,"b:":2}', 2, 'many'],
  ])('%s with at most %d arrays, objects and fields: %s', (text, parts, fault) => {
    expect(structureFault(Buffer.from(text), 10, parts)).toBe(fault);
  });
});

it('Q10: a body with too many values is refused before it is parsed', () => {
  const list = (items: number) => Buffer.from(`[${'0,'.repeat(items)}0]`);
  expect([LIMIT / 2, LIMIT].map((items) => structureFault(list(items)))).toEqual([null, 'many']);
});

it('Q10: the error for a very long name in metadata does not repeat the name', async () => {
  const answer = await server.post(PATH, { tasks: [{ payload: 1, metadata: { ['~/'.repeat(100_000)]: 1 } }] });
  expectProblem(answer, 400, 'invalid-input');
  expect(answer.text.length).toBeLessThan(2_000);
});

describe('a body in chunks of one byte', () => {
  const head = (line: string) => rawHead(line, 'Transfer-Encoding: chunked');
  const chunked = (text: string) => `${text.replace(/./g, '1\r\n$&\r\n')}0\r\n\r\n`;

  /** Sends a whole body, one chunk in each turn of the event loop, so that the server reads each chunk alone. */
  async function trickle(socket: Socket): Promise<void> {
    socket.setNoDelay();
    for (let sent = 0; sent < 10_000; sent++) await setImmediate(socket.write('1\r\n \r\n'));
    socket.write('0\r\n\r\n');
  }

  it('arrives unchanged if it is short', async () => {
    const payload = randomBytes(5_000).toString('hex');
    const raw = await sendRaw(server.port, head(`POST ${tasksPath('chunks')}`) + chunked(task(`"${payload}"`)));
    await raw.until(/^HTTP\/1.1 201/);
    raw.socket.destroy();
    expect(await server.queue.lease({ topics: ['chunks'] })).toMatchObject([{ payload }]);
  });

  it('Q10: is refused if it is long', async () => {
    const raw = await sendRaw(server.port, head(`POST ${PATH}`) + chunked(task('1').padEnd(50_000)));
    await raw.until(/^HTTP\/1.1 413.*tiny pieces/s);
  });

  it('Q10: closes its connection if it is long, even if no route reads it', async () => {
    const raw = await sendRaw(server.port, head('GET /healthz'));
    await raw.until(/^HTTP\/1.1 200/);
    raw.socket.write(chunked(' '.repeat(50_000)));
    await new Promise((closed) => raw.socket.once('close', closed));
  });

  it('Q10: is refused if many chunks arrive one by one', async () => {
    const raw = await sendRaw(server.port, head(`POST ${PATH}`));
    await trickle(raw.socket);
    await raw.until(/^HTTP\/1.1 413.*tiny pieces/s);
  });

  it('Q10: closes its connection if many chunks arrive one by one, even if no route reads it', async () => {
    const raw = await sendRaw(server.port, head('GET /healthz'));
    await raw.until(/^HTTP\/1.1 200/);
    await Promise.all([trickle(raw.socket), new Promise((closed) => raw.socket.once('close', closed))]);
  });
});

it('a long body in chunks of 512 bytes is read', async () => {
  const chunks = task('1')
    .padEnd(LIMIT)
    .replace(/.{512}/g, '200\r\n$&\r\n');
  const head = rawHead(`POST ${PATH}`, 'Transfer-Encoding: chunked');
  await (await sendRaw(server.port, `${head}${chunks}0\r\n\r\n`)).until(/^HTTP\/1.1 201/);
});

it('Q10: compressed bytes count towards the limit, even if they decompress to nothing', async () => {
  const empty = Buffer.alloc(2 * LIMIT, gzipSync(''));
  const head = rawHead(`POST ${PATH}`, 'Content-Encoding: gzip', 'Transfer-Encoding: chunked');
  const raw = await sendRaw(server.port, `${head}${empty.length.toString(16)}\r\n`);
  raw.socket.write(empty);
  await raw.until(/^HTTP\/1.1 413/);
});
