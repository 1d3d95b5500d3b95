import { availableParallelism } from 'node:os';
import { defineConfig } from 'vitest/config';

// The fast project runs in about five minutes; `slow` holds what kills processes, crawls, or waits for real time.
// Slow files run one after the other and after all fast ones, so that their timing isn't disturbed. Forks, not
// threads: better-sqlite3 is native code, and a test that takes its process down should take no other along.
/** Several Cassandra nodes and servers at once, nodes that are killed and paused: `npm run test:all -- cluster`. */
const CLUSTER = ['faults', 'outage', 'queue'].map((name) => `test/slow/cassandra/${name}.test.ts`);

const BUILT = ['test/support/build.ts'];
const SEEDED = ['test/support/seed.ts'];
/** These install and start servers that speak S3 and SQS. */
const AWS = ['test/ingest/{s3-*,sqs,conformance/queues}.test.ts'];

const SIDE_BY_SIDE = {
  pool: 'forks',
  globalSetup: BUILT,
  setupFiles: SEEDED,
  // Vitest leaves one core to itself, which on two cores means no parallelism; most tests wait for the disk.
  maxWorkers: Math.max(2, availableParallelism() - 1),
  sequence: { groupOrder: 0 },
  testTimeout: 30_000,
  hookTimeout: 60_000,
};

export default defineConfig({
  test: {
    projects: [
      {
        test: {
          ...SIDE_BY_SIDE,
          name: 'fast',
          include: ['test/**/*.test.ts'],
          exclude: ['test/slow/**', 'test/package/**', 'test/dashboard/**', ...AWS],
        },
      },
      { test: { ...SIDE_BY_SIDE, name: 'aws', include: AWS } },
      {
        test: {
          name: 'dashboard',
          include: ['test/dashboard/**/*.test.ts'],
          pool: 'forks',
          globalSetup: BUILT,
          setupFiles: SEEDED,
          sequence: { groupOrder: 1 },
          testTimeout: 60_000,
          hookTimeout: 60_000,
        },
      },
      {
        test: {
          name: 'slow',
          include: ['test/slow/**/*.test.ts'],
          exclude: CLUSTER,
          pool: 'forks',
          globalSetup: BUILT,
          setupFiles: SEEDED,
          fileParallelism: false,
          sequence: { groupOrder: 2 },
          testTimeout: 600_000,
          hookTimeout: 300_000,
        },
      },
      {
        test: {
          name: 'package',
          include: ['test/package/**/*.test.ts'],
          pool: 'forks',
          globalSetup: BUILT,
          setupFiles: SEEDED,
          fileParallelism: false,
          sequence: { groupOrder: 4 },
          testTimeout: 600_000,
          hookTimeout: 900_000,
        },
      },
      {
        test: {
          name: 'cluster',
          include: CLUSTER,
          pool: 'forks',
          globalSetup: BUILT,
          setupFiles: SEEDED,
          fileParallelism: false,
          sequence: { groupOrder: 3 },
          testTimeout: 600_000,
          hookTimeout: 300_000,
        },
      },
    ],
  },
});
