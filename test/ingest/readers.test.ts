/** Tests the formats and the file reader: plain and compressed, resumed from each position. */
import { writeFile } from 'node:fs/promises';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { Readable } from 'node:stream';
import { gzipSync } from 'node:zlib';
import fc from 'fast-check';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { csv } from '../../src/ingest/formats/csv.ts';
import type { Format } from '../../src/ingest/formats/format.ts';
import { lines, ndjson } from '../../src/ingest/formats/lines.ts';
import { rawUri } from '../../src/ingest/messages/raw-uri.ts';
import type { Reader, Step } from '../../src/ingest/ports.ts';
import { Content } from '../../src/ingest/readers/content.ts';
import { files } from '../../src/ingest/readers/files.ts';
import { http } from '../../src/ingest/readers/http.ts';
import { tempDirForFile } from '../support/temp.ts';
import { stepsOf } from './support/steps.ts';

const directory = tempDirForFile();
const path = (): string => join(directory, 'data');
const read = async <R>(reader: Reader<R>, uri: string, from: string | null = null): Promise<readonly Step<R>[]> =>
  stepsOf(reader, rawUri({ payload: uri }).inputs[0]!, from);

/** Compresses the text as two gzip members. */
const gzip = (text: string): Buffer => {
  const bytes = Buffer.from(text);
  const half = Math.floor(bytes.length / 2);
  return Buffer.concat([gzipSync(bytes.subarray(0, half)), gzipSync(bytes.subarray(half))]);
};

const words = fc.string({ unit: 'grapheme' }).filter((text) => !/[\r\n]/.test(text) && !text.startsWith('\uFEFF'));
const ends = fc.constantFrom('\n', '\r\n');

/** Checks that a text gives the expected records, from the start and when resumed from each position. */
async function expectEverywhere<R>(format: Format<R>, text: string, expected: readonly R[]): Promise<void> {
  for (const bytes of [Buffer.from(text), gzip(text)]) {
    await writeFile(path(), bytes);
    const steps = await read(files({ format }), path());
    expect(steps.map(({ record }) => record)).toEqual(expected);
    expect(new Set(steps.map(({ next }) => next)).size).toBe(steps.length);
    for (const [i, { next }] of steps.entries()) {
      expect(await read(files({ format }), path(), next)).toEqual(steps.slice(i + 1));
    }
  }
}

describe('formats', () => {
  it('lines resume from any position', async () => {
    await fc.assert(
      fc.asyncProperty(fc.array(words, { maxLength: 5 }), ends, fc.boolean(), async (all, end, isEnded) => {
        const text = all.join(end) + (isEnded && all.length > 0 ? end : '');
        // An empty last line counts only if a line break ends it.
        const expected = !isEnded && all.at(-1) === '' ? all.slice(0, -1) : all;
        await expectEverywhere(lines(), text, expected);
      }),
      { numRuns: 30 },
    );
  });

  it('JSON lines resume from any position', async () => {
    await fc.assert(
      fc.asyncProperty(fc.array(fc.jsonValue(), { maxLength: 5 }), ends, async (all, end) => {
        const text = `\uFEFF${all.map((value) => JSON.stringify(value)).join(end + end)}`;
        await expectEverywhere(ndjson(), text, JSON.parse(JSON.stringify(all)));
      }),
      { numRuns: 30 },
    );
  });

  it('CSV resumes from any position, with its headers, over quoted line breaks', async () => {
    const cells = fc.string({ unit: fc.constantFrom('a', 'ü', '"', ',', '\n', '\r', ' ') });
    const quoted = (cell: string): string => `"${cell.replaceAll('"', '""')}"`;
    await fc.assert(
      fc.asyncProperty(fc.array(fc.tuple(cells, cells), { maxLength: 5 }), ends, async (rows, end) => {
        const text = ['\uFEFFname,"no,te"', ...rows.map((row) => row.map(quoted).join())].join(end);
        await expectEverywhere(
          csv(),
          text,
          rows.map(([name, note]) => ({ name, 'no,te': note })),
        );
      }),
      { numRuns: 30 },
    );
  });

  it('gzip members may end anywhere in a chunk', async () => {
    const bytes = gzip('1\n2\n3\n4\n');
    for (let at = 0; at <= bytes.length; at++) {
      const stream = () =>
        Readable.from([bytes.subarray(0, at), bytes.subarray(at)].filter(({ length }) => length > 0));
      const content = new Content(async () => ({ stream: stream(), start: 0, tag: '' }), null);
      let text = '';
      for await (const chunk of content.bytes(0)) text += chunk;
      expect(text).toBe('1\n2\n3\n4\n');
    }
  });

  it('a record may lie in many chunks', async () => {
    const all = [1, 2, 3].map((n) => ({ n, text: 'ü'.repeat(n * 100_000) }));
    await writeFile(path(), all.map((value) => `${JSON.stringify(value)}\n`).join(''));
    const steps = await read(files({ format: ndjson() }), path());
    expect(steps.map(({ record }) => record)).toEqual(all);
    expect(await read(files({ format: ndjson() }), path(), steps[1]!.next)).toEqual(steps.slice(2));
  });

  it('CSV takes the options of its parser', async () => {
    await writeFile(path(), 'a;b\n1;2\n');
    const records = async (format: Format<unknown>) =>
      (await read(files({ format }), path())).map(({ record }) => record);
    expect(await records(csv({ delimiter: ';', cast: true }))).toEqual([{ a: 1, b: 2 }]);
    expect(await records(csv({ delimiter: ';', columns: false }))).toEqual([
      ['a', 'b'],
      ['1', '2'],
    ]);
    expect(await records(csv({ delimiter: ';', columns: ['x', 'y'] }))).toHaveLength(2);
    expect(() => csv({ from_line: 2 } as object)).toThrow('/from_line');
  });
});

describe('a record that cannot be read', () => {
  it.each([
    ['JSON', ndjson(), '{"a":1}\n{"a":\n{"a":3}\n', 'The line at byte 8 cannot be read: '],
    ['text that is not UTF-8', lines(), 'one\ntw\xf6\nthree\n', 'The line at byte 4 cannot be read: it is not UTF-8'],
    [
      'CSV with too few columns',
      csv(),
      'a,b\n1,2\n3\n5,6\n',
      'The record at byte 8 cannot be read: Invalid Record Length',
    ],
    ['CSV that ends in quotes', csv(), 'a,b\n1,2\n3,"4\n', 'The record at byte 8 cannot be read: Quote Not Closed'],
  ] as const)('%s: what comes before it is read, and the error names the place', async (_, format, text, message) => {
    await writeFile(path(), text, 'latin1');
    const steps: Step<unknown>[] = [];
    const reading = stepsOf(
      files({ format: format as Format<unknown> }),
      rawUri({ payload: path() }).inputs[0]!,
      null,
      steps,
    );
    await expect(reading).rejects.toMatchObject({
      name: 'UnrecoverableError',
      message: expect.stringContaining(message),
    });
    expect(steps).toHaveLength(1);
  });

  it('can be made a record, or left out', async () => {
    await writeFile(path(), '1\nx\n\n3\n');
    const records = async (format: Format<unknown>) =>
      (await read(files({ format }), path())).map(({ record }) => record);
    expect(await records(ndjson({ invalid: (line) => ({ line }) }))).toEqual([1, { line: 'x' }, 3]);
    expect(await records(ndjson({ invalid: () => undefined }))).toEqual([1, 3]);
  });

  it('data in zstd is refused, not taken for text', async () => {
    await writeFile(path(), Buffer.from('28b52ffd2001090000', 'hex'));
    await expect(read(files({ format: lines({ encoding: 'latin1' }) }), path())).rejects.toThrow(
      'only gzip can be read',
    );
  });

  it('truncated or damaged gzip is read up to the damage', async () => {
    const text = Array.from({ length: 50_000 }, (_, i) => `${i}\n`).join('');
    const whole = gzipSync(text);
    await writeFile(path(), whole.subarray(0, whole.length - 20));
    const steps: Step<unknown>[] = [];
    const reading = stepsOf(files({ format: lines() }), rawUri({ payload: path() }).inputs[0]!, null, steps);
    await expect(reading).rejects.toMatchObject({
      name: 'UnrecoverableError',
      message: expect.stringContaining('damaged'),
    });
    expect(steps.length).toBeGreaterThan(10_000);
  });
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
    expect(await read(files({ format: lines(), missing: 'skip' }), gone)).toEqual([]);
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

describe('http', () => {
  let server: Server;
  let url: string;
  let etag = '"one"';
  let isRanged = true;
  const body = Buffer.from('1\n2\n3\n');
  beforeAll(async () => {
    server = createServer((request, response) => {
      if (request.url === '/moved') return void response.writeHead(302, { location: '/data' }).end();
      if (request.url !== '/data') return void response.writeHead(404).end('no');
      const start = isRanged ? Number(/bytes=(\d+)-/.exec(request.headers.range ?? '')?.[1] ?? 0) : 0;
      if (start >= body.length) return void response.writeHead(416).end();
      response.writeHead(start > 0 ? 206 : 200, { etag }).end(body.subarray(start));
    }).listen(0, '127.0.0.1');
    await new Promise((resolve) => server.once('listening', resolve));
    url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  });
  afterAll(() => new Promise((resolve) => server.close(resolve)));

  it.each([true, false])('resumes from any position, where the server sends parts: %s', async (sendsParts) => {
    isRanged = sendsParts;
    const steps = await read(http({ format: lines() }), `${url}/moved`);
    expect(steps.map(({ record }) => record)).toEqual(['1', '2', '3']);
    for (const [i, { next }] of steps.entries()) {
      expect(await read(http({ format: lines() }), `${url}/data`, next)).toEqual(steps.slice(i + 1));
    }
  });

  it('reports the status of a failed request', async () => {
    await expect(read(http({ format: lines() }), `${url}/none`)).rejects.toThrow(
      '/none answers 404: it does not exist',
    );
    const [first] = await read(http({ format: lines() }), `${url}/data`);
    etag = '"two"';
    await expect(read(http({ format: lines() }), `${url}/data`, first!.next)).rejects.toThrow('has changed since');
  });
});
