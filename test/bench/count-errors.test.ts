import { expect, onTestFinished, test } from 'vitest';
import { countFailures, countTrouble } from '../../bench/support/count-errors.ts';
import { ERRORS, Windows } from '../../bench/support/windows.ts';
import { type Backend, Client, QueueError } from '../../src/client/index.ts';
import { openQueue } from '../../src/index.ts';
import { tapped } from '../client/support/queue.ts';

/** Starts a client whose errors are counted. `failing` replaces some calls of its queue. */
async function start(failing: (queue: Backend) => Partial<Backend>) {
  const windows = new Windows(1, 60_000);
  windows.begin(Date.now());
  const queue = await openQueue({ store: 'sqlite::memory:' });
  onTestFinished(() => queue.stop());
  const client = new Client(countFailures(tapped(queue, failing(queue)), windows), { onError: countTrouble(windows) });
  onTestFinished(() => client.close());
  const counted = () => ERRORS.flatMap((kind) => Array.from({ length: windows.total.errors(kind) }, () => kind));
  return { client, counted };
}

/** Wraps a call so that its first attempt fails. */
function once<A extends unknown[], R>(code: 'busy' | 'store-unavailable', call: (...args: A) => Promise<R>) {
  let isFirst = true;
  return async (...args: A): Promise<R> => {
    if (!isFirst) return call(...args);
    isFirst = false;
    throw new QueueError(code);
  };
}

test('a failed call is counted even if a retry succeeds', async () => {
  const { client, counted } = await start((queue) => ({
    enqueueMany: once('busy', (...args: Parameters<Backend['enqueueMany']>) => queue.enqueueMany(...args)),
    task: once('store-unavailable', (...args: Parameters<Backend['task']>) => queue.task(...args)),
    lease: once('busy', (...args: Parameters<Backend['lease']>) => queue.lease(...args)),
    settle: once('store-unavailable', (...args: Parameters<Backend['settle']>) => queue.settle(...args)),
  }));
  void client.subscriber('echo').run(({ payload }) => payload);
  const handle = await client.publisher().publish('echo', 1);
  expect(await handle.result()).toBe(1);
  expect(counted()).toEqual(['unavailable', 'broker_busy', 'pull_errors', 'completion_errors']);
});

test('a failed call counts once, although the client also reports it', async () => {
  const { client, counted } = await start(() => ({ lease: () => Promise.reject(new QueueError('forbidden')) }));
  await expect(client.subscriber('echo').run(() => 1)).rejects.toThrow('forbidden');
  expect(counted()).toEqual(['pull_errors']);
});

test('a refused settlement is counted, although its call succeeded', async () => {
  const { client, counted } = await start(() => ({}));
  void client.subscriber('echo').run(() => 'x'.repeat(2_000_000));
  const handle = await client.publisher().publish('echo', 1);
  await expect(handle.result()).rejects.toThrow('dead');
  expect(counted()).toEqual(['completion_errors']);
});
