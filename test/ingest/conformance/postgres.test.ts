import { describe } from 'vitest';
import { postgres } from '../../../src/ingest/postgres/index.ts';
import { noPostgres, startPostgres } from '../../support/postgres.ts';
import { sinkConformance } from './sink.ts';

describe.skipIf(noPostgres !== null)(`PostgreSQL${noPostgres === null ? '' : ` (not: ${noPostgres})`}`, () => {
  sinkConformance('a pool of pg', async () => {
    const server = await startPostgres();
    const [pool, other] = [server.pool(), server.pool()];
    await pool.query('CREATE TABLE numbers (n integer)');
    return {
      sink: postgres(pool),
      other: postgres(other),
      insert: (transaction, numbers) => transaction.query('INSERT INTO numbers SELECT unnest($1::int[])', [numbers]),
      numbers: async () => (await pool.query('SELECT n FROM numbers')).rows.map(({ n }) => n),
      rejects: async (pipeline) =>
        (await pool.query('SELECT name, position, error, data FROM ebbmark_rejects WHERE pipeline = $1', [pipeline]))
          .rows,
      close: async () => {
        await Promise.all([pool.end(), other.end()]);
        await server.stop();
      },
    };
  });
});
