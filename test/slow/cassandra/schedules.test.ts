/** Two servers run schedules that fire each second. The test kills the owner of the schedules while they fire. */
import { describe, expect, it } from 'vitest';
import { firedFor, seconds } from '../../support/firings.ts';
import { serveTwo } from '../../support/serve.ts';
import { kill, shardsOf, until } from '../../support/server-process.ts';
import { database, newKeyspace } from './support/keyspace.ts';

const SCHEDULES = 8;
const SOON_MS = 60_000;

describe.skipIf(database === null)('schedules on two servers', () => {
  it('fire each second once, also those of the one that is killed', async () => {
    const [first, second] = await serveTwo(newKeyspace());
    // The owner of shard 0 runs all schedules, so the test kills it.
    const [stays, dies] = shardsOf(first).includes(0) ? [second, first] : [first, second];
    const names = Array.from({ length: SCHEDULES }, (_, index) => `s${index}`);
    const made = new Map<string, number>();
    for (const [index, name] of names.entries()) {
      // Either server accepts a schedule. The topic has no dedup window, so it cannot hide a double firing.
      const { queue } = index % 2 === 0 ? stays : dies;
      await queue.configure(name, { dedupWindowMs: 0 });
      const { createdAt } = await queue.setSchedule(name, { topic: name, pattern: '* * * * * *', payload: name });
      made.set(name, createdAt);
    }
    await until(SOON_MS, async () => {
      for (const name of names) expect((await stays.queue.schedule(name)).fired).toBeGreaterThanOrEqual(2);
    });
    // The other schedules fire right after this task, so the kill hits a firing.
    for (const task of await stays.queue.lease({ max: 100, waitMs: 10_000 })) {
      await stays.queue.settle({ ack: [{ leaseId: task.leaseId }] });
    }
    const [task] = await stays.queue.lease({ waitMs: 10_000 });
    await kill(dies);
    const killedAt = Date.now();
    await stays.queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    const { tookMs } = await until(SOON_MS, async () => {
      for (const name of names) expect((await stays.queue.schedule(name)).firedUpTo).toBeGreaterThan(killedAt + 18_000);
    });
    console.log(`all fired up to 18 s behind the kill after ${Math.round(tookMs)} ms`);
    for (const name of names) await stays.queue.deleteSchedule(name);
    for (const name of names) {
      const times = await firedFor(stays.queue, name);
      expect(times, name).toEqual(seconds(made.get(name)!, times.at(-1)!));
      expect(times.at(-1)).toBeGreaterThan(killedAt + 18_000);
    }
  });
});
