import { createServer } from 'node:http';
import { join } from 'node:path';
import { setTimeout as latency, setImmediate as nextTurn } from 'node:timers/promises';
import Database from 'better-sqlite3';
import { describe, expect, onTestFinished, test } from 'vitest';
import { openQueue, QueueError, type TaskInput } from '../../src/index.ts';
import { Outbox, sqlite } from '../../src/outbox/index.ts';
import { lend, transaction } from '../../src/transaction/sqlite.ts';
import { listen } from '../support/listen.ts';
import { memoryQueue } from '../support/memory-queue.ts';
import { tempDir } from '../support/temp.ts';
import { outboxTests, relay } from './outbox.ts';

function openNotes(): Database.Database {
  const database = new Database(':memory:');
  onTestFinished(() => void database.close());
  return database.exec('CREATE TABLE notes (word TEXT)');
}

describe('SQLite', () => {
  outboxTests(async () => {
    const database = openNotes();
    return {
      database: sqlite(database),
      async transaction(work) {
        database.exec('BEGIN');
        try {
          await work(database);
          database.exec('COMMIT');
        } catch (error) {
          database.exec('ROLLBACK');
          throw error;
        }
      },
      note: (transaction, word) => transaction.prepare('INSERT INTO notes VALUES (?)').run(word),
      notes: async () => database.prepare('SELECT word FROM notes').pluck().all() as string[],
    };
  });
});

async function start() {
  const database = openNotes();
  const outbox = new Outbox(sqlite(database));
  await outbox.prepare();
  return { database, outbox };
}

test('a relay on another connection waits for a handler without blocking the process', async () => {
  const path = join(tempDir(), 'shop.db');
  const [ofWorker, ofRelay] = [new Database(path), new Database(path, { timeout: 0 })];
  onTestFinished(() => void [ofWorker.close(), ofRelay.close()]);
  const outbox = new Outbox(sqlite(ofWorker));
  await outbox.prepare();
  let leading: Promise<boolean> | undefined;
  await outbox.once(async () => {
    leading = sqlite(ofRelay).lead('relay', 1_000);
    await nextTurn();
  })({ topic: 'orders', id: '1' });
  expect(await leading).toBe(true);
});

test.each([true, false])(
  'other code cannot write into the transaction of a waiting handler; it fails: %s',
  async (fails) => {
    const { database, outbox } = await start();
    const insert = database.prepare('INSERT INTO notes VALUES (?)');
    const request = database.transaction(() => insert.run('request'));
    const refusals: unknown[] = [];
    const tryRequest = (): void => {
      try {
        request();
      } catch (error) {
        refusals.push(Object(error).code);
      }
    };
    const handler = outbox.once(async (_, transaction) => {
      for (const word of ['first', 'second']) {
        transaction.prepare('INSERT INTO notes VALUES (?)').run(word);
        await new Promise((resolve) => setImmediate(() => resolve(tryRequest())));
      }
      if (fails) throw new Error('no');
    });
    await Promise.allSettled([handler({ topic: 'orders', id: '1' })]);
    await nextTurn();
    request();
    expect(refusals).toEqual(['SQLITE_READONLY', 'SQLITE_READONLY']);
    expect(database.prepare('SELECT word FROM notes').pluck().all()).toEqual([
      ...(fails ? [] : ['first', 'second']),
      'request',
    ]);
  },
);

test('full topics hold up no other, even if trying all of them takes longer than the pause before a retry', async () => {
  const { database, outbox } = await start();
  const queue = await memoryQueue();
  await queue.configure('full/*', { maxWaiting: 1 });
  for (const topic of ['full/a', 'full/b', 'full/c']) {
    await queue.enqueue(topic, { payload: 0 });
    // Each topic fills a pass.
    for (let index = 0; index < 1_000; index++) outbox.publish(database, topic, index);
  }
  outbox.publish(database, 'free', 'last');
  const enqueue = async (...call: Parameters<typeof queue.enqueue>) => {
    await latency(600);
    return queue.enqueue(...call);
  };
  relay(outbox, { enqueue } as typeof queue);
  expect(await queue.lease({ topics: ['free'], waitMs: 20_000 })).toMatchObject([{ payload: 'last' }]);
});

test.each(['store-unavailable', 'not-owner', 'outcome-unknown'] as const)(
  'other topics do not wait for the retries of a topic that answers %s',
  async (code) => {
    const { database, outbox } = await start();
    const queue = await memoryQueue();
    outbox.publish(database, 'down', 'first');
    const called: string[] = [];
    const enqueue = async (topic: string, tasks: readonly TaskInput[]) => {
      if (called.push(topic) === 1) outbox.publish(database, 'up', 'second');
      if (!called.includes('up')) throw new QueueError(code);
      return queue.enqueue(topic, tasks);
    };
    const { errors } = relay(outbox, { enqueue } as typeof queue);
    expect(await queue.lease({ topics: ['down'], waitMs: 20_000 })).toMatchObject([{ payload: 'first' }]);
    expect(called).toEqual(['down', 'up', 'down']);
    expect(String(errors)).toContain(code);
  },
);

test('a topic whose calls get no answer does not starve the others', async () => {
  const { database, outbox } = await start();
  const queue = await memoryQueue();
  outbox.publish(database, 'silent', 'first');
  const enqueue = async (topic: string, tasks: readonly TaskInput[]) => {
    if (topic !== 'silent') return queue.enqueue(topic, tasks);
    outbox.publish(database, 'up', 'second');
    throw new Error('no answer');
  };
  relay(outbox, { enqueue } as typeof queue);
  expect(await queue.lease({ topics: ['up'], waitMs: 10_000 })).toMatchObject([{ payload: 'second' }]);
});

test('a full store is reported once for all topics', async () => {
  const { database, outbox } = await start();
  const queue = await openQueue({ store: `sqlite:${join(tempDir(), 'queue.db')}`, maxStoreBytes: 1024 * 1024 });
  onTestFinished(() => queue.stop());
  while ((await queue.enqueue('filler', [{ payload: 'x'.repeat(100_000) }]))[0]!.id !== null);
  for (const topic of ['a', 'b', 'c']) outbox.publish(database, topic, 1);
  const { errors, end } = relay(outbox, queue);
  await expect.poll(() => errors.length).toBeGreaterThan(0);
  await end();
  expect(errors.map(String)).toEqual([expect.stringContaining('store-full')]);
});

test('a backlog gets through a link on which large calls time out', async () => {
  const { database, outbox } = await start();
  const queue = await memoryQueue();
  for (let index = 0; index < 300; index++) outbox.publish(database, 'work', index);
  const enqueue = (topic: string, tasks: readonly TaskInput[]) =>
    tasks.length > 100 ? Promise.reject(new Error('no answer')) : queue.enqueue(topic, tasks);
  relay(outbox, { enqueue } as typeof queue);
  await expect.poll(() => queue.status().ready, { timeout: 20_000 }).toBe(300);
});

test('a handler that fails rolls back no write that follows another handler', async () => {
  const { database, outbox } = await start();
  const charge = outbox.once(({ id }) => {
    if (Number(id) % 2 === 1) throw new Error('declined');
  });
  await Promise.allSettled(
    Array.from({ length: 40 }, async (_, id) => {
      await charge({ topic: 'orders', id: String(id) });
      for (let turn = 0; turn < id / 2; turn++) await null;
      database.prepare('INSERT INTO notes VALUES (?)').run(id);
    }),
  );
  expect(database.prepare('SELECT count(*) FROM notes').pluck().get()).toBe(20);
});

test('the database of a statement is the handle, which ends with its transaction', async () => {
  const database = openNotes();
  const statement = await transaction(database, () =>
    lend(database, 1_000, (handle) => {
      const prepared = handle.prepare('SELECT 1');
      expect(prepared.database === handle).toBe(true);
      return prepared;
    }),
  );
  expect(() => statement.database.exec('SELECT 1')).toThrow('the transaction has ended');
});

test("another caller's open iterator only postpones the rollback of a handler", async () => {
  const { database, outbox } = await start();
  const rows = database.prepare('VALUES (1), (2)');
  let iterator: Iterator<unknown> | undefined;
  const handle = outbox.once(async (_task, open) => {
    open.exec("INSERT INTO notes VALUES ('handler')");
    await nextTurn();
    iterator = rows.iterate();
    await nextTurn();
  });
  await expect(handle({ topic: 'orders', id: '1' })).rejects.toThrow('busy');
  iterator!.return!();
  await expect.poll(() => database.inTransaction).toBe(false);
  database.exec("INSERT INTO notes VALUES ('later')");
  expect(database.prepare('SELECT word FROM notes').pluck().all()).toEqual(['later']);
});

test('a task waits in the outbox while a proxy answers 400', async () => {
  const { database, outbox } = await start();
  const proxy = createServer((_request, response) => response.writeHead(400).end('<html>'));
  const { errors, end } = relay(outbox, (await listen(proxy)).url);
  await outbox.publish(database, 'mail', 1);
  await expect.poll(() => errors.length).toBeGreaterThan(0);
  await end();
  const queue = await memoryQueue();
  relay(outbox, queue);
  expect(await queue.lease({ waitMs: 10_000 })).toMatchObject([{ payload: 1 }]);
});
