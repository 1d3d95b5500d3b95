import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import pg from 'pg';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { HttpQueue } from '../../../src/client/http-queue.ts';
import { Client } from '../../../src/client/index.ts';
import { SeededRandom } from '../../../src/testing/seeded-random.ts';
import { serveWith } from '../../cli/support/servers.ts';
import { noPostgres, type PostgresServer, startPostgres } from '../../support/postgres.ts';
import { tempDirForFile, tempStore } from '../../support/temp.ts';

const directory = tempDirForFile();

const PROCESS = fileURLToPath(new URL('./pipeline.mjs', import.meta.url));
/** CI makes fewer kills, to save time. */
const KILLS = process.env.CI ? 40 : 200;
const FILES = 50 * KILLS;
/** Each kill costs the start of a process and 150 transactions. So the time limit depends on their number, not on the suite. */
const KILLING = { timeout: KILLS * 10_000 };
const PIPELINES = 3;
const RECORDS = 16;
const LONG = 2_100;

const areDone = (files: number): string => `(SELECT count(*) = ${files} FROM ebbmark_inputs WHERE state = 'done')`;

describe.skipIf(noPostgres !== null)(
  `pipelines that are killed${noPostgres === null ? '' : ` (not: ${noPostgres})`}`,
  () => {
    let database: PostgresServer;
    let pool: pg.Pool;
    const children = new Set<ChildProcess>();
    /** The processes whose pipelines have written records. */
    const writing = new WeakSet<ChildProcess>();

    beforeAll(async () => {
      database = await startPostgres('fsync=off');
      pool = new pg.Pool(database.connection);
      // PostgreSQL may stop before the pool's last connection has closed.
      pool.on('error', () => {});
    });
    // The pipelines of a failed test would deadlock with the next reset.
    afterEach(async () => {
      await Promise.all([...children].map(kill));
    });
    afterAll(async () => {
      await pool?.end();
      await database?.stop();
    });

    const start = (url: string, options: { commitTimeoutMs: number; pauseMs: number }): ChildProcess => {
      const child = fork(PROCESS, [JSON.stringify({ url, connection: database.connection, ...options })], {
        stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
      });
      children.add(child);
      child.once('message', () => writing.add(child));
      child.once('exit', () => children.delete(child));
      return child;
    };
    const kill = async (child: ChildProcess): Promise<void> => {
      const ended = once(child, 'exit');
      child.kill('SIGKILL');
      await ended;
    };
    /** Polls until the SQL condition, or the other one, is true. */
    const until = async (sql: string, other = () => false): Promise<void> => {
      while (!other() && (await pool.query(`SELECT ${sql} AS "isSo"`)).rows[0].isSo !== true) await sleep(50);
    };
    const reset = () =>
      pool.query(
        'DROP TABLE IF EXISTS numbers, ebbmark_inputs, ebbmark_rejects, ebbmark_pipelines; CREATE TABLE numbers (n int)',
      );

    test(`${KILLS} × kill -9 over ${FILES} files lose no record and store none twice`, KILLING, async () => {
      await reset();
      const { url } = await serveWith(['--store', tempStore()]);
      const client = new Client(url);
      // Each kill costs its messages an attempt. After five, they would wait among the dead letters.
      await new HttpQueue(url).configure('numbers/*', { maxAttempts: KILLS + 1 });
      const publisher = client.publisher();
      const options = { commitTimeoutMs: 2_000, pauseMs: 0 };
      const pipelines = Array.from({ length: PIPELINES }, () => start(url, options));
      await until(`to_regclass('ebbmark_inputs_open') IS NOT NULL`);
      const random = new SeededRandom(1);
      for (let killed = 0; killed < KILLS; killed++) {
        const count = FILES / KILLS;
        const publish = async (file: number): Promise<void> => {
          const path = join(directory, `${file}.ndjson`);
          await writeFile(path, Array.from({ length: RECORDS }, (_, line) => `${file * RECORDS + line}\n`).join(''));
          await publisher.publish(`numbers/${file % 5}`, path);
        };
        await Promise.all(Array.from({ length: count }, (_, index) => publish(killed * count + index)));
        const victim = killed % PIPELINES;
        // The other pipelines may take all messages.
        await until(areDone((killed + 1) * count), () => writing.has(pipelines[victim]!));
        // Kill the pipeline at a random moment of its work. A kill during its start would test nothing.
        await sleep(random.next() * 400);
        await kill(pipelines[victim]!);
        pipelines[victim] = start(url, options);
      }
      await until(areDone(FILES));
      const { rows } = await pool.query(
        'SELECT count(*)::int AS stored, count(DISTINCT n)::int AS different FROM numbers',
      );
      expect(rows[0]).toEqual({ stored: FILES * RECORDS, different: FILES * RECORDS });
      client.close();
    });

    test('the inputs of a killed pipeline go on in another one within twice the commit time-out and 5 s', async () => {
      await reset();
      const { url } = await serveWith(['--store', tempStore()]);
      const client = new Client(url);
      const options = { commitTimeoutMs: 4_000, pauseMs: 50 };
      const first = start(url, options);
      const path = join(directory, 'long.ndjson');
      await writeFile(path, Array.from({ length: LONG }, (_, n) => `${n}\n`).join(''));
      await client.publisher().publish('numbers/long', path);
      await until('(SELECT count(*) > 0 FROM numbers)');
      start(url, options);
      // By now the second pipeline has seen that the first owns the input, or has received no message.
      await until(`(SELECT count(*) > 300 FROM numbers)`);
      await kill(first);
      const killedAt = performance.now();
      const { rows } = await pool.query('SELECT count(*)::int AS stored FROM numbers');
      await until(`(SELECT count(*) > ${rows[0].stored} FROM numbers)`);
      const tookMs = performance.now() - killedAt;
      console.log(`went on after ${(tookMs / 1_000).toFixed(1)} s`);
      expect(tookMs).toBeLessThan(2 * options.commitTimeoutMs + 5_000);
      await until(`(SELECT count(*) = ${LONG} AND count(DISTINCT n) = ${LONG} FROM numbers)`);
      client.close();
    });
  },
);
