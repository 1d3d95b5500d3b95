/** The store file is deleted, moved or replaced while a queue has it open. */
import { copyFileSync, existsSync, renameSync, rmSync } from 'node:fs';
import { expect, it, onTestFinished } from 'vitest';
import { systemEnvironment } from '../../../src/api/environment.ts';
import { silentLogger } from '../../../src/api/logger.ts';
import { EngineQueue } from '../../../src/engine/engine-queue.ts';
import { stageSqliteStore } from '../../../src/storage/sqlite/replace-file.ts';
import { eventually } from '../../http/support/server.ts';
import { tempFile } from '../../support/temp.ts';
import { fill, idsOf } from './fill.ts';
import { afterCrash, opened } from './support.ts';

it('refuses changes, is not ready and says so, until the same file is back', async () => {
  const path = tempFile();
  const aside = `${path}.aside`;
  const lines: string[] = [];
  const tell = (fields: { readonly err?: unknown }, message: string) => lines.push(`${message}; ${fields.err ?? ''}`);
  const store = opened(path, { log: { info: tell, error: tell } });
  const queue = await EngineQueue.start(store, { ...systemEnvironment(), soon: setImmediate }, silentLogger);
  onTestFinished(() => queue.stop());
  const put = () => queue.enqueue('t', { payload: 1 });
  const isRefused = async () => {
    await expect(put()).rejects.toMatchObject({ code: 'store-unavailable' });
    expect(await queue.readiness()).toMatchObject({ ready: false, reasons: [expect.stringContaining('was deleted')] });
    await expect(queue.backup()).rejects.toMatchObject({ code: 'store-unavailable' });
  };
  await put();
  lines.length = 0;

  renameSync(path, aside);
  // The file guard notices the change without any call.
  await eventually(() => lines.length > 0);
  expect(lines).toContainEqual(expect.stringMatching(/^refusing changes: .*queue\.db was deleted, moved or replaced/));
  await isRefused();
  copyFileSync(aside, path);
  await isRefused();
  rmSync(path);

  renameSync(aside, path);
  await put();
  expect(lines).toContainEqual(expect.stringMatching(/^accepting changes again/));
  expect(await queue.readiness()).toEqual({ ready: true, reasons: [] });
  expect((await queue.lease({ max: 10 })).length).toBe(2);
});

it('leaves a moved file complete, and the file that has replaced it unchanged', async () => {
  const [path, other] = [tempFile(), tempFile()];
  const backup = opened(other);
  await fill(backup, 0, 1);
  await backup.close();
  const store = opened(path);
  await fill(store, 0, 3);
  renameSync(path, `${path}.aside`);
  copyFileSync(other, path);
  await store.close();
  rmSync(`${path}-wal.orphaned`);
  expect([await idsOf(opened(`${path}.aside`)), await idsOf(opened(path))]).toEqual([[0, 1, 2], [0]]);
});

it('opens no copy of a replaced file until the operator has decided on its log', async () => {
  const path = tempFile();
  const store = opened(path);
  await fill(store, 0, 3);
  copyFileSync(path, `${path}.copy`);
  renameSync(`${path}.copy`, path);
  await store.close();
  expect(() => opened(path)).toThrow(/was replaced while it was open.*rename that log/);
  renameSync(`${path}-wal.orphaned`, `${path}-wal`);
  expect(await idsOf(opened(path))).toEqual([0, 1, 2]);
});

it.each(['a restore', 'the return of the file'])('opens again after %s, although its log was orphaned', async (how) => {
  const [path, backup] = [tempFile(), tempFile()];
  await opened(backup).close();
  const store = opened(path);
  await fill(store, 0, 2);
  renameSync(path, `${path}.aside`);
  copyFileSync(backup, path);
  await eventually(() => existsSync(`${path}-wal.orphaned`));
  if (how !== 'a restore') renameSync(`${path}.aside`, path);
  await store.close();
  if (how === 'a restore') {
    (await stageSqliteStore(backup, path, { overwrite: true })).discard();
    expect(() => opened(path)).toThrow('was replaced while it was open');
    (await stageSqliteStore(backup, path, { overwrite: true })).install();
  }
  expect(await idsOf(opened(path))).toEqual(how === 'a restore' ? [] : [0, 1]);
});

it('replaces a deleted log, so that a crash loses no commit', async () => {
  const path = tempFile();
  const store = opened(path);
  await fill(store, 0, 1);
  rmSync(`${path}-wal`);
  await fill(store, 1, 1);
  expect(await idsOf(opened(afterCrash(path)))).toEqual([0, 1]);
});
