import { expect, it, onTestFinished } from 'vitest';
import { openQueue, serveDashboard } from '../../src/index.ts';

it('serves the API of an embedded queue on loopback, refuses a taken port, and leaves the queue open', async () => {
  const queue = await openQueue({ store: 'sqlite::memory:' });
  onTestFinished(() => queue.stop());
  await queue.enqueue('mail', { payload: 1 });
  const { url, stop } = await serveDashboard(queue, { port: 0 });
  expect(url).toMatch(/^http:\/\/127\.0\.0\.1:\d+\/ui\/$/);
  const answer = await fetch(new URL('../v1/topics/mail', url));
  expect(await answer.json()).toMatchObject({ counts: { ready: 1 } });
  await expect(serveDashboard(queue, { port: Number(new URL(url).port) })).rejects.toThrow('EADDRINUSE');
  await expect(serveDashboard(queue, { host: '0.0.0.0' } as object)).rejects.toThrow('host');
  await stop();
  expect(await queue.lease()).toHaveLength(1);
});
