/** The first command that a newcomer types. */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { expect, test } from 'vitest';
import { tempDir } from './support/temp.ts';

test('npm start runs the server, and builds nothing that is built', async () => {
  const directory = tempDir();
  const server = spawn('npm', ['start'], {
    cwd: resolve(import.meta.dirname, '..'),
    env: { ...process.env, EBBMARK_LISTEN: '127.0.0.1:0', EBBMARK_STORE: `sqlite:${directory}/ebbmark.db` },
    stdio: ['ignore', 'pipe', 'pipe'],
    detached: true,
  });
  let errors = '';
  server.stderr.setEncoding('utf8').on('data', (text: string) => {
    errors += text;
  });
  const closed = once(server, 'close');
  let url: string | undefined;
  for await (const line of createInterface(server.stdout)) {
    url = /http:\/\/127\.0\.0\.1:\d+/.exec(line)?.[0];
    if (url !== undefined) break;
  }
  expect((await fetch(`${url}/readyz`)).status).toBe(200);
  // As Ctrl-C does: all processes of the terminal get the signal.
  process.kill(-server.pid!, 'SIGINT');
  await closed;
  expect(errors).not.toContain('building');
});

test('a build leaves the command executable, which npx needs after a rebuild', () => {
  const command = resolve(import.meta.dirname, '../dist/bin.cjs');
  expect(execFileSync(command, ['--version'], { encoding: 'utf8' })).toMatch(/^\d+\.\d+\.\d+/);
});
