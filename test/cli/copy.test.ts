/** What `ebbmark copy` tells its user. test/copy tests the copy itself. */
import { spawnSync } from 'node:child_process';
import { existsSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, it } from 'vitest';
import { openQueue } from '../../src/index.ts';
import { stageRestore } from '../../src/open.ts';
import { tempDir, tempFile, tempStore } from '../support/temp.ts';
import { failed, storeWith } from './support/commands.ts';
import { run } from './support/run.ts';

it('does not advise creating a missing source, because its copy would be an empty queue', async () => {
  const missing = join(tempDir(), 'typo.db');
  expect(await run(['copy', `sqlite:${missing}`, tempStore()])).toMatchObject({
    code: 1,
    err: `There is no store at ${missing}. Name the store that has the queue.\n`,
  });
});

it('does not advise creating the tables of a source that has none', async () => {
  const empty = join(tempDir(), 'empty.db');
  writeFileSync(empty, '');
  const { err } = await run(['copy', `sqlite:${empty}`, tempStore()]);
  expect(err).toBe(`There is no store at ${empty}. Name the store that has the queue.\n`);
});

it('names the argument that has a wrong address', async () => {
  expect((await run(['copy', 'sqlite:old.db', 'new.db'])).err).toMatch(/^TO: "new.db" is not the address of a store/);
});

it('names the log of a deleted target, and refuses a keyspace as its own target', async () => {
  const target = join(tempDir(), 'deleted.db');
  writeFileSync(`${target}-wal`, 'frames');
  expect((await run(['copy', 'sqlite:any.db', `sqlite:${target}`])).err).toContain('deleted.db-wal is left from');
  const keyspace = 'cassandra://127.0.0.1/queue';
  expect((await run(['copy', keyspace, `${keyspace}?shards=128`])).err).toContain('Name a new file or keyspace');
});

it('tells interim counts from the total, protects the new file, and creates none when it refuses', async () => {
  const store = await storeWith([{ payload: 1 }, { payload: 2 }]);
  const [target, second] = [join(tempDir(), 'new.db'), join(tempDir(), 'second.db')];
  writeFileSync(target, '', { mode: 0o644 });
  const { code, out, err } = await run(['copy', store, `sqlite:${target}`]);
  expect(code).toBe(0);
  expect(err).toMatch(
    /^Both stores are sealed.*\n(rows (copied|compared|recounted|audited) so far: \d+( of \d+)?\n)+$/,
  );
  expect(err).toMatch(/rows copied so far: (\d+)\nrows compared so far: \1 of \1\n/);
  expect(out).toMatch(/^Copied 2 task rows/);
  expect(statSync(target).mode & 0o777).toBe(0o600);

  expect((await run(['copy', store, `sqlite:${second}`])).err).toContain(`was moved to sqlite:${target}`);
  expect(existsSync(second)).toBe(false);
});

// A limit on the size of files stands in for a full disk. Only Linux has `prlimit`.
it.skipIf(spawnSync('prlimit').error)('says that a failed copy leaves its source sealed, and can go on', async () => {
  const store = await storeWith(Array(100).fill({ payload: 'x'.repeat(20_000) }));
  const args = ['copy', store, tempStore()];
  const cut = spawnSync('prlimit', ['--fsize=1000000', process.execPath, 'dist/cli.js', ...args]);
  expect([cut.status, String(cut.stderr)]).toEqual([1, expect.stringContaining(`unseal --store ${store}`)]);
  expect((await run(args)).out).toMatch(/^Copied 100 task rows/);
});

// Only Linux has prlimit, which stands in for a full disk.
it.skipIf(spawnSync('prlimit').error)('reports no success while a part of the copy is only in the log', async () => {
  const store = await storeWith(Array(24).fill({ payload: new Uint8Array(1_000_000) }));
  const target = tempFile();
  // The log stays below this limit, so only its last checkpoint fails.
  const args = ['--fsize=21000000', process.execPath, 'dist/cli.js', 'copy', '--keep', store, `sqlite:${target}`];
  expect(spawnSync('prlimit', args, { encoding: 'utf8' })).toMatchObject({
    status: 1,
    stdout: '',
    stderr: expect.stringContaining(`ebbmark audit --store sqlite:${target}`),
  });
  expect((await run(['audit', '--store', `sqlite:${target}`])).code).toBe(0);
  expect(existsSync(`${target}-wal`)).toBe(false);
});

it('installs no restored file while a part of it is only in the log', async () => {
  const [backup, target] = [join(tempDir(), 'backup.db'), join(tempDir(), 'restored.db')];
  await (await openQueue({ store: `sqlite:${backup}` })).stop();
  const staged = await stageRestore(backup, `sqlite:${target}`);
  writeFileSync(`${staged.path}-wal`, 'the repairs of the audit');
  expect(staged.install).toThrow('The disk may be full');
  expect(existsSync(target)).toBe(false);
});

it('refuses to write into the side file of a store, as backup and restore do', async () => {
  const [path, backup] = [join(tempDir(), 'old.db'), join(tempDir(), 'backup.db')];
  await (await openQueue({ store: `sqlite:${path}` })).stop();
  await run(['backup', backup, '--store', `sqlite:${path}`]);
  for (const args of [
    ['copy', `sqlite:${path}`, `sqlite:${path}-wal`],
    ['backup', `${path}-journal`, '--force', '--store', `sqlite:${path}`],
    ['restore', backup, '--store', `sqlite:${path}-shm`],
  ]) {
    expect(await run(args)).toMatchObject(failed(1, 'Choose another name'));
  }
  await (await openQueue({ store: `sqlite:${path}` })).stop();
});

it('says that a restored store is sealed', async () => {
  const [old, restored] = [join(tempDir(), 'old.db'), `sqlite:${join(tempDir(), 'restored.db')}`];
  await (await openQueue({ store: `sqlite:${old}` })).stop();
  await run(['copy', `sqlite:${old}`, tempStore()]);
  const { code, out } = await run(['restore', old, '--store', restored]);
  expect([code, out]).toEqual([0, expect.stringContaining(`ebbmark unseal --store ${restored}`)]);
});
