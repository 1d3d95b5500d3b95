/**
 * Waits for the results of tasks: `npx tsx examples/request-and-reply.ts [URL]`. Without a URL, the queue runs in this
 * process.
 */

import { openQueue } from 'ebbmark';
import { Client, ResultTimeoutError } from 'ebbmark/client';

const target = process.argv[2] ?? (await openQueue({ store: 'sqlite::memory:' }));
const client = new Client(target);
const publisher = client.publisher();

const call = async (topic: string, payload: number[], timeoutMs = 10_000): Promise<unknown> => {
  const handle = await publisher.publish(topic, payload);
  return handle.result({ timeoutMs });
};

// No worker is running yet. The timeout ends the wait, but not the task.
const early = await publisher.publish('sum', [1, 2, 3]);
await early.result({ timeoutMs: 50 }).catch((error: unknown) => {
  if (error instanceof ResultTimeoutError) console.log('no worker yet');
});

void client.subscriber('sum').run((task) => task.payload.reduce((sum: number, n: number) => sum + n, 0), {
  concurrency: 4,
});

console.log(`1 + 2 + 3 = ${await early.result({ timeoutMs: 10_000 })}`);
const sums = await Promise.all([call('sum', [4, 5]), call('sum', [6, 7]), call('sum', [8, 9])]);
console.log(`and ${sums.join(', ')}`);

await client.drain();
if (typeof target !== 'string') await target.stop();
