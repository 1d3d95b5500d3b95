/** What a client without `onError` says of failures. */
import { expect, it, onTestFinished } from 'vitest';
import type { Client } from '../../src/client/index.ts';
import { eventually } from '../http/support/server.ts';
import { memoryQueue } from '../support/memory-queue.ts';
import { clientFor, untilState } from './support/queue.ts';

/** The warnings of clients from here on. */
function listen(): (Error & { readonly detail?: string })[] {
  const warnings: Error[] = [];
  const hear = (warning: Error): void => {
    if (warning.name === 'EbbmarkClientWarning') warnings.push(warning);
  };
  process.on('warning', hear);
  onTestFinished(() => void process.off('warning', hear));
  return warnings;
}

async function start(options: ConstructorParameters<typeof Client>[1]) {
  const queue = await memoryQueue();
  const client = clientFor(queue, options);
  await queue.configure('mail/a', { maxAttempts: 1 });
  return { queue, client };
}

it('a handler that fails is heard of, once for each distinct error', async () => {
  const warnings = listen();
  const { client, queue } = await start({});
  void client.subscriber('mail/a').run(({ payload }) => {
    if (payload === 'bug') (payload as unknown as { send(): void }).send();
    throw new Error('no such address');
  });
  const publisher = client.publisher();
  const ids: string[] = [];
  for (const payload of ['bug', 'bug', 'other', 'other', 'bug']) {
    const { id } = await publisher.publish('mail/a', payload, { messageId: `secret-${ids.length}` });
    await untilState(queue, 'mail/a', id, 'dead');
    ids.push(id);
  }
  await eventually(() => warnings.length === 2);
  const [bug, other] = warnings;
  expect(bug!.message).toMatch(/^a handler failed \(task \S+ of mail\/a\): payload\.send is not a function$/);
  expect(bug!.detail).toMatch(/warnings\.test\.ts:\d+[\s\S]*new Client\(url, \{ onError \}\)\.$/);
  expect(other!.message).toMatch(/: no such address$/);
  expect(`${bug!.message}${other!.message}`).not.toContain('secret');
});

it('an `onError` hears all of them instead, and may fail itself', async () => {
  const warnings = listen();
  const heard: unknown[] = [];
  const { queue, client } = await start({
    onError: async (error) => {
      heard.push((error as Error).message);
      throw new Error('the log is full');
    },
  });
  void client.subscriber('mail/a').run(() => {
    throw new Error('no such address');
  });
  for (const payload of [1, 2]) {
    const { id } = await client.publisher().publish('mail/a', payload);
    await untilState(queue, 'mail/a', id, 'dead');
  }
  expect(heard).toEqual(['no such address', 'no such address']);
  await eventually(() => warnings.length === 1);
  expect(warnings[0]!.message).toBe('onError failed: the log is full');
});
