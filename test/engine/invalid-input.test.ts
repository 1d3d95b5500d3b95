/** An embedded queue has no HTTP schema in front of it, so the engine itself must refuse invalid input. */
import { expect, test } from 'vitest';
import { started } from './support/server.ts';

const INVALID = { code: 'invalid-input' };

test.each(['p/t', 'p/q/*'])('%s cannot unset a setting whose inherited value conflicts', async (name) => {
  const { queue } = await started();
  await queue.configure(name, { backoffMs: 8_000_000, maxBackoffMs: 9_000_000 });
  await expect(queue.configure(name, { unset: ['maxBackoffMs'] })).rejects.toMatchObject(INVALID);
  await queue.configure('p/*', { maxBackoffMs: 8_500_000 });
  expect((await queue.configure(name, { unset: ['maxBackoffMs'] })).settings.maxBackoffMs).toBe(8_500_000);
});

test('a rate needs a burst', async () => {
  const { queue } = await started();
  await expect(queue.configure('t', { rate: { tasks: 1, perMs: 1_000 } as never })).rejects.toMatchObject(INVALID);
});

test.each(['after', 'prefix'])('the list of topics refuses null as %s', async (field) => {
  const { queue } = await started();
  await expect(queue.topics({ [field]: null })).rejects.toMatchObject(INVALID);
});
