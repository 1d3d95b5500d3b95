/** Measures the latency from an enqueue to a waiting worker on Cassandra, at 100 tasks a second. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Queue } from '../../src/api/queue.ts';
import type { BenchOptions } from '../options.ts';
import { built, openBuiltQueue } from '../support/build.ts';
import type { CassandraStores } from '../support/cassandra.ts';
import { cqlBaselines } from '../support/cql-baselines.ts';
import { atMost, type Row, ratioAtMost, ratioRow, valueRow } from '../support/report.ts';
import { inRounds, median, together } from '../support/rounds.ts';

const PACE_MS = 10;
const WORKERS = 10;

export async function handOver(stores: CassandraStores, options: BenchOptions): Promise<readonly Row[]> {
  const address = stores.fresh();
  const queue = await openBuiltQueue(address);
  const cluster = await stores.connect(address);
  const tasks = options.quick ? 50 : 300;
  try {
    const baselines = await cqlBaselines(cluster);
    const write = async (): Promise<number> => {
      const times: number[] = [];
      while (times.length < tasks) times.push(1_000 / (await baselines.conditional(1)));
      return median(times);
    };
    const series = { write, lease: () => byLease(queue, tasks), client: () => byClient(queue, tasks) };
    const times = await inRounds(series, options.rounds, options.progress);
    const [lease, client] = [times.get('lease')!, times.get('client')!];
    const baseline = { name: 'one conditional write', values: times.get('write')! };
    const moreMs = median(client.map((ms, round) => ms - lease[round]!));
    const target = ratioAtMost(2.5);
    return [
      ratioRow('hand-over', 'enqueue to a waiting lease call, p50', { unit: 'ms', values: lease }, baseline, target),
      ratioRow('hand-over', 'publish to a handler, p50', { unit: 'ms', values: client }, baseline),
      valueRow('hand-over', 'the client adds', moreMs, 'ms', atMost(5)),
    ];
  } finally {
    await cluster.close();
    await queue.stop();
  }
}

async function byLease(queue: Queue, tasks: number): Promise<number> {
  const waits: number[] = [];
  const workers = together(WORKERS, async () => {
    while (waits.length < tasks) {
      for (const { payload, leaseId } of await queue.lease({ topics: ['lease'], waitMs: 500 })) {
        waits.push(performance.now() - (payload as number));
        await queue.settle({ ack: [{ leaseId }] });
      }
    }
  });
  await paced(tasks, (payload) => queue.enqueue('lease', { payload }));
  await workers;
  return median(waits);
}

async function byClient(queue: Queue, tasks: number): Promise<number> {
  const { Client } = await built<typeof import('../../src/client/index.ts')>('client/index.js');
  const client = new Client(queue);
  const publisher = client.publisher();
  const waits: number[] = [];
  const subscriber = client.subscriber('client');
  void subscriber.run(({ payload }) => void waits.push(performance.now() - (payload as number)), {
    concurrency: WORKERS,
  });
  await paced(tasks, (payload) => publisher.publish('client', payload));
  await queue.drained('client');
  await client.drain();
  return median(waits);
}

/** Calls `send` with the current time every `PACE_MS`, without waiting for earlier calls. */
async function paced(tasks: number, send: (now: number) => Promise<unknown>): Promise<void> {
  const sent: Promise<unknown>[] = [];
  for (const start = performance.now(); sent.length < tasks; sent.push(send(performance.now()))) {
    await sleep(Math.max(0, start + (sent.length + 1) * PACE_MS - performance.now()));
  }
  await Promise.all(sent);
}
