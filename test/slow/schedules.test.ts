/**
 * Kills a real server right after a firing is delivered, before the schedule has recorded that firing. The schedule
 * must still create exactly one task for each second.
 */
import { expect, it } from 'vitest';
import { firedFor, seconds } from '../support/firings.ts';
import { serve, serveAgain } from '../support/serve.ts';
import { kill } from '../support/server-process.ts';
import { tempStore } from '../support/temp.ts';

const LASTS_MS = 20_000;
/** The server is killed after this many delivered firings. */
const KILL_EVERY = 3;

// Without a dedup window, only the schedule itself can prevent a duplicate firing.
it.each([
  ['acknowledged before the kill', true],
  ['left to its lease', false],
] as const)('each second has one task, %s', async (_about, acks) => {
  const store = tempStore();
  let server = await serve(store);
  await server.queue.configure('t', { dedupWindowMs: 0 });
  const made = await server.queue.setSchedule('s', { topic: 't', pattern: '* * * * * *', payload: 1 });
  const end = made.createdAt + LASTS_MS;
  let [firings, kills] = [0, 0];
  for (let last = 0; last < end;) {
    const [task] = await server.queue.lease({ topics: ['t'], waitMs: 30_000, leaseMs: 60_000 });
    last = Math.max(last, Date.parse(task!.metadata['ebbmark-fired-for']!));
    const isLast = ++firings % KILL_EVERY === 0;
    if (acks || !isLast) await server.queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    if (!isLast) continue;
    await kill(server);
    kills++;
    server = await serveAgain(server, store);
  }
  await server.queue.deleteSchedule('s');
  const times = await firedFor(server.queue, 't');
  console.log(`${times.length} firings, ${kills} kills`);
  expect(times).toEqual(seconds(made.createdAt, times.at(-1)!));
  expect(times.at(-1)).toBeGreaterThanOrEqual(end);
  expect(kills).toBeGreaterThanOrEqual(3);
});
