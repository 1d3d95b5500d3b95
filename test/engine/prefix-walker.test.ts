/** A change of `ordered` or `retentionMs` reaches all parked topics of its prefix, whatever happens meanwhile. */
import { expect, test, vi } from 'vitest';
import { auditStore } from './support/audit.ts';
import { fill, MINUTE, NO_ROOM, namesOf, restart, work } from './support/parking.ts';
import { started } from './support/server.ts';

test.each(['died after', 'refused'] as const)(
  'the walk for `ordered` goes on after a commit that was %s',
  async (fault) => {
    for (const commit of fault === 'refused' ? [2] : [1, 2, 3]) {
      const server = await started(NO_ROOM);
      await fill(server.queue, namesOf('a/', 450), 1, { priority: 9 });
      await server.pass(1);
      server.store.failCommit(commit, fault);
      void server.queue.configure('a/*', { ordered: true }).catch(() => {});
      await server.pass(1_000);
      const queue = fault === 'refused' ? server.queue : await server.start(NO_ROOM);
      await server.pass(1_000);
      if (fault !== 'refused' && commit === 3) expect(queue.status().loads).toBeLessThan(450);
      expect(await work(queue, 12, { priorities: [5], max: 50 })).toHaveLength(450);
      expect(await auditStore(server.store)).toEqual([]);
    }
  },
);

test('a shorter retention reaches parked topics after a crash, and a finished walk is not repeated', async () => {
  const server = await started(NO_ROOM);
  await fill(server.queue, namesOf('a/', 3));
  await work(server.queue, 3);
  await fill(server.queue, ['a/waiting']);
  await server.pass(1);
  server.store.failCommit(1, 'died after');
  void server.queue.configure('a/*', { retentionMs: 5 * MINUTE });
  await server.store.died;
  await server.start(NO_ROOM);
  await server.pass(6 * MINUTE);
  expect(server.queue.status().activeTopics).toBe(1);
  const queue = await restart(server);
  await server.pass(MINUTE);
  expect(queue.status().loads).toBe(0);
});

test('many changes of a prefix share one walk (Q10)', async () => {
  const server = await started(NO_ROOM);
  await fill(server.queue, namesOf('a/', 250));
  const reads = vi.spyOn(server.store, 'readActive');
  const change = (index: number) => server.queue.configure('a/*', { retentionMs: (10 + index) * MINUTE });
  await Promise.all(Array.from({ length: 50 }, (_, index) => change(index)));
  await server.pass(1_000);
  expect(reads.mock.calls.length).toBeLessThan(10);
});

test('settings and purges of a prefix reach parked topics with any name', async () => {
  const server = await started(NO_ROOM);
  const stems = ['', ' ', '/', '/'.repeat(20), '\uffff', '\ufeff', 'ｱ', '😀', '\u{10ffff}', 'x'.repeat(249)];
  const names = ['a/', ...stems.flatMap((stem) => namesOf(`a/${stem}`, 45))];
  const neighbours = ['a', 'a.', 'a0'];
  await fill(server.queue, [...names, ...neighbours], 2, { priority: 9 });
  await server.queue.configure('a/*', { ordered: true });
  await server.pass(1_000);
  const lanes = (await server.store.scan('checkpoint', null, 1_000)).filter(({ lane }) => lane === 9);
  expect(lanes.map(({ topic }) => topic)).toEqual(neighbours);
  await server.queue.purge('a/*');
  expect(server.queue.status().ready).toBe(2 * neighbours.length);
});
