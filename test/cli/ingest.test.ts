/** `ebbmark ingest` as a process, between a real server and real databases. */

import { execFile } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { chmod, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { gzipSync } from 'node:zlib';
import Database from 'better-sqlite3';
import { expect, onTestFinished, test, vi } from 'vitest';
import { rowMaker } from '../../src/cli/ingest/rows.ts';
import { readIngestSettings } from '../../src/cli/ingest/settings-file.ts';
import { openTable } from '../../src/cli/ingest/target-table.ts';
import { blocksOf, readPage } from '../docs/support/markdown.ts';
import { serverForTest } from '../http/support/server.ts';
import { listen } from '../support/listen.ts';
import { noPostgres, startPostgres } from '../support/postgres.ts';
import { tempDir, tempDirForFile, tempFile } from '../support/temp.ts';
import { failed } from './support/commands.ts';
import { run, start } from './support/run.ts';

const NEEDS_POSTGRES = { skip: noPostgres !== null };
const directory = tempDirForFile();
const WAIT = { timeout: 60_000, interval: 50 };

async function file(name: string, content: string | Buffer): Promise<string> {
  await writeFile(join(directory, name), content);
  return join(directory, name);
}

async function postgresForTest(...settings: string[]) {
  const server = await startPostgres('fsync=off', ...settings);
  const pool = server.pool();
  onTestFinished(() => pool.end().then(server.stop));
  return { pool, database: `postgres://postgres@/postgres?host=${server.connection.host}` };
}

/** Creates the SQLite table `t`, and opens it as the command does. */
async function sqliteTable(columns: string, { isCsv }: { isCsv: boolean }) {
  const database = new Database(tempFile()).exec(`CREATE TABLE t (${columns})`);
  const table = await openTable(`sqlite:${database.name}`, { table: 't', columns: null, isCsv });
  onTestFinished(() => void [table.close(), database.close()]);
  return { database, table };
}

/** Runs the command until a topic's tasks are all acknowledged. */
async function ingest(settings: string, payloads: readonly unknown[]) {
  const { queue, url } = await serverForTest();
  await queue.enqueue(
    'in',
    payloads.map((payload) => ({ payload: payload as string })),
  );
  const running = start(['ingest', settings, '--url', url]);
  onTestFinished(() => void running.child.kill('SIGKILL'));
  await running.until(/Loading/);
  await vi.waitFor(() => expect(queue.status()).toMatchObject({ ready: 0, leased: 0 }), WAIT);
  running.child.kill('SIGTERM');
  return running.ended;
}

test('tasks become rows of SQLite, and a redrive stores those that did not fit', async () => {
  const database = new Database(join(directory, 'shop.db'));
  onTestFinished(() => void database.close());
  database.exec(`CREATE TABLE orders (id INTEGER, "order" TEXT DEFAULT 'none', paid BOOLEAN, items)`);
  const settings = await file(
    'orders.yaml',
    `name: orders\nfrom: { topics: in }\ninto: { database: "sqlite:${database.name}", table: orders }`,
  );
  const payloads = [
    { id: 1, order: 7, paid: true, items: [{ n: 1 }] },
    { id: 2, items: 'a\0b' },
    { id: 3, note: 'new' },
    { id: '12345678901234567890123' },
  ];
  const { code, out, err } = await ingest(settings, payloads);
  expect(code).toBe(0);
  expect(out).toContain('Records stored: 2. Rejected: 0. Inputs marked as dead: 2.');
  expect(err).toContain('has no column "note"');
  expect(err).toContain('SQLite would round');
  database.exec('ALTER TABLE orders ADD note TEXT');
  expect(await run(['ingest', settings, '--redrive'])).toMatchObject({
    code: 1,
    out: expect.stringContaining('Inputs done: 1. Dead: 1.'),
  });
  expect(database.prepare('SELECT * FROM orders ORDER BY id').raw().all()).toEqual([
    [1, '7', 1, '[{"n":1}]', null],
    [2, 'none', null, 'a\0b', null],
    [3, 'none', null, null, 'new'],
  ]);
});

test('files become rows of PostgreSQL, with each number as it is written', NEEDS_POSTGRES, async () => {
  const { pool, database } = await postgresForTest();
  await pool.query(
    `CREATE SCHEMA "Logs"; CREATE TABLE "Logs".events (id bigint, words tsvector, "user" text DEFAULT 'nobody', tags text[], event json)`,
  );
  const good = [
    '{"id":1780921717355446273,"by":{"name":1.0},"tags":["a,b",null]}',
    '{"id":2,"amount":12345678901234.56789}',
  ];
  const trail = await file(
    'trail.json.gz',
    gzipSync(
      `{"Records":[${good[0]},{"id":"x"},{"id":5,"words":"'open"},{"id":3,"by":{"name":"\\u0000"}},${good[1]}]}`,
    ),
  );
  const settings = {
    name: 'events',
    from: { topics: ['in'] },
    messages: 'raw-uri',
    read: 'files',
    exclude: 'digest',
    format: { type: 'json', array: 'Records' },
    badRecords: 'reject',
    into: {
      database,
      table: 'Logs.events',
      columns: { id: 'id', user: 'by.name', tags: 'tags', words: 'words', event: '.' },
    },
  };
  const { code, out } = await ingest(await file('events.json', JSON.stringify(settings)), [trail, 'digest.json']);
  expect(code).toBe(0);
  expect(out).toContain('Records stored: 2. Rejected: 3. Inputs marked as dead: 0.');
  expect((await pool.query('SELECT id, "user", tags, event::text FROM "Logs".events ORDER BY id DESC')).rows).toEqual([
    { id: '1780921717355446273', user: '1.0', tags: ['a,b', null], event: good[0] },
    { id: '2', user: 'nobody', tags: null, event: good[1] },
  ]);
  const { rows } = await pool.query(`SELECT convert_from(data, 'UTF8') AS data FROM ebbmark_rejects `);
  expect(rows.map(({ data }) => data).sort()).toEqual(
    ['{"id":"x"}', '{"id":3,"by":{"name":"\\u0000"}}', `{"id":5,"words":"'open"}`].sort(),
  );
  // A column that is added while the command runs takes its field. JSON keeps its types in a domain and in an array.
  const table = await openTable(database, { table: 'Logs.events', columns: null, isCsv: false });
  await pool.query(
    'CREATE DOMAIN doc AS jsonb; CREATE DOMAIN docs AS jsonb[]; ALTER TABLE "Logs".events ADD note doc, ADD notes jsonb[], ADD docs docs, ADD raw bytea, ADD raws bytea[], ADD grid text[], ADD seen timestamptz, ADD span interval, ADD spans interval[]',
  );
  const added = {
    note: '12',
    notes: ['12', [1], { a: 2 }],
    docs: ['12'],
    grid: [
      ['"\\', 'NULL'],
      ['', null],
    ],
  };
  await table.write([{ id: 4, ...added, raw: '\\x41', raws: ['é'] }], pool);
  for (const grid of ['[[[1,2],[3,4]],[5,6]]', '[[[1]],[null]]', '[[1],[[2]]]', '[1,[2]]', '[[],[]]'])
    await expect(table.write([{ id: 5, grid: JSON.parse(grid) }], pool)).rejects.toThrow('differ in length or depth');
  for (const row of [{ span: { days: 30 } }, { spans: [{ days: 2 }] }, { seen: [2024, 3, 15] }, { grid: {} }])
    await expect(table.write([{ id: 5, ...row }], pool)).rejects.toThrow('takes no object or array');
  await table.write([{ id: 6, seen: '2026-03-15T12:00:00.123456789Z', spans: ['P2D'], grid: [{ a: 1 }] }], pool);
  await table.close();
  expect((await pool.query('SELECT note, notes, docs, raw, raws, grid FROM "Logs".events WHERE id = 4')).rows).toEqual([
    { ...added, raw: Buffer.from('\\x41'), raws: [Buffer.from('é')] },
  ]);
});

test(
  'a time, an interval or an amount of money reaches PostgreSQL as it was meant, or is refused',
  NEEDS_POSTGRES,
  async () => {
    const { pool, database } = await postgresForTest();
    await pool.query(
      `CREATE DOMAIN stay AS daterange;
       CREATE TABLE facts (seen timestamptz, span interval, price money, days stay, shifts tstzrange[], sizes int4range)`,
    );
    const layout = { table: 'facts', columns: null, isCsv: true };
    const table = await openTable(database, layout);
    const dayFirst = await openTable(`${database}&options=-cdatestyle=DMY`, layout);
    const noOrder = await openTable(`${database}&options=-cdatestyle=ISO`, layout);
    onTestFinished(async () => void (await Promise.all([table.close(), dayFirst.close(), noOrder.close()])));
    const noon = '2026-04-03T12:00:00Z';
    const accepted = [
      [
        'seen',
        noon,
        [
          noon,
          '20260403T120000Z',
          '2026/04/03 1:00 PM +01',
          '2026-04-03 14:00:00.0 Europe/Berlin',
          'Fri, 03 Apr 2026 12:00:00 GMT',
          '03/Apr/2026:07:00:00 -0500',
          'April 3, 2026 12:00 UTC',
        ],
      ],
      [
        'span',
        '90 minutes',
        ['PT1H30M', '1h30m', '1.5 hours', '1 hour 30 mins', '01:30:00', '90m0s', '5400s', '2 hours -30 min'],
      ],
      ['span', '-90 minutes', ['PT-1H-30M', '-01:30:00', '-1 hours -30 min']],
      ['price', '1234.5', ['1234.50', '$1,234.50']],
      ['days', '[2026-04-03,)', ['[2026-04-03,)', '["April 3, 2026",)', '( 2026/04/02,)']],
      ['days', 'empty', ['empty']],
      ['sizes', '[1,5)', ['[1,4]']],
    ] as const;
    /** Empties the table, and tells for each row whether it had the value. */
    const takeRows = async (column: string, meant: string) =>
      (await pool.query(`DELETE FROM facts RETURNING ${column} = $1 AS same`, [meant])).rows.map(({ same }) => same);
    for (const [column, meant, texts] of accepted) {
      await table.write(
        texts.map((text) => ({ [column]: text })),
        pool,
      );
      expect(await takeRows(column, meant), texts.join(' | ')).toEqual(texts.map(() => true));
    }
    await pool.query('SET datestyle = DMY');
    await dayFirst.write([{ seen: '03.04.2026 12:00Z' }], pool);
    expect(await takeRows('seen', noon)).toEqual([true]);
    const refused = {
      seen: [
        '1700000315',
        '@1700000315',
        '2026-03-15 12:00 GMT+01:00',
        '2026-03-15 12:00 EST-05:00',
        '2026-03-15 12:00:00 CET+0100',
        '2026-03-15 12:00 CST',
        '2026-03-15 12:00 Europe/Berlin+0100',
        '03.04.2026',
        '26-04-03',
        'now',
      ],
      span: [
        '1.1 years',
        'P0.1M',
        '-1h30m',
        '-1 hour 30 min',
        '1:30',
        '1-2',
        '1 2 hours',
        '1h30',
        '1y6m',
        '3M',
        '5400',
        '500 mil',
      ],
      price: ['1,50', '1,500', '1.234,50'],
      days: ['[03/04/2026,05/04/2026)', '[2026-04-03,"05/04/2026")'],
      shifts: [['["2026-03-15 12:00 GMT+1",)']],
    };
    for (const [column, texts] of Object.entries(refused))
      for (const text of texts)
        await expect(table.write([{ [column]: text }], pool), `${text}`).rejects.toThrow('could misread');
    await expect(noOrder.write([{ seen: '03.04.2026' }], pool)).rejects.toThrow('could misread');
  },
);

const GERMAN = '/usr/share/i18n/locales/de_DE';

// Needs PostgreSQL, and Debian's package `locales`.
test.skipIf(noPostgres !== null || !existsSync(GERMAN))(
  'money keeps its value in a database whose locale has a decimal comma',
  async () => {
    const locales = tempDir();
    await chmod(locales, 0o755);
    await promisify(execFile)('localedef', ['-i', GERMAN, '-f', 'UTF-8', join(locales, 'de_DE.UTF-8')]);
    vi.stubEnv('LOCPATH', locales);
    const { pool, database } = await postgresForTest('lc_monetary=de_DE.UTF-8').finally(vi.unstubAllEnvs);
    await pool.query('CREATE DOMAIN price AS money; CREATE TABLE offers (price price, earlier money[])');
    const table = await openTable(database, { table: 'offers', columns: null, isCsv: false });
    onTestFinished(async () => void (await table.close()));
    await table.write([{ price: 9.99, earlier: ['-1,234.50', null] }], pool);
    const { rows } = await pool.query('SELECT price::text, earlier::numeric[]::text FROM offers');
    expect(rows).toEqual([{ price: '9,99 €', earlier: '{-1234.50,NULL}' }]);
  },
);

test('a backfill that a signal stops in its listing does not report success', async () => {
  const silent = createServer();
  const path = join(directory, 'stopped.db');
  new Database(path).exec('CREATE TABLE logs (line TEXT)').close();
  const settings = await file(
    'stopped.yaml',
    `name: logs\nfrom: { topics: in }\nmessages: s3-notification\nformat: ndjson\ninto: { database: "sqlite:${path}", table: logs }`,
  );
  const running = start(['ingest', settings, '--backfill', 's3://logs/'], {
    env: {
      AWS_ENDPOINT_URL: (await listen(silent)).url,
      AWS_REGION: 'us-east-1',
      AWS_ACCESS_KEY_ID: 'test',
      AWS_SECRET_ACCESS_KEY: 'test',
    },
  });
  onTestFinished(() => void running.child.kill('SIGKILL'));
  await once(silent, 'request');
  running.child.kill('SIGTERM');
  expect(await running.ended).toMatchObject(failed(1, 'Stopped early'));
});

test('SQLite: a column that is added while the command runs takes its field', async () => {
  const { database, table } = await sqliteTable('id INTEGER', { isCsv: false });
  table.write([{ id: 1 }], database);
  database.exec(`ALTER TABLE t ADD note TEXT DEFAULT 'none'`);
  table.write(
    [
      { id: 2, note: '007' },
      { id: 3, note: null },
    ],
    database,
  );
  expect(database.prepare('SELECT note FROM t').pluck().all()).toEqual(['none', '007', null]);
});

test('SQLite rounds no number that has spaces around it, or a decimal point', async () => {
  const { database, table } = await sqliteTable('n NUMERIC', { isCsv: true });
  expect(() => table.write([{ n: ' 12345678901234567890123' }], database)).toThrow('SQLite would round');
  expect(() => table.write([{ n: '1234567890123450000.0' }], database)).toThrow('SQLite would round');
  table.write([{ n: ' 9007199254740993\t' }], database);
  expect(database.prepare('SELECT n FROM t').safeIntegers().pluck().all()).toEqual([9007199254740993n]);
});

test('a long text that begins as a number does not block the process', async () => {
  const { database, table } = await sqliteTable('n INTEGER', { isCsv: true });
  // A regular expression that backtracks needs many minutes for this.
  table.write([{ n: `${'1'.repeat(1_000_000)}x` }], database);
  expect(database.prepare('SELECT length(n) FROM t').pluck().get()).toBe(1_000_001);
});

test('SQLite changes no text in a column whose type does not ask for a number', async () => {
  const { database, table } = await sqliteTable('code STRING, n INTEGER', { isCsv: true });
  for (const code of ['01234', '+4915112345', '1.10', '12e4', ' 7'])
    expect(() => table.write([{ code }], database)).toThrow('use the type TEXT, not STRING');
  table.write([{ code: '1234', n: '007' }], database);
  expect(database.prepare('SELECT * FROM t').all()).toEqual([{ code: 1234, n: 7 }]);
});

test.each([
  ['ANY', '01234'],
  ['ENUM', '01234'],
  ['POINT_TEXT', '01234'],
  ['INTEGER', '12\0abc'],
])('a column of the type %s refuses %j, which only ANY in a STRICT table keeps', async (type, value) => {
  const database = new Database(join(directory, `${type}.db`));
  database.exec(`CREATE TABLE loose (value ${type}); CREATE TABLE strict (value ANY) STRICT`);
  onTestFinished(() => void database.close());
  const write = async (name: string) => {
    const table = await openTable(`sqlite:${database.name}`, { table: name, columns: null, isCsv: false });
    onTestFinished(() => void table.close());
    table.write([{ value }], database);
  };
  await expect(write('loose')).rejects.toThrow('use the type TEXT');
  await write('strict');
  expect(database.prepare('SELECT * FROM strict').pluck().all()).toEqual([value]);
});

test('a JSON column of SQLite keeps a text apart from a number', async () => {
  const { database, table } = await sqliteTable('value JSON', { isCsv: false });
  table.write([{ value: '123' }, { value: 123 }, { value: true }], database);
  expect(database.prepare('SELECT * FROM t').pluck().all()).toEqual(['"123"', 123, 'true']);
});

test('the settings of the documentation are valid, and wrong ones are refused with an example', async () => {
  const examples = blocksOf(readPage('docs/ingest-command.md')).filter(({ language }) => language === 'yaml');
  expect(examples).toHaveLength(2);
  const read = async (text: string) => readIngestSettings(await file('settings.yaml', text));
  for (const { text } of examples) await read(text);
  const base = examples[0]!.text;
  await expect(read(`${base}\nformt: csv`)).rejects.toThrow('/formt');
  await expect(read(`${base}\nmessages: raw-uri`)).rejects.toThrow('one of ndjson, json, csv, lines');
  await expect(read(`${base}\ninclude: "*.gz"`)).rejects.toThrow('a regular expression');
  await expect(read(`${base}\ninclude: json`)).rejects.toThrow('/messages');
  await expect(read('a: [')).rejects.toThrow('settings.yaml cannot be read');
  const layout = { table: 'none', columns: null, isCsv: false };
  await expect(openTable(`sqlite:${await file('empty.db', '')}`, layout)).rejects.toThrow('There is no table "none"');
  await expect(openTable('mysql://me:secret@host', layout)).rejects.toThrow('"mysql" is not sqlite:PATH');
});

test('a path finds a field with dots in its name at each depth', () => {
  const rowOf = rowMaker({ table: 'pods', columns: { app: 'labels.k8s.io/app.name' }, isCsv: false }, ['app']);
  expect(rowOf({ labels: { 'k8s.io/app': { name: 'shop' } } }).get('app')).toBe('shop');
});
