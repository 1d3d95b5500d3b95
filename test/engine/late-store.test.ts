/**
 * A remote store answers a commit late. By then the caller got `outcome-unknown`, or the engine considers the store down.
 */
import { expect, test, vi } from 'vitest';
import { DerivedState } from '../../src/engine/derived-state.ts';
import { StoreUnavailableError } from '../../src/storage/store.ts';
import type { Table } from '../../src/storage/tables.ts';
import { fill, namesOf } from './support/parking.ts';
import { Server } from './support/server.ts';

/** Starts a queue whose store stalls at the first commit that changes `table`. The test resumes the store through `answer`. */
async function start(table: Table) {
  const server = new Server();
  const store = server.openStore({ shards: 2 });
  const answer = Promise.withResolvers<void>();
  const commit = store.commit.bind(store);
  let isBlocked = false;
  store.commit = async (changes, trimmed) => {
    isBlocked ||= changes.some((change) => change.table === table);
    await (isBlocked ? answer.promise.finally(() => (isBlocked = false)) : null);
    return commit(changes, trimmed);
  };
  const queue = await server.startOn(store, { scanner: false });
  const outlast = async (call: Promise<unknown>): Promise<void> => {
    const failed = expect(call).rejects.toMatchObject({ code: 'outcome-unknown' });
    await server.settle();
    await server.pass(21_000);
    await failed;
    answer.resolve();
    await server.settle();
    await server.pass(120_000);
  };
  return { server, queue, answer, outlast };
}

test('a schedule fires although setting it ended with outcome-unknown', async () => {
  const { queue, outlast } = await start('schedule');
  await outlast(queue.setSchedule('s', { topic: 't', pattern: '* * * * *', payload: 1 }));
  expect((await queue.schedule('s')).fired).toBeGreaterThan(0);
});

test('a purge finishes although it ended with outcome-unknown', async () => {
  const { queue, outlast } = await start('topic');
  await queue.enqueue('t', { payload: 1, delayMs: 86_400_000 });
  await outlast(queue.purge('t'));
  expect(queue.status().delayed).toBe(0);
});

test('a worker that began to wait while the store was late is served after the refusal', async () => {
  const { server, queue, answer } = await start('topic');
  await queue.enqueue('t', { payload: 1 });
  const refused = queue.pause('other').catch(() => {});
  await server.settle();
  await server.pass(3_000);
  const waiting = queue.lease({ waitMs: 30_000 });
  await server.pass(100);
  answer.reject(new StoreUnavailableError('refused'));
  await refused;
  await server.settle();
  await server.pass(30_000);
  expect(await waiting).toHaveLength(1);
});

test('a topic stays resident while its commit is in flight, also after a later commit was refused', async () => {
  const server = new Server();
  const store = server.openStore({ shards: 2 });
  const queue = await server.startOn(store, { scanner: false, spareTopics: 0 });
  const answer = Promise.withResolvers<void>();
  let outcome = (): Promise<void> => answer.promise;
  store.commit = () => outcome();
  const evicted = vi.spyOn(DerivedState.prototype, 'onEvicted');
  const change = async (topic: string): Promise<void> => {
    queue.configure(topic, { weight: 2 }).catch(() => {});
    await server.settle();
  };
  await change('durable');
  outcome = () => new Promise(() => {});
  await change('in-flight');
  outcome = () => Promise.reject(new StoreUnavailableError('a clock has jumped'));
  await change('refused');
  answer.resolve();
  await server.settle();
  expect(evicted.mock.calls.map(([{ name }]) => name)).toEqual(['durable']);
});

test('Q10: long work sends a bounded amount ahead of the next call', async () => {
  const { server, queue, answer } = await start('topic');
  await fill(queue, namesOf('evil/', 50), 200, { ttlMs: 1_000 });
  const blocked = queue.pause('other');
  await server.pass(1_500);
  const expired = 50 * 200 - queue.status().ready;
  expect(expired).toBeGreaterThan(0);
  expect(expired).toBeLessThan(2_500);
  answer.resolve();
  await blocked;
  await vi.waitFor(() => expect(queue.status().ready).toBe(0));
});
