/** Stopping the server in this process; test/cli/serve.test.ts does it by signals. */
import { once } from 'node:events';
import type { ServerResponse } from 'node:http';
import { describe, expect, it, vi } from 'vitest';
import { connectRaw, eventually, rawPost, sendRaw, serverForTest } from './support/server.ts';

const leaseRequest = rawPost('/v1/leases', '{"topics":["quiet"],"waitMs":60000}');

describe('stop', () => {
  it('ends long polls at once, with an answer', async () => {
    const server = await serverForTest();
    const [id] = await server.enqueue('work', { payload: 1 });
    const lease = server.call('POST', '/v1/leases', { body: { topics: ['quiet'], waitMs: 60_000 } });
    const task = server.get(`/v1/topics/work/tasks/${encodeURIComponent(id!)}?waitMs=60000`);
    const drained = server.get('/v1/topics/work?drainedWaitMs=60000');
    await eventually(() => server.queue.status().waiting === 1);
    await server.get('/healthz');
    const stopped = server.server.stop(3_600_000);
    expect(await lease).toMatchObject({ status: 200, json: { tasks: [] }, headers: { connection: 'close' } });
    expect(await task).toMatchObject({ status: 200, json: { state: 'ready' } });
    expect(await drained).toMatchObject({ status: 200, json: { drained: false } });
    await stopped;
  });

  it('sends the rest of an answer that is larger than the buffers of its socket', async () => {
    const server = await serverForTest();
    const payload = 'x'.repeat(500_000);
    await server.queue.enqueue('large', Array(16).fill({ payload }));
    const answered = once(server.server.app.server, 'request');
    const raw = await sendRaw(server.port, rawPost('/v1/leases', '{"topics":["large"],"max":16}'));
    raw.socket.pause();
    const [, response] = (await answered) as [unknown, ServerResponse];
    await eventually(() => response.writableEnded);
    expect(response.writableFinished).toBe(false);
    const stopped = server.server.stop(30_000);
    await eventually(() => !server.server.app.server.listening);
    raw.socket.resume();
    expect((await raw.closed).slice(-2)).toBe(']}');
    await stopped;
  });

  it('withholds no leased task, because it could not release it any more', async () => {
    const server = await serverForTest();
    await server.enqueue('work', { payload: 1 });
    const [task] = await server.queue.lease();
    vi.spyOn(server.queue, 'lease').mockImplementationOnce(async () => {
      void server.server.stop();
      return [{ ...task!, lapses: 1, attempt: task!.maxAttempts }];
    });
    expect(await server.lease('work', { runsSuspect: true })).toMatchObject([{ id: task!.id }]);
  });

  it('refuses new work on connections that are open, and new connections', async () => {
    const server = await serverForTest();
    // An unfinished body keeps the connection open while the server begins to stop.
    const raw = await sendRaw(server.port, rawPost('/v1/topics/late/tasks', '{"tasks":', 27));
    await server.get('/healthz');
    const stopped = server.server.stop();
    raw.socket.write(`[{"payload":1}]}  ${leaseRequest}`);
    const text = await raw.closed;
    expect(text).toMatch(/HTTP\/1\.1 (201|503) /);
    if (text.includes('503')) expect(text).toContain('"code":"shutting-down"');
    await stopped;
    await expect(connectRaw(server.port)).rejects.toThrow();
  });

  it('answers 503 shutting-down to pipelined requests', async () => {
    const server = await serverForTest();
    const raw = await sendRaw(server.port, leaseRequest);
    await eventually(() => server.queue.status().waiting === 1);
    const stopped = server.server.stop();
    raw.socket.write(leaseRequest);
    const text = await raw.closed;
    expect(text).toMatch(/^HTTP\/1\.1 200 /);
    expect(text.match(/HTTP\/1\.1/g)!.length === 1 || text.includes('"code":"shutting-down"')).toBe(true);
    await stopped;
  });

  it('disconnects clients that do not finish in time, and may be called twice', async () => {
    const server = await serverForTest();
    const raw = await sendRaw(server.port, rawPost('/v1/topics/slow/tasks', '{', 1000));
    await server.get('/healthz');
    const stopped = server.server.stop(50);
    expect(server.server.stop()).toBe(stopped);
    await stopped;
    await raw.closed;
  });
});
