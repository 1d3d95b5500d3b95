/** Copies between SQLite and the Cassandra store on a database in memory. test/slow/cassandra/copy.test.ts kills real ones. */

import { symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { systemEnvironment } from '../../src/api/environment.ts';
import { silentLogger } from '../../src/api/logger.ts';
import type { Queue } from '../../src/api/queue.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { auditAt } from '../../src/audit/run.ts';
import { copy as copyCommand } from '../../src/cli/copy.ts';
import { copyStore, unsealStore } from '../../src/copy/copy.ts';
import { Seal } from '../../src/copy/seal-writer.ts';
import { COPIED } from '../../src/copy/source-rows.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import { shardOf } from '../../src/core/message-keys.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { openQueue } from '../../src/index.ts';
import { backupStore, openKeys } from '../../src/open.ts';
import type { AuditableStore } from '../../src/storage/auditable-store.ts';
import { systemRuntime } from '../../src/storage/cassandra/cql/system-runtime.ts';
import { takeKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { SqliteStore } from '../../src/storage/sqlite/store.ts';
import { FencedError } from '../../src/storage/store.ts';
import { TABLES } from '../../src/storage/tables.ts';
import { memoryKeyspace } from '../cassandra/memory-keyspace.ts';
import { tasksOf } from '../support/queue.ts';
import { tempDir } from '../support/temp.ts';
import { expectScene, fillScene } from './scene.ts';

const newPath = (): string => join(tempDir(), 'ebbmark.db');

function fileStore(path: string): SqliteStore {
  const store = new SqliteStore(path);
  onTestFinished(() => store.close());
  return store;
}

async function withQueue<T>(path: string, work: (queue: Queue) => Promise<T>, options = {}): Promise<T> {
  const queue = await openQueue({ store: `sqlite:${path}`, ...options });
  return work(queue).finally(() => queue.stop());
}

async function smallStore(): Promise<string> {
  const path = newPath();
  await withQueue(path, (queue) => queue.enqueue('mail', tasksOf(3)));
  return path;
}

const interrupt = (): never => {
  throw new Error('interrupted');
};

const interruptAt = (...steps: readonly string[]) => ({
  progress: (step: string) => steps.includes(step) && interrupt(),
});

/** Interrupts the copy after each commit, and repeats it. @returns the number of interruptions */
async function copyInPieces(source: AuditableStore, target: AuditableStore): Promise<number> {
  for (let count = 0; count < 100; count++) {
    try {
      await copyStore(source, target, interruptAt('copied', 'compared'));
      return count;
    } catch (error) {
      expect(error).toHaveProperty('message', 'interrupted');
    }
  }
  throw new Error('the copy makes no progress');
}

test('a queue moves to a keyspace and back, although each copy is interrupted after each commit', async () => {
  const [first, last] = [newPath(), newPath()];
  const scene = await withQueue(first, (queue) => fillScene(queue, 3, 700));
  const { store: keyspace } = await memoryKeyspace();
  expect(await copyInPieces(fileStore(first), keyspace)).toBeGreaterThan(6);
  expect((await auditStore(keyspace)).rules).toEqual([]);
  const [log] = await keyspace.read('checkpoint', [{ topic: 'large', tier: 5 }]);
  expect(log!.largeBytes, 'the bound for reads covers content that is now in the rows').toBeGreaterThan(300_000);

  const file = fileStore(last);
  await copyInPieces(keyspace, file);
  expect((await auditStore(file)).rules).toEqual([]);
  await file.close();
  await withQueue(last, (queue) => expectScene(queue, scene));
});

test('a queue works on in a store with more shards', async () => {
  const path = newPath();
  const scene = await withQueue(path, (queue) => fillScene(queue, 20, 10));
  const { store } = await memoryKeyspace();
  await copyStore(fileStore(path), store);
  const queue = await EngineQueue.start(store, { ...systemEnvironment(), soon: setImmediate }, silentLogger);
  onTestFinished(() => queue.stop());
  await expectScene(queue, scene);
});

test('only the cursors of background jobs are left out', () => {
  const others = Object.keys(TABLES).filter((table) => !(COPIED as readonly string[]).includes(table));
  expect(others.sort()).toEqual(['content', 'delayed', 'prefixWalk', 'round', 'scanner', 'seal', 'task']);
});

test('no server starts on an incomplete copy or its source, and afterwards only on the copy', async () => {
  const [from, to] = [await smallStore(), newPath()];
  const copy = async (options = {}): Promise<void> => {
    const [source, target] = [fileStore(from), fileStore(to)];
    await copyStore(source, target, options).finally(() => Promise.all([source.close(), target.close()]));
  };
  const ready = (path: string) => withQueue(path, async (queue) => (await queue.topic('mail')).counts.ready);
  await expect(copy({ progress: interrupt })).rejects.toThrow('interrupted');
  await expect(ready(from)).rejects.toThrow(`is being copied to sqlite:${to}`);
  await expect(ready(to)).rejects.toThrow('is an incomplete copy');
  await expect(auditAt({ store: `sqlite:${to}` }, {})).rejects.toThrow('is an incomplete copy');
  await expect(auditAt({ store: `sqlite:${from}` }, { repair: true })).rejects.toThrow('is being copied');
  for (const path of [from, to])
    await expect(backupStore(`sqlite:${path}`, newPath())).rejects.toThrow('Repeat that ebbmark copy');
  await expect(copy(interruptAt('audited'))).rejects.toThrow('interrupted');
  await expect(ready(to), 'no server disturbs the audit').rejects.toThrow('is an incomplete copy');
  await copy();
  await expect(ready(from)).rejects.toMatchObject({
    name: 'StoreSealedError',
    message: expect.stringContaining('was moved'),
  });
  expect(await ready(to)).toBe(3);
  await expect(copy(), 'the target may be another store by now').rejects.toThrow('was moved');
  await expect(openKeys({ store: `sqlite:${from}` }), 'a key would stay valid').rejects.toThrow('was moved');
});

test('a backup goes on after a kill in its audit, and leaves both stores in use', async () => {
  const [source, target] = [fileStore(await smallStore()), fileStore(newPath())];
  await expect(copyStore(source, target, { keep: true, ...interruptAt('audited') })).rejects.toThrow('interrupted');
  for (const store of [source, target]) {
    await expect(auditStore(store, { repair: true })).rejects.toThrow('Repeat that ebbmark copy');
  }
  expect(await copyStore(source, target, { keep: true })).toMatchObject({ entries: 3, found: 0 });
  await expect(copyStore(source, target)).rejects.toThrow('is not empty');
  for (const store of [source, target]) expect(await store.scan('seal', null, 1)).toEqual([]);
});

test('a backup that was killed between its last two steps says what is left to do', async () => {
  const [source, target] = [fileStore(await smallStore()), fileStore(newPath())];
  await expect(copyStore(source, target, { keep: true, ...interruptAt('audited') })).rejects.toThrow('interrupted');
  await (await Seal.of(target)).remove();
  await expect(copyStore(source, target, { keep: true })).rejects.toThrow('only the source is left to unseal');
});

test('a backup stays sealed if another process has taken its source meanwhile', async () => {
  const [source, target] = [fileStore(await smallStore()), fileStore(newPath())];
  const progress = () => vi.spyOn(source, 'commit').mockRejectedValue(new FencedError('fenced'));
  await expect(copyStore(source, target, { keep: true, progress })).rejects.toThrow(FencedError);
  expect((await Seal.of(target)).row).toMatchObject({ state: 'target' });
});

test('the command refuses a target that cannot keep the queue', async () => {
  const [path, link] = [await smallStore(), newPath()];
  symlinkSync(path, link);
  const from = `sqlite:${path}`;
  for (const to of ['sqlite::memory:', from, `sqlite:${link}`, from.replace(/\/([^/]+)$/, '/./$1')]) {
    await expect(copyCommand(from, to, {}, {})).rejects.toThrow('cannot take the copy');
  }
});

test.each(['replication=east:3,west:3', 'consistency=global'])(
  'the command does not drop %s in silence',
  async (option) => {
    const copying = copyCommand(
      `cassandra://127.0.0.1/old?${option}`,
      'cassandra://127.0.0.1/larger?shards=128',
      {},
      {},
    );
    await expect(copying).rejects.toThrow(`does not inherit ${option}.`);
  },
);

test('the receipts of a large call fit into the commits of a keyspace with many shards', async () => {
  const path = newPath();
  const tasks = tasksOf(1_000).map((task) => ({ ...task, topic: 'mail' }));
  await withQueue(path, (queue) => queue.enqueueMany(tasks, { producer: { id: 'shop', sequence: 0 } }));
  const { store } = await memoryKeyspace(systemRuntime, 256);
  await copyInPieces(fileStore(path), store);
  expect(await store.scan('producer', null, 1_000)).toHaveLength(256);
});

test('receipts come back from many shards, in pages of the size that the copy asks for', async () => {
  const [path, back] = [newPath(), newPath()];
  const tasks = tasksOf(100).map((task) => ({ ...task, topic: 'mail' }));
  const send = (queue: Queue) => queue.enqueueMany(tasks, { producer: { id: 'shop', sequence: 0 } });
  const answered = await withQueue(path, send);
  const { store, keyspace } = await memoryKeyspace(systemRuntime, 256);
  await copyStore(fileStore(path), store);
  const scan = vi.spyOn(keyspace.database, 'scan');
  const target = new SqliteStore(back);
  await copyStore(store, target).finally(() => target.close());
  const pages = scan.mock.calls.flatMap(([{ table, limit }]) => (table.name === 'producer' ? limit : []));
  expect(Math.max(...pages)).toBe(100);
  expect(await withQueue(back, send)).toEqual(answered);
});

test.each([1, 3])('a call that only one shard had stored can be repeated after a copy to %i shards', async (shards) => {
  const start = async (store: AuditableStore) => {
    const queue = await EngineQueue.start(store, { ...systemEnvironment(), soon: setImmediate }, silentLogger);
    onTestFinished(() => queue.stop());
    return queue;
  };
  const [lost, stored] = [0, 1].map((shard) => [...'abcdefgh'].find((topic) => shardOf(topic, 2) === shard)!);
  const tasks = tasksOf(1_000).map((task, index) => ({ ...task, topic: index < 700 ? lost! : stored! }));
  const send = (queue: Queue, from: number, to: number) =>
    queue.enqueueMany(tasks.slice(from, to), { producer: { id: 'shop', sequence: 5_000 + from } });
  const source = await memoryKeyspace();
  const before = await start(source.store);
  const answered = await send(before, 700, 1_000);
  await before.stop();

  const target = await memoryKeyspace(systemRuntime, shards);
  await copyStore(await takeKeyspace(source.keyspace), target.store);
  const queue = await start(target.store);
  await send(queue, 0, 10);
  const results = await send(queue, 0, 1_000);
  expect(results.slice(700)).toEqual(answered);
  expect(await send(queue, 0, 1_000)).toEqual(results);
  expect([(await queue.topic(lost!)).counts.ready, (await queue.topic(stored!)).counts.ready]).toEqual([700, 300]);
  await expect(
    queue.enqueueMany(tasks.slice(0, 1), { producer: { id: 'shop', sequence: 4_999 } }),
    'a number of an older call',
  ).rejects.toMatchObject({ code: 'sequence-reused' });
});

test('neither the copy nor its audit reads many large tasks at once', async () => {
  const path = newPath();
  const payload = 'x'.repeat(500_000);
  const tasks = [...tasksOf(12, { payload }), ...tasksOf(12, { payload, delayMs: 3_600_000 })];
  await withQueue(path, (queue) => Promise.all(tasks.map((task) => queue.enqueue('large', task))));
  const { store } = await memoryKeyspace();
  const readRange = store.readRange.bind(store);
  let mostRows = 0;
  store.readRange = async (table, from, limit) => {
    const rows = await readRange(table, from, limit);
    mostRows = Math.max(mostRows, rows.length);
    return rows;
  };
  expect(await copyStore(fileStore(path), store)).toMatchObject({ entries: 24, found: 0 });
  expect(await copyStore(store, fileStore(newPath()))).toMatchObject({ entries: 24, found: 0 });
  expect(mostRows).toBe(Math.floor(KNOBS.stepBytes / payload.length));
});

test('the audit of a copy reads the large tasks of many topics one after the other', async () => {
  const path = newPath();
  const payload = 'x'.repeat(1_100_000);
  await withQueue(
    path,
    async (queue) => {
      for (const topic of ['a', 'b', 'c'])
        for (const delayMs of [0, 3_600_000])
          await queue.enqueue(topic, { payload, delayMs, messageId: `m-${delayMs}` });
    },
    { maxPayloadBytes: 2 ** 21 },
  );
  const { store } = await memoryKeyspace();
  let [reading, most] = [0, 0];
  for (const method of ['read', 'readRange'] as const) {
    const read = store[method].bind(store) as (table: string, ...rest: unknown[]) => Promise<never>;
    store[method] = (table: string, ...rest: unknown[]) => {
      if (table !== 'task' && table !== 'delayed') return read(table, ...rest);
      most = Math.max(most, ++reading);
      return read(table, ...rest).finally(() => reading--);
    };
  }
  expect(await copyStore(fileStore(path), store)).toMatchObject({ entries: 6, messages: 6, found: 0 });
  expect(most).toBe(1);
});

test('a copy does not go on after its source was unsealed, and a moved queue does not move twice', async () => {
  const [source, target] = [fileStore(await smallStore()), fileStore(newPath())];
  await expect(copyStore(source, target, { progress: interrupt })).rejects.toThrow('interrupted');
  await expect(unsealStore(target)).rejects.toThrow('is an incomplete copy');
  await expect(copyStore(target, fileStore(newPath()))).rejects.toThrow('is an incomplete copy');
  expect([await unsealStore(source), await unsealStore(source)]).toEqual([true, false]);
  await expect(copyStore(source, target)).rejects.toThrow('has a part of another copy');
  await copyStore(source, fileStore(newPath()));
  await expect(copyStore(source, fileStore(newPath()))).rejects.toThrow('was moved');
});

test('the comparison finds a row that the target has changed', async () => {
  const [source, target] = [fileStore(await smallStore()), fileStore(newPath())];
  await expect(copyStore(source, target, { progress: interrupt })).rejects.toThrow('interrupted');
  const [before] = await target.read('task', [{ topic: 'mail', tier: 5, id: 1 }]);
  await target.commit([{ table: 'task', before: before!, after: { ...before!, payload: '7' } }], []);
  await expect(copyStore(source, target)).rejects.toThrow('{"topic":"mail","tier":5,"id":1} of the table task differs');
  expect(await target.scan('seal', null, 1)).toHaveLength(1);
});
