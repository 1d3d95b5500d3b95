/** Many lease calls compete for the same tasks. The work for one task must not grow with the number of calls. */
import { expect, test, vi } from 'vitest';
import type { LeaseRequest } from '../../src/api/queue.ts';
import { State } from '../../src/engine/state/state.ts';
import { fill, namesOf, work } from '../engine/support/parking.ts';
import { releaseAll } from '../support/queue.ts';
import { inCluster, ROOMY } from './story.ts';
import { setKnobs } from './world/knobs.ts';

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
  ['a topic with retries', { topics: ['t/one'], areRetries: true }],
])('concurrent calls for uncached tasks of %s need few decisions each', (_, { topics, memory, request, areRetries }) =>
  inCluster({ servers: 1, shards: 2, timeScale: 1_000, ...ROOMY, ...memory }, async ({ queue, servers, loop }) => {
    for (const topic of topics) await fill(queue, [topic], Math.ceil(CALLS / topics.length));
    if (areRetries) await releaseAll(queue, await queue.lease({ max: CALLS }));
    await servers.stopAll();
    await servers.start(1);
    await loop.sleep(5_000);
    const cold = servers.running[0]!.queue;
    const decisions = vi.spyOn(State.prototype, 'attempt');
    const leaseAndAck = async (): Promise<void> => {
      const [task] = await cold.lease({ ...request, waitMs: 10_000 });
      await cold.settle({ ack: [{ leaseId: task!.leaseId }] });
    };
    await Promise.all(Array.from({ length: CALLS }, leaseAndAck));
    expect(decisions.mock.calls.length / CALLS).toBeLessThan(20);
  }),
);

test.each([{ maxInFlight: 1 }, { minIntervalMs: 100 }, { ordered: true }])(
  'a backlog behind %o wakes only as many calls as can lease',
  (settings) =>
    inCluster({ servers: 2, shards: 1, timeScale: 1_000, ...ROOMY }, async ({ running, loop }) => {
      const calls = 60;
      await running[0]!.queue.configure('t', settings);
      // One server owns the topic, and the other one forwards its calls.
      for (const { queue } of running) {
        const leaseAndAck = async (): Promise<void> => {
          const [task] = await queue.lease({ topics: ['t'], waitMs: 20_000 });
          await loop.sleep(10);
          await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
        };
        const decisions = vi.spyOn(State.prototype, 'attempt').mockClear();
        await Promise.all([fill(queue, ['t'], calls), ...Array.from({ length: calls }, leaseAndAck)]);
        expect(decisions.mock.calls.length / calls).toBeLessThan(15);
      }
    }),
);

test.each(['fair', 'priority'] as const)(
  'a parked topic whose limit opens wakes few idle calls, in %s order',
  (order) =>
    inCluster({ servers: 1, shards: 2, timeScale: 1_000, ...ROOMY, topicBytes: 30_000 }, async ({ queue, loop }) => {
      const topics = namesOf('t/', 60);
      await queue.configure('t/*', { minIntervalMs: 20_000 });
      for (const topic of topics) {
        await fill(queue, [topic], 2);
        await work(queue, 1, { topics: [topic] });
        await loop.sleep(100);
      }
      const calls = topics.map(() => work(queue, 1, { order, waitMs: 30_000 }));
      await loop.sleep(2_000);
      const decisions = vi.spyOn(State.prototype, 'attempt');
      expect((await Promise.all(calls)).flat().sort()).toEqual(topics);
      expect(decisions.mock.calls.length / topics.length).toBeLessThan(20);
    }),
);

test('a search among blocked topics wakes few idle calls for each topic that it finds', () =>
  inCluster({ servers: 1, shards: 1, timeScale: 1_000, ...ROOMY, topicBytes: 30_000 }, async ({ queue, loop }) => {
    setKnobs({ indexPageTopics: 4 });
    const topics = namesOf('t/', 240);
    const open = topics.filter((_, index) => index % 4 === 0);
    await queue.configure('t/*', { paused: true });
    for (const topic of topics) {
      if (!open.includes(topic)) await queue.configure(topic, { paused: true });
      await fill(queue, [topic]);
    }
    const calls = open.map(() => work(queue, 1, { waitMs: 30_000 }));
    await loop.sleep(2_000);
    const decisions = vi.spyOn(State.prototype, 'attempt');
    await queue.configure('t/*', { paused: false });
    expect((await Promise.all(calls)).flat().sort()).toEqual(open);
    expect(decisions.mock.calls.length / open.length).toBeLessThan(25);
  }));
