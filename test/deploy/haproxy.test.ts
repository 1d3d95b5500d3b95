/** Workers behind a real HAProxy with the shipped configuration. */
import { spawn, spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { Client } from '../../src/client/index.ts';
import { eventually, serverForTest } from '../http/support/server.ts';
import { freePort } from '../support/free-port.ts';
import { tempDir } from '../support/temp.ts';

const SHIPPED = readFileSync(join(import.meta.dirname, '../../deploy/haproxy.cfg'), 'utf8');

async function serverBehindProxy() {
  const { queue, port } = await serverForTest();
  const address = `127.0.0.1:${await freePort()}`;
  const path = join(tempDir(), 'haproxy.cfg');
  const bound = SHIPPED.replace('bind :8080', `bind ${address}`);
  writeFileSync(path, bound.replace(/server-template .*/, `server one 127.0.0.1:${port}`));
  const proxy = spawn('haproxy', ['-f', path], { stdio: 'inherit' });
  onTestFinished(() => void proxy.kill('SIGKILL'));
  const url = `http://${address}`;
  await vi.waitFor(() => fetch(`${url}/readyz`), { timeout: 10_000 });
  return { queue, url };
}

// Skipped where HAProxy is missing. CI installs it.
describe.skipIf(spawnSync('haproxy', ['-v']).error)('behind HAProxy', () => {
  it.each(['drain', 'close'] as const)('a worker gets no task after its %s, and reports no error', async (stop) => {
    const { queue, url } = await serverBehindProxy();
    const errors: unknown[] = [];
    const client = new Client(url, { onError: (error) => errors.push(error) });
    void client.subscriber('mail', { waitMs: 60_000 }).run(() => {});
    await eventually(() => queue.status().waiting === 1);
    await client[stop]();
    await eventually(() => queue.status().waiting === 0);
    await queue.enqueue('mail', { payload: 1 });
    expect(await queue.lease()).toMatchObject([{ attempt: 1 }]);
    expect(errors).toEqual([]);
  });

  it('answers have the header by which clients recognize a proxy', async () => {
    const { url } = await serverBehindProxy();
    expect((await fetch(`${url}/readyz`)).headers.has('via')).toBe(true);
  });
});
