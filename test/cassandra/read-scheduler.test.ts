/** The reads of one tenant must not make other tenants wait for long (Q10). */
import { expect, test, vi } from 'vitest';
import { InFlightLimit } from '../../src/core/in-flight-limit.ts';
import { KNOBS } from '../../src/core/knobs.ts';
import { messageIdKey } from '../../src/core/message-keys.ts';
import { ReadScheduler } from '../../src/storage/cassandra/read-scheduler.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import { TransferWindow } from '../../src/storage/transfer-window.ts';
import { manualEnvironment } from '../support/manual-environment.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

test.each([
  ['evil/', 'good/'],
  ['tenants/evil/', 'tenants/good/'],
])('the reads below %s are limited, and take turns with those below %s', async (evil, good) => {
  const { keyspace, store } = await memoryKeyspace();
  const { read } = keyspace.database;
  const { promise: answers, resolve: answer } = Promise.withResolvers<void>();
  const sent: string[] = [];
  keyspace.database.read = (query) => {
    sent.push(String(query.key.topic));
    return answers.then(() => read(query));
  };
  const lookUp = (prefix: string, length: number) =>
    store.read(
      'message',
      Array.from({ length }, (_, index) => ({ topic: prefix + index, key: messageIdKey('id') })),
    );
  const reads = [lookUp(evil, 1_000), lookUp(good, 10)];
  expect(sent).toHaveLength(KNOBS.concurrentReads);
  answer();
  await Promise.all(reads);
  expect(sent).toHaveLength(1_010);
  expect(sent.findLastIndex((topic) => topic.startsWith(good))).toBeLessThan(KNOBS.concurrentReads + 2 * 10);
});

test('reads that have waited behind an outage fail, and later ones run', async () => {
  let now = 0;
  const scheduler = new ReadScheduler({ ...manualEnvironment(), monotonic: () => now });
  const { promise: silence, reject: timeOut } = Promise.withResolvers<void>();
  const reads = Array.from({ length: 2 * KNOBS.concurrentReads }, () => scheduler.run('t', () => silence));
  now = 18_000;
  timeOut(new Error('no answer'));
  const errors = await Promise.all(reads.map((read) => read.catch((error: unknown) => error)));
  expect(errors.filter((error) => error instanceof StoreUnavailableError)).toHaveLength(KNOBS.concurrentReads);
  expect(await scheduler.run('t', async () => 'row')).toBe('row');
});

test('long reads are limited by their rows, until they fall silent, and short ones pass them', async () => {
  const env = manualEnvironment();
  const scheduler = new ReadScheduler(env);
  const { promise: answers, resolve: answer } = Promise.withResolvers<void>();
  const read = vi.fn(() => answers);
  const reads = Array.from({ length: 200 }, () => scheduler.run('t', read, 200));
  expect(read).toHaveBeenCalledTimes(KNOBS.concurrentRows / 200);
  expect(await scheduler.run('t', async () => 'row')).toBe('row');
  const other = scheduler.run('other/t', async () => 'rows', 200);
  await env.advance(1_000);
  expect(await other).toBe('rows');
  answer();
  await Promise.all(reads);
  expect(read).toHaveBeenCalledTimes(200);
});

test('paced reads are few, tenants take turns, and reads without an answer do not stop the others', async () => {
  const env = manualEnvironment();
  const scheduler = new ReadScheduler(env);
  scheduler.isPaced = () => true;
  const { promise: answers, resolve: answer } = Promise.withResolvers<void>();
  const read = vi.fn(() => answers);
  const reads = Array.from({ length: 200 }, () => scheduler.run('evil/t', read));
  const other = scheduler.run('good/t', async () => read.mock.calls.length);
  expect(read).toHaveBeenCalledTimes(KNOBS.pacedReads);
  await env.advance(10);
  expect(await other).toBe(KNOBS.pacedReads + 1);
  answer();
  await Promise.all(reads);
  expect(read).toHaveBeenCalledTimes(200);
});

test.each([
  ['rows', (scheduler: ReadScheduler, read: () => Promise<number>) => scheduler.run('evil/large', read, 200)],
  [
    'a transfer window',
    (scheduler: ReadScheduler, read: () => Promise<number>) =>
      new TransferWindow(manualEnvironment().timer).run('evil/large', 1, () => scheduler.run('evil/large', read)),
  ],
])("a read that holds %s passes its tenant's other reads", async (_what, run) => {
  const scheduler = new ReadScheduler(manualEnvironment());
  let sent = 0;
  const read = async () => ++sent;
  const flood = Array.from({ length: 5_000 }, (_, at) => scheduler.run(`evil/${at}/t`, read));
  expect(await run(scheduler, read)).toBeLessThan(KNOBS.concurrentReads + 10);
  await Promise.all(flood);
});

test('tenants get equal amounts of an in-flight limit, however large their requests are', async () => {
  const limit = new InFlightLimit(64, 1_000, manualEnvironment());
  const order: string[] = [];
  const send = (topic: string, amount: number) => limit.run(topic, amount, async () => void order.push(topic));
  const large = Array.from({ length: 100 }, () => send('evil/t', 32));
  await Promise.all([...large, ...Array.from({ length: 100 }, () => send('good/t', 2))]);
  expect(order.lastIndexOf('good/t')).toBeLessThan(110);
});
