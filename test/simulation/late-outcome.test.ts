/** A commit can succeed or fail after its caller has got `outcome-unknown`. Timers and wake-ups must follow that outcome. */
import { expect, test } from 'vitest';
import { inCluster, ROOMY } from './story.ts';
import { setKnobs } from './world/knobs.ts';

const CLUSTER = { servers: 1, shards: 2, timeScale: 1_000, ...ROOMY };

test('a worker gets the tasks of a prefix whose pause is refused late', () =>
  inCluster(CLUSTER, async ({ queue, loop, cassandra: { outages, beforeRequest } }) => {
    await queue.enqueue('p/t', { payload: 1 });
    await queue.configure('p/*', { maxAttempts: 3 });
    // The commit of a heartbeat hangs, and the commit of `pause` waits behind it. Later, the database refuses `pause`.
    outages.set(null, 'silent');
    await loop.sleep(3_000);
    await expect(queue.pause('p/*')).rejects.toMatchObject({ code: 'outcome-unknown' });
    outages.clear();
    beforeRequest.add((_sender, proposal) => {
      if (JSON.stringify(proposal)?.includes('paused')) outages.set(null, 'refused');
    });
    await loop.sleep(20_000);
    beforeRequest.clear();
    outages.clear();
    expect((await queue.topic('p/t')).settings.paused).toBe(false);
    expect(await queue.lease({ waitMs: 3_000 })).toHaveLength(1);
  }));

test('a schedule fires if it is set during its deletion, and that commit succeeds late', () =>
  inCluster(CLUSTER, async ({ queue, loop, cassandra: { outages, beforeRequest, faults } }) => {
    await queue.setSchedule('s', { topic: 't', pattern: '0 0 1 1 *', payload: 1 });
    faults.delay = () => 5;
    // Gives each commit its own journal record, so that the listener below sees each commit as a separate request.
    // The listener times `deleteSchedule` to commit after `setSchedule` reads the schedule, but before it writes.
    setKnobs({ recordBytes: 1 });
    let commits = 0;
    beforeRequest.add((_sender, proposal) => {
      if (proposal !== undefined && ++commits === 2) loop.after(1, () => void queue.deleteSchedule('s'));
      if (JSON.stringify(proposal)?.includes('*/10')) outages.set(null, 'silent');
    });
    const setting = queue.setSchedule('s', { topic: 't', pattern: '*/10 * * * * *', payload: 1 });
    await expect(setting).rejects.toMatchObject({ code: 'outcome-unknown' });
    beforeRequest.clear();
    outages.clear();
    await loop.sleep(20_000);
    expect((await queue.schedule('s')).fired).toBeGreaterThan(0);
  }));
