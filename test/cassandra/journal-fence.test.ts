import { expect, test, vi } from 'vitest';
import { closeJournal, Journal } from '../../src/storage/cassandra/journal.ts';
import { FencedError, StoreUnavailableError } from '../../src/storage/store.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

async function newJournal() {
  const { keyspace } = await memoryKeyspace();
  const clock = { ms: 0 };
  const journal = await Journal.open({ ...keyspace, runtime: { ...keyspace.runtime, wall: () => clock.ms } }, Date.now);
  await journal.append(null, journal.nextTime(), 0);
  return { journal, clock, fence: () => closeJournal(keyspace, journal.name) };
}

type World = Awaited<ReturnType<typeof newJournal>>;
const DOUBTS: readonly (readonly [string, (world: World) => unknown])[] = [
  ['a day of silence', ({ clock }) => (clock.ms += 86_400_000)],
  [
    'a failed write',
    ({ journal }) => journal.whileOpen(() => Promise.reject(new StoreUnavailableError('reset'))).catch(() => {}),
  ],
];

test.each(DOUBTS)('after %s, a server writes to the tables only if it is not fenced', async (_, doubt) => {
  const world = await newJournal();
  const write = vi.fn(async () => {});
  await doubt(world);
  await world.journal.whileOpen(write);
  await world.fence();
  await doubt(world);
  await expect(world.journal.whileOpen(write)).rejects.toThrow(FencedError);
  expect(write).toHaveBeenCalledOnce();
});
