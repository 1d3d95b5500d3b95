import { spawnSync } from 'node:child_process';
import { appendFileSync, existsSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, it } from 'vitest';
import { saveSnapshot } from '../../../src/storage/sqlite/atomic-file.ts';
import { openFile } from '../../../src/storage/sqlite/open-file.ts';
import { Snapshots } from '../../../src/storage/sqlite/snapshot.ts';
import { type Snapshot, StoreDamagedError } from '../../../src/storage/store.ts';
import { tempDir, tempFile } from '../../support/temp.ts';
import { fill, idsOf, range, trim } from './fill.ts';
import { opened } from './support.ts';

const MIB = 1024 * 1024;

async function readInto(path: string, snapshot: Snapshot, meanwhile: () => Promise<unknown>): Promise<void> {
  writeFileSync(path, '');
  for (let piece = await snapshot.read(); piece !== null; piece = await snapshot.read()) {
    appendFileSync(path, piece);
    await meanwhile();
  }
}

it('is the store as it was at its beginning, whatever is written meanwhile', async () => {
  const directory = tempDir();
  const store = opened(join(directory, 'store.db'));
  for (let n = 0; n < 2_000; n += 100) await fill(store, n, 100);
  const snapshot = store.file!.snapshot()!;
  expect(snapshot.bytes).toBeGreaterThan(2 * MIB);
  let next = 2_000;
  const copy = join(directory, 'copy.db');
  await readInto(copy, snapshot, async () => {
    await fill(store, next, 100);
    next += 100;
    await trim(store, 0, next / 4);
  });
  expect(statSync(copy).size).toBe(snapshot.bytes);
  expect(next).toBeGreaterThan(2_500);
  expect(await idsOf(opened(copy))).toEqual(range(0, 2_000));
  expect((await idsOf(store)).at(-1)).toBe(next - 1);
});

it('excludes a second snapshot, and suspends WAL checkpoints until it is closed', async () => {
  const path = tempFile();
  const store = opened(path);
  const first = store.file!.snapshot()!;
  expect(store.file!.snapshot()).toBeNull();
  for (let n = 0; n < 9_000; n += 200) await fill(store, n, 200, 2_500);
  const grown = store.file!.space().logBytes;
  expect(grown).toBeGreaterThan(20 * MIB);
  // An open snapshot suspends the reclaiming of space and WAL checkpoints.
  await store.file!.reclaim();
  expect(store.file!.space().logBytes).toBe(grown);
  first.close();
  first.close();
  await expect(first.read()).rejects.toThrow('the snapshot was closed');
  await fill(store, 9_000, 1);
  await store.file!.reclaim();
  await store.file!.reclaim();
  expect(store.file!.space().logBytes).toBe(0);
  store.file!.snapshot()!.close();
});

it('is cancelled if the WAL grows too large, and the store goes on', async () => {
  const store = opened(tempFile());
  await fill(store, 0, 10);
  const snapshot = store.file!.snapshot()!;
  expect(await snapshot.read()).not.toBeNull();
  while ((await snapshot.read()) !== null);
  // A read after the end still succeeds.
  expect(await snapshot.read()).toBeNull();
  for (let n = 10; n < 5_000; n += 10) await fill(store, n, 10);
  const slow = store.file!.snapshot()!;
  let n = 5_000;
  for (; store.file!.space().logBytes < 128 * MIB; n += 10) await fill(store, n, 10, 100_000);
  await fill(store, n, 1);
  await expect(slow.read()).rejects.toThrow(/cancelled, because the server wrote 134217728 bytes meanwhile/);
  await fill(store, n + 1, 1);
  store.file!.snapshot()!.close();
});

it('lets automatic WAL checkpoints resume', () => {
  const path = tempFile();
  const { db, close } = openFile(path);
  const snapshots = new Snapshots(db, path, 1);
  const before = db.pragma('wal_autocheckpoint', { simple: true });
  expect(before).toBeGreaterThan(0);
  snapshots.begin();
  expect(db.pragma('wal_autocheckpoint', { simple: true })).toBe(0);
  db.exec("INSERT INTO topic VALUES ('t', 1, '{}', 0, 0, 0, NULL)");
  snapshots.committed();
  expect(snapshots.isOpen).toBe(false);
  expect(db.pragma('wal_autocheckpoint', { simple: true })).toBe(before);
  close();
  snapshots.close()();
});

it('keeps the lock on the file, while it is read and afterwards', async () => {
  const path = tempFile();
  const store = opened(path);
  await fill(store, 0, 100);
  const other = () =>
    spawnSync(process.execPath, ['--import', 'tsx', fileURLToPath(new URL('writer.ts', import.meta.url)), path], {
      encoding: 'utf8',
    }).stderr;
  const snapshot = store.file!.snapshot()!;
  await snapshot.read();
  expect(other()).toContain('already open in another process');
  snapshot.close();
  expect(other()).toContain('already open in another process');
});

it('ends with the store', async () => {
  const path = tempFile();
  const store = opened(path);
  for (let n = 0; n < 1_000; n += 100) await fill(store, n, 100);
  const snapshot = store.file!.snapshot()!;
  await snapshot.read();
  await store.close();
  await expect(snapshot.read()).rejects.toMatchObject({
    name: 'StoreUnavailableError',
    message: `${path} is closed`,
  });
  expect(await idsOf(opened(path))).toHaveLength(1_000);
});

it('never replaces a store that is in use', async () => {
  const path = tempFile();
  const store = opened(path);
  await fill(store, 0, 1);
  await expect(saveSnapshot(store.file!.snapshot()!, path, { overwrite: true })).rejects.toThrow('in use');
  await fill(store, 1, 1);
  expect(await idsOf(store)).toEqual([0, 1]);
});

it('a backup with a damaged page is refused, and leaves no file', async () => {
  const [source, target] = [tempFile(), tempFile()];
  const store = opened(source);
  await fill(store, 0, 500, 1_000);
  await store.close();
  const bytes = readFileSync(source);
  const pieces = [bytes.fill(0xff, bytes.length / 2, bytes.length / 2 + 32_768)];
  const snapshot = { bytes: bytes.length, read: async () => pieces.pop() ?? null, close: () => {} };
  await expect(saveSnapshot(snapshot, target)).rejects.toBeInstanceOf(StoreDamagedError);
  expect(existsSync(target)).toBe(false);
});
