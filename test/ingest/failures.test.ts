/** Tests what a pipeline does with bad records, missing inputs and large messages. */
import { once } from 'node:events';
import { rename, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type Database from 'better-sqlite3';
import { describe, expect, onTestFinished, test } from 'vitest';
import type { ActiveInput } from '../../src/ingest/active-input.ts';
import { copyOf } from '../../src/ingest/copies.ts';
import { FailingInputs } from '../../src/ingest/failing-inputs.ts';
import {
  type Format,
  files,
  ndjson,
  type QueuePort,
  type Reader,
  topic,
  UnrecoverableError,
} from '../../src/ingest/index.ts';
import type { Settings } from '../../src/ingest/pipeline-context.ts';
import { SkippedError } from '../../src/ingest/ports.ts';
import { rejectOf } from '../../src/ingest/rejects.ts';
import { sqlite } from '../../src/ingest/sqlite/index.ts';
import { eventually } from '../http/support/server.ts';
import { tempDirForFile } from '../support/temp.ts';
import { counting, environment, named, never, range, startWorld, untilCounted } from './support/world.ts';

const directory = tempDirForFile();
const insert = (transaction: Database.Database, text: unknown): unknown =>
  transaction.prepare('INSERT INTO texts VALUES (?)').run(text);
const rejectsIn = (database: Database.Database): unknown =>
  database.prepare('SELECT CAST(data AS TEXT) FROM ebbmark_rejects').pluck().all();

describe('one bad record among good ones', () => {
  type Write = (texts: readonly unknown[], transaction: Database.Database) => unknown;
  /** Inserts each record, except that it runs `misbehave` for the bad one. */
  const atBadRecord =
    (misbehave: (transaction: Database.Database) => unknown): Write =>
    (texts, transaction) =>
      texts.map((text) => (text === 'a 5' ? misbehave(transaction) : insert(transaction, text)));
  const insertAll: Write = (texts, transaction) => texts.map((text) => insert(transaction, text));

  const writes: Record<string, Write> = {
    'throws in one callback of Promise.all': (texts, transaction) =>
      Promise.all(
        texts.map(async (text) => {
          if (text === 'a 5') throw new Error('no');
          for (let turn = 0; turn < 20; turn++) await null;
          insert(transaction, text);
        }),
      ),
    'has half an emoji': atBadRecord((transaction) => insert(transaction, '\ud83d')),
    'has half an emoji in a named parameter': (texts, transaction) =>
      texts.map((text) => {
        const named = Object.assign(Object.create(null), { text: text === 'a 5' ? '\ud83d' : text });
        return transaction.prepare('INSERT INTO texts VALUES (@text)').run(named);
      }),
    'makes write commit': atBadRecord((transaction) => transaction.exec('COMMIT')),
    'makes write commit through the database of a statement': atBadRecord((transaction) =>
      transaction.prepare('SELECT 1').database.exec('COMMIT'),
    ),
    'makes write commit after another statement': atBadRecord((transaction) => transaction.exec('SELECT 1; COMMIT')),
    'makes write throw with an open iterator': atBadRecord((transaction) => {
      transaction.prepare('VALUES (1), (2)').iterate().next();
      throw new Error('no');
    }),
    'makes write return an error': (texts, transaction) =>
      texts.includes('a 5') ? new Error('no') : insertAll(texts, transaction),
    'makes write return a generator': (texts, transaction) => {
      function* inserts() {
        for (const text of texts) yield insert(transaction, text);
      }
      return texts.includes('a 5') ? inserts() : [...inserts()];
    },
    'throws in one of the promises that write returns': async (texts, transaction) =>
      texts.map(async (text) => (text === 'a 5' ? Promise.reject(new Error('no')) : insert(transaction, text))),
    'makes write hang': (texts, transaction) => (texts.includes('a 5') ? never() : insertAll(texts, transaction)),
  };

  test.each<[name: string, write: Write, schema?: string]>([
    ...Object.entries(writes),
    [
      'breaks a deferred foreign key',
      insertAll,
      `CREATE TABLE parents (id PRIMARY KEY); CREATE TABLE children (id REFERENCES parents DEFERRABLE INITIALLY DEFERRED);
       CREATE TRIGGER orphan AFTER INSERT ON texts WHEN new.text = 'a 5' BEGIN INSERT INTO children VALUES (1); END`,
    ],
    [
      'rolls the transaction back, and write ignores the error',
      (texts, transaction) => Promise.allSettled(texts.map(async (text) => insert(transaction, text))),
      `CREATE TRIGGER no BEFORE INSERT ON texts WHEN new.text = 'a 5' BEGIN SELECT RAISE(ROLLBACK, 'no'); END`,
    ],
  ])('is rejected alone if it %s', async (_, write, schema = '') => {
    const { database, texts, publish, run } = await startWorld();
    database.exec(schema);
    await publish('a', 'b');
    const pipeline = run({
      messages: named,
      read: counting(8),
      write,
      badRecords: 'reject',
      retryMs: 0,
      commitTimeoutMs: 100,
    });
    await untilCounted(pipeline, { done: 2, rejected: 1 });
    expect(texts().sort()).toEqual([...range('a', 8), ...range('b', 8)].filter((text) => text !== 'a 5'));
    expect(rejectsIn(database)).toEqual(['"a 5"']);
  });
});

test('a value that the database refuses is rejected at once, without opening the input again', async () => {
  const { database, texts, publish, run } = await startWorld();
  database.exec(
    `CREATE TRIGGER no BEFORE INSERT ON texts WHEN new.text LIKE '%7' BEGIN SELECT RAISE(ABORT, 'no'); END`,
  );
  await publish('a');
  let reads = 0;
  const pipeline = run({ messages: named, read: counting(100, () => void reads++), badRecords: 'reject' });
  await untilCounted(pipeline, { done: 1, rejected: 10 });
  expect(texts()).toEqual(range('a', 100).filter((text) => !text.endsWith('7')));
  expect(reads).toBe(100);
});

test('a value that the database refuses marks its input as dead at once', async () => {
  const { database, publish, run } = await startWorld();
  database.exec(`CREATE TRIGGER no BEFORE INSERT ON texts BEGIN SELECT RAISE(ABORT, 'no'); END`);
  await publish('a');
  await untilCounted(run(), { dead: 1 });
});

test('many failing inputs wait in the queue, hold up no other, and still get their verdict', async () => {
  const { queue, database, texts, publish, run } = await startWorld();
  await publish(...range('bad', 30), 'good');
  let skippedMs = 0;
  const retryMs = 3_600_000;
  const port = topic(queue, 'texts/*');
  const release = port.release.bind(port);
  const released: string[] = [];
  port.release = async (receipts) => void released.push(...receipts);
  const pipeline = run({
    from: port,
    into: sqlite(database, { now: () => Date.now() + skippedMs }),
    prefetch: 1,
    retryMs,
    commitTimeoutMs: 600_000,
    environment: { ...environment, monotonic: () => environment.monotonic() + skippedMs },
    write(all, transaction) {
      for (const text of all) {
        if (text !== 'good') throw new TypeError(`${text} is bad`);
        insert(transaction, text);
      }
    },
  });
  await eventually(() => texts().length === 1 && released.length > 0);
  expect(pipeline.counts.dead).toBe(0);
  expect((await pipeline.inputs({ state: 'waiting' })).inputs).not.toEqual([]);
  skippedMs = retryMs;
  await eventually(async () => {
    await release(released.splice(0), 0);
    return pipeline.counts.dead === 30;
  });
});

test.each([
  [1, 30_000],
  [2, 120_000],
  [3, 480_000],
  [4, 600_000],
])('a failing input that other workers have given back: delivery %d stays away for %s ms', (attempt, awayMs) => {
  const settings = { prefetch: 0, retryMs: 600_000, environment: { monotonic: () => 0 } };
  const failing = new FailingInputs(settings as Settings);
  const requesters = new Set([{ message: { attempt } }]);
  const work = { key: 'a', standing: { is: 'new' }, failingSince: 0, requesters } as ActiveInput;
  expect([failing.hold(work), failing.awayMs(work), work.failingSince]).toEqual([false, awayMs, 0]);
});

test('the halving of many failing inputs lets timers run', async () => {
  const { publish, run } = await startWorld();
  await publish(...range('bad', 200));
  let [now, turns] = [0, 0];
  const timer = setInterval(() => turns++, 1);
  onTestFinished(() => clearInterval(timer));
  const turnsOfWrites: number[] = [];
  const pipeline = run({
    environment: { ...environment, monotonic: () => now },
    write() {
      now += 100;
      turnsOfWrites.push(turns);
      throw new UnrecoverableError('no');
    },
  });
  await untilCounted(pipeline, { dead: 200 });
  expect(new Set(turnsOfWrites).size).toBeGreaterThan(turnsOfWrites.length / 4);
});

test('only the first of many records in a row waits for its foreign key', async () => {
  const { database, publish, run, warnings } = await startWorld();
  database.exec('CREATE TABLE parents (id PRIMARY KEY); CREATE TABLE children (id REFERENCES parents)');
  await publish('a');
  const pipeline = run({
    messages: named,
    read: counting(20),
    badRecords: 'reject',
    retryMs: 1,
    write: (all, transaction) => all.map((text) => transaction.prepare('INSERT INTO children VALUES (?)').run(text)),
  });
  await untilCounted(pipeline, { done: 1, rejected: 20 });
  expect(warnings.filter((line) => line.includes('an input; will retry'))).toHaveLength(1);
});

test('only the first of many records with the same fault is retried', async () => {
  const { texts, publish, run, warnings } = await startWorld();
  await publish('a');
  let readings = 0;
  const isBad = (text: unknown): boolean => /[78]$/.test(String(text)) && text !== 'a 8';
  const pipeline = run({
    messages: named,
    read: counting(100),
    badRecords: 'reject',
    retryMs: 1,
    // The retry time also ends between any two readings of the clock.
    environment: { ...environment, monotonic: () => environment.monotonic() + ++readings },
    write(all, transaction) {
      for (const text of all) {
        if (isBad(text)) throw new TypeError(`${text} is bad`);
        insert(transaction, text);
      }
    },
  });
  await untilCounted(pipeline, { done: 1, rejected: 19 });
  expect(texts()).toEqual(range('a', 100).filter((text) => !isBad(text)));
  expect(warnings.filter((line) => line.includes('an input; will retry'))).toEqual([
    'failed to ingest an input; will retry: a 7 is bad',
  ]);
});

test.each(['dead', 'skip'] as const)(
  'an input that was missing (%s) is not lost when it comes back',
  async (missing) => {
    const { texts, publish, run, warnings } = await startWorld();
    const uri = join(directory, `missing-${missing}`);
    // As in a bucket without versions, the same contents have the same identity.
    const messages = () => ({ inputs: [{ identity: ['etag'], name: uri, source: { uri } }] });
    const pipeline = run({ messages, read: files({ format: ndjson(), missing }) });
    await publish('created');
    await untilCounted(pipeline, { acknowledged: 1 });
    expect(warnings).toEqual([expect.stringContaining('There is no file')]);
    await writeFile(uri, '"back"');
    await publish('created again');
    await untilCounted(pipeline, { acknowledged: 2 });
    if (missing === 'dead') {
      expect(warnings[1]).toContain('skipped an input that is marked as dead; redrive it');
      await pipeline.redrive();
    }
    expect(texts()).toEqual(['back']);
  },
);

test.each(['dead', 'skip'] as const)(
  'an address that was missing (%s) and is sent again is stored once, also after a redrive',
  async (missing) => {
    const { texts, publish, run, warnings } = await startWorld();
    const path = join(directory, `late-${missing}`);
    const pipeline = run({ messages: 'raw-uri', read: files({ format: ndjson(), missing }), commitTimeoutMs: 100 });
    await publish(path);
    await eventually(() => warnings.some((line) => line.includes('There is no file')));
    await writeFile(`${path}.part`, '"late"');
    await rename(`${path}.part`, path);
    await publish(path);
    await untilCounted(pipeline, { acknowledged: 2 });
    await pipeline.redrive();
    expect(texts()).toEqual(['late']);
  },
);

test('a message that is released with a delay does not depend on its worker, which may be killed', async () => {
  const { queue, publish } = await startWorld();
  await publish('a');
  const port = topic(queue, 'texts/*');
  const [message] = await port.receive(1, 60_000, new AbortController().signal);
  await port.release([message!.receipt], 60_000);
  expect((await queue.topic('texts/a')).counts).toMatchObject({ leased: 0, delayed: 1 });
});

test('large messages fill neither a batch nor the memory', async () => {
  const { run } = await startWorld();
  const payload = 'x'.repeat(2 ** 20);
  const [batches, held] = [[] as number[], [] as number[]];
  let sent = 0;
  const from: QueuePort = {
    async receive(_, __, signal) {
      if (sent === 200) return once(signal, 'abort').then(() => []);
      held.push(sent - pipeline.counts.done);
      return Array.from({ length: 4 }, () => ({
        receipt: `${++sent}`,
        id: `${sent}`,
        payload,
        attempt: 1,
        metadata: {},
      }));
    },
    modifyDeadlines: async () => [],
    acknowledge: async () => [],
    release: async () => {},
  };
  const pipeline = run({ from, write: (records) => batches.push(records.length) });
  await untilCounted(pipeline, { done: 200 });
  expect(Math.max(...batches)).toBeLessThanOrEqual(5);
  expect(Math.max(...held)).toBeLessThan(64);
});

test('a failing input is marked as dead, although younger inputs are pruned during its retries', async () => {
  const { make, publish, database } = await startWorld();
  const pipeline = make({
    environment,
    retryMs: 20_000,
    write: () => {
      // Does what a prune does, outside the transaction that is about to be rolled back.
      if (pipeline.counts.failedCommits > 0) setImmediate(() => forget.run(Date.now()));
      throw new Error('no');
    },
  });
  await pipeline.inputs();
  const forget = database.prepare('UPDATE ebbmark_pipelines SET forgotten_to = ?');
  await publish('a');
  void pipeline.run();
  await untilCounted(pipeline, { dead: 1 });
});

test('a redrive holds only some large payloads at once', async () => {
  const { run, publish, database } = await startWorld();
  for (let at = 0; at < 100; at++) await publish('x'.repeat(1_000_000));
  let mostOpen: number | null = null;
  const reading = () => database.prepare(`SELECT count(*) FROM ebbmark_inputs WHERE state = 'reading'`).pluck().get();
  const pipeline = run({
    write: () => {
      if (mostOpen === null) throw new UnrecoverableError('not yet');
      mostOpen = Math.max(mostOpen, Number(reading()));
    },
  });
  await untilCounted(pipeline, { dead: 100 });
  mostOpen = 0;
  expect(await pipeline.redrive()).toMatchObject({ done: 100 });
  expect(mostOpen).toBeLessThan(80);
});

test('a redrive that rejects bad records still retries a record of an input that was not dead', async () => {
  const { make, publish, database, texts } = await startWorld();
  const errors = [new Error('busy'), new SkippedError('gone')];
  const read = counting(1, () => {
    if (errors.length > 0) throw errors.shift();
  });
  let failures = 1;
  const write = (records: readonly unknown[], transaction: Database.Database): void => {
    if (failures-- > 0) throw new Error('a passing fault');
    for (const record of records) insert(transaction, record);
  };
  const pipeline = make({ environment, messages: named, read, write });
  void pipeline.run();
  await publish('a');
  await untilCounted(pipeline, { acknowledged: 1 });
  expect(await pipeline.redrive(undefined, { badRecords: 'reject' })).toMatchObject({ done: 1 });
  expect([texts(), rejectsIn(database)]).toEqual([['a 0'], []]);
});

test('an input that fails, and then is missing, is read when it comes back', async () => {
  const { run, publish, texts } = await startWorld();
  const errors = [new Error('busy'), new SkippedError('gone')];
  const read = counting(1, () => {
    if (errors.length > 0) throw errors.shift();
  });
  const pipeline = run({ environment, messages: named, read });
  await publish('a');
  await untilCounted(pipeline, { acknowledged: 1 });
  await publish('a');
  await untilCounted(pipeline, { acknowledged: 2 });
  expect(texts()).toEqual(['a 0']);
});

test('an input that goes missing after its first commit is dead, not skipped', async () => {
  const { run, publish, texts } = await startWorld();
  const path = join(directory, 'vanishing');
  await writeFile(path, '"a"\n"b"\n');
  // A format may open its content more than once.
  const format: Format<unknown> = async function* (content) {
    yield* ndjson()(content);
    await rm(path);
    yield* ndjson()(content);
  };
  const pipeline = run({ messages: 'raw-uri', read: files({ format, missing: 'skip' }), batch: { records: 1 } });
  await publish(path);
  await untilCounted(pipeline, { acknowledged: 1 });
  const error = expect.stringContaining('There is no file');
  expect((await pipeline.inputs()).inputs).toMatchObject([{ state: 'dead', records: 2, error }]);
  expect(texts()).toEqual(['a', 'b']);
});

test('a missing table rejects no record while the pipeline retries', async () => {
  const { database, texts, publish, run, warnings } = await startWorld();
  await publish('a', 'b');
  database.exec('ALTER TABLE texts RENAME TO away');
  const pipeline = run({
    badRecords: 'reject',
    write: (all, transaction) => all.map((text) => insert(transaction, text)),
  });
  await eventually(() => warnings.filter((line) => line.includes('failed to ingest an input; will retry')).length >= 2);
  database.exec('ALTER TABLE away RENAME TO texts');
  await untilCounted(pipeline, { done: 2, rejected: 0 });
  expect(texts().sort()).toEqual(['a', 'b']);
});

test('a database that only reads is waited for, and no record is blamed', async () => {
  const { database, texts, publish, make } = await startWorld();
  const pipeline = make({ badRecords: 'reject', retryMs: 0, environment });
  await pipeline.inputs();
  database.pragma('query_only = ON');
  await publish('a', 'b');
  void pipeline.run();
  await eventually(() => pipeline.counts.failedCommits >= 12);
  database.pragma('query_only = OFF');
  await eventually(() => texts().length === 2);
  expect(pipeline.counts).toMatchObject({ dead: 0, rejected: 0 });
});

test('a connection that returns integers as bigints stores, resumes and lists inputs', async () => {
  const { database, texts, publish, run } = await startWorld();
  database.defaultSafeIntegers();
  await publish('a');
  const pipeline = run({ messages: named, read: counting(3), batch: { records: 1 } });
  await eventually(() => pipeline.counts.done + pipeline.counts.failedCommits > 0);
  expect(texts()).toEqual(range('a', 3));
  expect((await pipeline.inputs()).inputs).toMatchObject([{ records: 3, updatedAt: expect.any(Number) }]);
});

describe('an address that cannot be opened', () => {
  const failingAt = (name: string, fail: (signal: AbortSignal) => Promise<never>): Reader<string> => ({
    ...counting(1),
    identify: async (input, signal) => (input.name === name ? fail(signal) : input),
  });

  test('delays no other message while its server is silent', async () => {
    const { texts, publish, run } = await startWorld();
    await publish('silent', 'a');
    const aborted = (signal: AbortSignal) => once(signal, 'abort').then(() => Promise.reject(signal.reason));
    run({ messages: named, read: failingAt('silent', aborted), commitTimeoutMs: 3_600_000 });
    await eventually(() => texts().length === 1);
    await publish('b');
    await eventually(() => texts().length === 2);
  });

  test('uses up the attempts of its message, and becomes a dead letter', async () => {
    const { queue, publish, run } = await startWorld();
    await queue.configure('texts/*', { maxAttempts: 1 });
    await publish('expired');
    const read = failingAt('expired', () => Promise.reject(new Error('403')));
    run({ messages: named, read, commitTimeoutMs: 100 });
    await eventually(() => queue.status().dead === 1);
  });
});

test('a write that changes its records gets them unchanged in each attempt', async () => {
  const { database, texts, publish, run } = await startWorld();
  const path = join(directory, 'prices');
  await writeFile(path, [1, 2, 0, 4].map((price) => `{"__proto__":{"a":1},"items":[{"price":${price}}]}\n`).join(''));
  await publish(path);
  const pipeline = run({
    messages: 'raw-uri',
    read: files({ format: ndjson() }),
    badRecords: 'reject',
    write(records, transaction) {
      const items = (records as { items: { price: number }[] }[]).map((record) => record.items.pop()!);
      for (const item of items) item.price *= 100;
      if (items.some(({ price }) => price === 0)) throw new UnrecoverableError('no price');
      for (const record of records) insert(transaction, `${Object.keys(record!)} ${items.shift()!.price}`);
    },
    retryMs: 0,
  });
  await untilCounted(pipeline, { done: 1 });
  expect(texts()).toEqual([100, 200, 400].map((price) => `__proto__,items ${price}`));
  expect(rejectsIn(database)).toEqual(['{"__proto__":{"a":1},"items":[{"price":0}]}\n']);
});

test('the copy of a record keeps its types and cycles', () => {
  const record = { at: new Date(1), bytes: Buffer.from('a'), url: new URL('http://a/'), id: 1n, self: {} };
  record.self = record;
  const copy = copyOf(record);
  expect(copy).toStrictEqual(record);
  copy.at.setTime(2);
  copy.bytes.fill(0);
  expect([record.at.getTime(), String(record.bytes), copy.self === copy]).toEqual([1, 'a', true]);
});

test('a reject has the bytes of its record, and a record of any depth reaches write', async () => {
  const { database, texts, publish, run } = await startWorld();
  const deep = `${'['.repeat(50_000)}${']'.repeat(50_000)}`;
  const bad = [`{"deep":${deep}}\n`, '{"n": 1.0, "n": 1780921717355446273}\n'];
  const path = join(directory, 'deep');
  await writeFile(path, `${bad.join('')}{"text":"good","deep":${deep}}`);
  await publish(path);
  const pipeline = run({
    messages: 'raw-uri',
    read: files({ format: ndjson() }),
    badRecords: 'reject',
    retryMs: 0,
    write: (records, transaction) => records.map((record) => insert(transaction, Object(record).text.trim())),
  });
  await untilCounted(pipeline, { done: 1 });
  expect([texts(), rejectsIn(database)]).toEqual([['good'], bad]);
});

test('a reject of a record without bytes keeps the parts that JSON would lose', () => {
  const text = 'x'.repeat(20_000);
  const { data } = rejectOf({ record: { tags: new Set([text]) }, next: '1' }, new Error('no'));
  expect(String(data)).toContain(text);
});

test.each([() => {}, async () => false])('a filter that gives no answer acknowledges nothing: %s', async (filter) => {
  const { publish, run, warnings } = await startWorld();
  await publish('a');
  const pipeline = run({ filter: filter as () => never });
  await eventually(() => pipeline.counts.malformed + pipeline.counts.acknowledged === 1);
  expect(warnings).toEqual([expect.stringContaining('is not true or false')]);
});

test('a reader whose signal has a default is cancelled', async () => {
  const { publish, run } = await startWorld();
  await publish('a');
  const signals: AbortSignal[] = [];
  const read: Reader<string> = {
    read(input, from, signal = new AbortController().signal) {
      signals.push(signal);
      return counting(1, never).read(input, from, signal);
    },
  };
  const pipeline = run({ messages: named, read });
  await eventually(() => signals.length === 1);
  await pipeline.drain();
  expect(signals[0]!.aborted).toBe(true);
});

describe('a file with a bad line', () => {
  async function deadFile(name: string, text = '"a"\n"b\n"c"\n') {
    const world = await startWorld();
    const path = join(directory, name);
    await writeFile(path, text);
    await world.publish(path);
    const pipeline = world.make({ messages: 'raw-uri', read: files({ format: ndjson() }) });
    void pipeline.run();
    await untilCounted(pipeline, { dead: 1, acknowledged: 1 });
    return { ...world, path, pipeline };
  }

  test('goes on after it, if a redrive rejects it', async () => {
    const { database, texts, pipeline, warnings } = await deadFile('rejected');
    expect(await pipeline.redrive()).toMatchObject({ dead: 1 });
    expect(await pipeline.redrive(undefined, { badRecords: 'reject' })).toMatchObject({ done: 1 });
    expect(texts()).toEqual(['a', 'c']);
    expect(rejectsIn(database)).toEqual(['"b\n']);
    expect(warnings.at(-1)).toMatch(/stored it in ebbmark_rejects: The record at byte 4/);
  });

  test('is read from its start after a correction, with a warning that says what to do', async () => {
    const { path, publish, pipeline, warnings } = await deadFile('corrected');
    await writeFile(path, '"a"\n"b"\n"c"\n');
    await publish(path);
    await untilCounted(pipeline, { done: 1 });
    expect(warnings.at(-1)).toMatch(/the first 1 records of an earlier version are stored.*delete them once/);
  });

  test('gets a warning also if its first line is bad, because a redrive would store the others again', async () => {
    const { path, publish, pipeline, warnings } = await deadFile('first line', '"a\n"b"\n');
    await writeFile(path, '"a"\n"b"\n');
    await publish(path);
    await untilCounted(pipeline, { done: 1 });
    expect(warnings.at(-1)).toMatch(/an earlier version is dead, and a redrive would store its records too/);
  });

  test('gets that warning also if its bad line was rejected', async () => {
    const { path, publish, pipeline, warnings } = await deadFile('rejected and corrected');
    await pipeline.redrive(undefined, { badRecords: 'reject' });
    await writeFile(path, '"a"\n"b"\n"c"\n');
    await publish(path);
    await untilCounted(pipeline, { done: 2 });
    expect(warnings.at(-1)).toMatch(/2 records of an earlier version are stored, all but its rejects/);
  });
});

test('a write that returns the errors that it has caught commits nothing', async () => {
  const { run, publish } = await startWorld();
  await publish('a');
  const pipeline = run({ write: (all) => all.map(async () => new UnrecoverableError('no')) });
  await untilCounted(pipeline, { dead: 1, records: 0 });
});
