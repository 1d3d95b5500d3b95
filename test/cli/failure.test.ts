import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { storeFailure } from '../../src/cli/failure.ts';
import { FileUnavailableError, StoreUnavailableError } from '../../src/storage/store.ts';
import { tempDirForFile } from '../support/temp.ts';

const folder = tempDirForFile();

/** What a person reads when a store does not open for a reason that only its code tells. */
function withHint(code: string, path = join(folder, 'queue.db')): string {
  const cause = Object.assign(new Error('system error'), { code });
  const error = new StoreUnavailableError(`${path}: cannot be opened`, { cause });
  return (storeFailure(error, { kind: 'sqlite', path, text: `sqlite:${path}` }, 'serve') as Error).message;
}

describe('a store that does not open', () => {
  it.each([
    ['SQLITE_FULL', 'df -h'],
    ['ENOSPC', 'df -h'],
    ['EACCES', 'ls -ld'],
    ['SQLITE_CANTOPEN', 'ls -ld'],
    ['SQLITE_READONLY_DIRECTORY', 'ls -ld'],
  ])('%s: names the command that shows why', (code, command) => {
    expect(withHint(code)).toContain(`${command} ${folder}`);
  });

  it('names the command that makes a missing folder', () => {
    expect(withHint('', join(folder, 'none', 'queue.db'))).toContain(`mkdir -p ${join(folder, 'none')}`);
  });

  it('adds nothing to an error that it does not know', () => {
    expect(withHint('SQLITE_IOERR')).toBe(`${join(folder, 'queue.db')}: cannot be opened`);
  });
});

it("names the disk of a backup that does not fit, not the store's", () => {
  const error = new FileUnavailableError('/backups/queue.db', Object.assign(new Error('full'), { code: 'ENOSPC' }));
  const path = join(folder, 'queue.db');
  const { message } = storeFailure(error, { kind: 'sqlite', path, text: `sqlite:${path}` }, 'calls') as Error;
  expect(message).toMatch(/df -h \/backups$/);
});

it('a failed command ends its process, although something has stayed open', () => {
  const leak = 'data:text/javascript,setInterval(() => {}, 1000)';
  const args = ['--import', leak, 'dist/cli.js', 'audit', '--store', `sqlite:${join(folder, 'none.db')}`];
  expect(spawnSync(process.execPath, args, { timeout: 30_000 }).status).toBe(1);
}, 40_000);
