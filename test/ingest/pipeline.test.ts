import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { describe, expect, onTestFinished, test } from 'vitest';
import { Client } from '../../src/client/index.ts';
import { files, lines, topic, UnrecoverableError } from '../../src/ingest/index.ts';
import { sqlite } from '../../src/ingest/sqlite/index.ts';
import { KINDS } from '../client/support/queue.ts';
import { tempDirForFile } from '../support/temp.ts';
import { counting, named, never, range, startWorld, untilCounted } from './support/world.ts';

const directory = tempDirForFile();

async function* list(names: readonly string[]) {
  yield names.map((payload) => named({ payload }).inputs[0]!);
}

describe.each(KINDS)('%s', (kind) => {
  test('messages become rows, and are acknowledged', async () => {
    const { queue, texts, publish, make } = await startWorld(kind);
    await publish('a', 'b', 'c');
    const pipeline = make();
    const stop = new AbortController();
    const running = pipeline.run({ signal: stop.signal });
    await untilCounted(pipeline, { acknowledged: 3 });
    await publish('d');
    await untilCounted(pipeline, { acknowledged: 4 });
    stop.abort();
    await running;
    expect(texts().sort()).toEqual(['a', 'b', 'c', 'd']);
    expect(queue.status()).toMatchObject({ ready: 0, leased: 0, redelivered: 0 });
    expect((await pipeline.inputs({ state: 'done' })).inputs).toHaveLength(4);
  });
});

test('an input without records is done, with a warning', async () => {
  const { publish, make, warnings } = await startWorld();
  const pipeline = make({ messages: named, read: counting(0) });
  await publish('empty');
  const running = pipeline.run();
  await untilCounted(pipeline, { done: 1, acknowledged: 1 });
  await pipeline.drain();
  await running;
  expect(warnings).toEqual([expect.stringContaining('an input has no records')]);
});

test('one bad record is found, and its input marked as dead before it; a redrive goes on there', async () => {
  const { texts, publish, make, warnings } = await startWorld();
  let isMended = false;
  const pipeline = make({
    messages: named,
    read: counting(30),
    retryMs: 0,
    write: (records, database) => {
      for (const record of records) {
        if (record === 'bad 17' && !isMended) throw new UnrecoverableError('17 is an unlucky number');
        database.prepare('INSERT INTO texts VALUES (?)').run(record);
      }
    },
  });
  await publish('good', 'bad', 'fine');
  const running = pipeline.run();
  await untilCounted(pipeline, { dead: 1, done: 2, acknowledged: 3 });
  expect(texts().sort()).toEqual([...range('good', 30), ...range('bad', 17), ...range('fine', 30)].sort());
  const { inputs } = await pipeline.inputs({ state: 'dead' });
  expect(inputs).toMatchObject([{ name: 'bad', position: '17', records: 17, error: '17 is an unlucky number' }]);
  expect(warnings).toContain(
    'failed to ingest an input, and marked it as dead; redrive it to continue: 17 is an unlucky number',
  );
  isMended = true;
  expect(await pipeline.redrive([inputs[0]!.id])).toEqual({ done: 1, dead: 0, open: 0 });
  expect(texts().filter((text) => text.startsWith('bad'))).toEqual(range('bad', 30));
  expect(await pipeline.redrive()).toEqual({ done: 0, dead: 0, open: 0 });
  await pipeline.drain();
  await running;
});

test('an input that cannot be read for a while is tried again from its position', async () => {
  const { texts, publish, run } = await startWorld();
  let failures = 0;
  await publish('a');
  const pipeline = run({
    messages: named,
    read: counting(9, (at) => {
      if (at === 5 && failures++ < 2) throw new Error('the disk is busy');
    }),
  });
  await untilCounted(pipeline, { acknowledged: 1 });
  expect(texts()).toEqual(range('a', 9));
});

test('a pipeline that is drained stores what it has read, and the next one goes on at once', async () => {
  const { queue, texts, publish, make, run } = await startWorld();
  const { promise: isThere, resolve: reached } = Promise.withResolvers<void>();
  await publish('long');
  const first = make({
    messages: named,
    read: counting(1_000, (at) => {
      if (at < 100) return;
      reached();
      return new Promise(() => {});
    }),
  });
  const running = first.run();
  await isThere;
  await first.drain();
  await running;
  expect(texts()).toEqual(range('long', 100));
  expect((await first.inputs()).inputs).toMatchObject([{ state: 'waiting', position: '100' }]);
  expect(queue.status()).toMatchObject({ ready: 1, leased: 0 });
  const second = run({ messages: named, read: counting(1_000) });
  // The second pipeline continues at once. It does not wait two minutes for the first to become stale.
  await untilCounted(second, { acknowledged: 1 });
  expect(texts()).toEqual(range('long', 1_000));
});

test('messages about the same input are acknowledged, and it is read once', async () => {
  const { texts, publish, run } = await startWorld();
  await publish('a', 'a', 'a');
  const pipeline = run({ messages: named, read: counting(3) });
  await untilCounted(pipeline, { acknowledged: 3 });
  await publish('a');
  await untilCounted(pipeline, { acknowledged: 4 });
  expect(texts()).toEqual(range('a', 3));
});

test('a malformed message stays in the queue, but its valid inputs are read', async () => {
  const { queue, texts, publish, run, warnings } = await startWorld();
  await publish('good', 'half', 'nothing', 'thrown');
  const pipeline = run({
    messages: (message) => {
      if (message.payload === 'thrown') throw new Error('a bug');
      if (message.payload === 'nothing') return { inputs: [], discarded: 'a test event' };
      return { ...named(message), ...(message.payload === 'half' && { malformed: 'the rest is no JSON' }) };
    },
    read: counting(1),
  });
  await untilCounted(pipeline, { acknowledged: 2, malformed: 2, discarded: 1, done: 2 });
  expect(texts().sort()).toEqual(['good 0', 'half 0']);
  expect(queue.status()).toMatchObject({ leased: 2 });
  expect(warnings.sort()).toEqual([
    'failed to parse a message; leaving it to the dead letters: a bug',
    'failed to parse a message; leaving it to the dead letters: the rest is no JSON',
  ]);
});

test('backfill reads the listed inputs, and skips finished ones', async () => {
  const { texts, make } = await startWorld();
  const { read } = counting(2);
  const pipeline = make({ messages: named, read: { read, list } });
  expect(await pipeline.backfill(['a', 'b'])).toEqual({ done: 2, dead: 0, open: 0 });
  expect(await pipeline.backfill(['a', 'b', 'c'])).toEqual({ done: 3, dead: 0, open: 0 });
  expect(texts().sort()).toEqual([...range('a', 2), ...range('b', 2), ...range('c', 2)]);
  await expect(make().backfill(undefined as never)).rejects.toThrow('one that can list inputs');
});

test('backfill counts an input as open, and stores nothing, if its row may have been pruned', async () => {
  const { texts, make, database } = await startWorld();
  const createdAt = Date.now() - 1_000;
  async function* listOld() {
    yield { ...named({ payload: 'a' }).inputs[0]!, createdAt };
  }
  const pipeline = make({ messages: named, read: { ...counting(1), list: listOld } });
  await pipeline.backfill(undefined as never);
  const sink = sqlite(database);
  await sink.prepare('texts');
  expect(await sink.prune('texts', { keepMs: 0, keepInputs: 0, leastMs: 0 }, 1)).toBe(1);
  expect(await pipeline.backfill(undefined as never)).toEqual({ done: 0, dead: 0, open: 1 });
  expect(texts()).toEqual(['a 0']);
});

describe('a worker whose last batch comes after the commit of another worker', () => {
  /** Starts a backfill of one record, whose reader waits for `goOn`. Then the input ends in this state. */
  async function lateWorker(state: 'done' | 'dead') {
    const world = await startWorld();
    const [started, allowed] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
    const reader = counting(state === 'done' ? 1 : 2, (at) => {
      if (at === 1) throw new UnrecoverableError('bad');
      started.resolve();
      return allowed.promise;
    });
    const late = world.make({ messages: named, read: { ...reader, list } });
    const ingested = late.backfill(['a']);
    await started.promise;
    const goOn = () => {
      allowed.resolve();
      return ingested;
    };
    return { ...world, late, goOn };
  }

  test.each(['done', 'dead'] as const)('still marks the input as %s at the same position', async (state) => {
    const { make, texts, late, goOn } = await lateWorker(state);
    const reader = counting(2, (at) => (at === 1 ? never() : undefined));
    const other = make({ messages: named, read: { ...reader, list }, batch: { ms: 1 } });
    void other.backfill(['a']);
    await untilCounted(other, { records: 1 });
    await other.drain();
    expect(await goOn()).toMatchObject({ [state]: 1 });
    expect((await late.inputs()).inputs).toMatchObject([{ state }]);
    expect(texts()).toEqual(['a 0']);
  });

  test('does not count an input that the other worker has marked as dead', async () => {
    const { make, late, goOn } = await lateWorker('dead');
    const reader = counting(2, (at) => (at === 1 ? Promise.reject(new UnrecoverableError('bad')) : undefined));
    await make({ messages: named, read: { ...reader, list } }).backfill(['a']);
    expect(await goOn()).toMatchObject({ dead: 1 });
    expect(late.counts.dead).toBe(0);
  });
});

test('write into SQLite may be async, but must not wait for anything else', async () => {
  const { texts, publish, run } = await startWorld();
  await publish('a', 'b');
  const pipeline = run({
    write: async (records, database) => {
      await null;
      database.prepare('INSERT INTO texts VALUES (?)').run(String(records[0]));
      if (records.includes('b')) await new Promise((resolve) => setTimeout(resolve, 10));
      for (const record of records.slice(1)) database.prepare('INSERT INTO texts VALUES (?)').run(record);
    },
  });
  await untilCounted(pipeline, { done: 1, dead: 1 });
  expect(texts()).toEqual(['a']);
  const [dead] = (await pipeline.inputs({ state: 'dead' })).inputs;
  expect(dead!.error).toContain('write waited for something else than the database');
});

test('an async write that fails rolls back no write of other code on its connection', async () => {
  const database = new Database(':memory:').exec('CREATE TABLE notes (turn)');
  const sink = sqlite(database);
  await sink.prepare('texts');
  const owner = { pipeline: 'texts', token: 'one', commitTimeoutMs: 1_000 };
  const input = { identity: ['a'], name: 'a', source: null };
  const move = {
    key: 'a',
    input,
    from: { is: 'new' },
    since: Date.now(),
    to: '1',
    state: 'done',
    error: null,
    records: 1,
    rejects: [],
  } as const;
  const failed = expect(sink.commit(owner, [move], () => Promise.reject(new Error('no')))).rejects.toThrow('no');
  for (let turn = 0; turn < 20; turn++) {
    await null;
    database.prepare('INSERT INTO notes VALUES (?)').run(turn);
  }
  await failed;
  expect(database.prepare('SELECT count(*) FROM notes').pluck().get()).toBe(20);
});

test('a pipeline takes a client, and leaves it open', async () => {
  const { url, texts, run } = await startWorld();
  const client = new Client(url);
  onTestFinished(() => client.close());
  const pipeline = run({ from: topic(client, 'texts/*') });
  await client.publisher().publish('texts/a', 'a');
  await untilCounted(pipeline, { acknowledged: 1 });
  await pipeline.drain();
  await client.publisher().publish('texts/a', 'b');
  expect(texts()).toEqual(['a']);
});

test('a filter chooses the inputs of messages and of listings', async () => {
  const { texts, publish, run } = await startWorld();
  await publish('a.csv', '_SUCCESS');
  const pipeline = run({
    messages: named,
    read: { ...counting(1), list },
    filter: ({ name }) => name.endsWith('.csv'),
  });
  await untilCounted(pipeline, { acknowledged: 2, discarded: 1 });
  await pipeline.backfill(['b.csv', 'b.crc']);
  expect(texts()).toEqual(['a.csv 0', 'b.csv 0']);
});

test('an address is read again if its contents are new, and only then', async () => {
  const { texts, publish, run, warnings } = await startWorld();
  const path = join(directory, 'export');
  const pipeline = run({ messages: 'raw-uri', read: files({ format: lines() }) });
  for (const [index, day] of ['monday', null, 'tuesday'].entries()) {
    if (day !== null) await writeFile(path, day);
    await publish(path);
    await untilCounted(pipeline, { acknowledged: index + 1 });
  }
  expect(texts()).toEqual(['monday', 'tuesday']);
  expect(warnings).toEqual([]);
});

test('bad options are refused, with an example', async () => {
  const { make, run } = await startWorld();
  expect(() => make({ name: 'a b' })).toThrow('options/name: "a b" is not up to 128 letters');
  expect(() => make({ messages: 's3' as never })).toThrow(
    'options/messages: "s3" is not one of inline, raw-uri, s3-notification',
  );
  expect(() => make({ messages: 'raw-uri' })).toThrow('options/read');
  expect(() => make({ into: {} as never })).toThrow('for example: postgres(pool)');
  expect(() => make({ concurency: 3 } as never)).toThrow('concurency');
  expect(() => make({ batch: { records: 0 } })).toThrow('options/batch/records: "0" is not an integer');
  expect(() => topic({} as never, 'a')).toThrow('an address or an open queue');
  const pipeline = run();
  await expect(pipeline.run()).rejects.toThrow('a pipeline that has not run before');
});
