import { sql as ofDrizzle } from 'drizzle-orm';
import { drizzle } from 'drizzle-orm/node-postgres';
import { Kysely, sql as ofKysely, PostgresDialect } from 'kysely';
import type { Pool, PoolClient } from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { Outbox, postgres, taskText } from '../../src/outbox/index.ts';
import { serverForTest } from '../http/support/server.ts';
import { noPostgres, type PostgresServer, startPostgres } from '../support/postgres.ts';
import { outboxTests } from './outbox.ts';

describe.skipIf(noPostgres !== null)('PostgreSQL', () => {
  let server: PostgresServer;
  let pool: Pool;

  beforeAll(async () => {
    server = await startPostgres();
    pool = server.pool();
  });
  afterAll(async () => {
    await pool.end();
    await server.stop();
  });

  outboxTests(async () => {
    await pool.query('DROP TABLE IF EXISTS ebbmark_outbox, ebbmark_done, ebbmark_relay, notes');
    await pool.query('DROP FUNCTION IF EXISTS ebbmark_publish');
    await pool.query('CREATE TABLE notes (word text)');
    return {
      database: postgres(pool),
      async transaction(work) {
        const client = await pool.connect();
        try {
          await client.query('BEGIN');
          await work(client);
          await client.query('COMMIT');
        } catch (error) {
          await client.query('ROLLBACK');
          throw error;
        } finally {
          client.release();
        }
      },
      note: (transaction, word) => transaction.query('INSERT INTO notes VALUES ($1)', [word]),
      notes: async () => (await pool.query('SELECT word FROM notes')).rows.map(({ word }) => word),
    };
  });

  test('a task that is nested thousands of levels deep stays in the outbox, and holds up no other', async () => {
    const [outbox, { queue, url }] = [new Outbox(postgres(pool)), await serverForTest()];
    await outbox.prepare();
    await pool.query('DELETE FROM ebbmark_outbox');
    for (const payload of ['['.repeat(6_000) + ']'.repeat(6_000), '"next"'])
      await pool.query('SELECT ebbmark_publish($1)', [`{"topic":"deep","payload":${payload}}`]);
    const stop = new AbortController();
    const relaying = outbox.relay(url, { signal: stop.signal, onError() {} });
    expect(await queue.lease({ topics: ['deep'], waitMs: 20_000 })).toMatchObject([{ payload: 'next' }]);
    stop.abort();
    await relaying;
    expect((await pool.query('SELECT error FROM ebbmark_outbox')).rows).toEqual([{ error: expect.any(String) }]);
  });

  test.each(['LOCAL', 'SESSION'])('a handler may SET %s search_path, for a schema of its tenant', async (scope) => {
    const own = server.pool();
    onTestFinished(() => own.end());
    const database = postgres(own);
    const outbox = new Outbox(database);
    await outbox.prepare();
    await pool.query('DELETE FROM ebbmark_outbox; CREATE SCHEMA IF NOT EXISTS tenant');
    let runs = 0;
    const handler = outbox.once(async (_, transaction) => {
      await transaction.query(`SET ${scope} search_path = tenant`);
      await outbox.publish(transaction, 'next', null);
      return ++runs;
    });
    const task = { topic: 'tenant', id: scope };
    expect([await handler(task), await handler(task)]).toEqual([1, 1]);
    expect(await database.waiting(10, [])).toMatchObject([{ topic: 'next' }]);
  });

  test('a connection that only reads is replaced, as after a failover', async () => {
    const single = server.pool();
    onTestFinished(() => single.end());
    const database = postgres(single);
    await database.prepare();
    await single.query('SET default_transaction_read_only = on');
    await expect(database.remove([])).rejects.toThrow('read-only');
    await database.remove([]);
  });

  test('a value that pg cannot convert does not spoil a named statement for later tasks', async () => {
    const single = server.pool();
    onTestFinished(() => single.end());
    const outbox = new Outbox(postgres(single));
    await outbox.prepare();
    const handler = outbox.once(async ({ id }, transaction) => {
      const values = [{ id: id === 'bad' ? 1n : 1 }];
      await (transaction as PoolClient).query({ name: 'parse', text: 'SELECT $1::jsonb', values });
    });
    await handler({ topic: 'named', id: 'first' });
    await expect(handler({ topic: 'named', id: 'bad' })).rejects.toThrow('BigInt');
    await handler({ topic: 'named', id: 'next' });
  });

  test('query builders publish with the SQL function', async () => {
    const database = postgres(pool);
    await new Outbox(database).prepare();
    await pool.query('DELETE FROM ebbmark_outbox');
    const kysely = new Kysely({ dialect: new PostgresDialect({ pool }) });
    await kysely.transaction().execute(async (transaction) => {
      await ofKysely`SELECT ebbmark_publish(${taskText('by/kysely', { n: 1 })})`.execute(transaction);
    });
    await drizzle(pool).transaction(async (transaction) => {
      await transaction.execute(ofDrizzle`SELECT ebbmark_publish(${taskText('by/drizzle', { n: 2 })})`);
    });
    expect((await database.waiting(10, [])).map(({ topic }) => topic)).toEqual(['by/kysely', 'by/drizzle']);
  });
});
