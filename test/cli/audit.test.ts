import Database from 'better-sqlite3';
import { describe, expect, it, onTestFinished } from 'vitest';
import { openQueue } from '../../src/index.ts';
import { tempFile } from '../support/temp.ts';
import { run } from './support/run.ts';

/** A store that was worked on, and in which something is wrong then. */
async function damagedStore(sql = ''): Promise<string> {
  const path = tempFile();
  const queue = await openQueue({ store: `sqlite:${path}` });
  await queue.enqueue('mail', [{ payload: 1 }, { payload: 2, messageId: 'm' }]);
  await queue.lease({ max: 1 });
  await queue.stop();
  new Database(path).exec(sql).close();
  return `sqlite:${path}`;
}

describe('ebbmark audit', () => {
  it('says that there are no problems', async () => {
    const store = await damagedStore();
    expect(await run(['audit', '--store', store])).toEqual({
      code: 0,
      signal: null,
      out: `${store}: no problems in 2 task rows and 1 message id.\n`,
      err: '',
    });
  });

  it('lists its findings in a table, then with examples, and reports a repair', async () => {
    const store = await damagedStore('UPDATE checkpoint SET ready = 7');
    const found = await run(['audit', '--store', store]);
    expect(found).toMatchObject({ code: 1, err: '' });
    expect(found.out).toMatch(/^sqlite:.*: 1 found in 2 task rows and 1 message id\.\n.*--repair/);
    expect(found.out).toMatch(/^problem +kind +found +meaning$/m);
    expect(found.out).toMatch(/^wrong-count +disorder +1 +the counts of a checkpoint differ/m);
    expect(found.out).toMatch(/^ {2}mail:5: ready is 1, but the checkpoint says 7/m);

    const repaired = await run(['audit', '--repair', '--store', store]);
    expect(repaired).toMatchObject({ code: 0, err: '' });
    expect(repaired.out).toMatch(/1 found, 1 repaired/);
    expect(repaired.out).toMatch(/→ rewritten/);
    expect(await run(['audit', '--store', store])).toMatchObject({ code: 0 });
    const leased = await run(['lease', 'mail', '--max', '5', '--store', store, '--json']);
    expect(JSON.parse(leased.out).tasks.map(({ payload }: { payload: unknown }) => payload)).toEqual([2]);
  });

  it('prints JSON, with so many examples as asked for', async () => {
    const store = await damagedStore('DELETE FROM task WHERE id = 0');
    const { code, out } = await run(['audit', '--json', '--limit', '1', '--store', store]);
    expect(code).toBe(1);
    const report = JSON.parse(out);
    expect(report).toMatchObject({ store: expect.stringContaining('queue.db'), entries: 1, repaired: 0 });
    expect(report.rules).toMatchObject([
      { rule: 'missing-tasks', group: 'lost', found: 1, examples: [{ topic: 'mail' }] },
      { rule: 'wrong-count', group: 'disorder', found: 1, examples: [{ topic: 'mail' }] },
    ]);
  });

  it('leaves problems that it cannot repair, says why, and exits with 1', async () => {
    const store = await damagedStore('DELETE FROM task WHERE id = 1');
    const { code, out } = await run(['audit', '--repair', '--store', store]);
    expect(code).toBe(1);
    expect(out).toMatch(/→ not repaired: restore a backup/);
  });

  it('suggests a next step if a server has the file open', async () => {
    const store = await damagedStore();
    const queue = await openQueue({ store });
    onTestFinished(() => queue.stop());
    const { code, out, err } = await run(['audit', '--store', store]);
    expect([code, out]).toEqual([1, '']);
    expect(err).toMatch(
      /is in use by another process.*\nOr audit a copy: +ebbmark backup copy.db && ebbmark audit --store sqlite:copy.db/,
    );
  });

  it('makes no store where there is none', async () => {
    const { code, err } = await run(['audit', '--store', 'sqlite:/nowhere/queue.db']);
    expect(code).toBe(1);
    expect(err).toMatch(/There is no store at \/nowhere\/queue\.db/);
  });

  it('explains itself', async () => {
    const { code, out } = await run(['audit', '--help']);
    expect(code).toBe(0);
    for (const part of ['--repair', '--limit', '--json', '--store', 'Exit codes', 'docs/audit.md']) {
      expect(out).toContain(part);
    }
  });
});
