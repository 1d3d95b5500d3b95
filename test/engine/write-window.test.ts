/** The write window paces the steps of long work on a remote store (Q10). */
import { setImmediate as nextTurn } from 'node:timers/promises';
import { expect, test } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { WriteWindow } from '../../src/engine/writing/write-window.ts';

/** Makes a window that one step has filled, until `commit` resolves. */
async function fullWindow() {
  const [commits, commit, done] = [{ isLate: false }, Promise.withResolvers<void>(), [] as string[]];
  const window = new WriteWindow({ steps: { resume: async () => {} }, commits });
  const step = (topic: string, holdsPool: boolean | null = null) =>
    window.run(topic, async (pacer) => {
      if (holdsPool !== null) {
        pacer.onRun(0);
        await nextTurn();
        await pacer.beforeRerun(Number(holdsPool));
      }
      done.push(topic);
      pacer.onRun(KNOBS.recordBytes);
      await commit.promise;
    });
  const loading = [step('a/loading', false), step('a/holder', true)];
  await null;
  const filling = step('a/first');
  return { commits, commit, done, step, running: [...loading, filling] };
}

test('tenants take turns, and a step that holds a pool does not wait behind its own tenant', async () => {
  const { commit, done, step, running } = await fullWindow();
  const backlog = Array.from({ length: 50 }, (_, index) => step(`a/${index}`));
  const other = step('b/t');
  await nextTurn();
  await nextTurn();
  commit.resolve();
  await Promise.all([...running, ...backlog, other]);
  expect(done.slice(0, 10)).toEqual(expect.arrayContaining(['b/t', 'a/holder']));
  expect(done.at(-1)).toBe('a/loading');
});

test('steps that have waited fail at once if the store is down', async () => {
  const { commits, commit, running } = await fullWindow();
  await nextTurn();
  commits.isLate = true;
  commit.resolve();
  const refused = { reason: { code: 'store-unavailable' } };
  expect(await Promise.allSettled(running)).toMatchObject([refused, refused, { status: 'fulfilled' }]);
});
