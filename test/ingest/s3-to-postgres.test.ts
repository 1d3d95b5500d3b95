/** The example of docs/ingest-s3.md as a process, between real servers: object → event → queue → pipeline → rows. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';
import type pg from 'pg';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { type AwsServer, motoFault, s3Of, sqsOf, startMoto } from '../support/aws.ts';
import { noPostgres, type PostgresServer, startPostgres } from '../support/postgres.ts';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const fault = (await motoFault()) ?? noPostgres;

describe.skipIf(fault !== null)(`from S3 to PostgreSQL${fault === null ? '' : ` (not: ${fault})`}`, () => {
  let aws: AwsServer;
  let database: PostgresServer;
  let pool: pg.Pool;
  beforeAll(async () => {
    [aws, database] = await Promise.all([startMoto(), startPostgres()]);
    pool = database.pool();
  }, 600_000);
  afterAll(async () => {
    await pool?.end();
    await Promise.all([aws?.stop(), database?.stop()]);
  });

  /** Starts an example as a process. Environment variables point it to the test servers. */
  function start(example: string, argument: string) {
    const child = spawn(process.execPath, ['--import', 'tsx', `examples/${example}.ts`, argument], {
      cwd: ROOT,
      stdio: ['ignore', 'pipe', 'pipe'],
      env: {
        ...process.env,
        AWS_ENDPOINT_URL: aws.url,
        AWS_REGION: 'us-east-1',
        AWS_ACCESS_KEY_ID: 'test',
        AWS_SECRET_ACCESS_KEY: 'test',
        PGHOST: database.connection.host,
        PGUSER: 'postgres',
      },
    });
    onTestFinished(() => void child.kill('SIGKILL'));
    let [out, errors] = ['', ''];
    child.stdout.setEncoding('utf8').on('data', (text: string) => {
      out += text;
    });
    child.stderr.setEncoding('utf8').on('data', (text: string) => {
      errors += text;
    });
    const success = once(child, 'close').then(([code]) => {
      if (code !== 0) throw new Error(`${example} ended with ${code}:\n${errors}`);
      return out.trim();
    });
    // Avoid an unhandled rejection. A later `await` still sees the error.
    success.catch(() => {});
    return { stop: () => child.kill('SIGTERM'), success };
  }

  it('the page shows the example', async () => {
    const example = await readFile(join(ROOT, 'examples/s3-to-postgres.ts'), 'utf8');
    const page = await readFile(join(ROOT, 'docs/ingest-s3.md'), 'utf8');
    expect(page).toContain(example.slice(example.indexOf('import ')));
  });

  it('each line of each object is one row, though each event comes twice and two workers read', async () => {
    const [s3, sqs] = [s3Of(aws), sqsOf(aws)];
    await s3.createBucket({ Bucket: 'logs' });
    const queueUrl = await start('s3-notifications', 'logs').success;
    const { QueueConfigurations = [] } = await s3.getBucketNotificationConfiguration({ Bucket: 'logs' });
    const twice = ['one', 'two'].map((Id) => ({ ...QueueConfigurations[0]!, Id }));
    const NotificationConfiguration = { QueueConfigurations: twice };
    await s3.putBucketNotificationConfiguration({ Bucket: 'logs', NotificationConfiguration });
    // PostgreSQL refuses one of two processes that create a table at the same moment, IF NOT EXISTS or not.
    await pool.query('CREATE TABLE hits (url text NOT NULL, ms integer NOT NULL)');
    const workers = [start('s3-to-postgres', queueUrl), start('s3-to-postgres', queueUrl)];
    const urls: string[] = [];
    const put = async (Key: string, lines: number): Promise<void> => {
      const hits = Array.from({ length: lines }, (_, n) => ({ url: `/${Key}/${n}`, ms: n }));
      urls.push(...hits.map(({ url }) => url));
      const text = hits.map((hit) => `${JSON.stringify(hit)}\n`).join('');
      await s3.putObject({ Bucket: 'logs', Key, Body: Key.endsWith('.gz') ? gzipSync(text) : text });
    };
    for (let i = 0; i < 30; i++) await put(i % 2 === 0 ? `a b/${i}.ndjson` : `${i}.ndjson.gz`, i * 10);
    // This object spans several batches of the pipeline.
    await put('long.ndjson.gz', 5_000);
    // A duplicate may stay hidden for two minutes: an object that another worker reads is left to that worker.
    const isOver = async (): Promise<void> => {
      const { Attributes = {} } = await sqs.getQueueAttributes({ QueueUrl: queueUrl, AttributeNames: ['All'] });
      expect(Attributes).toMatchObject({ ApproximateNumberOfMessages: '0' });
      const { rows } = await pool.query<{ url: string }>('SELECT url FROM hits');
      expect(rows.length).toBeGreaterThanOrEqual(urls.length);
    };
    await vi.waitFor(isOver, { timeout: 240_000, interval: 200 });
    for (const worker of workers) worker.stop();
    await Promise.all(workers.map(({ success }) => success));
    const { rows } = await pool.query<{ url: string }>('SELECT url FROM hits');
    expect(rows.map(({ url }) => url).sort()).toEqual(urls.sort());
  }, 300_000);
});
