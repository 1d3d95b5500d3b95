import { expect, onTestFinished, test } from 'vitest';
import { kill, startServer, untilEven, untilReady } from '../../support/server-process.ts';
import { database, newKeyspace } from './support/keyspace.ts';

test.skipIf(database === null)(
  'Q6 a call into the topics of two owners is stored once, across a failover',
  async () => {
    const address = newKeyspace();
    const first = await startServer(address);
    onTestFinished(() => kill(first));
    await untilReady(first);
    const second = await startServer(address);
    onTestFinished(() => kill(second));
    await untilReady(second);
    await untilEven([first, second]);
    const tasks = Array.from({ length: 200 }, (_, payload) => ({ topic: `many/${payload % 100}`, payload }));
    const producer = { id: 'p', sequence: 0 };
    const answer = await second.queue.enqueueMany(tasks, { producer });
    expect(new Set(answer.map(({ id }) => id)).size).toBe(200);
    await kill(second);
    expect(await first.queue.enqueueMany(tasks, { producer })).toEqual(answer);
    expect((await first.queue.topic('many/*')).counts.ready).toBe(200);
    const leased = await first.queue.lease({ topics: ['many/7'], max: 5 });
    expect(leased.map(({ payload }) => payload)).toEqual([7, 107]);
  },
);
