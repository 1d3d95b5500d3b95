/**
 * Kills one of three servers (-9) while very many topics wait, and tells when their topics are served again:
 *
 *   npm run build && npx tsx bench/failover.ts [topics]
 *
 * EBBMARK_TEST_CASSANDRA=HOST:PORT names a node that is up; otherwise one is started.
 */
import { kill, startServer, untilEven, untilReady } from '../test/slow/faults/support/servers.ts';
import { testDatabase } from '../test/support/cassandra/database.ts';

const CALLERS = 64;
const PROBES = 200;
const EVERY_MS = 20;
/** Callers repeat a call that failed, as the API says. */
const GIVE_UP_MS = 60_000;

const topics = Number(process.argv[2] ?? 100_000);
const database = await testDatabase();
if (database === null) throw new Error('this needs a Cassandra node');
const store = database.newAddress('replication=1');
const servers = await Promise.all([0, 1, 2].map(() => startServer(store)));
const started = performance.now();
const note = (text: string): void => console.error(`${((performance.now() - started) / 1000).toFixed(0)} s: ${text}`);

const inOrder = (values: readonly number[]): readonly number[] => values.toSorted((a, b) => a - b);
const share = (values: readonly number[], part: number): string =>
  `${(inOrder(values)[Math.min(values.length - 1, Math.floor(values.length * part))]! / 1000).toFixed(1)} s`;

try {
  for (const server of servers) await untilReady(server);
  await untilEven(servers);
  const [dies, ...others] = servers as [(typeof servers)[0], ...typeof servers];
  let next = 0;
  const fill = async (): Promise<void> => {
    while (next < topics) {
      const index = next++;
      await servers[index % 3]!.queue.enqueue(`tenant/${index}`, [{ payload: index }]);
    }
  };
  await Promise.all(Array.from({ length: CALLERS }, fill));
  note(`${topics} topics wait`);

  await kill(dies);
  const killedAt = performance.now();
  const detected = Promise.race(others.map((server) => server.until(/taking over topics/))).then(
    () => performance.now() - killedAt,
  );
  let failedCalls = 0;
  /** Calls once more and more until it works. @returns when that was, since the kill */
  const until = async (call: () => Promise<boolean>): Promise<number> => {
    for (;;) {
      const isDone = await call().catch(() => void failedCalls++);
      const since = performance.now() - killedAt;
      if (isDone || since > GIVE_UP_MS) return since;
      await new Promise((resolve) => setTimeout(resolve, EVERY_MS));
    }
  };
  const probes = Array.from({ length: PROBES }, (_, index) => {
    const topic = `tenant/${Math.floor((index * topics) / PROBES)}`;
    const { queue } = others[index % 2]!;
    return Promise.all([
      until(async () => (await queue.enqueue(topic, [{ payload: 'new', messageId: `new/${index}` }]))[0]!.id !== null),
      until(async () => (await queue.lease({ topics: [topic], waitMs: 1_000 })).length > 0),
    ]);
  });
  const times = await Promise.all(probes);
  const [enqueues, leases] = [times.map(([enqueue]) => enqueue), times.map(([, lease]) => lease)];
  note('all probes are through');
  // Counts of a prefix wait until each server has loaded its topics.
  const loaded = await until(async () => (await others[0]!.queue.topic('tenant/*')).counts.ready >= topics - PROBES);
  console.log(`${topics} topics, one of three servers killed; since the kill:`);
  console.log(`  the death is detected:  ${share([await detected], 1)}; calls that had to be repeated: ${failedCalls}`);
  console.log(`  an enqueue is accepted: median ${share(enqueues, 0.5)}, p99 ${share(enqueues, 0.99)}`);
  console.log(
    `  a topic is leased:      median ${share(leases, 0.5)}, p99 ${share(leases, 0.99)}, all ${share(leases, 1)}`,
  );
  console.log(`  all topics are loaded:  ${share([loaded], 1)}`);
} finally {
  await Promise.all(servers.map(kill));
  await database.drop(store);
}
