/** Rankings and searches see a sample of the parked topics. No answer passes it off as complete. */
import { expect, test } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { readStatus, statusText } from '../../src/http/observability/status-page.ts';
import { addDeadLetters } from '../support/queue.ts';
import { NO_ROOM, namesOf } from './support/parking.ts';
import { started } from './support/server.ts';

/** Starts a server that has one task in each topic, and none of them in memory. */
async function parked(topics: readonly string[], prepare?: (queue: Queue) => Promise<unknown>) {
  const server = await started();
  await Promise.all(topics.map((topic) => server.queue.enqueue(topic, { payload: 1 })));
  await prepare?.(server.queue);
  return server.restart(NO_ROOM);
}

test('an API key gets the exact sums of its prefixes, and of no other topic', async () => {
  const queue = await parked([...namesOf('t/a/', 600), ...namesOf('t/b/', 3), ...namesOf('t/secret/', 5)]);
  expect(await queue.overview({}, ['t/a/', 't/b/'])).toMatchObject({
    count: 603,
    counts: { ready: 603 },
    isLowerBound: false,
    isSampled: true,
    sampledTopics: 203,
    prefixes: [{ prefix: 't/', topics: 603, isLowerBound: false }],
  });
  expect(await queue.overview({ prefix: 't/b' })).toMatchObject({ count: 3, isSampled: false, isLowerBound: false });
});

test('the sums of a large prefix without a final slash are marked as a lower bound', async () => {
  const queue = await parked(namesOf('crawl/www', 600));
  const marked = { isSampled: true, isLowerBound: true };
  expect(await queue.overview({ prefix: 'crawl/www' })).toMatchObject(marked);
  expect(await queue.topTopics({}, ['crawl/www'])).toMatchObject({ ...marked, prefixes: [{ isLowerBound: true }] });
  expect(await queue.search({ prefix: 'crawl/www', text: 'x' })).toMatchObject(marked);
  expect(await queue.deadLetterSummary({ prefix: 'crawl/www' })).toMatchObject({ isLowerBound: true });
  expect(await queue.findTasks({ prefix: 'crawl/' })).toMatchObject({ isSampled: true, isComplete: false });
});

test('a huge child prefix hides neither its siblings nor their topics', async () => {
  // The index has more pages of `crawl/` than a sample reads, and `crawl0` is the first possible name after them.
  const topics = [...namesOf('crawl/', 5_300), 'crawl0', 'reports/monthly'];
  const queue = await parked(topics, (queue) => queue.pause('reports/monthly'));
  expect(await queue.overview()).toMatchObject({
    count: 5_302,
    sampledTopics: 202,
    isSampled: true,
    prefixes: [
      { prefix: 'crawl/', topics: 5_300 },
      { prefix: 'reports/', topics: 1 },
    ],
    topics: { paused: [{ topic: 'reports/monthly' }] },
  });
  expect(await queue.search({ text: 'month' })).toMatchObject({ topics: [{ topic: 'reports/monthly' }] });
});

test('a search says how many names it has read, and finds any name by its beginning', async () => {
  const queue = await parked([...namesOf('crawl/', 600), 'other/a']);
  const sample = { sampledTopics: 201, activeTopics: 601, isSampled: true, isLowerBound: false };
  expect(await queue.search({ text: '0599' })).toMatchObject({ ...sample, topics: [] });
  const found = { topics: [{ topic: 'crawl/0599' }], matchingTopics: 1 };
  expect(await queue.search({ text: 'crawl/0599' })).toMatchObject(found);
  expect(await queue.search({ text: '0599', prefix: 'crawl/' })).toMatchObject(found);
  expect(await queue.search({ text: 'crawl/' })).toMatchObject({ matchingTopics: 600 });
  expect(await queue.search({ text: 'crawl/0599' }, ['other/'])).toMatchObject({ topics: [], matchingTopics: 0 });
});

test.each([
  ['resident', {}],
  ['parked', NO_ROOM],
])('a new failure gets a group beside a larger old one, in %s topics', async (_, options) => {
  const server = await started();
  for (const topic of namesOf('a/', 250)) await addDeadLetters(server.queue, topic, 2, 'old fault');
  await server.pass(120_000);
  for (const topic of namesOf('a/z', 20)) await addDeadLetters(server.queue, topic, 1, 'new fault');
  const { dead, groups } = await (await server.restart(options)).deadLetterSummary();
  expect({ dead, groups }).toMatchObject({
    dead: 520,
    groups: [{ reason: 'old fault' }, { reason: 'new fault', count: 20 }],
  });
});

test('the status does not call a server with parked topics idle', async () => {
  const text = statusText(await readStatus(await parked(['a', 'b'])));
  expect(text).toContain('oldest ready in memory');
  expect(text).toContain('Only topics in memory are ranked.');
  expect(text).not.toContain('No topic is active.');
});
