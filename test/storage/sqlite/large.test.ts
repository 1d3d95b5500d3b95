/** Very large content goes into the file in chunks, ahead of its commit. */
import { randomBytes } from 'node:crypto';
import { expect, test } from 'vitest';
import { ackAll, testQueue } from '../../support/queue.ts';
import { tempFile } from '../../support/temp.ts';
import { common, put } from '../rows.ts';
import { countIn, opened } from './support.ts';

const MIB = 1024 * 1024;

test('a small task overtakes a large one of another topic, but not of its own', async () => {
  const { queue } = await testQueue();
  for (const topic of ['large', 'small']) await queue.resume(topic);
  const stored: string[] = [];
  await Promise.all([
    queue.enqueue('large', { payload: randomBytes(MIB) }).then(() => stored.push('large')),
    queue.enqueue('large', { payload: 'behind' }).then(() => stored.push('behind')),
    queue.enqueue('small', { payload: 1 }).then(() => stored.push('small')),
  ]);
  expect(stored).toEqual(['small', 'large', 'behind']);
  expect((await queue.lease({ topics: ['large'], max: 2 }))[1]!.payload).toBe('behind');
});

test('a call for two priorities keeps its place, although large tasks keep coming for each', async () => {
  const { queue } = await testQueue();
  await queue.resume('t');
  const stored: string[] = [];
  const produce = async (priority: number, bytes: number): Promise<void> => {
    for (let index = 0; index < 3; index++) {
      await queue.enqueue('t', { priority, payload: randomBytes(bytes) });
      stored.push('large');
    }
  };
  const producers = [produce(1, MIB), produce(1, MIB), produce(9, 700_000), produce(9, 700_000)];
  const both = [1, 9].map((priority) => ({ priority, payload: 1 }));
  await Promise.all([...producers, queue.enqueue('t', both).then(() => stored.push('both'))]);
  expect(stored.indexOf('both')).toBeLessThanOrEqual(producers.length);
});

test('a large task that fills the store is accepted', async () => {
  const { queue } = await testQueue({ maxBytes: MIB });
  await queue.enqueue('t', { payload: randomBytes(MIB) });
  await expect(queue.enqueue('t', { payload: 1 })).rejects.toMatchObject({ code: 'store-full' });
});

test('chunks keep every character, and are deleted when their content is replaced or trimmed', async () => {
  const path = tempFile();
  const it = await testQueue({ path });
  await it.queue.configure('t', { retentionMs: 300_000 });
  // The first cut would fall into a surrogate pair.
  const text = '🜁'.repeat(200_000);
  await it.queue.enqueue('t', { payload: randomBytes(MIB), messageId: 'm' });
  await it.queue.enqueue('t', { payload: text, messageId: 'm', onDuplicate: 'replace' });
  await it.queue.stop();
  expect(countIn(path, 'chunk')).toBe(2);
  const queue = await it.restart();
  const tasks = await queue.lease();
  expect(tasks[0]!.payload === text).toBe(true);
  await ackAll(queue, tasks);
  await it.env.advance(700_000);
  await queue.stop();
  expect(countIn(path, 'chunk')).toBe(0);
});

test('chunks that no commit names are deleted after a restart, and all others stay', async () => {
  const path = tempFile();
  const rowOf = (topic: string) =>
    ({ topic, uid: common.uid, name: 'payload', version: 1, value: `"${topic.repeat(300_000)}"` }) as const;
  const [kept, lost] = [put('content', null, rowOf('a')), put('content', null, rowOf('b'))];
  const store = opened(path);
  await store.writeAhead([kept, lost])!.written;
  await store.file!.reclaim();
  await store.commit([kept], []);
  await store.close();
  expect(countIn(path, 'chunk')).toBe(4);
  const again = opened(path);
  await again.file!.reclaim();
  expect((await again.read('content', [rowOf('a')]))[0]!.value === rowOf('a').value).toBe(true);
  await again.close();
  expect(countIn(path, 'chunk')).toBe(2);
});

test('chunks that no commit names are deleted once their write is released', async () => {
  const path = tempFile();
  const row = { topic: 't', uid: common.uid, name: 'payload', version: 1, value: randomBytes(MIB) };
  const store = opened(path);
  const ahead = store.writeAhead([put('content', null, row)])!;
  await ahead.written;
  ahead.release();
  await store.file!.reclaim();
  await store.close();
  expect(countIn(path, 'chunk')).toBe(0);
});
