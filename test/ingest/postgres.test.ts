/** Tests the failures that only PostgreSQL has, for pipelines and for the transactions that they share with the outbox. */
import { once } from 'node:events';
import net from 'node:net';
import { join } from 'node:path';
import pg from 'pg';
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest';
import { openQueue } from '../../src/index.ts';
import { Pipeline, type PipelineOptions, topic } from '../../src/ingest/index.ts';
import { postgres } from '../../src/ingest/postgres/index.ts';
import { postgres as outboxIn } from '../../src/outbox/index.ts';
import { Postgres } from '../../src/transaction/postgres.ts';
import { eventually } from '../http/support/server.ts';
import { noPostgres, type PostgresServer, startPostgres } from '../support/postgres.ts';

type Write = PipelineOptions<number, pg.PoolClient, never>['write'];

const NUMBERS = Array.from({ length: 8 }, (_, n) => n);
const insert = (transaction: pg.PoolClient, ...values: unknown[]) =>
  transaction.query('INSERT INTO numbers VALUES ($1)', values);
/** Inserts each number but 5, for which it calls `bad`. */
const except5 =
  (bad: (transaction: pg.PoolClient) => unknown): Write =>
  async (numbers, transaction) => {
    for (const n of numbers) await (n === 5 ? bad(transaction) : insert(transaction, n));
  };

describe.skipIf(noPostgres !== null)('PostgreSQL', () => {
  let server: PostgresServer;
  let pool: pg.Pool;
  let pipelines = 0;
  beforeAll(async () => {
    server = await startPostgres('fsync=off');
    pool = server.pool();
    await pool.query('CREATE TABLE numbers (n int UNIQUE DEFERRABLE INITIALLY DEFERRED)');
  });
  afterAll(async () => {
    await pool.end();
    await server.stop();
  });

  async function ingest(write: Write): Promise<unknown> {
    await pool.query('DELETE FROM numbers');
    const queue = await openQueue({ store: 'sqlite::memory:' });
    onTestFinished(() => queue.stop());
    await queue.enqueue(
      'numbers',
      NUMBERS.map((payload) => ({ payload })),
    );
    const log = { info() {}, warn() {}, error() {} };
    const name = `numbers-${++pipelines}`;
    const pipeline = new Pipeline({
      name,
      from: topic(queue, 'numbers'),
      messages: 'inline',
      into: postgres(pool),
      write,
      retryMs: 0,
      log,
    });
    void pipeline.run();
    await eventually(() => pipeline.counts.acknowledged === NUMBERS.length);
    await pipeline.drain();
    return (await pool.query('SELECT n FROM numbers ORDER BY n')).rows.map(({ n }) => n);
  }

  test.each<[string, Write]>([
    [
      'throws in one callback of Promise.all',
      (numbers, transaction) =>
        Promise.all(
          numbers.map(async (n) => {
            if (n === 5) throw new Error('no');
            await transaction.query('SELECT 1');
            await insert(transaction, n);
          }),
        ),
    ],
    ['gives too few parameters', except5((transaction) => transaction.query('SELECT $1::int, $2::int', [5]))],
    [
      'breaks a deferred constraint',
      except5((transaction) => transaction.query('INSERT INTO numbers VALUES (5), (5)')),
    ],
    [
      'breaks the connection',
      except5((transaction) => transaction.query('SELECT pg_terminate_backend(pg_backend_pid())')),
    ],
    [
      'has half an emoji',
      except5((transaction) => transaction.query('INSERT INTO numbers VALUES (4 + length($1))', ['\ud83d'])),
    ],
    [
      'makes write commit',
      except5(async (transaction) => [await insert(transaction, 5), await transaction.query('COMMIT')]),
    ],
    [
      'makes write commit behind a comment',
      except5(async (transaction) => [await insert(transaction, 5), await transaction.query('/* app=shop */ COMMIT')]),
    ],
  ])('a record that %s stops no other', async (_, write) => {
    expect(await ingest(write)).toEqual(NUMBERS.filter((n) => n !== 5));
  });

  test('PostgreSQL ends a deferred check that waits for a lock', async () => {
    const other = await pool.connect();
    onTestFinished(() => other.release(true));
    await other.query('BEGIN; INSERT INTO numbers VALUES (55)');
    const committing = new Postgres<pg.PoolClient>(pool).transaction(1_000, (_, lend) =>
      lend((handle) => insert(handle, 55)),
    );
    await expect(committing).rejects.toThrow();
    const waiting = `SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'`;
    await eventually(async () => (await pool.query(waiting)).rowCount === 0);
  });

  test('a pool gets a time-out for connecting, unless it has one', () => {
    const pools = [new pg.Pool(), new pg.Pool({ connectionTimeoutMillis: 5 })];
    for (const one of pools) postgres(one);
    expect(pools.map(({ options }) => options.connectionTimeoutMillis)).toEqual([30_000, 5]);
  });

  test('a statement with a callback gets its result or its error, and a refused one fails the transaction', async () => {
    const answers: unknown[] = [];
    const committing = new Postgres<pg.PoolClient>(pool).transaction(60_000, (_, lend) =>
      lend(async (handle) => {
        const ask = (text: string) =>
          new Promise((resolve) => handle.query(text, [], (error, result) => resolve(error?.message ?? result.rows)));
        answers.push(await ask('SELECT 1 AS n'), await ask('END'));
      }),
    );
    await expect(committing).rejects.toThrow('a statement failed, and the function ignored its error');
    expect(answers).toEqual([[{ n: 1 }], expect.stringContaining('is not allowed')]);
  });

  test('a database that cannot hold every character is refused at the start', async () => {
    await pool.query(`CREATE DATABASE latin ENCODING 'LATIN1' LOCALE 'C' TEMPLATE template0`);
    const latin = new pg.Pool({ ...pool.options, database: 'latin' });
    onTestFinished(() => latin.end());
    await expect(postgres(latin).prepare('numbers')).rejects.toThrow('"LATIN1" is not UTF8');
    await expect(outboxIn(latin).prepare()).rejects.toThrow('"LATIN1" is not UTF8');
  });

  test('a batch with too many parameters is stored in halves', async () => {
    const write: Write = (numbers, transaction) => {
      const values = numbers.flatMap((n) => Array<number>(9_000).fill(n));
      return transaction.query(
        `INSERT INTO numbers SELECT DISTINCT unnest(ARRAY[${values.map((_, at) => `$${at + 1}`)}]::int[])`,
        values,
      );
    };
    expect(await ingest(write)).toEqual(NUMBERS);
  });

  test.each<[string, (handle: pg.PoolClient) => unknown]>([
    ['promises', (handle) => insert(handle, 99)],
    ['callbacks', (handle) => handle.query('INSERT INTO numbers VALUES (99)', () => {})],
  ])('a function that does not wait for its %s commits nothing', async (_, start) => {
    const forgetful = new Postgres<pg.PoolClient>(pool).transaction(60_000, (_, lend) =>
      lend((handle) => void start(handle)),
    );
    await expect(forgetful).rejects.toThrow('await each of them');
    expect((await pool.query('SELECT n FROM numbers WHERE n = 99')).rows).toEqual([]);
  });

  test('a statement that waits for a lock leaves no session behind', async () => {
    const holder = await pool.connect();
    onTestFinished(() => holder.release(true));
    await holder.query('BEGIN; LOCK numbers');
    await expect(new Postgres<pg.PoolClient>(pool).query(300, 'DELETE FROM numbers', [])).rejects.toThrow();
    await vi.waitFor(
      async () => expect((await pool.query('SELECT FROM pg_locks WHERE NOT granted')).rowCount).toBe(0),
      20_000,
    );
  });

  test('a server that falls silent fails a statement and a new connection, and keeps no lock', async () => {
    let isSilent = false;
    const sockets: net.Socket[] = [];
    const proxy = net.createServer((client) => {
      const upstream = net.connect(join(server.connection.host!, '.s.PGSQL.5432'));
      client.on('data', (chunk) => isSilent || upstream.write(chunk));
      upstream.on('data', (chunk) => isSilent || client.write(chunk));
      sockets.push(
        client.on('error', () => {}),
        upstream.on('error', () => {}),
      );
    });
    await once(proxy.listen(0, '127.0.0.1'), 'listening');
    const behind = new pg.Pool({
      ...server.connection,
      host: '127.0.0.1',
      port: (proxy.address() as net.AddressInfo).port,
    });
    onTestFinished(() => {
      for (const socket of sockets) socket.destroy();
      proxy.close();
    });
    const database = new Postgres<pg.PoolClient>(behind);
    await database.query(60_000, 'SELECT 1', []);
    const locking = database.transaction(500, async (client) => {
      await client.query('LOCK numbers');
      isSilent = true;
      await client.query('SELECT 1');
    });
    await expect(locking).rejects.toThrow('the transaction on PostgreSQL took longer than 750 ms');
    await pool.query('SELECT FROM numbers');
    await expect(database.query(50, 'SELECT 1', [])).rejects.toThrow('connecting to PostgreSQL took longer');
  });
});
