import { once } from 'node:events';
import { expect, it, vi } from 'vitest';
import type { Backup } from '../../src/api/queue.ts';
import { backupStream } from '../../src/http/delivery/backup-stream.ts';
import { tasksOf } from '../support/queue.ts';
import { eventually, expectProblem, rawGet, sendRaw, serverForTest } from './support/server.ts';

async function filledServer() {
  const server = await serverForTest();
  // The backup is larger than the socket buffers.
  for (let n = 0; n < 24; n++) {
    await server.queue.enqueue('t', tasksOf(1_000, { payload: 'x'.repeat(1_000) }));
  }
  return server;
}

it('a backup is a SQLite file of the announced length; only one runs, and it ends with its reader', async () => {
  const server = await filledServer();
  const reader = await sendRaw(server.port, rawGet('/v1/admin/backup'));
  const head = await reader.until(/\r\n\r\n/);
  reader.socket.pause();
  expect(head).toMatch(/^HTTP\/1\.1 200 OK\r\n/);
  expect(head).toMatch(/content-type: application\/vnd\.sqlite3\r\n/i);
  const second = await server.get('/v1/admin/backup');
  expectProblem(second, 503, 'busy');
  expect(second.headers['retry-after']).toBe('1');
  // The backup applies backpressure, and the queue keeps working.
  await server.expectAlive();
  reader.socket.destroy();
  let response: Response | null = null;
  await eventually(async () => {
    response = await fetch(`${server.url}/v1/admin/backup`);
    if (response.status !== 200) await response.text();
    return response.status === 200;
  });
  const bytes = Buffer.from(await response!.arrayBuffer());
  expect(bytes.length).toBe(Number(response!.headers.get('content-length')));
  expect(bytes.toString('latin1', 0, 15)).toBe('SQLite format 3');
  // The server starts no backup for a request that would not read it.
  expect((await server.call('HEAD', '/v1/admin/backup')).status).toBe(405);
});

it('a stop of the server aborts a backup', async () => {
  const server = await filledServer();
  const reader = await sendRaw(server.port, rawGet('/v1/admin/backup'));
  await reader.until(/\r\n\r\n/);
  reader.socket.pause();
  const at = performance.now();
  await Promise.all([server.server.stop(100), server.queue.stop()]);
  expect(performance.now() - at).toBeLessThan(10_000);
});

it('a backup is aborted if its reader is too slow', async () => {
  const backup: Backup = { bytes: 10_000_000, read: async () => new Uint8Array(1_000), close: vi.fn() };
  const stream = backupStream(backup, 20);
  stream.read();
  const [error] = (await once(stream, 'error')) as [Error];
  expect(error.message).toMatch(/^the reader received only \d+ bytes in 20 ms; it must receive at least 1048576$/);
  expect(backup.close).toHaveBeenCalled();
});
