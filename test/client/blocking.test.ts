/** Handlers that await and then block the event loop. The worker is a process of its own, so the server goes on. */
import { spawn } from 'node:child_process';
import http from 'node:http';
import net from 'node:net';
import { setImmediate } from 'node:timers/promises';
import { expect, onTestFinished } from 'vitest';
import { HttpQueue } from '../../src/client/http-queue.ts';
import type { Queue } from '../../src/index.ts';
import { eventually, serverForTest } from '../http/support/server.ts';
import { makeAuthority } from '../support/authority.ts';
import { listen } from '../support/listen.ts';
import { tasksOf } from '../support/queue.ts';
import { it } from './support/queue.ts';

/** Each handler blocks until the worker's input ends. */
const WORKER = `
import { readFileSync } from 'node:fs';
import { Client } from '${new URL('../../dist/client/index.js', import.meta.url)}';
const { url, tls, leaseMs } = JSON.parse(process.argv[1]);
new Client(url, { tls }).subscriber('t', { leaseMs }).run(async ({ payload }) => {
  await new Promise(setImmediate);
  if (payload > 0) readFileSync(0);
  if (payload > 1) await new Promise((resolve) => setTimeout(resolve));
}, { concurrency: 3 });`;

const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

function startWorker(options: object, env: Record<string, string> = {}) {
  const args = ['--input-type=module', '--eval', WORKER, JSON.stringify(options)];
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

async function finalStates(queue: Queue): Promise<readonly string[]> {
  await queue.drained('t');
  return (await queue.tasks('t', {})).tasks.map(({ state }) => state);
}

it('a blocked worker keeps its leases, also with TLS through a proxy', async () => {
  const authority = await makeAuthority('company');
  const tls = await authority.issue('server', { addresses: ['127.0.0.1', '192.0.2.1'] });
  const [plain, secure] = [await serverForTest(), await serverForTest({ tls, anyHost: true })];
  const env = { https_proxy: await startTunnel(secure.port) };
  const leaseMs = 2_000;
  const run = async (queue: Queue, url: string) => {
    await queue.enqueue('t', tasksOf(3, { maxAttempts: 1 }));
    const worker = startWorker({ url, tls: { ca: authority.ca }, leaseMs }, env);
    await eventually(() => queue.status().delivered === 3);
    // The block lasts until a later lease has run out.
    await queue.enqueue('later', { payload: 1, maxAttempts: 1 });
    await queue.lease({ topics: ['later'], leaseMs });
    await queue.drained('later');
    worker.stdin.end();
    expect(await finalStates(queue)).toEqual(Array(3).fill('done'));
  };
  await Promise.all([run(plain.queue, plain.url), run(secure.queue, 'https://192.0.2.1')]);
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
