/**
 * A worker that stops cleanly on SIGTERM: `npx tsx examples/graceful-stop.ts [URL]`. Without a URL, the queue runs in this process.
 *
 * The worker finishes its running tasks. Tasks that it has not begun go back to the queue at once, and no attempt is lost.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { openQueue } from 'ebbmark';
import { Client } from 'ebbmark/client';

/** Below the system's grace period (Kubernetes: terminationGracePeriodSeconds). Tasks that take longer go back to the queue. */
const GRACE_MS = 20_000;

const target = process.argv[2] ?? (await openQueue({ store: 'sqlite::memory:' }));
const client = new Client(target);
const publisher = client.publisher();
const worker = client.subscriber('steps');

async function stop(): Promise<void> {
  console.log('stopping');
  try {
    await client.drain({ timeoutMs: GRACE_MS });
    console.log('stopped; no task was lost');
  } catch (error) {
    console.log(`stopped with an error: ${(error as Error).message}`);
    process.exitCode = 1;
  } finally {
    if (typeof target !== 'string') await target.stop();
  }
}
process.once('SIGTERM', stop);
process.once('SIGINT', stop);

await publisher.publish('steps', 1);
console.log('working; to stop, send SIGTERM or press Ctrl-C');
await worker.run(async (task) => {
  console.log(`step ${task.payload} begins`);
  await sleep(300);
  await publisher.publish('steps', Number(task.payload) + 1);
  console.log(`step ${task.payload} done`);
});
