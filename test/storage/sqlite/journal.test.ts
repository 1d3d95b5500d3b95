import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { MemoryStore, MemoryTables } from '../../../src/storage/memory.ts';
import type { Change, Store, TrimmedRange } from '../../../src/storage/store.ts';
import type { TaskRow } from '../../../src/storage/tables.ts';
import { nackAll, testQueue } from '../../support/queue.ts';
import { tempFile } from '../../support/temp.ts';
import { insertAll, log, put, task } from '../rows.ts';
import { range } from './fill.ts';
import { afterCrash, countIn, opened } from './support.ts';

const TOPICS = range(0, 10).map((index) => `t${index}`);
const LOGS = TOPICS.map((topic) => ({ topic, tier: 5 }));
const TASKS = 70;
const ALL = 1_000_000;

const tasksOf = (store: Store, topic: string) => store.readRange('task', { topic, tier: 5, id: 0 }, ALL);
const logsOf = (store: Store) => store.read('checkpoint', LOGS);
const contentOf = async (store: Store) => ({
  tasks: await Promise.all(TOPICS.map((topic) => tasksOf(store, topic))),
  logs: await logsOf(store),
  active: await store.readActive(0, [5], '', ALL),
});

const firstRows = (tasks = TASKS): Change[] =>
  TOPICS.flatMap((topic) => [
    put('checkpoint', null, log(topic, 5)),
    ...range(0, tasks).map((id) => put('task', null, task(topic, id))),
  ]);

const next = <R extends { readonly version: number }>(
  table: 'task' | 'checkpoint',
  row: R,
  patch: Partial<R>,
): Change => put(table, row, { ...row, ...patch, version: row.version + 1 });

const touchLogs = async (store: Store): Promise<Change[]> =>
  (await logsOf(store)).map((row) => next('checkpoint', row!, { scanCursor: row!.scanCursor + 1 }));

const recordsIn = (path: string): number => countIn(path, 'journal');

const step = fc.record({
  topics: fc.oneof(fc.constant(TOPICS), fc.subarray(TOPICS, { minLength: 1 })),
  ids: fc.subarray([0, 1, 2, 3, 63, 64, 65]),
  patch: fc.constantFrom<Partial<TaskRow>>(
    { status: 'leased', worker: 'a "worker"', leaseUntil: 1_800_000_000_000 },
    { status: 'ready', worker: null, leaseUntil: null },
    { status: 'done', result: '"\\ud800 🜁"' },
    { progress: new Uint8Array([4]) },
  ),
  also: fc.constantFrom('nothing', 'nothing', 'trim', 'rest', 'refused'),
});

test('the store agrees with the one in memory: at once, after a crash, and after a stop', async () => {
  let crashesWithRecords = 0;
  const property = fc.property(fc.array(step, { minLength: 1, maxLength: 12 }), async (steps) => {
    const path = tempFile();
    const [store, model] = [opened(path), new MemoryStore(new MemoryTables(), Date.now)];
    for (const one of [store, model]) await one.commit(firstRows(), []);
    for (const { topics, ids, patch, also } of steps) {
      const [changes, trimmed]: [Change[], TrimmedRange[]] = [[], []];
      for (const topic of topics) {
        const row = (await model.read('checkpoint', [{ topic, tier: 5 }]))[0]!;
        const rests = also === 'rest' && topic === topics[0];
        changes.push(
          next('checkpoint', row, { scanCursor: row.scanCursor + 1, delayed: 0, trimmed: rests ? row.nextId : 0 }),
        );
        for (const one of await tasksOf(model, topic)) if (ids.includes(one.id)) changes.push(next('task', one, patch));
      }
      if (also === 'trim') trimmed.push({ topic: topics[0]!, tier: 5, from: 1, to: 65 });
      if (also === 'refused') await expect(store.commit([...changes, firstRows()[0]!], [])).rejects.toThrow('UNIQUE');
      else for (const one of [store, model]) await one.commit(changes, trimmed);
    }
    const expected = await contentOf(model);
    expect(await contentOf(store)).toEqual(expected);
    crashesWithRecords += Math.min(1, recordsIn(afterCrash(path)));
    expect(await contentOf(opened(afterCrash(path)))).toEqual(expected);
    await store.close();
    expect(recordsIn(path)).toBe(0);
    expect(await contentOf(opened(path))).toEqual(expected);
  });
  await fc.assert(property, { numRuns: 25 });
  expect(crashesWithRecords).toBeGreaterThan(0);
});

test.each([
  { bound: 'commits', commits: 1_200, tasks: 1, most: 1_064 },
  { bound: 'rows', commits: 200, tasks: 20, most: 150 },
])('the journal is bounded by $bound, and keeps each record that is needed', async ({ commits, tasks, most }) => {
  const path = tempFile();
  const store = opened(path);
  await store.commit(firstRows(commits * tasks), []);
  for (const index of range(0, commits)) {
    const rows = TOPICS.flatMap((topic) => range(index * tasks, (index + 1) * tasks).map((id) => task(topic, id)));
    await store.commit([...(await touchLogs(store)), ...rows.map((row) => next('task', row, { status: 'done' }))], []);
  }
  expect(recordsIn(afterCrash(path))).toBeLessThanOrEqual(most);
  const again = opened(afterCrash(path));
  for (const topic of TOPICS) expect((await tasksOf(again, topic)).filter((row) => row.status !== 'done')).toEqual([]);
  expect(await logsOf(again)).toEqual(await logsOf(store));
});

test('the journal is bounded by its length, and a quiet store empties it', async () => {
  const path = tempFile();
  const store = opened(path);
  await store.commit(firstRows(10), []);
  for (const index of range(0, 150)) {
    const rows = (await Promise.all(TOPICS.map((topic) => tasksOf(store, topic)))).flat();
    const withProgress = (row: TaskRow) => next('task', row, { progress: `"${index} ${row.id} ${'x'.repeat(2_000)}"` });
    await store.commit([...(await touchLogs(store)), ...rows.map(withProgress)], []);
  }
  expect(recordsIn(afterCrash(path))).toBeLessThan(110);
  for (const _ of range(0, 2)) await store.file!.reclaim();
  expect(recordsIn(afterCrash(path))).toBe(0);
  expect(await contentOf(opened(afterCrash(path)))).toEqual(await contentOf(store));
});

test('tasks of many topics that move together keep their large payloads when their old rows are trimmed', async () => {
  const { queue, env } = await testQueue();
  const payload = 'x'.repeat(5_000);
  for (const topic of TOPICS) await queue.enqueue(topic, { payload });
  const tasks = await queue.lease({ max: TOPICS.length });
  await nackAll(queue, tasks, { dead: true });
  await env.advance(2 * 3_600_000);
  for (const { topic, id } of tasks) expect(await queue.task(topic, id)).toMatchObject({ state: 'dead', payload });
});

test('Q10: the journal is bounded by the size of its rows, also if their updates are small', async () => {
  const path = tempFile();
  const store = opened(path);
  const progress = `"${'x'.repeat(60_000)}"`;
  await store.commit(firstRows(0), []);
  for (const id of range(0, 40)) {
    const rows = TOPICS.map((topic) => ({ ...task(topic, id), progress }));
    await insertAll(store, 'task', rows);
    await store.commit([...(await touchLogs(store)), ...rows.map((row) => next('task', row, { attempt: 7 }))], []);
  }
  const copy = afterCrash(path);
  const deferred = countIn(copy, 'task WHERE attempt <> 7');
  expect(deferred * progress.length).toBeLessThan(18_000_000);
  expect((await tasksOf(opened(copy), 't0')).map(({ attempt }) => attempt)).toEqual(Array(40).fill(7));
});

test('Q10: the journal is bounded by new content that many rows share in its record', async () => {
  const path = tempFile();
  const store = opened(path);
  await store.commit(firstRows(), []);
  const progress = JSON.stringify('x'.repeat(60_000));
  for (const topic of TOPICS) {
    const updates = (await tasksOf(store, topic)).map((row) => next('task', row, { progress }));
    await store.commit([...(await touchLogs(store)), ...updates], []);
  }
  expect(countIn(afterCrash(path), 'task WHERE progress IS NOT NULL')).toBeGreaterThan(4 * TASKS);
});
