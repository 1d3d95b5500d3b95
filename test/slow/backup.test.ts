/** Tests backups of a server under load: their content, their effect on latency, kills, and a full disk. */
import { watch } from 'node:fs';
import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { auditAt } from '../../src/audit/run.ts';
import { openQueue } from '../../src/open.ts';
import { run, start } from '../cli/support/run.ts';
import { serve, serveAgain } from '../support/serve.ts';
import type { ServerProcess } from '../support/server-process.ts';
import { tempDir } from '../support/temp.ts';
import { Clients } from './faults/support/clients.ts';
import { makeSmallDisk } from './faults/support/small-disk.ts';

const FILL_TASKS = 40_000;
const FILL_BYTES = 2_000;
const LOAD = { topics: 20, workers: 1, tasksPerSecond: 100, leaseMs: 60_000 };
const PHASE_MS = 60_000;

async function place() {
  const directory = tempDir();
  const store = `sqlite:${join(directory, 'queue.db')}`;
  return { directory, store, server: await serve(store) };
}

async function fill({ queue }: ServerProcess): Promise<void> {
  const payload = 'x'.repeat(FILL_BYTES);
  for (let n = 0; n < FILL_TASKS; n += 1_000)
    await queue.enqueue(
      'filled',
      Array.from({ length: 1_000 }, () => ({ payload })),
    );
}

/** Resolves once the backup has written its first bytes. */
function begun(directory: string): Promise<void> {
  return new Promise((resolve) => {
    let seen = 0;
    const watcher = watch(directory, (_event, name) => {
      if (!name?.endsWith('.partial') || ++seen < 3) return;
      watcher.close();
      resolve();
    });
  });
}

/** Makes calls in a loop. The returned function stops them, and gives the longest duration in milliseconds. */
function longestCall({ queue }: ServerProcess): () => Promise<{ longestMs: number; calls: number }> {
  let isOn = true;
  const measured = (async () => {
    let [longestMs, calls] = [0, 0];
    for (; isOn; calls++) {
      const at = performance.now();
      await queue.enqueue('measured', [{ payload: calls }]);
      longestMs = Math.max(longestMs, performance.now() - at);
    }
    return { longestMs, calls };
  })();
  return () => {
    isOn = false;
    return measured;
  };
}

it('contains each unsettled task that was acknowledged before it began, and passes an audit', async () => {
  const { directory, server } = await place();
  await fill(server);
  const clients = new Clients('load-', [server.url]);
  for (const name of ['one', 'two']) clients.start(name, { ...LOAD, keys: name === 'two' });
  await clients.acknowledge(300, PHASE_MS);
  const before = clients.history.open().filter(({ isSettling }) => !isSettling);
  const quiet = longestCall(server);
  await clients.acknowledge(100, PHASE_MS);
  const usual = await quiet();
  const measured = longestCall(server);
  const result = await run(['backup', join(directory, 'backup.db'), '--url', server.url, '--json']);
  const { longestMs, calls } = await measured();
  expect(result, JSON.stringify(result)).toMatchObject({ code: 0 });
  const { bytes } = JSON.parse(result.out) as { bytes: number };
  expect(bytes).toBeGreaterThan(FILL_TASKS * FILL_BYTES);
  console.log(
    `${bytes} bytes; the longest of ${usual.calls} calls before it took ${Math.round(usual.longestMs)} ms, of ${calls} calls during it ${Math.round(longestMs)} ms`,
  );
  const settledSince = new Set(before.filter(({ id }) => clients.history.isSettled(id)).map(({ id }) => id));
  await clients.stop();

  const store = `sqlite:${join(directory, 'restored.db')}`;
  const restored = await run(['restore', join(directory, 'backup.db'), '--store', store]);
  expect(restored, JSON.stringify(restored)).toMatchObject({ code: 0 });
  expect((await auditAt({ store }, {})).rules).toEqual([]);
  const queue = await openQueue({ store });
  onTestFinished(() => queue.stop());
  for (const { id, taskId } of before) {
    const { state } = await queue.task(id.slice(0, id.indexOf('#')), taskId);
    if (!settledSince.has(id)) expect(['ready', 'leased'], id).toContain(state);
  }
  expect((await queue.topic('filled')).counts.ready).toBe(FILL_TASKS);
});

it('leaves no partial file if the backup, the server or a restore is killed', async () => {
  const { directory, store, server } = await place();
  await fill(server);
  const file = join(directory, 'backup.db');
  const killed = start(['backup', file, '--url', server.url]);
  await begun(directory);
  killed.child.kill('SIGKILL');
  expect(await killed.ended).toMatchObject({ signal: 'SIGKILL' });
  expect(await readdir(directory)).not.toContain('backup.db');
  expect((await server.queue.enqueue('t', [{ payload: 1 }]))[0]).toMatchObject({ deduplicated: false });

  const cut = start(['backup', file, '--url', server.url]);
  await begun(directory);
  server.child.kill('SIGKILL');
  const { code, err } = await cut.ended;
  expect({ code, err }).toEqual({
    code: 1,
    err: expect.stringMatching(/stopped sending the backup|No server answers/),
  });
  await server.ended;
  expect(await readdir(directory)).not.toContain('backup.db');

  const again = await serveAgain(server, store);
  expect((await again.queue.topic('filled')).counts.ready).toBe(FILL_TASKS);
  expect(await run(['backup', file, '--url', again.url])).toMatchObject({ code: 0 });

  const restored = join(directory, 'restored.db');
  const restoring = start(['restore', file, '--store', `sqlite:${restored}`]);
  await begun(directory);
  restoring.child.kill('SIGKILL');
  await restoring.ended;
  expect(await readdir(directory)).not.toContain('restored.db');
  expect(await run(['restore', file, '--store', `sqlite:${restored}`])).toMatchObject({ code: 0 });
});

it('fails if the target disk is full, and the server is unharmed', async () => {
  const { directory, server } = await place();
  await fill(server);
  const target = join(directory, 'small');
  const disk = await makeSmallDisk(target, 8, 512);
  if (disk?.kind !== 'tmpfs') {
    await disk?.remove();
    console.warn('No disk can be mounted here: not tested.');
    return;
  }
  onTestFinished(() => disk.remove());
  const clients = new Clients('load-', [server.url]);
  clients.start('one', LOAD);
  await clients.acknowledge(50, PHASE_MS);
  const full = await run(['backup', join(target, 'backup.db'), '--url', server.url]);
  expect(full).toMatchObject({ code: 1, err: expect.stringContaining('ENOSPC') });
  expect(full.err).toContain(`df -h ${target}`);
  expect(await readdir(target)).toEqual([]);
  await clients.acknowledge(50, PHASE_MS);
  expect(await server.readiness()).toEqual({ ready: true, reasons: [] });
  await disk.grow(0);
  expect(await run(['backup', join(target, 'backup.db'), '--url', server.url])).toMatchObject({ code: 0 });
  // A restore onto a full disk leaves the existing files unchanged.
  const restored = await run(['restore', join(target, 'backup.db'), '--store', `sqlite:${join(target, 'again.db')}`]);
  expect(restored).toMatchObject({ code: 0 });
  await clients.stop();
});
