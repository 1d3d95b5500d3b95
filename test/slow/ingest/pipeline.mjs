/** The child process of kills.test.ts. It runs a pipeline from files into PostgreSQL until it is killed. */
import { files, ndjson, Pipeline, topic } from 'ebbmark/ingest';
import { postgres } from 'ebbmark/ingest/postgres';
import pg from 'pg';

const { url, connection, commitTimeoutMs, pauseMs } = JSON.parse(process.argv[2]);
const pool = new pg.Pool(connection);
let hasWritten = false;
const pipeline = new Pipeline({
  name: 'numbers',
  from: topic(url, 'numbers/*'),
  messages: 'raw-uri',
  read: files({ format: ndjson() }),
  into: postgres(pool),
  async write(records, client) {
    await client.query('INSERT INTO numbers (n) SELECT unnest($1::int[])', [records]);
    if (!hasWritten) process.send('writing');
    hasWritten = true;
    if (pauseMs > 0) await client.query('SELECT pg_sleep($1)', [pauseMs / 1_000]);
  },
  commitTimeoutMs,
  // Small batches make most kills land in the middle of a file.
  batch: { records: 7 },
  log: {
    info() {},
    warn: (fields, message) => console.error(message, fields),
    error: (fields, message) => console.error(message, fields),
  },
});
process.once('SIGTERM', () => pipeline.drain());
await pipeline.run();
await pool.end();
process.disconnect();
