/** A schedule changes at the moment of a firing, on a simulated Cassandra. */
import { expect, test } from 'vitest';
import { inCalmCluster } from './world/calm-cluster.ts';

test('overlapping changes of the topic fire no time twice', () =>
  inCalmCluster({ servers: 2, shards: 4 }, async (loop, servers, { cassandra }) => {
    const queue = servers.running[0]!.queue!;
    cassandra.faults.delay = () => 5;
    for (let earlyMs = 0; earlyMs < 90; earlyMs += 4) {
      const name = `s${earlyMs}`;
      const set = (topic: string) =>
        queue.setSchedule(name, { topic: `${name}/${topic}`, pattern: '* * * * * *', payload: 1 });
      await set('old');
      await loop.sleep(2_000 - (cassandra.now() % 1_000) - earlyMs);
      await Promise.all([set('new'), loop.sleep(5).then(() => set('new'))]);
      await loop.sleep(400);
      await queue.deleteSchedule(name);
      const leases = ['old', 'new'].map((topic) => queue.lease({ topics: [`${name}/${topic}`], max: 10 }));
      const times = (await Promise.all(leases)).flat().map(({ metadata }) => metadata['ebbmark-fired-for']);
      expect(times.length).toBeGreaterThan(0);
      expect(times).toEqual([...new Set(times)]);
    }
  }));

test('a schedule can be paused although its firings take longer than its period', () =>
  inCalmCluster({ servers: 1, shards: 4 }, async (loop, servers, { cassandra }) => {
    const queue = servers.running[0]!.queue!;
    const input = { topic: 't', pattern: '* * * * * *', payload: 1 };
    await queue.setSchedule('s', input);
    cassandra.faults.delay = () => 200;
    await loop.sleep(5_000);
    const pausing = queue.setSchedule('s', { ...input, paused: true });
    expect(await Promise.race([pausing, loop.sleep(60_000)])).toMatchObject({ paused: true });
  }));
