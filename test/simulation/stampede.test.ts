/** Many lease calls arrive at once, and none of their tasks is cached. They must not get their tasks one read at a time. */
import { expect, test, vi } from 'vitest';
import type { LeaseRequest } from '../../src/api/queue.ts';
import { State } from '../../src/engine/state/state.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { releaseAll } from '../support/queue.ts';
import { inCluster, ROOMY } from './story.ts';

const CALLS = 200;
const MANY = namesOf('t/', CALLS);
const PARKED = { topicBytes: 300_000 };

interface Case {
  readonly topics: readonly string[];
  readonly memory?: typeof PARKED;
  readonly request?: LeaseRequest;
  readonly areRetries?: boolean;
}

test.each<[string, Case]>([
  ['resident topics', { topics: MANY }],
  ['parked topics', { topics: namesOf('t/', 4 * CALLS), memory: PARKED }],
  ['named topics', { topics: MANY, request: { topics: MANY } }],
  ['topics by priority', { topics: MANY, request: { order: 'priority' } }],
  ['one topic', { topics: ['t/one'] }],
  ['the retries of one topic', { topics: ['t/one'], areRetries: true }],
])('concurrent calls for %s need few decisions each', (_, { topics, memory, request, areRetries }) =>
  inCluster({ servers: 1, shards: 2, timeScale: 1_000, ...ROOMY, ...memory }, async ({ queue, servers, loop }) => {
    for (const topic of topics) await fill(queue, [topic], Math.ceil(CALLS / topics.length));
    if (areRetries) await releaseAll(queue, await queue.lease({ max: CALLS }));
    await servers.stopAll();
    await servers.start(1);
    await loop.sleep(5_000);
    const cold = servers.running[0]!.queue;
    const decisions = vi.spyOn(State.prototype, 'attempt');
    const work = async (): Promise<void> => {
      const [task] = await cold.lease({ ...request, waitMs: 10_000 });
      await cold.settle({ ack: [{ leaseId: task!.leaseId }] });
    };
    await Promise.all(Array.from({ length: CALLS }, work));
    expect(decisions.mock.calls.length / CALLS).toBeLessThan(20);
  }),
);
