/** Handlers in real threads and processes. */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
import { join } from 'node:path';
import { threadId } from 'node:worker_threads';
import { expect, expectTypeOf, onTestFinished, vi } from 'vitest';
import type { Handler, Task } from '../../src/client/task.ts';
import type { TaskInput } from '../../src/index.ts';
import { isolated } from '../../src/threads/index.ts';
import { tempDir } from '../support/temp.ts';
import { it, startWorld } from './support/queue.ts';

const HANDLER = new URL('./support/isolated-handler.mjs', import.meta.url);

function isolatedForTest(...args: Parameters<typeof isolated>) {
  const handler = isolated(...args);
  onTestFinished(() => handler.close());
  return handler;
}

it.each(['thread', 'process'] as const)('a handler in a %s fails alone, and a time-out ends it', async (runtime) => {
  const { client, queue } = await startWorld();
  const handler = isolatedForTest(HANDLER, { runtime, size: 1 });
  void client.subscriber('t').run(handler);
  const run = async (task: TaskInput) => {
    const { id } = await queue.enqueue('t', { maxAttempts: 1, ...task });
    return queue.task('t', id!, { waitMs: 60_000 });
  };
  const { result: first } = await run({ payload: 1 });
  expect(first).toEqual({ where: expect.any(String), isLastAttempt: true });
  expect(first).not.toMatchObject({ where: `${process.pid}/${threadId}` });
  expect([...((await run({ payload: new Uint8Array([1, 2]) })).result as Uint8Array)]).toEqual([2, 1]);
  expect((await run({ payload: 'refuse', maxAttempts: 9 })).attempts).toMatchObject([
    {
      outcome: 'dead',
      reason: 'not an image',
      error: { name: 'UnrecoverableError', code: 'E_IMAGE', stack: expect.stringContaining('isolated-handler.mjs') },
    },
  ]);
  expect((await run({ payload: 'spin', maxRunMs: 300 })).attempts).toMatchObject([{ outcome: 'timed-out' }]);
  expect((await run({ payload: 'url' })).result).toEqual({ link: 'https://example.org/' });
  expect(await run({ payload: 'snooze' })).toMatchObject({ state: 'done', attempt: 1, payload: 'url' });
  expect(await run({ payload: 'map', maxAttempts: 9 })).toMatchObject({ state: 'dead', attempt: 1 });
  expect(await run({ payload: 'error' })).toMatchObject({ state: 'dead', reason: 'returned' });
  expect(await run({ payload: 'stray' })).toMatchObject({ state: 'dead', reason: 'stray' });
  expect(await run({ payload: 'unawaited' })).toMatchObject({ state: 'dead', reason: 'unawaited' });
  expect(await run({ payload: 'exit' })).toMatchObject({ state: 'dead' });
  if (runtime === 'process') {
    expect(await run({ payload: 'kill' })).toMatchObject({ state: 'dead' });
    expect(await run({ payload: 'signal' })).toMatchObject({ state: 'done' });
    const pid = Number.parseInt((first as { where: string }).where, 10);
    await vi.waitFor(() => expect(() => process.kill(pid, 0)).toThrow('ESRCH'), 20_000);
  }
  const last = await run({ payload: 1 });
  expect(last.state).toBe('done');
  expect(last.result).not.toEqual(first);
  expect(client.health()).toMatchObject({ hung: 0 });
});

it('a snooze stores the JSON of its payload', async ({ client, queue }) => {
  void client.subscriber('t').run(isolatedForTest(HANDLER, { size: 1 }));
  const { id } = await queue.enqueue('t', { payload: 'snooze with a URL', maxAttempts: 1 });
  expect((await queue.task('t', id!, { waitMs: 60_000 })).payload).toEqual({ link: 'https://example.org/' });
});

it('bytes have a buffer of their own in a process', async () => {
  const task = { payload: Uint8Array.of(1, 2), progress: Uint8Array.of(3) } as Task;
  expect(await isolatedForTest(HANDLER)(task)).toEqual([[1, 2], [3]]);
});

it('a thread in a native call frees its slot, and is hung until the call returns', async ({ connect, queue }) => {
  const [path, fifo] = [join(tempDir(), 'handler.mjs'), join(tempDir(), 'fifo')];
  spawnSync('mkfifo', [fifo]);
  writeFileSync(path, 'import fs from "node:fs"; export default ({ payload }) => void fs.readFileSync(payload)');
  const handler = isolatedForTest(path, { runtime: 'thread', size: 1 });
  const client = connect({ onError: () => {} });
  void client.subscriber('t').run(handler);
  const { id } = await queue.enqueue('t', { payload: fifo });
  // Opening waits until the thread has opened the other end.
  const writer = await open(fifo, 'w');
  await queue.cancel('t', id!);
  await vi.waitFor(() => expect(client.health()).toMatchObject({ healthy: false, hung: 1 }), 20_000);
  const next = await queue.enqueue('t', { payload: path });
  expect(await queue.task('t', next.id!, { waitMs: 60_000 })).toMatchObject({ state: 'done' });
  await writer.close();
  await vi.waitFor(() => expect(client.health()).toMatchObject({ healthy: true, hung: 0 }), 20_000);
});

it('by default, an abort ends a native call, and the program that the handler has started', async () => {
  const [path, fifo] = [join(tempDir(), 'handler.mjs'), join(tempDir(), 'fifo')];
  spawnSync('mkfifo', [fifo]);
  writeFileSync(path, `import c from 'node:child_process'; export default () => c.execSync('sleep 60 > ${fifo}')`);
  const handler = isolatedForTest(path, { size: 1 });
  const attempt = new AbortController();
  const running = handler({ signal: attempt.signal } as Task);
  const reader = await open(fifo, 'r');
  onTestFinished(() => reader.close());
  attempt.abort(new Error('cancelled'));
  await expect(running).rejects.toThrow('cancelled');
  // The read ends when no process has the other end open.
  expect(await reader.readFile('utf8')).toBe('');
});

it('a run leases no more tasks than its pool can start', async () => {
  const { client, queue } = await startWorld();
  await queue.enqueue('t', Array(3).fill({ payload: 'spin' }));
  void client.subscriber('t').run(isolatedForTest(HANDLER, { size: 1 }), { concurrency: 3 });
  await vi.waitFor(() => expect(client.health().running).toBeGreaterThan(0), 20_000);
  expect(queue.status()).toMatchObject({ leased: 1, ready: 2 });
});

it('tasks beyond the size of the pool wait for their turn, unless they are aborted', async () => {
  const handler = isolatedForTest(HANDLER, { runtime: 'thread', size: 1 });
  const attempt = new AbortController();
  const [first, aborted, last] = [{}, { signal: attempt.signal }, {}].map((task) => handler(task as Task));
  attempt.abort(new Error('cancelled'));
  await expect(aborted).rejects.toThrow('cancelled');
  expect(await last).toEqual(await first);
});

it('a module that failed to load once is loaded again for the next task', async ({ connect, queue }) => {
  const path = join(tempDir(), 'handler.mjs');
  writeFileSync(path, 'throw new Error("half deployed")');
  const handler = isolatedForTest(path, { size: 1 });
  const onError = () => writeFileSync(path, 'export default () => "loaded"');
  void connect({ onError }).subscriber('t').run(handler);
  await queue.configure('t', { backoffMs: 0 });
  const { id } = await queue.enqueue('t', { payload: 1 });
  expect(await queue.task('t', id!, { waitMs: 60_000 })).toMatchObject({ attempt: 2, result: 'loaded' });
});

it('a child process that computes ends with a worker that is killed', async () => {
  const program = join(tempDir(), 'worker.mjs');
  const threads = new URL('../../dist/threads/index.js', import.meta.url);
  writeFileSync(
    program,
    `import { isolated } from '${threads}';
    await isolated('${HANDLER}', { runtime: 'process', size: 1 })({ payload: 'block' });`,
  );
  const worker = spawn(process.execPath, [program], { stdio: ['ignore', 'pipe', 'inherit'] });
  onTestFinished(() => void worker.kill('SIGKILL'));
  const [pid] = await once(worker.stdout, 'data');
  worker.kill('SIGKILL');
  // An orphan stays a zombie if the first process of a container does not reap it.
  const state = () => spawnSync('ps', ['-o', 'stat=', '-p', String(Number(pid))], { encoding: 'utf8' }).stdout;
  await vi.waitFor(() => expect(state()).toMatch(/^\s*(Z|$)/), { timeout: 20_000, interval: 200 });
});

it('refuses a relative path, which a thread could not resolve', () => {
  expect(() => isolated('./resize.mjs')).toThrow(/is not a file: URL or an absolute path; for example/);
});

it('fits a topic whose result has a type', () => {
  expectTypeOf(isolated(HANDLER)).toExtend<Handler<Task<string, 't', { readonly id: number }>>>();
});
