/** Kills one of three servers while many topics have waiting tasks, and measures when the other two serve them. */
import { setTimeout as sleep } from 'node:timers/promises';
import { kill, type ServerProcess, startServer, untilEven, untilReady } from '../../test/support/server-process.ts';
import type { BenchOptions } from '../options.ts';
import { type Row, valueRow } from '../support/report.ts';
import { percentile, together } from '../support/rounds.ts';
import type { Stores } from '../support/stores.ts';

const CALLERS = 6;
const TOPICS_PER_CALL = 200;
/** The number of topics that get an enqueue and a lease after the kill. */
const PROBES = 200;
const RETRY_MS = 20;
const GIVE_UP_MS = 60_000;

export async function failover(stores: Stores, options: BenchOptions): Promise<readonly Row[]> {
  const topics = options.topics ?? 100_000;
  const store = stores.fresh();
  const servers = await Promise.all([0, 1, 2].map(() => startServer(store)));
  try {
    for (const server of servers) await untilReady(server);
    await untilEven(servers);
    options.progress(`failover: filling ${topics} topics`);
    let next = 0;
    await together(CALLERS, async () => {
      for (let call = next++; call * TOPICS_PER_CALL < topics; call = next++) {
        const first = call * TOPICS_PER_CALL;
        const length = Math.min(TOPICS_PER_CALL, topics - first);
        const tasks = Array.from({ length }, (_, index) => ({ topic: `tenant/${first + index}`, payload: index }));
        const results = await servers[call % 3]!.queue.enqueueMany(tasks);
        if (results.some(({ id }) => id === null)) throw new Error('a server has refused a task');
      }
    });
    options.progress('failover: kill -9');
    await kill(servers[0]!);
    return await probe(servers.slice(1), topics);
  } finally {
    await Promise.all(servers.map(kill));
  }
}

async function probe(survivors: readonly ServerProcess[], topics: number): Promise<readonly Row[]> {
  const killedAt = performance.now();
  const sinceKill = (): number => performance.now() - killedAt;
  const detected = Promise.race(survivors.map((server) => server.until(/taking over topics/))).then(sinceKill);
  let failedCalls = 0;
  /** Retries a call until it returns true, and returns the milliseconds since the kill. */
  const until = async (call: () => Promise<boolean>): Promise<number> => {
    while (!(await call().catch(() => void failedCalls++)) && sinceKill() < GIVE_UP_MS) await sleep(RETRY_MS);
    return sinceKill();
  };
  const probes = Array.from({ length: PROBES }, (_, index) => {
    const topic = `tenant/${Math.floor((index * topics) / PROBES)}`;
    const { queue } = survivors[index % 2]!;
    return Promise.all([
      until(async () => (await queue.enqueue(topic, [{ payload: 'new', messageId: `new/${index}` }]))[0]!.id !== null),
      until(async () => (await queue.lease({ topics: [topic], waitMs: 1_000 })).length > 0),
    ]);
  });
  const times = await Promise.all(probes);
  const [enqueues, leases] = [times.map(([enqueue]) => enqueue), times.map(([, lease]) => lease)];
  // The count of a prefix is complete only after each shard has an owner.
  const counted = await until(
    async () => (await survivors[0]!.queue.topic('tenant/*')).counts.ready >= topics - PROBES,
  );
  const row = (metric: string, ms: number): Row => valueRow('failover', metric, ms / 1_000, 's after the kill');
  return [
    row('a server detects the death', await detected),
    row('an enqueue succeeds, p99', percentile(enqueues, 0.99)),
    row(`all ${PROBES} probed topics are leased`, Math.max(...leases)),
    row(`all ${topics} topics are counted`, counted),
    valueRow('failover', 'failed calls', failedCalls, 'calls'),
  ];
}
