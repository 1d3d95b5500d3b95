/** Handlers that await and then block the event loop. The worker is a process of its own, so the server goes on. */
import { execFileSync, spawn } from 'node:child_process';
import { writeFile } from 'node:fs/promises';
import http from 'node:http';
import net from 'node:net';
import { join } from 'node:path';
import { setImmediate } from 'node:timers/promises';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { build } from 'esbuild';
import { expect, onTestFinished, vi } from 'vitest';
import { HttpQueue } from '../../src/client/http-queue.ts';
import { Client } from '../../src/client/index.ts';
import type { Queue } from '../../src/index.ts';
import { eventually, serverForTest } from '../http/support/server.ts';
import { makeAuthority } from '../support/authority.ts';
import { listen } from '../support/listen.ts';
import { tasksOf } from '../support/queue.ts';
import { tempDir } from '../support/temp.ts';
import { it } from './support/queue.ts';

vi.setConfig({ testTimeout: 60_000 });

const CLIENT = new URL('../../dist/client/index.js', import.meta.url);
const IMPORT_CLIENT = `import { Client } from '${CLIENT}';`;

/** Each handler blocks until the worker's input ends. */
const WORKER = `
import { readFileSync } from 'node:fs';
${IMPORT_CLIENT}
const { url, tls, leaseMs } = JSON.parse(process.argv[1]);
new Client(url, { tls }).subscriber('t', { leaseMs }).run(async ({ payload }) => {
  await new Promise(setImmediate);
  if (payload > 0) readFileSync(0);
  if (payload > 1) await new Promise((resolve) => setTimeout(resolve));
}, { concurrency: 3 });`;

/** Each payload says what its handler does. No handler awaits anything. */
const MIXED_WORKER = `
import { readFileSync } from 'node:fs';
${IMPORT_CLIENT}
const { url } = JSON.parse(process.argv[1]);
new Client(url, { onError() {} }).subscriber('t').run(({ payload }) => {
  if (payload === 'blocks') readFileSync(0);
  if (payload === 'fails') throw new Error('no');
  return new Uint8Array([1, 2]);
}, { concurrency: 3 });`;

/** Each handler blocks for as many milliseconds as its payload says. */
const SLOW_WORKER = `
${IMPORT_CLIENT}
const { url, leaseMs } = JSON.parse(process.argv[1]);
new Client(url).subscriber('t', { leaseMs }).run(({ payload }) => {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, payload);
}, { concurrency: 3 });`;

/** The handler occupies the only thread of libuv's pool until the FIFO is opened. It may also block the loop. */
const POOL_WORKER = `
import { readFileSync } from 'node:fs';
import { open } from 'node:fs/promises';
${IMPORT_CLIENT}
const { url, leaseMs, fifo } = JSON.parse(process.argv[1]);
new Client(url).subscriber('t', { leaseMs }).run(async ({ payload }) => {
  const opened = open(fifo);
  if (payload === 'blocks') readFileSync(0);
  await opened;
});`;

/**
 * The standby sends its first extension when about a quarter of the lease is left. On a busy machine, a new connection
 * with TLS can take more than half a second.
 */
const LEASE_MS = 8_000;

const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

function startWorker(options: object, env: Record<string, string> = {}, program = WORKER) {
  const args = ['--input-type=module', '--eval', program, JSON.stringify(options)];
  const worker = spawn(process.execPath, args, { env, stdio: ['pipe', 'inherit', 'inherit'] });
  onTestFinished(() => void worker.kill('SIGKILL'));
  return worker;
}

async function startTunnel(port: number): Promise<string> {
  const proxy = http.createServer().on('connect', (_, socket) => {
    const tunnel = net.connect(port, '127.0.0.1', () => socket.write('HTTP/1.1 200 OK\r\n\r\n'));
    for (const end of [socket, tunnel]) end.on('error', () => {});
    socket.pipe(tunnel).pipe(socket);
  });
  return (await listen(proxy)).host;
}

/** Waits until a new lease has run out. */
async function outlastLease(queue: Queue, leaseMs: number): Promise<void> {
  await queue.enqueue('later', { payload: 1, maxAttempts: 1 });
  await queue.lease({ topics: ['later'], leaseMs });
  await queue.drained('later');
}

async function finalStates(queue: Queue): Promise<readonly string[]> {
  await queue.drained('t');
  return (await queue.tasks('t', {})).tasks.map(({ state }) => state);
}

it('a blocked worker keeps its leases, also with TLS through a proxy', async () => {
  const authority = await makeAuthority('company');
  const tls = await authority.issue('server', { addresses: ['127.0.0.1', '192.0.2.1'] });
  const [plain, secure] = [await serverForTest(), await serverForTest({ tls, anyHost: true })];
  const env = { https_proxy: await startTunnel(secure.port) };
  const run = async (queue: Queue, url: string) => {
    await queue.enqueue('t', tasksOf(3, { maxAttempts: 1 }));
    const worker = startWorker({ url, tls: { ca: authority.ca }, leaseMs: LEASE_MS }, env);
    await eventually(() => queue.status().delivered === 3);
    await outlastLease(queue, LEASE_MS);
    worker.stdin.end();
    expect(await finalStates(queue)).toEqual(Array(3).fill('done'));
  };
  await Promise.all([run(plain.queue, plain.url), run(secure.queue, 'https://192.0.2.1')]);
});

it('a worker keeps its leases while its handlers fill the thread pool, which resolves host names', async () => {
  const run = async (payload: string) => {
    const { queue, port } = await serverForTest();
    const fifo = join(tempDir(), 'fifo');
    execFileSync('mkfifo', [fifo]);
    // Each call needs a new connection, and so a lookup.
    const proxy = http.createServer((request, response) => {
      const { method, url: path, headers } = request;
      const forwarded = http.request({ host: '127.0.0.1', port, method, path, headers }, (answer) =>
        answer.pipe(response.writeHead(answer.statusCode!, { ...answer.headers, connection: 'close' })),
      );
      request.pipe(forwarded.on('error', () => response.destroy()));
    });
    const url = (await listen(proxy)).url.replace('127.0.0.1', 'localhost');
    await queue.enqueue('t', { payload, maxAttempts: 1 });
    const worker = startWorker({ url, leaseMs: LEASE_MS, fifo }, { UV_THREADPOOL_SIZE: '1' }, POOL_WORKER);
    await eventually(() => queue.status().delivered === 1);
    await outlastLease(queue, 2 * LEASE_MS);
    worker.stdin.end();
    await writeFile(fifo, '');
    expect(await finalStates(queue)).toEqual(['done']);
    expect(queue.status().delivered).toBe(2);
  };
  await Promise.all(['awaits', 'blocks'].map(run));
});

it('the standby thread survives a bundler that renames functions, and adds helpers', async () => {
  const { outputFiles } = await build({
    stdin: { contents: MIXED_WORKER.replace(`'${CLIENT}'`, JSON.stringify(fileURLToPath(CLIENT))), resolveDir: '.' },
    bundle: true,
    platform: 'node',
    target: 'es2020',
    minify: true,
    keepNames: true,
    write: false,
  });
  const { queue, url } = await serverForTest();
  await queue.enqueue('t', [{ payload: 'works', maxRunMs: 4_000, maxAttempts: 1 }, { payload: 'blocks' }]);
  const file = join(tempDir(), 'worker.cjs');
  await writeFile(file, outputFiles[0]!.text);
  startWorker({ url }, {}, `import '${pathToFileURL(file)}';`);
  await eventually(async () => (await queue.tasks('t', {})).tasks.some(({ settledAt }) => settledAt !== null));
  expect(queue.status().succeeded).toBe(1);
});

it('finished tasks with a time-out are settled while the next handler blocks', async () => {
  const { queue, url } = await serverForTest();
  const timed = { maxRunMs: 4_000, maxAttempts: 1 };
  await queue.enqueue('t', [{ payload: 'works', ...timed }, { payload: 'fails', ...timed }, { payload: 'blocks' }]);
  startWorker({ url }, {}, MIXED_WORKER);
  await eventually(async () => (await queue.topic('t')).counts.dead > 0);
  await eventually(async () => (await queue.topic('t')).counts.leased === 1);
  const { tasks } = await queue.tasks('t', {});
  const taskOf = (name: string) => tasks.find(({ payload }) => payload === name);
  expect(taskOf('works')).toMatchObject({ state: 'done', result: new Uint8Array([1, 2]) });
  expect(taskOf('fails')).toMatchObject({ state: 'dead', reason: 'no' });
});

it('tasks with a time-out that wait behind a blocking handler go back, and keep their attempts', async () => {
  const { queue, url } = await serverForTest();
  const timed = { payload: 'works', maxRunMs: 4_000, maxAttempts: 1 };
  await queue.enqueue('t', [{ payload: 'blocks' }, timed, timed]);
  startWorker({ url }, {}, MIXED_WORKER);
  await eventually(() => queue.status().delivered === 3);
  await eventually(async () => (await queue.topic('t')).counts.leased === 1);
  expect((await queue.topic('t')).counts).toMatchObject({ ready: 2, dead: 0 });
});

it('an embedded queue completes a finished task whose time-out passes in a block', async ({ client, queue }) => {
  await queue.enqueue('t', [{ payload: 0, maxRunMs: 500, maxAttempts: 1 }, { payload: 1_200 }]);
  void client.subscriber('t').run(({ payload }) => void block(payload), { concurrency: 2 });
  expect(await finalStates(queue)).toEqual(['done', 'done']);
});

it('a task whose answer lay unread during a block goes back, and does not begin', async () => {
  const { queue, url } = await serverForTest();
  const client = new Client(url);
  onTestFinished(() => client.close());
  const lease = HttpQueue.prototype.lease;
  vi.spyOn(HttpQueue.prototype, 'lease').mockImplementationOnce(async function (this: HttpQueue, ...args) {
    const tasks = await lease.apply(this, args);
    block(1_500);
    return tasks;
  });
  await queue.enqueue('t', { payload: 1, maxRunMs: 4_000, maxAttempts: 1 });
  void client.subscriber('t').run(() => queue.status().delivered);
  await queue.drained('t');
  expect((await queue.tasks('t', {})).tasks).toMatchObject([{ state: 'done', result: 2 }]);
});

it('a drain begins no task that waits behind a blocking handler', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(4, { maxAttempts: 1 }));
  const handler = vi.fn(() => {
    block(20);
    void client.drain();
  });
  await client.subscriber('t').run(handler, { concurrency: 4 });
  expect(handler).toHaveBeenCalledOnce();
  expect(queue.status()).toMatchObject({ succeeded: 1, ready: 3 });
});

it('blocks that together last for over ten lease times cost no attempt', async () => {
  const { queue, url } = await serverForTest();
  await queue.enqueue('t', tasksOf(3, { payload: 11_000, maxAttempts: 1 }));
  startWorker({ url, leaseMs: 2_000 }, {}, SLOW_WORKER);
  expect(await finalStates(queue)).toEqual(Array(3).fill('done'));
});

it('a worker that blocks for ever loses its lease in the end', async () => {
  const { queue, url } = await serverForTest();
  await queue.enqueue('t', { payload: 1, maxAttempts: 1 });
  startWorker({ url, leaseMs: 100 });
  expect(await finalStates(queue)).toEqual(['dead']);
});

it('an embedded queue keeps leases although each turn blocks for more than a lease time', async ({ client, queue }) => {
  await queue.enqueue('t', tasksOf(4, { maxAttempts: 1 }));
  const handler = async (): Promise<void> => {
    for (let step = 0; step < 3; step++) {
      await setImmediate();
      block(110);
    }
  };
  void client.subscriber('t', { leaseMs: 300 }).run(handler, { concurrency: 4 });
  expect(await finalStates(queue)).toEqual(Array(4).fill('done'));
});

it('an answer that arrives during a block does not time out', async () => {
  const server = http.createServer((_, response) => response.end('{"tasks":[]}', () => block(600)));
  const queue = new HttpQueue((await listen(server)).url, { requestTimeoutMs: 600 });
  expect(await queue.lease()).toEqual([]);
});

it('a call does not time out while each turn that it needs to connect is blocked', async () => {
  const authority = await makeAuthority('company');
  const { url } = await serverForTest({ tls: await authority.issue('server', { addresses: ['127.0.0.1'] }) });
  const queue = new HttpQueue(url, { tls: { ca: authority.ca }, requestTimeoutMs: 600 });
  let hasEnded = false;
  const leased = queue.lease({ topics: ['t'] }).finally(() => (hasEnded = true));
  for (let turn = 0; turn < 4 && !hasEnded; turn++) {
    block(700);
    await setImmediate();
  }
  expect(await leased).toEqual([]);
});
