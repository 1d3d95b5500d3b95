/** Measures the throughput of an embedded queue on Cassandra, with 16 busy topics and with 10,000 small topics. */
import type { Queue } from '../../src/api/queue.ts';
import type { BenchOptions } from '../options.ts';
import { openBuiltQueue } from '../support/build.ts';
import type { CassandraStores } from '../support/cassandra.ts';
import { type CqlBaselines, cqlBaselines } from '../support/cql-baselines.ts';
import { drainRate, enqueueRate } from '../support/rates.ts';
import { type Row, ratioRow } from '../support/report.ts';
import { inRounds } from '../support/rounds.ts';

const BUSY_TOPICS = 16;
const BATCH = 200;
const WORKERS = 16;

const namesOf = (prefix: string, length: number) => Array.from({ length }, (_, index) => `${prefix}-${index}`);

const row = (metric: string, values: readonly number[], inserts: readonly number[]): Row =>
  ratioRow('many-topics', metric, { unit: 'tasks/s', values }, { name: 'plain INSERT', values: inserts });

export async function manyTopics(stores: CassandraStores, options: BenchOptions): Promise<readonly Row[]> {
  const address = stores.fresh();
  const queue = await openBuiltQueue(address);
  const cluster = await stores.connect(address);
  try {
    const baselines = await cqlBaselines(cluster);
    return [...(await busyTopics(queue, baselines, options)), ...(await smallTopics(queue, baselines, options))];
  } finally {
    await cluster.close();
    await queue.stop();
  }
}

async function busyTopics(queue: Queue, baselines: CqlBaselines, options: BenchOptions): Promise<readonly Row[]> {
  let runs = 0;
  const run = async (oneTopicEach: boolean): Promise<readonly [enqueue: number, drain: number]> => {
    const topics = namesOf(`busy-${runs++}`, BUSY_TOPICS);
    const load = { topics, tasks: options.quick ? 16_000 : 32_000, batch: BATCH };
    const enqueue = await enqueueRate(queue, { ...load, callers: 2 * BUSY_TOPICS });
    return [enqueue, await drainRate(queue, { ...load, callers: WORKERS }, oneTopicEach)];
  };
  const rates = await inRounds<readonly number[]>(
    {
      inserts: async () => [await baselines.plain(options.quick ? 2_000 : 8_000)],
      dedicated: () => run(true),
      shared: () => run(false),
    },
    options.rounds,
    (text) => options.progress(`${BUSY_TOPICS} topics, ${text}`),
  );
  const of = (series: string, index: number) => rates.get(series)!.map((round) => round[index]!);
  return [
    row(`${BUSY_TOPICS} topics: enqueue, batches of ${BATCH}`, of('dedicated', 0), of('inserts', 0)),
    row(`${BUSY_TOPICS} topics: drain, a worker each`, of('dedicated', 1), of('inserts', 0)),
    row(`${BUSY_TOPICS} topics: drain, ${WORKERS} shared workers`, of('shared', 1), of('inserts', 0)),
  ];
}

/** Measures enqueue and drain with ten tasks per topic. The figures include the cost of creating each topic. */
async function smallTopics(queue: Queue, baselines: CqlBaselines, options: BenchOptions): Promise<readonly Row[]> {
  const topics = namesOf('small', options.topics ?? 10_000);
  const tasks = topics.length * 10;
  const name = `${topics.length} topics of 10`;
  options.progress(name);
  const before = await baselines.plain(topics.length);
  const enqueue = await enqueueRate(queue, { topics, tasks, callers: 64, batch: 10 });
  const between = await baselines.plain(topics.length);
  const drain = await drainRate(queue, { topics: ['small-*'], tasks, callers: WORKERS, batch: BATCH });
  const after = await baselines.plain(topics.length);
  return [
    row(`${name}: enqueue, a call each`, [enqueue], [(before + between) / 2]),
    row(`${name}: drain, batches of ${BATCH}, ${WORKERS} workers`, [drain], [(between + after) / 2]),
  ];
}
