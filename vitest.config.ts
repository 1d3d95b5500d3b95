import { readdirSync, readFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { join } from 'node:path';
import { defineConfig } from 'vitest/config';

const BUILT = ['test/support/build.ts'];
/** Several Cassandra nodes and servers at once, nodes that are killed and paused: `npm run test:all -- cluster`. */
const CLUSTER = ['clock-step', 'faults', 'outage', 'queue'].map((name) => `test/slow/cassandra/${name}.test.ts`);
/** These install and start servers that speak S3 and SQS. */
const AWS = ['test/ingest/{s3-*,sqs,conformance/queues}.test.ts'];
/** These start the command line, each test in processes of its own. */
const CLI = ['test/cli/**/*.test.ts'];
/** These start processes or PostgreSQL, wait in real time, or try very much. They would double the time of `npm test`. */
const THOROUGH = [
  'test/{start,client/blocking,client/examples,examples/demo,deploy/deploy,deploy/haproxy,docs/readme,docs/types}.test.ts',
  'test/{outbox,ingest,ingest/conformance}/postgres.test.ts',
  'test/{simulation/simulate,simulation/memory-floor,simulation/containment,ingest/simulation/simulation,engine/reference}.test.ts',
  'test/{storage/sqlite/journal,http/exhaustion,http/confinement}.test.ts',
  'test/{cluster/forwarding,cluster/partial-outage,cassandra/commit-size,cassandra/lost-cells,copy/copy}.test.ts',
  'test/{engine/parking,engine/step-bytes,queue/selections,testing/test-queue}.test.ts',
  'test/{crawler/links,ingest/formats,ingest/failures,outbox/sqlite,engine/scanner/sqlite}.test.ts',
  'test/{engine/command-sequences,engine/damaged-column,queue/intervals,queue/topic-lists}.test.ts',
  'test/client/{connection,drain,attempts}.test.ts',
];
const NOT_FAST = ['test/slow/**', 'test/package/**', 'test/dashboard/**', ...AWS];

/** Matches code that observes its whole process: events, memory, process metrics, global tracers, or all instances of a class. */
const PROCESS_WIDE =
  /process\.(on|once|memoryUsage)\(|node:v8|vi\.mock\(|processMetrics|startSdk|spyOn\(\w+\.prototype/;
/** Each of these files gets a new process, so that no earlier file can influence it. */
const ISOLATED = readdirSync(join(import.meta.dirname, 'test'), { recursive: true, encoding: 'utf8' })
  .map((name) => `test/${name.replaceAll('\\', '/')}`)
  .filter((path) => path.endsWith('.test.ts'))
  .filter((path) => PROCESS_WIDE.test(readFileSync(join(import.meta.dirname, path), 'utf8')));

const COMMON = {
  // Not threads: better-sqlite3 is native code, and a crash in it would end the whole run.
  pool: 'forks',
  globalSetup: BUILT,
  setupFiles: ['test/support/setup.ts'],
  fsModuleCache: true,
  // The default is one second, which is too short for a busy machine.
  expect: { poll: { timeout: 20_000 } },
};

const PARALLEL = {
  ...COMMON,
  // Vitest leaves one core to itself, which on two cores means no parallelism; most tests wait for the disk.
  maxWorkers: Math.max(2, availableParallelism() - 1),
  sequence: { groupOrder: 0 },
  testTimeout: 30_000,
  hookTimeout: 60_000,
};

/** For tests that kill processes or wait for real time. Their files run one at a time, so that nothing disturbs their timing. */
const serial = (groupOrder: number) => ({
  ...COMMON,
  fileParallelism: false,
  sequence: { groupOrder },
  testTimeout: 600_000,
  hookTimeout: 300_000,
});

const projects = [
  // These files share their processes, because importing the server takes longer than most files' tests.
  {
    ...PARALLEL,
    name: 'fast',
    isolate: false,
    include: ['test/**/*.test.ts'],
    exclude: [...NOT_FAST, ...CLI, ...THOROUGH, ...ISOLATED],
  },
  { ...PARALLEL, name: 'fast-isolated', include: ISOLATED, exclude: NOT_FAST },
  { ...PARALLEL, name: 'thorough', isolate: false, include: THOROUGH, exclude: ISOLATED },
  // A test starts several processes, and on a busy machine a start can take ten seconds.
  { ...PARALLEL, name: 'cli', isolate: false, include: CLI, exclude: ISOLATED, testTimeout: 180_000 },
  { ...PARALLEL, name: 'aws', include: AWS },
  {
    ...COMMON,
    name: 'dashboard',
    include: ['test/dashboard/**/*.test.ts'],
    sequence: { groupOrder: 1 },
    testTimeout: 60_000,
    hookTimeout: 60_000,
  },
  { ...serial(2), name: 'slow', include: ['test/slow/**/*.test.ts'], exclude: CLUSTER },
  { ...serial(3), name: 'cluster', include: CLUSTER },
  { ...serial(4), name: 'package', include: ['test/package/**/*.test.ts'], hookTimeout: 900_000 },
];

/** The code that `npm run sim:coverage` measures: all that lies between the HTTP server and the database's driver. */
const coverage = {
  include: ['src/{cluster,engine,storage/cassandra}/**'],
  exclude: ['src/storage/cassandra/cql/**'],
  reporter: ['text' as const],
  thresholds: { lines: 90 },
};

export default defineConfig({ test: { coverage, projects: projects.map((test) => ({ test })) } });
