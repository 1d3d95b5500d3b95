/** A backlog of due timers delays only its own tenant, also if all topics are parked (Q10). */
import { beforeEach, expect, test, vi } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { pause } from '../../src/core/runtime.ts';
import { PartitionUnavailableError } from '../../src/storage/store.ts';
import { setKnobs } from '../simulation/world/knobs.ts';
import { auditStore } from './support/audit.ts';
import { fill, MINUTE, NO_ROOM, namesOf, restart } from './support/parking.ts';
import { type Server, started } from './support/server.ts';

const BACKLOG = 800;

beforeEach(() => setKnobs({ serviceBacklog: 20, indexPageTopics: 20, lookaheadRows: 50, lookaheadTopics: 10 }));

/** Parks all topics. The promoter then takes two seconds for each 200 topics below `slow`. */
async function restartSlowly(server: Server, slow: string): Promise<void> {
  const { environment } = server.clock;
  await restart(server, { ...NO_ROOM, soon: (call) => void environment.timer(0, call) });
  const readRange = server.store.readRange.bind(server.store);
  vi.spyOn(server.store, 'readRange').mockImplementation(async (table, from, limit) => {
    if (table === 'delayed' && from.topic.startsWith(slow)) await pause(environment, 2_000);
    return readRange(table, from, limit);
  });
}

test.each([
  ['at one moment', 'evil/', 'good/', 0],
  ['over a second', 'evil/', 'good/', 1_000],
  ['below a shared prefix', 'tenants/evil/', 'tenants/good/', 0],
  ['in topics without a prefix', 'evil-', 'good/', 0],
])('another tenant overtakes a backlog that falls due %s', async (_when, evil, good, spreadMs) => {
  const server = await started();
  const delayOf = (index: number): number => MINUTE + Math.floor((index * spreadMs) / BACKLOG);
  await Promise.all(
    namesOf(evil, BACKLOG).map((topic, index) => server.queue.enqueue(topic, { payload: 0, delayMs: delayOf(index) })),
  );
  await fill(server.queue, namesOf(`${good}together/`, 4), 1, { delayMs: MINUTE + spreadMs });
  await fill(server.queue, [`${good}later`], 1, { delayMs: MINUTE + 1_500 });
  await restartSlowly(server, evil);
  const { queue } = server;

  await server.pass(MINUTE + 1_900);
  expect(queue.status().residentTopics).toBeLessThan(BACKLOG / 2);
  await server.pass(600);
  expect((await queue.topic(`${good}*`)).counts).toMatchObject({ ready: 5, delayed: 0 });
  expect(queue.status().delayed).toBeGreaterThan(BACKLOG / 2);

  await server.pass(MINUTE);
  expect(queue.status()).toMatchObject({ delayed: 0, timerLagMs: 0 });
  expect(await auditStore(server.store)).toEqual([]);
});

test('the look-ahead skips the rest of a prefix whose topics are due together', async () => {
  const server = await started();
  await fill(server.queue, namesOf('evil/', BACKLOG), 1, { delayMs: MINUTE });
  await restartSlowly(server, 'evil/');
  const reads = vi.spyOn(server.store, 'readTimers');
  await server.pass(MINUTE + 1_000);
  const pages = reads.mock.calls.filter(([, , limit]) => limit === KNOBS.lookaheadRows).map(([, from]) => from.topic);
  expect(pages.filter((topic) => topic.startsWith('evil/'))).toHaveLength(2);
});

test('the timer reader pauses when due topics overfill the memory, however few they are', async () => {
  setKnobs({ indexPageTopics: 20, lookaheadTopics: 10 });
  const server = await started();
  await fill(server.queue, namesOf('slow/', BACKLOG), 1, { delayMs: MINUTE });
  await restartSlowly(server, 'slow/');
  await server.pass(MINUTE + 1_900);
  expect(server.queue.status().residentTopics).toBeLessThan(BACKLOG / 2);
  await server.pass(MINUTE);
  expect(server.queue.status()).toMatchObject({ delayed: 0, timerLagMs: 0 });
});

test('the look-ahead loads the topics that it has found, although a later read of the index is unavailable', async () => {
  const server = await started();
  await fill(server.queue, [...namesOf('evil/', BACKLOG), 'good/a'], 1, { delayMs: MINUTE });
  await fill(server.queue, namesOf('later/', 100), 1, { delayMs: MINUTE });
  await restartSlowly(server, 'evil/');
  const readTimers = server.store.readTimers.bind(server.store);
  vi.spyOn(server.store, 'readTimers').mockImplementation(async (shard, from, limit) => {
    if (from.topic.startsWith('later/')) throw new PartitionUnavailableError('no quorum');
    return readTimers(shard, from, limit);
  });
  await server.pass(MINUTE + 2_500);
  expect((await server.queue.topic('good/*')).counts).toMatchObject({ ready: 1 });
});
