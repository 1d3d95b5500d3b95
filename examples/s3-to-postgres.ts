/**
 * Each line of each object of a bucket becomes a row of PostgreSQL, exactly once: `npx tsx examples/s3-to-postgres.ts QUEUE_URL`
 *
 * The queue gets the bucket's notifications; see docs/ingest-s3.md. AWS and PostgreSQL are found by their usual variables,
 * AWS_REGION and PGHOST for example.
 */
import { S3 } from '@aws-sdk/client-s3';
import { SQS } from '@aws-sdk/client-sqs';
import { ndjson, Pipeline, s3Objects, sqs } from 'ebbmark/ingest';
import { postgres } from 'ebbmark/ingest/postgres';
import pg from 'pg';

/** A line, for example `{"url":"/about","ms":12}`. */
interface Hit {
  readonly url: string;
  readonly ms: number;
}

const pool = new pg.Pool();
await pool.query('CREATE TABLE IF NOT EXISTS hits (url text NOT NULL, ms integer NOT NULL)');

const pipeline = new Pipeline({
  name: 'access-logs',
  from: sqs({ queueUrl: process.argv[2] ?? '', client: new SQS() }),
  messages: 's3-notification',
  read: s3Objects({ client: new S3(), format: ndjson<Hit>() }),
  into: postgres(pool),
  async write(hits, transaction) {
    const columns = [hits.map(({ url }) => url), hits.map(({ ms }) => ms)];
    await transaction.query('INSERT INTO hits SELECT * FROM unnest($1::text[], $2::integer[])', columns);
  },
});

const stop = new AbortController();
for (const signal of ['SIGINT', 'SIGTERM'] as const) process.once(signal, () => stop.abort());
await pipeline.run({ signal: stop.signal });
await pool.end();
