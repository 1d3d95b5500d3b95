/** Any file, cut into chunks and resumed anywhere, gives the records of a reference parser, or a loud refusal. */
import { execFileSync } from 'node:child_process';
import { Readable } from 'node:stream';
import { deflateSync, gzipSync, zstdCompressSync } from 'node:zlib';
import { parse } from 'csv-parse/sync';
import * as fc from 'fast-check';
import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { type Format, RECORD_BYTES } from '../../src/ingest/formats/record-format.ts';
import { csv, json, lines, ndjson, payloads } from '../../src/ingest/index.ts';
import { inline } from '../../src/ingest/messages/inline.ts';
import { Content } from '../../src/ingest/readers/content.ts';
import { BAD, chunkSizes, read, readEverywhere, STORAGES, storages } from './support/formats.ts';
import { stepsOf } from './support/steps.ts';

/** `FORMAT_RUNS=5000` tries more files. */
const RUNS = { numRuns: Number(process.env.FORMAT_RUNS ?? 60) };

const textOf = (...units: readonly string[]) =>
  fc.string({ unit: fc.constantFrom(...units), maxLength: 16, size: 'max' });
const values = fc
  .array(fc.jsonValue({ maxDepth: 2, stringUnit: fc.constantFrom('a', '"', '\\', '}', '\0', '😀', '\ud83d') }), {
    maxLength: 4,
  })
  // A whole number from 2^53 on would be a bigint; `numbers` tests those.
  .map((all): unknown[] =>
    JSON.parse(JSON.stringify(all), (_, value) => (Number.isInteger(value) ? value % 2 ** 53 || 0 : value)),
  );

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return BAD;
  }
}

/** Checks a property of texts, in any storage and with any size of chunks. */
const forAll = <A>(
  arbitrary: fc.Arbitrary<A>,
  check: (value: A, store: (text: string) => Buffer, chunkBytes: number) => Promise<void>,
) =>
  fc.assert(
    fc.property(arbitrary, storages, chunkSizes, (value, storage, size) => check(value, STORAGES[storage]!, size)),
    RUNS,
  );

describe('any file, resumed anywhere', () => {
  test('lines', () =>
    forAll(textOf('a', 'ü', '😀', '\0', '\n', '\r', '\r\n'), async (text, store, size) => {
      const expected = text.split(/\r?\n/);
      if (expected.at(-1) === '') expected.pop();
      expect(await readEverywhere(lines(), store(text), size)).toMatchObject({ records: expected, refusal: null });
    }));

  test('ndjson', () => {
    const line = fc.oneof(
      values.map((all) => JSON.stringify(all)),
      textOf('{', '}', '"', '1', ' ', '\r', 'null').map((text) => text.slice(0, 8)),
    );
    return forAll(fc.array(line, { maxLength: 5 }), async (all, store, size) => {
      const records = all.filter((text) => text.trim() !== '').map(parsed);
      const found = await readEverywhere(ndjson(), store(all.join('\n')), size);
      expect([found.records, found.refusal]).toEqual([records, null]);
    });
  });

  test('json: values one after the other', () =>
    forAll(fc.tuple(values, fc.constantFrom('', ' ', '\r', '\r\n')), async ([inner, space], store, size) => {
      const all = inner.map((value) => (typeof value === 'object' && value !== null ? value : [value]));
      const text = space + all.map((value) => JSON.stringify(value, null, space) + space).join('');
      const found = await readEverywhere(json(), store(text), size);
      expect([found.records, found.refusal]).toEqual([all, null]);
    }));

  test('json: any text', () =>
    forAll(textOf('{"a":1}', '{', '}', '[', ']', '"', ',', ':', '1', 'x', ' ', '\n'), async (text, store, size) => {
      expect((await readEverywhere(json(), store(text), size)).refusal).toBeNull();
    }));

  test.each([true, 'Records'] as const)('json: the arrays of %s, with a character removed or not', (array) =>
    forAll(
      fc.tuple(fc.array(values, { maxLength: 2 }), fc.option(fc.nat(), { freq: 2 })),
      async ([arrays, gap], store, size) => {
        const wrapped = arrays.map((all) =>
          array === true ? all : { before: { Records: [0] }, Records: all, after: ']' },
        );
        const texts = wrapped.map((value) => [...JSON.stringify(value, null, size % 2)]);
        if (gap !== null) texts.at(-1)?.splice(gap % texts.at(-1)!.length, 1);
        const reference = texts
          .map((text) => parsed(text.join('')))
          .map((value) => (array === true ? value : Object(value).Records));
        const found = await readEverywhere(json({ array, parseNumber: Number }), store(texts.flat().join('')), size);
        if (reference.every(Array.isArray)) expect([found.records, found.refusal]).toEqual([reference.flat(), null]);
        else expect(found.refusal ?? found.errors[0]).toBeDefined();
      },
    ),
  );

  test.each([true, 'Records'] as const)(
    'json: an array of %s that is cut off anywhere gives only whole records',
    async (array) => {
      const all = [1234, -1.5e-7, 'a]', { b: [2, '}'] }, true, [], 56];
      const text = JSON.stringify(array === true ? all : { before: 12, Records: all, after: 34 });
      for (let length = 1; length < text.length; length++) {
        const { records, refusal } = await readEverywhere(json({ array }), text.slice(0, length), 5);
        expect(records).toEqual(refusal === null ? [...all.slice(0, records.length - 1), BAD] : []);
      }
    },
  );

  function hasTextAfterQuote(row: string, options: object): boolean {
    const fields = ('trim' in options ? row.replace(/ +(?=[,\r\n]|$)|(?<=^|,) +/g, '') : row).matchAll(
      /(?:^|,)"((?:[^"]|"")*)"(?!")([^,\r\n]*)/g,
    );
    return [...fields].some(
      ([, quoted, rest]) => rest !== '' && (!('relaxQuotes' in options) || /[\r\n]/.test(quoted!) || rest![0] === '\0'),
    );
  }

  test.each([{}, { comment: '#' }, { relaxQuotes: true }, { trim: true }])('csv %o: any text', (options) =>
    forAll(
      textOf('a', 'ü', '\0', ',', '"', '""', '"x\ny"', '\n', '\r', '\r\n', '#', ' '),
      async (text, store, size) => {
        const found = await readEverywhere(csv({ ...options, columns: false }), store(text), size);
        const { relaxQuotes: relax_quotes = false, ...others } = options as { relaxQuotes?: boolean };
        const dialect = {
          record_delimiter: ['\r\n', '\n', '\r'],
          relax_column_count: true,
          comment_no_infix: true,
        };
        let expected: unknown[];
        // The reference accepts some text after a closing quote, and then drops characters or joins rows.
        const isMisquoted = (row: number): boolean => hasTextAfterQuote(found.data[row] ?? '', options);
        try {
          const rows = (skip_empty_lines: boolean) =>
            parse(text, { ...dialect, ...others, relax_quotes, skip_empty_lines });
          expected = rows(!isMisquoted(0) && rows(false)[0]?.length !== 1);
        } catch {
          const last = found.records.length - 1;
          expect(found.records.map((record) => record === BAD)).toEqual(
            found.data.map((_, row) => row === last || isMisquoted(row)),
          );
          expect(found.errors.at(-1)).toContain('the rest of the file');
          return;
        }
        expected = expected.map((record, row) => (isMisquoted(row) ? BAD : record));
        expect([found.records, found.refusal]).toEqual([expected, null]);
      },
    ),
  );

  test('csv: a table with a header and any line ends', () => {
    const cell = textOf('a', 'ü', '"', ',', '\n', '\r', ' ', '1.0', '\0');
    const rows = fc.array(fc.tuple(cell, cell, fc.constantFrom('\n', '\r', '\r\n')), { maxLength: 4 });
    return forAll(rows, async (all, store, size) => {
      const quoted = (text: string): string => (/[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text);
      const text = `name,"no,te"${all.map(([name, note, end]) => `${end}${quoted(name)},${quoted(note)}`).join('')}`;
      const found = await readEverywhere(csv(), store(text), size);
      expect([found.records, found.refusal]).toEqual([all.map(([name, note]) => ({ name, 'no,te': note })), null]);
    });
  });

  test('csv: a table in any dialect', () => {
    const dialects = fc.record(
      {
        delimiter: fc.constantFrom(',', '\t', '||', '§'),
        quote: fc.constantFrom('"', "'"),
        escape: fc.constant('\\'),
        comment: fc.constant('#'),
        trim: fc.boolean(),
        relaxQuotes: fc.boolean(),
        encoding: fc.constantFrom('utf8', 'latin1'),
      },
      { requiredKeys: ['delimiter', 'quote', 'trim', 'encoding'] },
    );
    const cell = fc.oneof(textOf(...'a(/_ÿ€'), textOf(...`a"'\\#,§ \t\n\r€`));
    const tables = fc.array(fc.tuple(cell, cell), { maxLength: 4 });
    return fc.assert(
      fc.property(dialects, tables, chunkSizes, async (dialect, rows, size) => {
        const { delimiter, quote, escape: mark = quote, encoding } = dialect;
        const escaped = (character: string): string =>
          (character === quote || character === mark ? mark : '') + character;
        const field = (text: string): string =>
          /^[a(/_ÿ€]*$/.test(text) ? text : quote + [...text].map(escaped).join('') + quote;
        const text = rows.map((row) => row.map(field).join(delimiter)).join('\r\n');
        const bytes = Buffer.from(encoding === 'utf8' ? text : text.replaceAll('€', '\x80'), encoding);
        const found = await readEverywhere(csv({ ...dialect, columns: false }), bytes, size);
        expect([found.records, found.refusal]).toEqual([rows, null]);
      }),
      RUNS,
    );
  });

  test('a compressed file that is cut off anywhere gives its first records and a refusal', async () => {
    const all = ['one', 'two', 'three'];
    const text = Buffer.from(`${all.join('\n')}\n`);
    for (const whole of [gzipSync(text), gzipSync(gzipSync(text)), zstdCompressSync(text)]) {
      for (let length = 4; length < whole.length; length++) {
        const { records, refusal } = await read(lines(), whole.subarray(0, length), null, 7);
        expect([records, refusal]).toEqual([all.slice(0, records.length), expect.stringContaining('damaged')]);
      }
    }
  });
});

describe('numbers', () => {
  test('none changes', async () => {
    const text =
      '[1780921717355446273,-9007199254740993,12345678901234.56789,1e400,1e-400,0.10000000000000001,1.0,"1780921717355446273"]';
    const exact = [
      1780921717355446273n,
      -9007199254740993n,
      '12345678901234.56789',
      '1e400',
      '1e-400',
      '0.10000000000000001',
      1,
      '1780921717355446273',
    ];
    for (const format of [ndjson(), json()]) expect((await read(format, text)).records).toEqual([exact]);
    expect((await read(ndjson({ parseNumber: String }), '{"a\\"1":1.0,"b":[-0e1]}')).records).toEqual([
      { 'a"1': '1.0', b: ['-0e1'] },
    ]);
  });

  test('any integer and any float keep their value', () =>
    fc.assert(
      fc.property(fc.bigInt(), fc.double({ noNaN: true, noDefaultInfinity: true }), async (integer, float) => {
        const [first, ...floats] = (
          await read(ndjson(), `${integer}\n${float.toExponential()}\n${float.toExponential(16)}`)
        ).records;
        const long = float.toExponential(16);
        const hasSurplusDigits = long.replace(/\.?0*e/, 'e') !== float.toExponential();
        expect([BigInt(first as number), floats]).toEqual([integer, [float + 0, hasSurplusDigits ? long : float + 0]]);
      }),
      RUNS,
    ));
});

describe('a bad record is reported with its place, and reading goes on after it', () => {
  const latin1 = (text: string): Buffer => Buffer.from(text, 'latin1');

  test.each([
    ['no JSON', ndjson(), '1\n{"a":\n3\n', 'byte 2 cannot be read: Unexpected end'],
    ['JSON without line ends', ndjson(), '1\n{}{}\n3', 'the format json reads values without line ends'],
    ['a line that is not UTF-8', lines(), 'one\ntw\xf6\nthree\n', 'byte 4 cannot be read: it is not UTF-8'],
    ['an element with NaN', json({ array: true }), '[1,{"a":NaN},3]', 'byte 3 cannot be read'],
    ['a value with a wrong escape and a tab', json(), '{}{"a":"\\"\\x\t}{"}{}', 'byte 2 cannot be read'],
    ['a value that is not UTF-8', json(), '{}["\xe9"]{}', 'byte 2 cannot be read: it is not UTF-8'],
    ['too few fields', csv(), 'a,b\n1,2\n3\n5,6\n', 'byte 8 cannot be read: it has 1 fields, and there are 2 columns'],
    ['too many fields', csv({ allowShortRows: true }), 'a,b\n1\n3,4,5\n5,6', 'it has 3 fields'],
    [
      'a row that is not UTF-8',
      csv({ encoding: 'utf-8' as 'utf8' }),
      'a\n1\n\xe9\n3',
      'byte 4 cannot be read: it is not UTF-8',
    ],
    [
      'an escape that would be dropped',
      csv({ escape: '\\' }),
      'a\n"\\"\\\\"\n"C:\\temp"\nC:\\temp',
      '\\t is no escape',
    ],
    [
      'an escape that would be dropped after a stray quote',
      csv({ escape: '\\', relaxQuotes: true, trim: true }),
      'a,b\n1,2\n5" disk, "C:\\temp"\n5" disk,C:\\temp',
      '\\t is no escape',
    ],
    [
      'rows between two stray quotes',
      csv({ relaxQuotes: true }),
      'a,b\n1,"A" b\n2,"C\n3,D\n4,5" disk\n5,"E\nF"',
      'may have joined several rows',
    ],
    [
      'a missing closing quote',
      csv({ relaxQuotes: true }),
      'a,b\n1,"A"\n2,"B\n3,"C"\n4,"D"',
      'may have joined several rows',
    ],
    [
      'a comment after a closing quote',
      csv({ comment: '#', trim: true }),
      'a\n # see,"x"y\n"1" \n""#2\n3',
      'follows a closing quote',
    ],
    ['NUL after a closing quote', csv(), 'a\n"""\0"\n"2"\0\n3', 'follows a closing quote'],
    ['two values for one name', csv(), 'a,,\n1,,\n2,x,y\n3,,', 'two columns have the name ""'],
  ] as const)('%s', async (_, format, text, message) => {
    const { records, errors, refusal } = await readEverywhere(format, latin1(text));
    expect([records.map((record) => record === BAD), errors, refusal]).toEqual([
      [false, true, false],
      [expect.stringContaining(message)],
      null,
    ]);
  });

  test('a record that is too long', async () => {
    const { records, errors } = await read(ndjson(), `1\n"${'x'.repeat(RECORD_BYTES)}"\n3`);
    expect([records, errors]).toEqual([[1, BAD, 3], [expect.stringContaining(`at most ${RECORD_BYTES}`)]]);
  });
});

describe('after broken syntax, the rest of the file is one bad record', () => {
  const record = (id: number) => ({ id, user: { id: 9, name: 'a "b" 7' }, tags: [{ k: 1 }, { k: 2 }], n: 5 });

  /** Each way to cut a text's beginning or end, to drop a character, or to add a quote. */
  const damages = (text: string): readonly string[] =>
    [...text].flatMap((_, at) => {
      const [head, tail] = [text.slice(0, at), text.slice(at)];
      return [head, tail, head + tail.slice(1), `${head}"${tail}`];
    });

  test.each([
    ['without line ends', '', 0],
    ['indented', '\n', 2],
  ])('no part of a damaged JSON value becomes a record, and no byte is lost: %s', async (_, space, indent) => {
    const [first, middle, last] = [1, 2, 3].map((id) => JSON.stringify(record(id), null, indent));
    for (const damaged of damages(middle!).filter((text) => text !== '' && parsed(text) === BAD)) {
      const text = [first, damaged, last].join(space);
      const { records, data } = await read(json(), text);
      expect([[BAD], [record(1), BAD], [record(1), BAD, record(3)]], text).toContainEqual(records);
      expect(data.join('')).toBe(text);
    }
  });

  test.each([
    ['a line of text', json(), '{"id":1}\n', '{"id":2}\n42 requests took 17 ms\n{"id":3}'],
    ['a value that is cut off', json(), '{"id":1}', '{"a":{"b":2}{"c":3}'],
    ['an element without its brace', json({ array: true }), '[{"id":1},', '"id" : 2},{"id":3}]'],
    ['an element with a brace too few', json({ array: true }), '[{"id":1},', '{"a":["k":1},{"k":2}],{"id":3}]'],
    ['an array that is cut off', json({ array: 'Records' }), '{"Records":[{"id":1},', '{"id":2}'],
    ['a quote that is not closed', csv(), 'a,b\n1,2\n', '3,"4\n5,6\n'],
    ['the same, before a quoted field', csv(), 'a,b\n1,2\n', '3,"4\n5,"6"\n7,8'],
    ['a stray quote in a field of several lines', csv(), 'a,b\n1,2\n', '3,"say "hi",\nAda, thanks\nbye"\n5,6'],
    ['a space before the opening quote', csv({ comment: '#' }), 'a,b\n1,2\n#\n', '3, "Dear\nAda, thanks\nbye"\n5,6'],
  ] as const)('%s', async (_, format: Format<unknown>, good, rest) => {
    const { records, errors, data, refusal } = await readEverywhere(format, good + rest);
    expect([records, data[1], refusal]).toEqual([[expect.any(Object), BAD], rest, null]);
    expect(errors[0]).toMatch(new RegExp(`at byte ${good.length} .* the rest of the file$`, 's'));
  });

  test.each([
    ['a damaged value', json(), '{}{a}', ']'],
    ['a value that is too long to validate', json(), '{}["', '"]{}'],
    ['a stray quote', csv(), 'a\n1\n2"\n', '\n3'],
  ] as const)(
    'the input ends if the rest is too long for a reject: %s',
    async (_, format: Format<unknown>, start, end) => {
      const { records, refusal } = await read(format, start + 'x'.repeat(RECORD_BYTES) + end);
      expect([records, refusal]).toEqual([[expect.any(Object)], expect.stringContaining('as a file of its own')]);
    },
  );
});

describe('encodings and compressions', () => {
  test('a byte order mark overrides latin1 at every position', async () => {
    for (const bytes of [
      Buffer.from('\ufeffa\nZoë\nÅsa'),
      Buffer.from('\ufeffa\nZoë\nÅsa', 'utf16le'),
      Buffer.from('a\nZoë\nÅsa', 'latin1'),
    ]) {
      expect((await readEverywhere(csv({ encoding: 'latin1' }), bytes)).records).toEqual([{ a: 'Zoë' }, { a: 'Åsa' }]);
      expect((await readEverywhere(lines({ encoding: 'latin1' }), bytes)).records).toEqual(['a', 'Zoë', 'Åsa']);
    }
  });

  test('layers that unpack to nothing are refused, and long content is not', async () => {
    const padded = gzipSync(Buffer.concat([gzipSync('1\n'), Buffer.alloc(17 * 2 ** 20), gzipSync('2\n')]));
    expect((await read(lines(), padded, null, 2 ** 20)).refusal).toContain('have no content');
    const long = gzipSync(gzipSync(`${'x'.repeat(2 ** 20)}\n`.repeat(17), { level: 0 }));
    expect((await read(lines(), long, null, 2 ** 20)).records).toHaveLength(17);
  });

  test('content that goes on without a record is refused, by its size and by its time', async () => {
    const endless = Buffer.concat([gzipSync('1\n'), ...Array(300).fill(gzipSync(Buffer.alloc(2 ** 20, 'x')))]);
    expect(await read(lines(), endless, null, 2 ** 20)).toMatchObject({
      records: ['1'],
      refusal: expect.stringContaining('has no record'),
    });
    let now = 0;
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => (now += 10_000));
    onTestFinished(() => clock.mockRestore());
    expect((await read(ndjson(), Buffer.from('\n'.repeat(1_000)), null, 1)).refusal).toContain('has no record');
    expect((await read(ndjson(), Buffer.from('1\n'.repeat(500)), null, 1)).records).toHaveLength(500);
  });

  test.each([1, 2])('a line end after a member of gzip separates records, in %d layers', async (layers) => {
    const pack = (text: string) => (layers === 1 ? gzipSync(text) : gzipSync(gzipSync(text)));
    const bytes = Buffer.concat(['1', '2\n', '', '3'].flatMap((text) => [pack(text), Buffer.from('\n')]));
    expect((await read(lines(), bytes)).records).toEqual(['1', '2', '3']);
  });

  test('many small members of gzip let timers run', async () => {
    let turns = 0;
    const timer = setInterval(() => turns++);
    await read(lines(), Buffer.concat(Array(5_000).fill(gzipSync(''))), null, 2 ** 20);
    clearInterval(timer);
    expect(turns).toBeGreaterThan(0);
  });

  test('a row with too many fields is a bad record', async () => {
    const { records, errors } = await read(csv({ columns: false }), `a\n${','.repeat(200_000)}\nb`);
    expect([records, errors]).toEqual([[['a'], BAD, ['b']], [expect.stringContaining('more than 100000 fields')]]);
  });

  test('half an emoji in UTF-16 spoils only its own record', async () => {
    const bytes = Buffer.from('\ufeffa\n😀\n\ud83d\n\ude00\nü\nx', 'utf16le');
    for (const stored of [bytes, Buffer.from(bytes).swap16()]) {
      const cut = stored.subarray(0, -1);
      expect((await readEverywhere(csv(), cut)).records).toEqual([{ a: '😀' }, BAD, BAD, { a: 'ü' }, BAD]);
      expect((await readEverywhere(lines(), stored)).records).toEqual(['a', '😀', BAD, BAD, 'ü', 'x']);
    }
  });

  test('latin1 reads Windows-1252, and keeps all bytes apart', async () => {
    const bytes = Buffer.from('a\n\x80 O\x92Neil \x9f\xe9', 'latin1');
    expect((await read(csv({ encoding: 'latin1' }), bytes)).records).toEqual([{ a: '€ O’Neil Ÿé' }]);
    expect((await read(lines({ encoding: 'latin1' }), bytes)).records).toEqual(['a', '€ O’Neil Ÿé']);
    const high = Buffer.from(Array.from({ length: 128 }, (_, at) => 128 + at));
    expect(new Set((await read(lines({ encoding: 'latin1' }), high)).records[0] as string).size).toBe(128);
  });

  test('the records before garbage after gzip are read, and a wrong checksum is refused', async () => {
    const bytes = gzipSync('1\n2\n');
    const garbage = await readEverywhere(lines(), Buffer.concat([bytes, Buffer.from('garbage')]));
    expect(garbage).toMatchObject({ records: ['1', '2'], refusal: expect.stringContaining('other data follows') });
    bytes[bytes.length - 6]! ^= 1;
    expect((await read(lines(), bytes)).refusal).toContain('a checksum is wrong');
  });

  test('gzip may have a name, a comment and extra fields, and span many chunks', async () => {
    const text = Array.from({ length: 40_000 }, (_, n) => Math.imul(n, 2654435761).toString(36)).join('\n');
    const header = Buffer.concat([
      Buffer.from('1f8b081e000000000003', 'hex'),
      Buffer.from('\x02\0\0\0name\0comment\0..'),
    ]);
    const bytes = Buffer.concat([header, execFileSync('gzip', { input: `${text}\n` }).subarray(10), gzipSync(text)]);
    expect((await read(lines(), bytes)).records.join('\n')).toBe(`${text}\n${text}`);
  });

  test('zstd is read', async () => {
    const { records, refusal } = await read(lines({ encoding: 'latin1' }), Buffer.from('28b52ffd200109000061', 'hex'));
    expect([records, refusal]).toEqual([['a'], null]);
  });

  test.each([
    ['bzip2', '425a6839314159265359'],
    ['zip', '504b0304'],
    ['Parquet', '5041523115'],
    ['zlib', deflateSync('a\n').toString('hex')],
    ['tar', execFileSync('tar', ['cz', '.gitignore']).toString('hex')],
    ['UTF-16 without', Buffer.from('id,name', 'utf16le').toString('hex')],
    ['UTF-16 without', Buffer.from('id,name', 'utf16le').swap16().toString('hex')],
  ])('%s is not taken for text', async (name, hex) => {
    expect((await read(lines({ encoding: 'latin1' }), Buffer.from(hex, 'hex'))).refusal).toContain(
      `The data is ${name}`,
    );
  });
});

test('a large record is parsed again at each access, with the same result', async () => {
  const numbers = Array.from({ length: 50_000 }, (_, at) => `${at}.0`);
  for (const format of [ndjson, json]) {
    const [input] = inline({ id: '1', payload: `[${numbers}]\n` }).inputs;
    const [step] = await stepsOf(payloads({ format: format({ parseNumber: String }) }), input!);
    expect(Object.is(step!.record, step!.record)).toBe(false);
    expect(String(step!.record)).toBe(String(numbers));
  }
});

test('CloudTrail: a file above the size of a record is read, and a digest is refused', async () => {
  const Records = Array.from({ length: 17 }, () => 'x'.repeat(2 ** 20));
  expect((await read(json({ array: 'Records' }), JSON.stringify({ Records }))).records).toHaveLength(17);
  expect((await read(json({ array: 'Records' }), '{"logFiles":[]}')).refusal).toContain('has no field "Records"');
});

test('Firehose: the log events of CloudWatch, compressed twice and without line ends', async () => {
  const member = (...ids: number[]) => gzipSync(JSON.stringify({ owner: '1', logEvents: ids.map((id) => ({ id })) }));
  const bytes = gzipSync(Buffer.concat([member(1, 2), member(), member(3)]));
  expect((await readEverywhere(json({ array: 'logEvents' }), bytes)).records).toEqual([
    { id: 1 },
    { id: 2 },
    { id: 3 },
  ]);
});

test('CSV takes a dialect and names, and refuses options that it does not know', async () => {
  const records = async (options: Parameters<typeof csv>[0]) =>
    (await readEverywhere(csv({ delimiter: ';', ...options }), 'a;b\n1;2\n')).records;
  expect(await records({ columns: (header) => header.map((name) => name.toUpperCase()) })).toEqual([
    { A: '1', B: '2' },
  ]);
  expect(await records({ columns: ['x', 'y'] })).toEqual([
    { x: 'a', y: 'b' },
    { x: '1', y: '2' },
  ]);
  expect(() => csv({ cast: true } as object)).toThrow('/cast');
  expect(() => csv({ quote: '~~', relaxQuotes: true })).toThrow('/quote');
  expect(() => csv({ delimiter: '' })).toThrow('/delimiter');
});

test.each(['\n', '\r', '\r\n'])(
  'CSV: an empty line is a record only if there is one column; line end %j',
  async (end) => {
    const records = async (options: Parameters<typeof csv>[0], ...all: string[]) =>
      (await readEverywhere(csv(options), all.map((line) => line + end).join(''))).records;
    const [one, empty] = [{ a: '1' }, { a: '' }];
    expect(await records({ comment: '#' }, '', 'a', '', '1', '#', '', 'x,y', '1', '')).toEqual([
      empty,
      one,
      empty,
      BAD,
      one,
      empty,
    ]);
    expect(await records({ columns: ['a'] }, '', '1')).toEqual([empty, one]);
    expect(await records({ columns: false }, '1', '')).toEqual([['1'], ['']]);
    expect(await records({}, '', 'a,b', '', '""', '1,2', '')).toEqual([BAD, { a: '1', b: '2' }]);
  },
);

test.each([{ allowShortRows: 'no' }, { delimiter: [',', ';'] }, { quote: true }, { escape: '' }])(
  'CSV refuses the option %j',
  (options) => expect(() => csv(options as object)).toThrow(`/${Object.keys(options)[0]}`),
);

test('a function that returns nothing drops no data silently', async () => {
  const nothing = (() => {}) as () => never;
  expect((await read(csv({ columns: nothing }), 'a\n1\n')).refusal).toContain('is not a list of names');
  expect((await read(ndjson({ parseNumber: nothing }), '{"a":1}')).errors[0]).toContain('the result of parseNumber');
});

test('only a part of a large message is in memory at once', async () => {
  const [input] = inline({ id: '1', payload: `${'x'.repeat(99)}\n`.repeat(5_000) }).inputs;
  const counts: number[] = [];
  for await (const steps of payloads({ format: lines() }).read(input!, null, new AbortController().signal)) {
    counts.push([steps].flat().length);
  }
  expect(counts.reduce((sum, count) => sum + count)).toBe(5_000);
  expect(Math.max(...counts)).toBeLessThan(1_000);
});

test('rows of another length build no errors, and a long chunk of them lets timers run', async () => {
  const stream = Readable.from([Buffer.from(`a,b\n${'\n'.repeat(200_000)}`)]);
  const errors = vi.spyOn(Error, 'captureStackTrace');
  let turns = 0;
  const timer = setInterval(() => turns++, 1);
  for await (const steps of csv()(new Content(async () => ({ stream, start: 0, tag: 'v' }), null)))
    expect(steps).toEqual([]);
  clearInterval(timer);
  expect(errors.mock.calls.length).toBeLessThan(10);
  errors.mockRestore();
  expect(turns).toBeGreaterThan(1);
});
