import { appendFile, writeFile } from 'node:fs/promises';
import { createServer, type IncomingMessage } from 'node:http';
import { join } from 'node:path';
import { brotliCompressSync } from 'node:zlib';
import { afterAll, beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import { csv } from '../../src/ingest/formats/csv.ts';
import { lines, ndjson } from '../../src/ingest/formats/lines.ts';
import { rawUri } from '../../src/ingest/messages/raw-uri.ts';
import { keyOf, type Reader, SkippedError, type Step } from '../../src/ingest/ports.ts';
import { files } from '../../src/ingest/readers/files.ts';
import { http } from '../../src/ingest/readers/http.ts';
import { s3Objects } from '../../src/ingest/readers/s3-objects.ts';
import { s3Of } from '../support/aws.ts';
import { listen } from '../support/listen.ts';
import { tempDirForFile } from '../support/temp.ts';
import { stepsOf } from './support/steps.ts';

const directory = tempDirForFile();
const path = (): string => join(directory, 'data');
const read = async <R>(reader: Reader<R>, uri: string, from: string | null = null): Promise<readonly Step<R>[]> =>
  stepsOf(reader, rawUri({ id: '1', payload: uri }).inputs[0]!, from);

const { signal } = new AbortController();
const keyFor = async (reader: Reader<unknown>, uri: string, id: string): Promise<string> =>
  keyOf(await reader.identify!(rawUri({ id, payload: uri }).inputs[0]!, signal));

it.each([
  ['https://a.test/f?X-Amz-Date=1&X-Amz-Signature=2&file=a.csv', 'https://a.test/f?file=a.csv'],
  ['https://a.test/f?Expires=1&Signature=2', 'https://a.test/f'],
  ['https://a.test/f?se=1&sp=r&sig=2', 'https://a.test/f'],
  ['https://a.test/f?day=1&nosig=2', 'https://a.test/f?day=1&nosig=2'],
  ['/files/f?sig=2', '/files/f?sig=2'],
])('the input at %s has the name %s', (uri, name) => {
  expect(rawUri({ id: '1', payload: uri }).inputs).toMatchObject([{ name, source: { uri } }]);
});

describe('files', () => {
  it('an empty file has no records', async () => {
    await writeFile(path(), '');
    for (const format of [lines(), ndjson(), csv()]) expect(await read(files<unknown>({ format }), path())).toEqual([]);
  });

  it('are named by their path or as a URL', async () => {
    await writeFile(join(directory, 'a b'), 'x\n');
    expect(await read(files({ format: lines() }), `file://${directory}/a%20b`)).toHaveLength(1);
  });

  it('a file that is gone is dead or skipped', async () => {
    const gone = join(directory, 'gone');
    await expect(read(files({ format: lines() }), gone)).rejects.toThrow(`There is no file ${gone}`);
    await expect(read(files({ format: lines(), missing: 'skip' }), gone)).rejects.toThrow(SkippedError);
  });

  it('a folder, and a name that no file can have, fail for good', async () => {
    for (const uri of [directory, 'a\0b', 'x'.repeat(5_000), 'file://host/a']) {
      await expect(read(files({ format: lines() }), uri)).rejects.toMatchObject({ name: 'UnrecoverableError' });
    }
  });

  it('a file that grows while it is read does not count as done', async () => {
    await writeFile(path(), '1\n'.repeat(500_000));
    const reading = async (): Promise<void> => {
      const input = rawUri({ id: '1', payload: path() }).inputs[0]!;
      for await (const _ of files({ format: lines() }).read(input, null, signal)) await appendFile(path(), '2');
    };
    await expect(reading()).rejects.toThrow('has changed while it was read');
  });

  it('a file that was changed is not read on from the middle', async () => {
    await writeFile(path(), '1\n2\n');
    const [first] = await read(files({ format: lines() }), path());
    await writeFile(path(), '11\n22\n');
    for (const missing of ['dead', 'skip'] as const) {
      const reading = read(files({ format: lines(), missing }), path(), first!.next);
      await expect(reading).rejects.toThrow('has changed');
    }
  });
});

describe('http', async () => {
  let etag: string;
  let isRanged: boolean;
  let rangeBytes: number;
  let body: Buffer;
  let [exports, latest] = [0, 0];
  beforeEach(() => {
    [etag, isRanged, rangeBytes, body] = ['"one"', true, Infinity, Buffer.from('1\n2\n3\n')];
  });
  const server = createServer((request, response) => {
    if (request.url === '/moved') return void response.writeHead(302, { location: '/data' }).end();
    if (request.url === '/down') return void response.writeHead(302, { location: '/page' }).end();
    if (request.url === '/page') return void response.writeHead(200, { 'content-type': 'text/html' }).end('<html>Soon');
    if (request.url === '/latest') return void response.writeHead(302, { location: `/data-${++latest}` }).end();
    if (request.url!.startsWith('/bucket/brotli')) {
      return void response.writeHead(200, { 'content-encoding': 'br' }).end(brotliCompressSync('1\n'));
    }
    if (request.url === '/raw') return void request.socket.end('HTTP/1.1 302 Found\r\nlocation: /日\r\n\r\n');
    if (request.url === '/%E6%97%A5') return void response.end('day');
    if (request.url === '/cut') return void request.socket.end('HTTP/1.0 200 OK\r\n\r\n1\n2');
    if (request.url!.startsWith('/bucket/damaged')) {
      return void response.writeHead(200, { 'x-amz-checksum-crc32': 'AAAAAA==' }).end('1\n');
    }
    if (request.url === '/export') {
      const headers = { 'last-modified': new Date(1_000 * exports++).toUTCString(), 'cache-control': 'no-store' };
      return void response.writeHead(200, headers).end('1\n');
    }
    if (!/^(\/bucket)?\/data/.test(request.url!)) return void response.writeHead(404).end('no');
    const start = isRanged ? Number(/bytes=(\d+)-/.exec(request.headers.range ?? '')?.[1] ?? 0) : 0;
    if (start >= body.length) return void response.writeHead(416).end();
    const end = start > 0 ? Math.min(body.length, start + rangeBytes) : body.length;
    if (start > 0) response.setHeader('content-range', `bytes ${start}-${end - 1}/${body.length}`);
    response
      .writeHead(start > 0 && request.url !== '/data-200' ? 206 : 200, etag === '' ? {} : { etag })
      .end(body.subarray(start, end));
  });
  const { url } = await listen(server, afterAll);
  const client = s3Of({ url, stop: async () => {} });
  afterAll(() => client.destroy());
  const readLines = (path: string, from?: string) => read(http({ format: lines() }), url + path, from);

  it('resumes no other target of a redirect, even with the same ETag', async () => {
    const [first] = await readLines('/latest');
    await expect(readLines('/latest', first!.next)).rejects.toThrow('has changed');
  });

  it('takes no maintenance page for the file, but reads a page at its own address', async () => {
    await expect(readLines('/down')).rejects.toThrow('redirects to the HTML page /page');
    await expect(read(http({ format: csv() }), `${url}/page`)).rejects.toThrow('it begins an HTML page');
    expect(await readLines('/page')).toMatchObject([{ record: '<html>Soon' }]);
  });

  it('follows a Location header in raw UTF-8', async () => {
    expect(await readLines('/raw')).toMatchObject([{ record: 'day' }]);
  });

  it('resumes at the right byte if a range comes with the status 200', async () => {
    const [first, ...rest] = await readLines('/data-200');
    expect(await readLines('/data-200', first!.next)).toEqual(rest);
  });

  it('resumes under a weak ETag only if the stored part is unchanged', async () => {
    etag = 'W/"one"';
    const [first, ...rest] = await readLines('/data');
    expect(await readLines('/data', first!.next)).toEqual(rest);
    body = Buffer.from('3\n2\n1\n');
    await expect(readLines('/data', first!.next)).rejects.toThrow('has changed');
  });

  it('sends its headers to no other origin', async () => {
    const keys: unknown[] = [];
    const note = (request: IncomingMessage) => void keys.push(request.headers['x-api-key']);
    const other = createServer((_, response) => response.writeHead(302, { location: `${url}/data` }).end());
    for (const one of [other, server]) one.on('request', note);
    onTestFinished(() => void server.off('request', note));
    const reader = http({ format: lines(), headers: { 'x-api-key': 'secret' } });
    expect(await read(reader, (await listen(other)).url)).toHaveLength(3);
    expect(keys).toEqual(['secret', undefined]);
  });

  it.each([true, false])('resumes from any position, where the server sends parts: %s', async (sendsParts) => {
    isRanged = sendsParts;
    const steps = await readLines('/moved');
    expect(steps.map(({ record }) => record)).toEqual(['1', '2', '3']);
    for (const [i, { next }] of steps.entries()) {
      expect(await readLines('/moved', next)).toEqual(steps.slice(i + 1));
    }
  });

  it('reads to the end, where the server limits the size of a range', async () => {
    rangeBytes = 2;
    const [first, ...others] = await readLines('/data');
    expect(await readLines('/data', first!.next)).toEqual(others);
  });

  it('reads no record of an object twice, where a server with the API of S3 ignores the range', async () => {
    isRanged = false;
    const reader = s3Objects({ client, format: lines() });
    const [first, ...others] = await read(reader, 's3://bucket/data');
    expect(await read(reader, 's3://bucket/data', first!.next)).toEqual(others);
  });

  it('takes no page or object for text if only its header reveals a compression', async () => {
    const format = lines({ encoding: 'latin1' });
    await expect(read(http({ format }), `${url}/bucket/brotli`)).rejects.toThrow('Content-Encoding br');
    await expect(read(s3Objects({ client, format }), 's3://bucket/brotli')).rejects.toThrow('Content-Encoding br');
  });

  it('refuses a page whose end looks like a lost connection', async () => {
    await expect(readLines('/cut')).rejects.toThrow('without Content-Length or chunks');
  });

  it('an object with a wrong checksum fails for good', async () => {
    await expect(read(s3Objects({ client, format: lines() }), 's3://bucket/damaged')).rejects.toMatchObject({
      name: 'UnrecoverableError',
      message: expect.stringContaining('The checksum of s3://bucket/damaged is wrong'),
    });
  });

  it('reports the status of a failed request', async () => {
    await expect(readLines('/none')).rejects.toThrow('/none answers 404: it does not exist');
    const [first] = await readLines('/data');
    etag = '"two"';
    await expect(readLines('/data', first!.next)).rejects.toThrow('has changed since');
  });

  it('a page is one input for each version, or for each message if it has no version', async () => {
    const keys = new Set<string>();
    for (const [id, version] of ['"a"', '"a"', '"b"', '', ''].entries()) {
      etag = version;
      keys.add(await keyFor(http({ format: lines() }), `${url}/data`, String(id)));
    }
    expect(keys.size).toBe(4);
  });

  it('a generated page is read, although its Last-Modified changes with each request', async () => {
    const reader = http({ format: lines() });
    const input = await reader.identify!(rawUri({ id: '1', payload: `${url}/export` }).inputs[0]!, signal);
    expect(await stepsOf(reader, input, null)).toMatchObject([{ record: '1' }]);
  });

  it('a page without a version is resumed only if its stored part is unchanged', async () => {
    [isRanged, etag, body] = [true, '', Buffer.from('n\n1\n2\n3\n')];
    const resume = (from: string | null) => read(http({ format: csv() }), `${url}/data`, from);
    const [, second] = await resume(null);
    body = Buffer.from('n\n1\n2\n4\n');
    expect(await resume(second!.next)).toMatchObject([{ record: { n: '4' } }]);
    body = Buffer.from('n\n0\n1\n2\n3\n');
    await expect(resume(second!.next)).rejects.toThrow('has changed before byte 6');
  });

  it.each([true, false])(
    'a page that has become shorter is not done, where the server sends parts: %s',
    async (sendsParts) => {
      [isRanged, etag, body] = [sendsParts, '', Buffer.from('1\n2\n3\n')];
      const steps = await readLines('/data');
      body = Buffer.from('4\n');
      await expect(readLines('/data', steps[1]!.next)).rejects.toThrow(/shorter|ends before/);
    },
  );
});
