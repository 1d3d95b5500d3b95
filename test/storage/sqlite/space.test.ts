import { chmodSync, chownSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { BulkDeletes } from '../../../src/storage/sqlite/bulk-deletes.ts';
import { PAGE_BYTES } from '../../../src/storage/sqlite/file-format.ts';
import { compactSqliteStore } from '../../../src/storage/sqlite/replace-file.ts';
import { eventually } from '../../http/support/server.ts';
import { ackAll, tasksOf, testQueue } from '../../support/queue.ts';
import { tempDir, tempFile } from '../../support/temp.ts';
import { fill, idsOf, range, trim } from './fill.ts';
import { contents, opened } from './support.ts';

const MIB = 1024 * 1024;
const TASKS = 10_000;
const BYTES = 1_000;

it('is given back after a drain, once the retention is over, and the log with it', async () => {
  const path = tempFile();
  const size = () => statSync(path).size;
  const { queue, env } = await testQueue({ path });
  await queue.configure('t', { retentionMs: 300_000 });
  const before = queue.status().space!;
  for (let n = 0; n < TASKS; n += 1_000) await queue.enqueue('t', tasksOf(1_000, { payload: 'x'.repeat(BYTES) }));
  const filled = queue.status().space!;
  expect(filled.bytes).toBeGreaterThan(TASKS * BYTES);
  for (let some = await queue.lease({ max: 1_000 }); some.length > 0; some = await queue.lease({ max: 1_000 }))
    await ackAll(queue, some);
  // The completed tasks stay until their retention ends.
  await env.advance(120_000);
  expect(queue.status().space!.freeBytes).toBeLessThan(MIB);
  await env.advance(300_000);
  await eventually(async () => {
    await env.advance(60_000);
    return size() < 2 * MIB;
  });
  await eventually(async () => {
    await env.advance(60_000);
    return queue.status().space!.logBytes < MIB;
  });
  const after = queue.status().space!;
  console.log(`bytes of the file: ${before.bytes} before, ${filled.bytes} filled, ${after.bytes} after`);
  expect(after).toMatchObject({ bytes: size() });
  // The store keeps 1 MiB free for new tasks.
  expect(after.freeBytes).toBeLessThanOrEqual(MIB + 128 * 4096);
  await queue.enqueue('t', { payload: 1 });
});

it('of expired receipts is freed in short steps (Q10)', async () => {
  const store = opened(tempFile());
  const receipt = { shard: 0, version: 1, sequence: 1, keepUntil: store.now() + 1_000, value: '[]' };
  const changes = range(0, 100).map(
    (at) => ({ table: 'producer', before: null, after: { ...receipt, name: `${at}` } }) as const,
  );
  await store.commit(changes, []);
  vi.spyOn(store, 'now').mockReturnValue(receipt.keepUntil);
  const deletions = vi.spyOn(BulkDeletes.prototype, 'expireProducers');
  onTestFinished(() => deletions.mockRestore());
  await store.file!.reclaim();
  expect(deletions.mock.results.map(({ value }) => value)).toEqual([25, 25, 25, 25, 0]);
});

it('stays in the file up to a quarter of the used space', async () => {
  const store = opened(tempFile());
  for (let n = 0; n < 10_000; n += 200) await fill(store, n, 200, BYTES);
  const { bytes } = store.file!.space();
  await trim(store, 0, 1_500);
  await store.file!.reclaim();
  expect(store.file!.space().bytes).toBe(bytes);
  await trim(store, 1_500, 5_000);
  await store.file!.reclaim();
  const after = store.file!.space();
  expect(after.bytes).toBeLessThan(bytes * 0.75);
  expect(after.freeBytes / (after.bytes - after.freeBytes)).toBeLessThan(0.26);
  expect(await idsOf(store)).toEqual(range(5_000, 10_000));
});

it('goes on beside writes, and ends with the store', async () => {
  const store = opened(tempFile());
  for (let n = 0; n < 10_000; n += 200) await fill(store, n, 200, BYTES);
  await trim(store, 0, 10_000);
  let isDone = false;
  const reclaiming = store.file!.reclaim().then(() => {
    isDone = true;
  });
  // Commits keep the store busy during the reclaim.
  let writes = 0;
  while (!isDone) {
    await fill(store, 10_000 + writes, 1, 10);
    await new Promise((resolve) => setImmediate(resolve));
    writes++;
  }
  await reclaiming;
  expect(writes).toBeGreaterThan(20);
  expect(store.file!.space().bytes).toBeLessThan(2 * MIB);

  const other = opened(tempFile());
  for (let n = 0; n < 2_000; n += 200) await fill(other, n, 200, BYTES);
  await trim(other, 0, 2_000);
  const cut = other.file!.reclaim();
  await Promise.all([other.close(), expect(cut).rejects.toMatchObject({ name: 'StoreUnavailableError' })]);
});

it('is given back at once by a compaction', async () => {
  const directory = tempDir();
  const path = join(directory, 'store.db');
  const store = opened(path);
  for (let n = 0; n < 4_000; n += 200) await fill(store, n, 200, BYTES);
  await trim(store, 0, 3_900);
  const { bytes } = store.file!.space();
  expect(() => compactSqliteStore(path)).toThrow('already open in this process');
  await store.close();

  chmodSync(path, 0o640);
  if (process.getuid?.() === 0) chownSync(path, 1234, 1234);
  const { uid, gid } = statSync(path);
  const { before, after } = compactSqliteStore(path);
  expect(statSync(path)).toMatchObject({ uid, gid });
  expect(statSync(path).mode & 0o777).toBe(0o640);
  expect(before).toBe(bytes);
  expect(after).toBeLessThan(MIB);
  expect(Object.keys(contents(directory))).toEqual(['store.db']);
  const compacted = opened(path);
  expect(compacted.file!.space()).toMatchObject({ freeBytes: 0 });
  expect(await idsOf(compacted)).toEqual(range(3_900, 4_000));
});

it('Q10 moves fewer pages in a step if each takes long, as it does with gigabytes of free space', async () => {
  const store = opened(tempFile());
  await fill(store, 0, 2_000);
  await trim(store, 0, 2_000);
  let ms = 0;
  vi.spyOn(performance, 'now').mockImplementation(() => ms++);
  const steps = vi.spyOn(store, 'whenIdle');
  const { bytes } = store.file!.space();
  await store.file!.reclaim();
  const movedPages = (bytes - store.file!.space().bytes) / PAGE_BYTES;
  expect(movedPages).toBeGreaterThan(100);
  expect(movedPages / steps.mock.calls.length).toBeLessThan(4);
});
