/** A redrive or discard of dead letters in very many topics, as after a crawl, must not wait for a commit per topic. */
import { expect, test } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { inCluster, ROOMY } from './story.ts';

const TOPICS = 300;

test.each<[string, (queue: Queue) => Promise<object>, object]>([
  ['redrive', (queue) => queue.redrive('t/*'), { redriven: TOPICS }],
  ['discard', (queue) => queue.discardDeadLetters({ prefix: 't/', reason: 'gone' }), { discarded: TOPICS }],
])('a %s takes less than one commit of virtual time for two topics', (_, walk, result) =>
  inCluster({ servers: 1, shards: 2, timeScale: 1_000, ...ROOMY }, async ({ queue, loop }) => {
    await fill(queue, namesOf('t/', TOPICS), 1, { maxAttempts: 1 });
    const tasks = await queue.lease({ max: TOPICS });
    await queue.settle({ nack: tasks.map(({ leaseId }) => ({ leaseId, reason: 'gone' })) });
    const before = loop.now;
    for (let commits = 0; commits < TOPICS / 2; commits++) await fill(queue, ['other']);
    const [startedAt, commitsMs] = [loop.now, loop.now - before];
    expect(await walk(queue)).toMatchObject(result);
    expect(loop.now - startedAt).toBeLessThan(commitsMs);
  }),
);
