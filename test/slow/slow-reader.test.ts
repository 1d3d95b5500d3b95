import { once } from 'node:events';
import net from 'node:net';
import { describe, expect, it, onTestFinished } from 'vitest';
import { eventually, serverForTest, tasksPath } from '../http/support/server.ts';

describe('a reader that takes a byte a second', () => {
  it('is disconnected after a time-out that grows with the response, and its tasks are released', async () => {
    // A tenth of the default time-out.
    const answerMs = 3_000;
    const slow = await serverForTest({ timeouts: { answerMs } });
    // The response must exceed the socket buffers, so that the server has to wait for the reader.
    for (let n = 0; n < 20; n++) await slow.enqueue('slow', { payload: 'x'.repeat(250_000) });
    await slow.enqueue('small', { payload: 'x'.repeat(100_000) }, { payload: 'x'.repeat(100_000) });
    const socket = net.connect(Number(new URL(slow.url).port), '127.0.0.1');
    onTestFinished(() => void socket.destroy());
    socket.on('error', () => {});
    const closed = once(socket, 'close');
    const page = `GET ${tasksPath('slow')}?limit=1000 HTTP/1.1\r\nHost: localhost\r\n\r\n`;
    const lease = '{"topics":["small"],"max":10,"leaseMs":600000}';
    socket.write(
      `${page}${page}POST /v1/leases HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: ${lease.length}\r\n\r\n${lease}`,
    );
    const timer = setInterval(() => socket.read(1), 1_000);
    socket.pause();
    const startedAt = performance.now();
    await eventually(() => slow.queue.status().leased === 2);
    await eventually(() => slow.queue.status().leased === 0);
    const ms = performance.now() - startedAt;
    clearInterval(timer);
    console.log({ endedAfterMs: Math.round(ms), taken: socket.bytesRead });
    expect(ms).toBeGreaterThan(answerMs);
    expect(ms).toBeLessThan(6 * answerMs);
    const again = await slow.queue.lease({ topics: ['small'], max: 10 });
    expect(again.map(({ attempt }) => attempt)).toEqual([1, 1]);
    // Resume reading, so that the socket notices the close.
    socket.resume();
    await closed;
  });
});
