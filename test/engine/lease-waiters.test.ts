/** Waiting lease calls that cannot use a topic must not make its events slow (Q10). */
import { expect, test } from 'vitest';
import { checkLease } from '../../src/api/validate.ts';
import { LeaseWaiters } from '../../src/engine/scheduling/lease-waiters.ts';
import type { Topic } from '../../src/engine/state/topic.ts';
import { times } from '../support/times.ts';

const COUNT = 300;
const topicAt = (index: number, tier: number) => ({ name: `a/${index}`, readyTiers: 1 << tier }) as Topic;

/** Registers waiters for priority 0. `seen.requests` counts how often any of their requests is read. */
function waitersForLowest() {
  const ignore = (): void => {};
  const waiters = new LeaseWaiters({ woken: ignore, offerAgain: ignore, toldPeer: ignore, undecided: ignore });
  const seen = { requests: 0, served: 0 };
  const add = (priority: number): void => {
    const request = checkLease({ topics: ['a/*'], priorities: [priority] });
    waiters.add({
      get request() {
        seen.requests++;
        return request;
      },
      isPeer: false,
      serve: () => ++seen.served < 0,
      end: ignore,
    });
  };
  times(COUNT, () => add(0));
  seen.requests = 0;
  return { waiters, seen, add };
}

test.each<[string, (waiters: LeaseWaiters, index: number) => unknown]>([
  ['an offer', (waiters, index) => waiters.offer(topicAt(index, 5), 1)],
  ['a search', (waiters, index) => [...waiters.of(`a/${index}`, 1 << 5)]],
])('%s for each of many topics passes the waiters of another priority only once', (_, call) => {
  const { waiters, seen } = waitersForLowest();
  times(COUNT, (index) => call(waiters, index));
  expect(seen.requests).toBe(COUNT);
  expect(waiters.hasWoken).toBe(false);
});

test('a waiter that arrives later is found and woken', () => {
  const { waiters, add } = waitersForLowest();
  waiters.offer(topicAt(0, 5), 1);
  expect([...waiters.of('a/0', 1 << 5)]).toEqual([]);
  add(5);
  expect([...waiters.of('a/0', 1 << 5)]).toHaveLength(1);
  waiters.offer(topicAt(0, 5), 1);
  expect(waiters.hasWoken).toBe(true);
});

test.each<[string, (waiters: LeaseWaiters) => void]>([
  ['offer', (waiters) => waiters.offer(topicAt(0, 0), Number.POSITIVE_INFINITY)],
  ['wakeFor', (waiters) => waiters.wakeFor('a/0')],
])('`%s` wakes waiters again that have found no task', (_, wake) => {
  const { waiters, seen } = waitersForLowest();
  for (const round of [1, 2]) {
    wake(waiters);
    waiters.serve(() => false);
    expect(seen.served).toBe(round * COUNT);
  }
});

test('the woken waiters of API keys take turns, also if each commit has time for only one', () => {
  const { waiters } = waitersForLowest();
  const served: string[] = [];
  for (const id of ['e', 'e', 'e', 'a', 'a']) {
    const request = { ...checkLease({ topics: ['b'] }), key: { id, share: 1, limit: 1 } };
    waiters.add({ request, isPeer: false, serve: () => served.push(id) > 0, end() {} });
  }
  waiters.wakeFor('b');
  while (waiters.hasWoken) {
    const { length } = served;
    waiters.serve(() => served.length > length);
  }
  expect(served.join('')).toBe('eaeae');
});
