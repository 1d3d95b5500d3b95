/** Tests the commands `backup`, `restore` and `compact`. */
import { copyFile, readdir, readFile, rm, stat, truncate, writeFile } from 'node:fs/promises';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import Database from 'better-sqlite3';
import { beforeEach, describe, expect, it, onTestFinished } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { openQueue, saveBackup } from '../../src/open.ts';
import { PAGE_BYTES } from '../../src/storage/sqlite/file-format.ts';
import { run } from '../cli/support/run.ts';
import { serve } from '../support/serve.ts';
import { tempDir } from '../support/temp.ts';

let directory: string;
beforeEach(() => {
  directory = tempDir();
});

const at = (name: string): string => join(directory, name);
const storeAt = (name: string): string => `sqlite:${at(name)}`;

async function opened(name: string): Promise<Queue> {
  const queue = await openQueue({ store: storeAt(name) });
  onTestFinished(() => queue.stop());
  return queue;
}

/** Backs up a store with three tasks, one of them leased. Returns that lease too. */
async function backupOfThree(
  name = 'backup.db',
): Promise<{ readonly leaseId: string; readonly ids: readonly string[] }> {
  const queue = await openQueue({ store: storeAt('first.db') });
  const put = await queue.enqueue('t', [{ payload: 1 }, { payload: 2, messageId: 'two' }, { payload: 3 }]);
  const [task] = await queue.lease({ topics: ['t'], leaseMs: 600_000 });
  await saveBackup(queue, at(name));
  await queue.stop();
  return { leaseId: task!.leaseId, ids: put.map(({ id }) => id!) };
}

const restore = (file: string, name: string, ...more: readonly string[]) =>
  run(['restore', at(file), '--store', storeAt(name), ...more]);

describe('a backup of a running server', () => {
  it('is made, restored, and continues from the time of the backup', async () => {
    const server = await serve(storeAt('queue.db'));
    await server.queue.enqueue('t', [{ payload: 'before' }, { payload: 'before', messageId: 'known' }]);
    const backup = await run(['backup', at('backup.db'), '--url', server.url, '--json']);
    expect(backup).toMatchObject({ code: 0, err: '' });
    const { path, bytes, sha256 } = JSON.parse(backup.out) as { path: string; bytes: number; sha256: string };
    expect({ path, bytes }).toEqual({ path: at('backup.db'), bytes: (await stat(at('backup.db'))).size });
    expect(sha256).toMatch(/^[0-9a-f]{64}$/);
    await server.queue.enqueue('t', [{ payload: 'after' }]);

    const restored = await restore('backup.db', 'restored.db');
    expect(restored).toMatchObject({ code: 0, out: expect.stringContaining('2 task rows, 1 message id.') });
    const again = await serve(storeAt('restored.db'));
    const tasks = await again.queue.lease({ topics: ['t'], max: 10 });
    expect(tasks.map(({ payload }) => payload)).toEqual(['before', 'before']);
    expect((await run(['audit', '--store', storeAt('restored.db')])).err).toContain('in use by a running server');
    expect((await readdir(directory)).sort()).toEqual(
      expect.not.arrayContaining([expect.stringMatching(/\.partial$/)]),
    );
  });

  it('replaces a file only on request', async () => {
    const server = await serve(storeAt('queue.db'));
    await writeFile(at('there.db'), 'mine');
    const refused = await run(['backup', at('there.db'), '--url', server.url]);
    expect(refused).toMatchObject({
      code: 1,
      out: '',
      err: `${at('there.db')} already exists. --force replaces it\n`,
    });
    expect(await readFile(at('there.db'), 'utf8')).toBe('mine');
    expect(await run(['backup', at('there.db'), '--url', server.url, '--force'])).toMatchObject({ code: 0 });
    const nowhere = await run(['backup', join(directory, 'no', 'x.db'), '--url', server.url]);
    expect(nowhere).toMatchObject({ code: 1, err: expect.stringContaining('does not exist') });
    // The server accepts a new backup at once, even after a failed one.
    expect(await run(['backup', at('other.db'), '--url', server.url])).toMatchObject({ code: 0 });
  });

  it('leaves nothing where the server breaks it off', async () => {
    const breaking = createServer((_request, response) => {
      response.writeHead(200, { 'content-length': 100_000 });
      response.write('SQLite format 3\0', () => response.destroy());
    }).listen(0, '127.0.0.1');
    onTestFinished(() => void breaking.close());
    await new Promise((resolve) => breaking.once('listening', resolve));
    const { port } = breaking.address() as AddressInfo;
    const result = await run(['backup', at('cut.db'), '--url', `http://127.0.0.1:${port}`]);
    expect(result).toMatchObject({ code: 1, err: expect.stringContaining('stopped sending the backup') });
    expect(await readdir(directory)).toEqual([]);
  });

  it('is refused with a reason if the store is not a file', async () => {
    const keyspace = await run(['backup', at('x.db'), '--store', 'cassandra://127.0.0.1:9/none']);
    expect(keyspace).toMatchObject({ code: 1, err: expect.stringContaining('ebbmark copy --help') });
    const restored = await run(['restore', at('x.db'), '--store', 'cassandra://127.0.0.1:9/none']);
    expect(restored).toMatchObject({ code: 1, err: expect.stringContaining('ebbmark copy --help') });
    expect((await run(['backup'])).code).toBe(2);
  });
});

describe('a backup of a store that no server has open', () => {
  it('copies the store unchanged', async () => {
    await backupOfThree('unused.db');
    const made = await run(['backup', at('backup.db'), '--store', storeAt('first.db')]);
    expect(made).toMatchObject({ code: 0, out: expect.stringMatching(/ is complete: .*\nsha256 {2}[0-9a-f]{64}\n$/) });
    expect(await restore('backup.db', 'restored.db')).toMatchObject({ code: 0 });
    expect((await run(['migrate', '--store', storeAt('restored.db')])).out).toContain('is up to date');
  });

  it('is refused while a server has the store open', async () => {
    const server = await serve(storeAt('queue.db'));
    const result = await run(['backup', at('backup.db'), '--store', storeAt('queue.db')]);
    expect(result).toMatchObject({ code: 1, err: expect.stringContaining(`--url ${server.url} in place of --store`) });
    const missing = await run(['backup', at('backup.db'), '--store', storeAt('missing.db')]);
    expect(missing).toMatchObject({ code: 1, err: expect.stringContaining('does not exist') });
    expect(await readdir(directory)).not.toContain('missing.db');
  });
});

describe('a restore', () => {
  it('rejects leases and task ids from after the backup', async () => {
    const { leaseId, ids } = await backupOfThree();
    // Make changes that the restore will discard: leases, a new task and a settlement.
    const lost = await openQueue({ store: storeAt('first.db') });
    const [newer] = await lost.enqueue('t', [{ payload: 'lost', messageId: 'lost' }]);
    const tasks = await lost.lease({ topics: ['t'], max: 10, leaseMs: 600_000 });
    expect(tasks.map(({ id }) => id).sort()).toEqual([ids[1], ids[2], newer!.id].sort());
    await lost.settle({ ack: [{ leaseId: tasks[0]!.leaseId }] });
    await lost.stop();

    expect(await restore('backup.db', 'first.db', '--force')).toMatchObject({ code: 0 });
    const queue = await opened('first.db');
    // New tasks now take the positions of the discarded tasks, and get new leases.
    const [other] = await queue.enqueue('t', [{ payload: 'other' }]);
    const again = await queue.lease({ topics: ['t'], max: 10, leaseMs: 600_000 });
    expect(again.map(({ id }) => id).sort()).toEqual([ids[1], ids[2], other!.id].sort());
    const late = tasks.map(({ leaseId: token }) => ({ leaseId: token }));
    const settled = await queue.settle({
      ack: late,
      nack: late,
      release: late,
      extend: late.map((one) => ({ ...one, leaseMs: 1_000 })),
      progress: late.map((one) => ({ ...one, position: 1 })),
    });
    for (const list of Object.values(settled)) {
      for (const item of list) expect(item).toMatchObject({ ok: false, code: 'lease-lost' });
    }
    for (const { id } of again) expect(await queue.task('t', id)).toMatchObject({ state: 'leased', progress: null });
    await expect(queue.task('t', newer!.id!)).rejects.toMatchObject({ code: 'task-not-found' });
    // A discarded task's message id is free again, but a restored task's id is not.
    expect(await queue.enqueue('t', { payload: 0, messageId: 'lost' })).toMatchObject({ deduplicated: false });
    expect(await queue.enqueue('t', { payload: 0, messageId: 'two' })).toMatchObject({
      id: ids[1],
      deduplicated: true,
    });
    // A lease from before the backup is still valid.
    expect((await queue.settle({ ack: [{ leaseId }] })).ack).toMatchObject([{ ok: true }]);
    expect((await queue.settle({ ack: again.map((one) => ({ leaseId: one.leaseId })) })).ack).toEqual(
      again.map((one) => ({ leaseId: one.leaseId, ok: true })),
    );
  });

  it('moves an existing store and its log aside on request, and otherwise leaves it', async () => {
    await backupOfThree();
    // Imitate a killed server, which leaves a database file and a write-ahead log.
    const old = await openQueue({ store: storeAt('old.db') });
    await old.enqueue('old', [{ payload: 'in the log' }]);
    for (const end of ['', '-wal']) await copyFile(at(`old.db${end}`), at(`queue.db${end}`));
    await old.stop();
    const before = await readFile(at('queue.db-wal'));
    const refused = await restore('backup.db', 'queue.db');
    expect(refused).toMatchObject({ code: 1, err: expect.stringContaining('already exists. --force moves it aside') });
    expect((await readFile(at('queue.db-wal'))).equals(before)).toBe(true);

    const restored = await restore('backup.db', 'queue.db', '--force', '--json');
    expect(restored).toMatchObject({ code: 0 });
    const { replaced } = JSON.parse(restored.out) as { replaced: string };
    expect(await readdir(directory)).not.toContain('queue.db-wal');
    const now = await opened('queue.db');
    expect((await now.topics()).topics.map(({ topic }) => topic)).toEqual(['t']);
    const aside = await openQueue({ store: `sqlite:${replaced}` });
    onTestFinished(() => aside.stop());
    expect(await aside.lease()).toMatchObject([{ topic: 'old', payload: 'in the log' }]);
  });

  it('puts a store aside that is damaged, as it is', async () => {
    await backupOfThree();
    await writeFile(at('queue.db'), 'not a store at all'.repeat(100));
    await writeFile(at('queue.db-wal'), 'and its log');
    const { code, out } = await restore('backup.db', 'queue.db', '--force', '--json');
    expect(code).toBe(0);
    const { replaced } = JSON.parse(out) as { replaced: string };
    expect(await readFile(replaced, 'utf8')).toBe('not a store at all'.repeat(100));
    expect(await readFile(`${replaced}-wal`, 'utf8')).toBe('and its log');
    expect((await (await opened('queue.db')).topics()).topics).toHaveLength(1);
  });

  it('is refused while a server has the store open, with or without the flag', async () => {
    await backupOfThree();
    const server = await serve(storeAt('queue.db'));
    for (const more of [[], ['--force']]) {
      const result = await restore('backup.db', 'queue.db', ...more);
      expect(result.code).toBe(1);
      expect(result.err).toMatch(more.length === 0 ? /already exists/ : new RegExp(`process ${server.child.pid}`));
    }
    expect(await server.queue.enqueue('t', [{ payload: 1 }])).toMatchObject([{ deduplicated: false }]);
  });

  it.each([
    [
      'cut off',
      async (path: string) => truncate(path, (await stat(path)).size - 5_000),
      /cut off after \d+ of \d+ bytes/,
    ],
    ['empty', (path: string) => truncate(path, 0), /it is empty/],
    ['of another kind', (path: string) => writeFile(path, 'a letter'), /is not an Ebbmark store/],
    [
      'of another application',
      async (path: string) => {
        await rm(path);
        new Database(path).exec('CREATE TABLE t (a)').close();
      },
      /of another application/,
    ],
    [
      'spoilt in the middle',
      async (path: string) => {
        const bytes = await readFile(path);
        // The damage starts at a page's header, because the rest of the page may be unused.
        const from = Math.floor(bytes.length / PAGE_BYTES / 2) * PAGE_BYTES;
        bytes.fill(0xa5, from, from + 4096);
        await writeFile(path, bytes);
      },
      /is damaged/,
    ],
    [
      'of a newer version',
      async (path: string) => {
        const db = new Database(path);
        db.pragma('user_version = 99');
        db.close();
      },
      /was written by a newer Ebbmark \(schema 99/,
    ],
    ['beside a log', (path: string) => writeFile(`${path}-wal`, 'x'), /it is a store that was in use, not a backup/],
    ['not there', (path: string) => rm(path), /does not exist/],
  ])('takes no file that is %s', async (_, spoil, message) => {
    await backupOfThree();
    await spoil(at('backup.db'));
    const before = await readdir(directory);
    const target = await readFile(at('first.db'));
    const result = await restore('backup.db', 'first.db', '--force');
    expect(result).toMatchObject({ code: 1, out: '', err: expect.stringMatching(message) });
    expect(result.err).not.toMatch(/\n\s+at /);
    expect(await restore('backup.db', 'new.db')).toMatchObject({ code: 1, err: expect.stringMatching(message) });
    expect(await readdir(directory)).toEqual(before);
    expect((await readFile(at('first.db'))).equals(target)).toBe(true);
  });

  it('takes a backup that fails the audit only on request', async () => {
    await backupOfThree();
    const db = new Database(at('backup.db'));
    db.exec('DELETE FROM task WHERE id = 1');
    db.pragma('journal_mode = DELETE');
    db.close();
    const refused = await restore('backup.db', 'new.db');
    expect(refused).toMatchObject({ code: 1, err: expect.stringMatching(/missing-tasks: 1 [\s\S]*--force/) });
    expect(await readdir(directory)).not.toContain('new.db');
    expect(await restore('backup.db', 'new.db', '--force')).toMatchObject({ code: 0 });
  });

  it('does not take the store for a backup of itself', async () => {
    await backupOfThree();
    const result = await restore('first.db', 'first.db', '--force');
    expect(result).toMatchObject({ code: 1, err: expect.stringContaining('is the store itself') });
  });
});

describe('ebbmark compact', () => {
  it('writes a store anew, and says how large it was', async () => {
    await backupOfThree();
    const result = await run(['compact', '--store', storeAt('first.db')]);
    expect(result).toMatchObject({ code: 0, out: expect.stringMatching(/: [\d.]+ KiB → [\d.]+ KiB\n$/) });
    expect((await (await opened('first.db')).topics()).topics).toHaveLength(1);
    expect(await run(['compact', '--store', storeAt('missing.db')])).toMatchObject({ code: 1 });
    const server = await serve(storeAt('queue.db'));
    const refused = await run(['compact', '--store', storeAt('queue.db')]);
    expect(refused).toMatchObject({ code: 1, err: expect.stringContaining(`kill ${server.child.pid}`) });
  });
});
