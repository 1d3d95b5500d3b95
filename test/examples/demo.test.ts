import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { resolve } from 'node:path';
import { expect, onTestFinished, test, vi } from 'vitest';
import { Client } from '../../src/client/index.ts';

test('the demo prints its dashboard, serves small tenants beside a noisy one, and ends on Ctrl-C', async () => {
  const demo = spawn(process.execPath, ['--import', 'tsx', 'examples/demo.ts', '0'], {
    cwd: resolve(import.meta.dirname, '../..'),
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  onTestFinished(() => void demo.kill('SIGKILL'));
  const [greeting] = await once(demo.stdout.setEncoding('utf8'), 'data');
  const dashboard = new URL(/http:\S+/.exec(greeting)![0]);
  expect((await fetch(dashboard)).status).toBe(200);

  const client = new Client(dashboard.origin);
  const done = async (prefix: string) => (await client.findTasks({ prefix, state: 'done' })).tasks.length;
  await vi.waitFor(async () => expect(Math.min(await done('hooks/shop-'), await done('crawl/'))).toBeGreaterThan(0), {
    timeout: 25_000,
    interval: 200,
  });
  expect((await client.topic('hooks/megacorp')).counts.ready).toBeGreaterThan(1_000);
  await client.drain();

  demo.kill('SIGINT');
  expect(await once(demo, 'exit')).toEqual([0, null]);
});
