/**
 * Stores each line of each object in a bucket as a row in PostgreSQL, exactly once: `npx tsx examples/s3-to-postgres.ts QUEUE_URL`
 *
 * The queue gets the notifications of the bucket (see docs/ingest-s3.md). Set the usual variables for AWS and PostgreSQL, such as
 * AWS_REGION and PGHOST.
 */
import { S3 } from '@aws-sdk/client-s3';
import { SQS } from '@aws-sdk/client-sqs';
import { ndjson, Pipeline, s3Objects, sqs } from 'ebbmark/ingest';
import { postgres } from 'ebbmark/ingest/postgres';
import pg from 'pg';

/** One line, for example `{"url":"/about","ms":12}`. */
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
