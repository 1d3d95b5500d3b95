/** A lasting fault of one partition or one link harms only the shards that depend on it, also while servers come and go. */
import { describe, expect, test } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { shardOf } from '../../src/core/message-keys.ts';
import type { Cells, WideTable } from '../../src/storage/cassandra/wide-column.ts';
import { ACTIVE, JOURNAL, TIMER, wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { ackAll } from '../support/queue.ts';
import { times } from '../support/times.ts';
import { inCluster, ROOMY } from './story.ts';
import { tokenOfRow } from './wide-column/memory-database.ts';
import { DAY_MS } from './world/deployment.ts';
import { setKnobs } from './world/knobs.ts';
import { FAILOVER_MS, type Running, type Servers } from './world/servers.ts';

const SHARDS = 12;
const CLUSTER = { shards: SHARDS, timeScale: 1_000, restartMs: 5 };
const ALL_SHARDS = times(SHARDS, (shard) => shard);
/** A server gives its highest shard away first. */
const SHARD = SHARDS - 1;

const topicIn = (shard: number, prefix: string): string =>
  namesOf(prefix, 200).find((name) => shardOf(name, SHARDS) === shard)!;
const topicPerShard = (prefix: string) => ALL_SHARDS.map((shard) => topicIn(shard, prefix));
const TOPIC = topicIn(SHARD, 'affected/');

/** Returns the shards that fail through this server: an enqueue fails, or a lease by prefix does not get the task. */
async function failingShards({ queue }: Running): Promise<readonly number[]> {
  const works = ALL_SHARDS.map(async (shard) => {
    await queue.enqueue(topicIn(shard, `probe/${shard}/`), { payload: 1 });
    return (await queue.lease({ topics: [`probe/${shard}/*`], waitMs: 5_000 })).length === 1;
  });
  const outcomes = await Promise.all(works.map((work) => work.catch(() => false)));
  return ALL_SHARDS.filter((shard) => !outcomes[shard]);
}

async function readyServers({ running }: Servers): Promise<readonly Running[]> {
  const answers = await Promise.all(running.map(({ queue }) => queue.readiness()));
  return running.filter((_, index) => answers[index]!.ready);
}

const EVENTS: Readonly<Record<string, (servers: Servers) => unknown>> = {
  joins: (servers) => servers.add(),
  dies: ({ running }) => running[0]!.process.exit('kill'),
};
const PARTITIONS: readonly (readonly [string, WideTable, (row: Cells) => boolean])[] = [
  ["a topic's tasks", wideTableOf('task'), ({ topic }) => topic === TOPIC],
  ["a prefix's counts", wideTableOf('prefixCount'), ({ prefix }) => prefix === 'affected/*'],
  ["a shard's active index", ACTIVE, ({ shard }) => shard === SHARD],
  ["a shard's timers", TIMER, ({ shard }) => shard === SHARD],
];

describe.each(Object.keys(EVENTS))('a server %s', (event) => {
  test.each(PARTITIONS)('while the partition of %s lacks a quorum', (_what, table, matches) =>
    inCluster({ ...CLUSTER, servers: 1 }, async ({ queue, loop, servers, data }) => {
      await queue.enqueue(TOPIC, [{ payload: 1 }, { payload: 2, delayMs: 20_000 }]);
      await loop.sleep(3_000);
      const lost = data
        .rowsOf(table)
        .filter(matches)
        .map((row) => tokenOfRow(table, row));
      expect(lost).not.toEqual([]);
      await queue.enqueue(TOPIC, { payload: 3, delayMs: 10_000 });
      // Enqueues into every shard, so that write-behind puts rows of healthy partitions and of the affected partition
      // into the same requests.
      await fill(queue, topicPerShard('new'));
      data.hasQuorum = (token) => !lost.includes(token);
      EVENTS[event]!(servers);
      await loop.sleep(20_000);
      expect(await readyServers(servers)).toHaveLength(servers.wanted);
      expect((await failingShards(servers.running.at(-1)!)).filter((shard) => shard !== SHARD)).toEqual([]);
      data.hasQuorum = () => true;
      await servers.untilHealthy();
      await loop.sleep(10_000);
      expect(await servers.direct((queue) => queue.lease({ topics: [TOPIC], max: 10 }))).toHaveLength(3);
    }),
  );

  test('while the counts of all topics lack a quorum', () =>
    inCluster({ ...CLUSTER, ...ROOMY, servers: 3 }, async ({ queue, loop, servers, data, running }) => {
      await fill(queue, topicPerShard('t'));
      await loop.sleep(3_000);
      data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('prefixCount'), { prefix: '*' });
      EVENTS[event]!(servers);
      await loop.sleep(20_000);
      const older = running.slice(event === 'dies' ? 1 : 0);
      expect(await readyServers(servers)).toEqual(expect.arrayContaining(older));
      expect(older.map(({ queue }) => queue.status().shards.owned)).toEqual(older.map(() => SHARDS / 3));
      data.hasQuorum = () => true;
      await servers.untilHealthy();
    }));

  test.each([
    ['a former', 'refused'],
    ['a running', 'refused'],
    ['a running', 'silent'],
  ] as const)('while the journal of %s server lacks a quorum (%s)', (whose, noQuorum) =>
    inCluster({ ...CLUSTER, servers: 3 }, async ({ loop, servers, cassandra }) => {
      const { data } = Object.assign(cassandra, { noQuorum });
      servers.running[0]!.process.exit('kill');
      await servers.untilHealthy();
      const { queue } = servers.running.at(-1)!;
      const newest = (await queue.servers()).find(({ status }) => status?.startedAt === queue.status().startedAt)!;
      const isFormer = whose === 'a former';
      const row = isFormer ? data.rowsOf(JOURNAL).find(({ open }) => open === false)! : { server: newest.name };
      data.hasQuorum = (token) => token !== tokenOfRow(JOURNAL, row);
      EVENTS[event]!(servers);
      await loop.sleep(20_000);
      const ready = await readyServers(servers);
      expect(ready).toHaveLength(servers.wanted - (isFormer ? 0 : 1));
      expect(await failingShards(ready[0]!)).toEqual(isFormer ? [] : newest.shards);
      // Some shards are unavailable, so the totals of `*` would be too low. The call must fail instead.
      if (!isFormer) await expect(ready[0]!.queue.topic('*')).rejects.toMatchObject({ code: 'not-owner' });
      data.hasQuorum = () => true;
      await servers.untilHealthy();
    }),
  );
});

test.each([0, 600, 1_200, 1_800])(
  'a frozen server fails over in time while the journal of another times out (+%d ms)',
  (phaseMs) =>
    inCluster({ ...CLUSTER, servers: 3 }, async ({ loop, servers, cassandra }) => {
      const { queue } = servers.running[2]!;
      const all = await queue.servers();
      const [silent, frozen] = servers.running.map(
        ({ queue }) => all.find(({ status }) => status?.startedAt === queue.status().startedAt)!,
      );
      cassandra.noQuorum = 'silent';
      cassandra.data.hasQuorum = (token) => token !== tokenOfRow(JOURNAL, { server: silent!.name });
      await loop.sleep(20_000 + phaseMs);
      const frozenAt = loop.now;
      servers.running[1]!.process.pause();
      await queue.topic(topicIn(frozen!.shards[0]!, 't')).catch(({ code }) => expect(code).toBe('topic-not-found'));
      expect(loop.now - frozenAt).toBeGreaterThan(5_000);
      expect(loop.now - frozenAt).toBeLessThan(FAILOVER_MS);
    }),
);

test('a dead server stays dead, although its journal was unreadable for a moment', () =>
  inCluster({ ...CLUSTER, shards: 2, servers: 3, restartMs: DAY_MS }, async ({ loop, data, running }) => {
    // Kills the server that has no shards. No failover closes its journal, so the others can tell its death only from
    // its missing heartbeats.
    const idle = running.find(({ queue }) => queue.status().shards.owned === 0)!;
    const { queue } = running.find((other) => other !== idle)!;
    const { name } = (await queue.servers()).find(({ shards }) => shards.length === 0)!;
    idle.process.exit('power cut');
    await loop.sleep(20_000);
    data.hasQuorum = (token) => token !== tokenOfRow(JOURNAL, { server: name });
    await loop.sleep(2_500);
    data.hasQuorum = () => true;
    await loop.sleep(3_000);
    expect(queue.status().servers).toBe(2);
  }));

test('a settle call does not wait for a topic that has long had no owner', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ queue, loop, data }) => {
    const other = (await queue.servers()).find(({ status }) => status?.startedAt !== queue.status().startedAt)!;
    await fill(queue, topicPerShard('t'));
    const tasks = await queue.lease({ max: SHARDS, leaseMs: 600_000 });
    data.hasQuorum = (token) => token !== tokenOfRow(JOURNAL, { server: other.name });
    await loop.sleep(FAILOVER_MS);
    const startedAt = loop.now;
    const { ack } = await ackAll(queue, tasks);
    expect(loop.now - startedAt).toBeLessThan(1_000);
    expect(ack.map((item) => item.ok || item.code)).toEqual(
      tasks.map(({ topic }) => !other.shards.includes(shardOf(topic, SHARDS)) || 'store-unavailable'),
    );
  }));

test('a server refuses new tasks when the rows that it cannot write fill its buffer', () => {
  setKnobs({ unwrittenBytes: 100_000 });
  return inCluster({ ...CLUSTER, servers: 1, ...ROOMY }, async ({ queue, loop, data }) => {
    await fill(queue, [TOPIC]);
    data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('task'), { topic: TOPIC, segment: 0 });
    await fill(queue, [TOPIC], 400);
    await expect(queue.enqueue(TOPIC, { payload: 1 })).rejects.toMatchObject({ code: 'store-full' });
    data.hasQuorum = () => true;
    await loop.sleep(5_000);
    await queue.enqueue(TOPIC, { payload: 1 });
  });
});

test('a server keeps a shard whose rows wait behind the failed write of another shard', () =>
  inCluster({ ...CLUSTER, servers: 1, ...ROOMY }, async ({ loop, servers, data }) => {
    const [{ queue }, topics] = [servers.running[0]!, [topicIn(1, 'affected/'), TOPIC]];
    await fill(queue, topics);
    await loop.sleep(3_000);
    data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('prefixCount'), { prefix: 'affected/*' });
    for (const topic of topics) await fill(queue, [topic]).then(() => loop.sleep(3_000));
    servers.add();
    await servers.untilHealthy();
  }));

test.each([1, 3])(
  '%d servers go on if a partition refuses more rows than a journal can carry',
  { timeout: 120_000 },
  (count) =>
    inCluster({ ...CLUSTER, servers: count, ...ROOMY }, async ({ queue, loop, servers, data }) => {
      await fill(queue, [TOPIC]);
      data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('task'), { topic: TOPIC, segment: 0 });
      for (let task = 0; task < 26; task++) await queue.enqueue(TOPIC, { payload: 'x'.repeat(500_000) });
      await expect(async () => {
        for (let record = 0; record < 70; record++) await fill(queue, [topicIn(SHARD, 'other')]);
      }).rejects.toThrow();
      await loop.sleep(20_000);
      expect(await readyServers(servers)).toHaveLength(count);
      expect(await failingShards(servers.running[0]!)).toEqual([SHARD]);
      data.hasQuorum = () => true;
      await servers.untilHealthy();
      expect((await queue.topic(TOPIC)).counts.ready).toBe(27);
    }),
);

test('a schedule fires on time beside many schedules whose topic has no owner', { timeout: 120_000 }, () =>
  inCluster({ ...CLUSTER, servers: 2, ...ROOMY }, async ({ queue, loop, servers, data }) => {
    const { name, shards } = (await queue.servers()).find(({ shards }) => !shards.includes(0))!;
    const set = (name: string, shard: number, pattern: string) =>
      queue.setSchedule(name, { topic: topicIn(shard, 't'), pattern, payload: 1 });
    await Promise.all(namesOf('stuck', 250).map((name) => set(name, shards[0]!, '* * * * *')));
    await set('healthy', 0, '* * * * * *');
    data.hasQuorum = (token) => token !== tokenOfRow(JOURNAL, { server: name });
    await loop.sleep(60_000);
    expect(servers.clock - (await queue.schedule('healthy')).nextAt!).toBeLessThan(1_000);
  }),
);

test('a failover replays a large partition in time on a distant database', () => {
  setKnobs({ batchRows: 1 });
  return inCluster({ ...CLUSTER, servers: 1 }, async ({ loop, servers, cassandra: { faults } }) => {
    faults.rates = { ...faults.rates, delayMs: 25 };
    await fill(servers.running[0]!.queue, [TOPIC], 1_000);
    const killedAt = loop.now;
    servers.running[0]!.process.exit('kill');
    await servers.untilHealthy();
    expect(loop.now - killedAt).toBeLessThan(FAILOVER_MS);
  });
});

test('a failover replays a large partition in time, although one write in 50 times out', () => {
  setKnobs({ batchRows: 1 });
  return inCluster({ ...CLUSTER, servers: 1 }, async ({ loop, servers, cassandra }) => {
    await fill(servers.running[0]!.queue, [TOPIC], 1_000);
    const [killedAt, flaky] = [loop.now, tokenOfRow(wideTableOf('task'), { topic: TOPIC, segment: 0 })];
    cassandra.noQuorum = 'silent';
    cassandra.data.hasQuorum = (token) => token !== flaky || !cassandra.faults.random.chance(0.02);
    servers.running[0]!.process.exit('kill');
    await servers.untilHealthy();
    expect(loop.now - killedAt).toBeLessThan(FAILOVER_MS);
  });
});

test('large payloads for a partition that times out do not delay the commits of other topics', () =>
  inCluster({ ...CLUSTER, servers: 1, ...ROOMY }, async ({ queue, loop, servers, cassandra }) => {
    await fill(queue, [TOPIC, 'other']);
    cassandra.noQuorum = 'silent';
    cassandra.data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('task'), { topic: TOPIC, segment: 0 });
    await loop.sleep(10_000);
    const [startedAt, payload] = [loop.now, 'x'.repeat(20_000)];
    await Promise.all([queue.enqueue(TOPIC, { payload }), fill(queue, ['other'])]);
    expect(loop.now - startedAt).toBeLessThan(1_000);
    servers.running[0]!.process.exit('kill');
    cassandra.data.hasQuorum = () => true;
    await servers.untilHealthy();
    expect(await servers.direct((queue) => queue.lease({ topics: [TOPIC], max: 2 }))).toMatchObject([{}, { payload }]);
  }));

test('the scanner walks the other slices of the checkpoints while one lacks a quorum', () =>
  inCluster({ ...CLUSTER, servers: 1, timeScale: 1 }, async ({ loop, servers, data }) => {
    await fill(servers.running[0]!.queue, [TOPIC]);
    await loop.sleep(3_000);
    data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('checkpoint'), { topic: TOPIC, segment: 0 });
    await loop.sleep(60_000);
    const slices = data.rowsOf(wideTableOf('scanner'));
    expect(slices.filter(({ lastFinishedAt }) => Number(lastFinishedAt) > servers.clock - 30_000)).toHaveLength(
      SHARDS - 1,
    );
  }));

test('a failover and leases by priority go on while the reads of four urgent topics time out', () =>
  inCluster({ ...CLUSTER, servers: 1, ...ROOMY }, async ({ loop, servers, cassandra }) => {
    const urgent = namesOf('urgent/', 4);
    await servers.running[0]!.queue.enqueueMany(urgent.map((topic) => ({ topic, payload: 1, priority: 9 })));
    await fill(servers.running[0]!.queue, ['other'], 20);
    await servers.stopAll();
    await servers.start(1);
    const lost = urgent.map((topic) => tokenOfRow(wideTableOf('task'), { topic, segment: 0 }));
    const setSilent = (isSilent: boolean): void => {
      cassandra.noQuorum = 'silent';
      cassandra.data.hasQuorum = (token) => !isSilent || !lost.includes(token);
    };
    const lease = () => servers.running[0]!.queue.lease({ order: 'priority', leaseMs: 600_000 });
    setSilent(true);
    const silentAt = loop.now;
    while (loop.now < silentAt + 30_000 && (await lease().catch(() => [])).length === 0) await loop.sleep(100);
    const knownAt = loop.now;
    for (let call = 0; call < 10; call++, await loop.sleep(1_000))
      expect(await lease()).toMatchObject([{ topic: 'other' }]);
    expect(loop.now - knownAt).toBeLessThan(11_000);
    setSilent(false);
    await loop.sleep(8_000);
    expect(await lease()).toMatchObject([{ priority: 9 }]);

    await servers.stopAll();
    setSilent(true);
    const stoppedAt = loop.now;
    await servers.start(1);
    expect(loop.now - stoppedAt).toBeLessThan(5_000);
  }));

test.each([3, 4])('if %d servers are cut in pairs, two of them serve all topics', (count) =>
  inCluster({ ...CLUSTER, servers: count }, async ({ loop, servers, network }) => {
    const processes = servers.running.map(({ process }) => process);
    for (let index = 1; index < count; index += 2) network.setFault(processes[index - 1]!, processes[index]!, 'silent');
    await loop.sleep(30_000);
    expect(await Promise.all((await readyServers(servers)).map(failingShards))).toEqual([[], []]);
  }),
);

test('a failover does not wait for a shard with many silent partitions', () =>
  inCluster({ ...CLUSTER, ...ROOMY, servers: 1 }, async ({ loop, servers, cassandra }) => {
    const { queue, process } = servers.running[0]!;
    const silent = namesOf('p/', 200 * SHARDS).filter((name) => shardOf(name, SHARDS) === SHARD);
    await fill(queue, silent);
    const tokens = new Set(silent.map((topic) => tokenOfRow(wideTableOf('task'), { topic, segment: 0 })));
    Object.assign(cassandra, { noQuorum: 'silent' });
    cassandra.data.hasQuorum = (token) => !tokens.has(token);
    await fill(queue, silent);
    process.exit('kill');
    await loop.sleep(12_000);
    expect(servers.running[0]?.queue.status().shards.owned).toBe(SHARDS - 1);
  }));

test('large enqueues to one topic do not each wait out a time-out of a silent store', () =>
  inCluster({ servers: 1, timeScale: 1_000, topicBytes: 2 ** 30 }, async ({ queue, loop, cassandra }) => {
    await queue.enqueue('t', { payload: 1 });
    cassandra.outages.set(null, 'silent');
    const calls = times(6, () => queue.enqueue('t', { payload: 'x'.repeat(140_000) }));
    expect(await loop.within(36_000, Promise.allSettled(calls))).toBe(true);
  }));

test('a server stops in time while a schedule fires into a topic of a frozen peer', () =>
  inCluster({ ...CLUSTER, servers: 2 }, async ({ loop, running }) => {
    const all = await running[0]!.queue.servers();
    const peer = all.find(({ shards }) => !shards.includes(0))!;
    const frozen = running.find(({ queue }) => queue.status().startedAt === peer.status?.startedAt)!;
    const { queue } = running.find((server) => server !== frozen)!;
    await queue.setSchedule('s', { topic: topicIn(peer.shards[0]!, 't'), pattern: '* * * * * *', payload: 1 });
    frozen.process.pause();
    await loop.sleep(1_500);
    const stoppedAt = loop.now;
    await queue.stop();
    expect(loop.now - stoppedAt).toBeLessThan(3_000);
  }));

test.each([
  ['another', 1, 9_000],
  ['that', SHARD, FAILOVER_MS],
])('a silent index of one shard delays no failover, if %s shard fills the journal', (_which, busy, maxMs) =>
  inCluster({ ...CLUSTER, servers: 1, ...ROOMY }, async ({ loop, servers, cassandra }) => {
    const { queue, process } = servers.running[0]!;
    const lost = ALL_SHARDS.map((lane) => tokenOfRow(ACTIVE, { shard: SHARD, lane }));
    cassandra.noQuorum = 'silent';
    cassandra.data.hasQuorum = (token) => !lost.includes(token);
    const topics = namesOf('t', 300 * SHARDS).filter((name) => shardOf(name, SHARDS) === SHARD);
    await queue.enqueueMany(topics.map((topic) => ({ topic, payload: 1 })));
    for (let record = 0; record < 32; record++)
      await queue.enqueue(topicIn(busy, 'busy'), Array(60).fill({ payload: 'x'.repeat(15_000) }));
    process.exit('kill');
    await loop.sleep(maxMs);
    expect(servers.running[0]?.queue.status().shards.owned).toBe(SHARDS - 1);
  }),
);

test('a timer fires on time beside many shards whose timers lack a quorum', () => {
  const shards = 32;
  const parksAll = { topicBytes: 0, budgets: { cacheBytes: 0, spareTopics: 0 } };
  return inCluster({ ...CLUSTER, ...parksAll, shards, servers: 1 }, async ({ loop, servers, cassandra }) => {
    const period = Math.floor(cassandra.now() / KNOBS.timerPeriodMs);
    const others = [...Array(shards).keys()].filter((shard) => shard !== shardOf('t', shards));
    const lost = others.map((shard) => tokenOfRow(TIMER, { shard, period }));
    cassandra.data.hasQuorum = (token) => !lost.includes(token);
    servers.running[0]!.process.exit('kill');
    await servers.untilHealthy();
    await loop.sleep(20_000);
    const { queue } = servers.running[0]!;
    await queue.enqueue('t', { payload: 1, delayMs: 5_000 });
    expect(await queue.lease({ waitMs: 6_000 })).toHaveLength(1);
  });
});

test('a stored pause is not reported as refused if the counts of its prefix lack a quorum', () =>
  inCluster({ ...CLUSTER, servers: 1 }, async ({ queue, data }) => {
    data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('prefixCount'), { prefix: 'affected/*' });
    await expect(queue.pause('affected/*')).rejects.toMatchObject({ code: 'outcome-unknown' });
    data.hasQuorum = () => true;
    expect((await queue.topic('affected/*')).settings.paused).toBe(true);
  }));

test.each([7, 70])('%d payloads that neither their partition nor a record can take delay no other topic', (count) =>
  inCluster({ ...CLUSTER, servers: 1, ...ROOMY }, async ({ queue, loop, data }) => {
    await fill(queue, [TOPIC]);
    data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('task'), { topic: TOPIC, segment: 0 });
    // Each quotation mark takes four bytes in a journal record, because it is escaped twice as JSON. So these payloads
    // take 14 MB together, which exceeds the size limit of a record.
    const tasks = Array(count).fill({ payload: '"'.repeat(3_500_000 / count) });
    const refusal = queue.enqueue(TOPIC, tasks).catch(({ code }) => code);
    await loop.sleep(1_000);
    expect(await loop.within(1_000, fill(queue, ['healthy']))).toBe(true);
    expect(await refusal).toBe('store-unavailable');
    data.hasQuorum = () => true;
    await queue.enqueue(TOPIC, tasks);
    expect((await queue.topic(TOPIC)).counts.ready).toBe(1 + count);
  }),
);

test('concurrent calls share no commit whose unwritable content exceeds a record', () =>
  inCluster({ ...CLUSTER, servers: 1, ...ROOMY }, async ({ queue, loop, data }) => {
    await fill(queue, [TOPIC]);
    data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('task'), { topic: TOPIC, segment: 0 });
    const calls = times(70, () => queue.enqueue(TOPIC, { payload: '"'.repeat(50_000) }));
    expect(await loop.within(1_000, Promise.all(calls))).toBe(true);
  }));

test('a replay after weeks restores no row that another owner has deleted in between', () =>
  inCluster({ ...CLUSTER, servers: 1, ...ROOMY }, async ({ loop, servers, data }) => {
    const [{ queue, process }, stalled] = [servers.running[0]!, topicIn(0, 't')];
    // Blocks the write-behind of one partition. The journal then keeps all later records, and a replay will read them.
    await fill(queue, [stalled]);
    data.hasQuorum = (token) => token !== tokenOfRow(wideTableOf('task'), { topic: stalled, segment: 0 });
    const { id } = await queue.enqueue(TOPIC, { payload: 1, delayMs: 60_000 });
    await servers.start(1);
    await queue.cancel(TOPIC, id!);
    await servers.stop(servers.running[1]!, { isReplaced: false });
    await servers.untilHealthy();
    await fill(queue, [TOPIC]);
    process.exit('kill');
    loop.after(24 * DAY_MS, () => data.compact());
    data.hasQuorum = () => true;
    await servers.freezeAll(25 * DAY_MS);
    await servers.untilHealthy();
    expect(data.rowsOf(wideTableOf('delayed'))).toEqual([]);
    expect(await servers.direct((queue) => queue.lease({ max: 10 }))).toHaveLength(2);
  }));
