/** One table of a simulated Cassandra misses some writes. One repair makes the store sound again. */
import { afterEach, expect, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { startKeyspace } from '../../src/storage/cassandra/keyspace.ts';
import { takeKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { inCalmCluster } from '../simulation/world/calm-cluster.ts';
import { SimulatedConnection } from '../simulation/world/keyspace/connection.ts';
import { setKnobs } from '../simulation/world/knobs.ts';

afterEach(() => setKnobs());

function rigOf(...[loop, servers, { cassandra }]: Parameters<Parameters<typeof inCalmCluster>[1]>) {
  const { data, faults } = cassandra;
  const write = data.write.bind(data);
  const loss = { table: '' };
  // Bypasses the simulator's check of commits, which knows nothing of the lost writes.
  cassandra.writeIf = (_, mutations) => data.writeIf(mutations);
  data.write = (mutations, ...rest) => {
    const kept = mutations.filter(({ table }) => table.name !== loss.table);
    return kept.length === 0 || write(kept, ...rest);
  };
  const queue = () => servers.running[0]!.queue!;
  const audit = async (repair = false) => {
    await servers.stopAll();
    loss.table = '';
    const process = servers.spawn();
    const database = new SimulatedConnection(process, cassandra, () => {});
    const connection = { database, runtime: process.environment, log: silentLogger };
    const store = await takeKeyspace(
      await startKeyspace(connection, { shards: 1, consistency: 'global', isNew: false }),
    );
    return (await auditStore(store, { repair }).finally(() => store.close())).rules.map(({ rule }) => rule);
  };
  const work = async (max = 1_000) => {
    const tasks = await queue().lease({ topics: ['t'], max });
    if (tasks.length > 0) await queue().settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
    return tasks.map(({ payload }) => JSON.stringify(payload));
  };
  const rows = () => [...data.rowsOf(wideTableOf('task')), ...data.rowsOf(wideTableOf('delayed'))];
  return { loop, servers, faults, loss, queue, audit, work, rows };
}

function inRig(run: (rig: ReturnType<typeof rigOf>) => Promise<void>): Promise<void> {
  setKnobs({ segmentSize: 4 });
  const budgets = { cacheBytes: 2 ** 26, spareTopics: 100, scanner: false } as const;
  const scenario = { servers: 1, shards: 1, timeScale: 1_000, restartMs: 5, topicBytes: 2 ** 30, budgets };
  return inCalmCluster(scenario, (...world) => run(rigOf(...world)));
}

const CASES = ['task', 'delayed', 'message', 'checkpoint'].flatMap((table) =>
  ['1', '2'].map((rounds) => [table, rounds] as const),
);

test.each(CASES)('the table %s misses the writes of rounds %s', (table, rounds) =>
  inRig(async ({ loop, servers, loss, queue, audit, work, rows }) => {
    for (const round of '012') {
      loss.table = rounds.includes(round) ? table : '';
      const debounced = { messageId: `d${round}`, onDuplicate: 'debounce' } as const;
      await queue().enqueue('t', { payload: `holder ${round}`, ...debounced, priority: 9 });
      const tasks = Array.from({ length: 9 }, (_, index) => ({
        payload: `${round}.${index}`,
        ...(index % 2 === 1 && { messageId: `${round}.${index}` }),
        ...(index > 6 && { delayMs: 4_000 }),
      }));
      await queue().enqueue('t', tasks);
      const ids = (await queue().lease({ topics: ['t'], max: 6, leaseMs: 15_000 })).map(({ leaseId }) => ({ leaseId }));
      await queue().enqueue('t', { payload: `held ${round}`, ...debounced });
      await queue().settle({
        ack: [ids[1]!],
        nack: [
          { ...ids[2]!, dead: true },
          { ...ids[3]!, delayMs: 10_000 },
        ],
      });
      await loop.sleep(3_000);
    }
    await servers.stopAll();
    const having = (...states: unknown[]) => rows().filter(({ uid, status }) => uid && states.includes(status));
    const done = new Set(having('done').map(({ uid }) => uid));
    const survivors = new Set(having('ready', 'leased').flatMap(({ uid, payload }) => (done.has(uid) ? [] : payload)));
    const isRepairable = (rule: string) => table !== 'task' || rule !== 'missing-tasks';
    await audit(true);
    expect((await audit()).filter(isRepairable)).toEqual([]);
    await servers.start(1);
    await queue().redrive('t');
    const delivered = [];
    for (let turn = 0; turn < 5; turn++) {
      await loop.sleep(6_000);
      delivered.push(...(await work()));
    }
    expect(delivered.sort()).toEqual([...survivors].sort());
    expect((await audit()).filter(isRepairable)).toEqual([]);
  }),
);

test.each(['nothing', 'checkpoint'])('the audit skips trimmed segments, with %s lost', (table) =>
  inRig(async ({ loop, servers, faults, loss, queue, audit, work }) => {
    await queue().configure('t', { retentionMs: 300_000 });
    loss.table = table;
    await queue().enqueue('t', Array(403).fill({ payload: 1 }));
    await work(400);
    await loop.sleep(400_000);
    expect(await audit(true)).not.toContain('missing-tasks');
    const { calls } = faults;
    expect(await audit()).toEqual([]);
    expect(faults.calls - calls).toBeLessThan(100);
    await servers.start(1);
    expect(await work()).toHaveLength(3);
  }),
);

test('a purge works after the record of an earlier one was lost', () =>
  inRig(async ({ servers, loss, queue, audit, work }) => {
    loss.table = 'checkpoint';
    await queue().enqueue('t', { payload: 1 });
    await queue().purge('t');
    await queue().enqueue('t', { payload: 2 });
    expect(await audit(true)).toContain('lost-purge');
    await servers.start(1);
    await queue().purge('t');
    expect([await work(), await audit()]).toEqual([[], []]);
  }));

test('a repair keeps the message id of a completed task taken', () =>
  inRig(async ({ loop, servers, loss, queue, audit, work }) => {
    const enqueue = () => queue().enqueue('t', { payload: 1, messageId: 'm' });
    await enqueue();
    await loop.sleep(3_000);
    loss.table = 'message';
    await work();
    expect(await audit(true)).toEqual(['taken-id']);
    await servers.start(1);
    expect(await enqueue()).toMatchObject({ deduplicated: true, settled: true });
  }));

test.each(['prefix', 'schedule'])('a %s can be set again after its first write was lost', (table) =>
  inRig(async ({ loop, servers, loss, queue, audit }) => {
    const set = async (value: number) => {
      await queue().setSchedule('s', { topic: 't', pattern: '0 0 1 1 *', payload: value });
      await queue().configure('a/*', { weight: value });
    };
    loss.table = table;
    await set(1).catch(() => {});
    await loop.sleep(3_000);
    loss.table = '';
    await set(2);
    await audit(true);
    await servers.start(1);
    await set(3);
    expect(await audit()).toEqual([]);
  }),
);

test('a repair restores a message id after purges have freed earlier ones', () =>
  inRig(async ({ servers, loss, queue, audit }) => {
    await queue().enqueue('t', { payload: 0 });
    for (const name of ['t', '*']) await queue().purge(name, { forget: true });
    loss.table = 'message';
    const { id } = await queue().enqueue('t', { payload: 1, messageId: 'm' });
    await audit(true);
    await servers.start(1);
    expect(await queue().taskByMessageId('t', 'm')).toMatchObject({ id });
    await queue().purge('t', { forget: true });
    expect(await queue().enqueue('t', { payload: 2, messageId: 'm' })).toMatchObject({ deduplicated: false });
  }));
