/** Tests what a pipeline does with bad records, and with calls that get no answer. */
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import type Database from 'better-sqlite3';
import { describe, expect, test } from 'vitest';
import { systemEnvironment } from '../../src/ingest/context.ts';
import { files, ndjson, type QueuePort, type Reader, topic } from '../../src/ingest/index.ts';
import { sqlite } from '../../src/ingest/sqlite/index.ts';
import { eventually } from '../http/support/server.ts';
import { tempDirForFile } from '../support/temp.ts';
import { counting, hasCounted, named, range, startWorld } from './support/world.ts';

const directory = tempDirForFile();
const never = (): Promise<never> => new Promise(() => {});
const insert = (transaction: Database.Database, text: unknown): unknown =>
  transaction.prepare('INSERT INTO texts VALUES (?)').run(text);
const rejectsIn = (database: Database.Database): unknown =>
  database.prepare('SELECT CAST(data AS TEXT) FROM ebbmark_rejects').pluck().all();

/** Time runs 100 times faster. */
const environment = {
  ...systemEnvironment,
  monotonic: () => performance.now() * 100,
  timer: (ms: number, call: () => void) => systemEnvironment.timer(ms / 100, call),
};

describe('one bad record among good ones', () => {
  type Write = (texts: readonly unknown[], transaction: Database.Database) => unknown;
  const cases: Record<string, readonly [schema: string, write: Write]> = {
    'throws in one callback of Promise.all': [
      '',
      (texts, transaction) =>
        Promise.all(
          texts.map(async (text) => {
            if (text === 'a 5') throw new Error('no');
            for (let turn = 0; turn < 20; turn++) await null;
            insert(transaction, text);
          }),
        ),
    ],
    'breaks a deferred foreign key': [
      `CREATE TABLE parents (id PRIMARY KEY); CREATE TABLE children (id REFERENCES parents DEFERRABLE INITIALLY DEFERRED);
       CREATE TRIGGER orphan AFTER INSERT ON texts WHEN new.text = 'a 5' BEGIN INSERT INTO children VALUES (1); END`,
      (texts, transaction) => texts.map((text) => insert(transaction, text)),
    ],
    'rolls the transaction back, and write ignores the error': [
      `CREATE TRIGGER no BEFORE INSERT ON texts WHEN new.text = 'a 5' BEGIN SELECT RAISE(ROLLBACK, 'no'); END`,
      (texts, transaction) => Promise.allSettled(texts.map(async (text) => insert(transaction, text))),
    ],
    'has half an emoji': [
      '',
      (texts, transaction) => texts.map((text) => insert(transaction, text === 'a 5' ? '\ud83d' : text)),
    ],
    'makes write commit': [
      '',
      (texts, transaction) =>
        texts.map((text) => (text === 'a 5' ? transaction.exec('COMMIT') : insert(transaction, text))),
    ],
    'makes write hang': [
      '',
      (texts, transaction) => (texts.includes('a 5') ? never() : texts.map((text) => insert(transaction, text))),
    ],
  };

  test.each(Object.entries(cases))('is rejected alone if it %s', async (_, [schema, write]) => {
    const { database, texts, publish, pipeline: make } = await startWorld();
    database.exec(schema);
    await publish('a', 'b');
    const pipeline = make({
      messages: named,
      read: counting(8),
      write,
      badRecords: 'reject',
      retryMs: 0,
      commitTimeoutMs: 100,
    });
    void pipeline.run();
    await eventually(() => hasCounted(pipeline, { done: 2, rejected: 1 }));
    expect(texts().sort()).toEqual([...range('a', 8), ...range('b', 8)].filter((text) => text !== 'a 5'));
    expect(rejectsIn(database)).toEqual(['"a 5"']);
  });
});

test('a value that the database refuses is rejected at once, without opening the input again', async () => {
  const { database, texts, publish, pipeline: make } = await startWorld();
  database.exec(
    `CREATE TRIGGER no BEFORE INSERT ON texts WHEN new.text LIKE '%7' BEGIN SELECT RAISE(ABORT, 'no'); END`,
  );
  await publish('a');
  let reads = 0;
  const pipeline = make({ messages: named, read: counting(100, () => void reads++), badRecords: 'reject' });
  void pipeline.run();
  await eventually(() => hasCounted(pipeline, { done: 1, rejected: 10 }));
  expect(texts()).toEqual(range('a', 100).filter((text) => !text.endsWith('7')));
  expect(reads).toBe(100);
});

test('a missing table rejects no record while the pipeline retries', async () => {
  const { database, texts, publish, pipeline: make, warnings } = await startWorld();
  await publish('a', 'b');
  database.exec('ALTER TABLE texts RENAME TO away');
  const pipeline = make({
    badRecords: 'reject',
    write: (all, transaction) => all.map((text) => insert(transaction, text)),
  });
  void pipeline.run();
  await eventually(() => warnings.filter((line) => line.includes('failed to ingest an input; will retry')).length >= 2);
  database.exec('ALTER TABLE away RENAME TO texts');
  await eventually(() => hasCounted(pipeline, { done: 2, rejected: 0 }));
  expect(texts().sort()).toEqual(['a', 'b']);
});

test('a database that only reads is waited for, and no record is blamed', async () => {
  const { database, texts, publish, pipeline: make } = await startWorld();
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
  const { database, texts, publish, pipeline: make } = await startWorld();
  database.defaultSafeIntegers();
  await publish('a');
  const pipeline = make({ messages: named, read: counting(3), batch: { records: 1 } });
  void pipeline.run();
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
    const { texts, publish, pipeline: make } = await startWorld();
    await publish('silent', 'a');
    const aborted = (signal: AbortSignal) => once(signal, 'abort').then(() => Promise.reject(signal.reason));
    void make({ messages: named, read: failingAt('silent', aborted), commitTimeoutMs: 3_600_000 }).run();
    await eventually(() => texts().length === 1);
    await publish('b');
    await eventually(() => texts().length === 2);
  });

  test('uses up the attempts of its message, and becomes a dead letter', async () => {
    const { queue, publish, pipeline: make } = await startWorld();
    await queue.configure('texts/*', { maxAttempts: 1 });
    await publish('expired');
    const read = failingAt('expired', () => Promise.reject(new Error('403')));
    void make({ messages: named, read, commitTimeoutMs: 100 }).run();
    await eventually(() => queue.status().dead === 1);
  });
});

describe('a file with a bad line', () => {
  async function deadFile(name: string) {
    const world = await startWorld();
    const path = join(directory, name);
    await writeFile(path, '"a"\n"b\n"c"\n');
    await world.publish(path);
    const pipeline = world.pipeline({ messages: 'raw-uri', read: files({ format: ndjson() }) });
    void pipeline.run();
    await eventually(() => hasCounted(pipeline, { dead: 1, acknowledged: 1 }));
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
    await eventually(() => pipeline.counts.done === 1);
    expect(warnings.at(-1)).toMatch(/the first 1 records of an earlier version are stored.*delete them once/);
  });
});

describe('a call that gets no answer', () => {
  test('a reader that stalls loses its input', async () => {
    const { texts, publish, pipeline: make, warnings } = await startWorld();
    await publish('a');
    const stalled = make({
      messages: named,
      read: counting(9, (at) => (at === 4 ? never() : undefined)),
      commitTimeoutMs: 100,
    });
    void stalled.run();
    await eventually(() => warnings.some((line) => line.includes('leaving it to any worker: no data for 200 ms')));
    const healthy = make({ messages: named, read: counting(9) });
    expect(await healthy.redrive()).toMatchObject({ dead: 0 });
    await stalled.drain();
    await healthy.redrive();
    expect(texts()).toEqual(range('a', 9));
  });

  const CALLS = ['receive', 'acknowledge', 'open', 'commit', 'unfinished', 'identify'] as const;

  /** A pipeline in which one call gets no answer, `times` times. */
  async function silent(call: (typeof CALLS)[number], times: number, commitTimeoutMs: number) {
    const world = await startWorld();
    const calls = { count: 0 };
    const muted = <P extends object>(port: P): P =>
      new Proxy(port, {
        get: (target, name) => {
          const method = Reflect.get(target, name) as ((...args: unknown[]) => unknown) | undefined;
          return (
            method &&
            ((...args: unknown[]) => (name === call && calls.count++ < times ? never() : method.apply(target, args)))
          );
        },
      });
    await world.publish('a');
    const pipeline = world.pipeline({
      from: muted<QueuePort>(topic(world.queue, 'texts/*')),
      messages: named,
      read: muted<Reader<string>>({ ...counting(1), identify: async (input) => input }),
      into: muted(sqlite(world.database)),
      commitTimeoutMs,
      environment,
    });
    return { ...world, pipeline, calls, running: pipeline.run() };
  }

  test.each(CALLS)('%s times out with a log line, and the work goes on', async (call) => {
    const { texts, warnings } = await silent(call, 1, 1_000);
    await eventually(() => texts().length === 1 && warnings.some((line) => line.includes('did not answer within')));
  });

  test.each(CALLS)('%s does not keep drain from ending', async (call) => {
    const { pipeline, calls, running } = await silent(call, Number.POSITIVE_INFINITY, 3_600_000);
    await eventually(() => calls.count > 0);
    await pipeline.drain();
    await expect(running).resolves.toBeUndefined();
  });

  test('a listing fails the backfill', async () => {
    const { pipeline: make } = await startWorld();
    const list = async function* () {
      yield await never();
    };
    const pipeline = make<null>({ messages: named, read: { ...counting(1), list }, commitTimeoutMs: 100 });
    await expect(pipeline.backfill(null)).rejects.toThrow('the listing did not answer within 200 ms');
  });
});
