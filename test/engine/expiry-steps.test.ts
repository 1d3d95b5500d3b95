/** The task expirer reads a block of tasks in steps, and calls change those tasks in between. */
import { expect, onTestFinished, test, vi } from 'vitest';
import { Engine } from '../../src/engine/engine.ts';
import { started } from './support/server.ts';

const { shrinkingStep } = Engine.prototype;

test('a task expires although it got its time to live right after the expirer had passed it', async () => {
  const server = await started({ isTenantActive: () => true });
  const { queue } = server;
  await queue.enqueue('t', [{ payload: 1, messageId: 'm' }, ...Array(100).fill({ payload: 2, ttlMs: 1_000 })]);
  const step = vi.spyOn(Engine.prototype, 'shrinkingStep').mockImplementationOnce(function (this: Engine, ...args) {
    const replace = () => queue.enqueue('t', { payload: 3, messageId: 'm', onDuplicate: 'replace', ttlMs: 5_000 });
    return shrinkingStep.apply(this, args).finally(replace);
  });
  onTestFinished(() => step.mockRestore());
  await server.pass(10_000);
  expect((await queue.topic('t')).counts.ready).toBe(0);
});
