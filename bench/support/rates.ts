/** Fills and drains a queue with concurrent callers, and measures the rate in tasks a second. */
import { setMaxListeners } from 'node:events';
import type { JsonValue, Queue } from '../../src/api/queue.ts';
import { tasksOf } from './payload.ts';
import { together } from './rounds.ts';

interface Load {
  readonly topics: readonly string[];
  readonly tasks: number;
  readonly callers: number;
  /** Tasks in one call. */
  readonly batch: number;
}

/** Enqueues into the topics round robin. */
export async function enqueueRate(queue: Queue, { topics, tasks, callers, batch }: Load): Promise<number> {
  const input = tasksOf(batch);
  let calls = Math.ceil(tasks / batch);
  const start = performance.now();
  await together(callers, async () => {
    while (calls-- > 0) await queue.enqueue(topics[calls % topics.length]!, input);
  });
  return (tasks * 1000) / (performance.now() - start);
}

/** Leases and acks all tasks. With `oneTopicEach`, each caller leases from a single topic. */
export async function drainRate(
  queue: Queue,
  { topics, tasks, callers, batch }: Load,
  oneTopicEach = false,
): Promise<number> {
  const allLeased = new AbortController();
  setMaxListeners(callers, allLeased.signal);
  const request = { max: batch, leaseMs: 600_000, waitMs: 5_000, signal: allLeased.signal };
  let leased = 0;
  let acked = 0;
  const start = performance.now();
  await together(callers, async (index) => {
    const names = oneTopicEach ? [topics[index % topics.length]!] : topics;
    while (leased < tasks) {
      const got = await queue.lease({ topics: names, ...request });
      leased += got.length;
      if (leased >= tasks) allLeased.abort();
      if (got.length === 0) continue;
      const { ack } = await queue.settle({ ack: got.map(({ leaseId }) => ({ leaseId })) });
      for (const item of ack) if (item.ok) acked++;
    }
  });
  const tookMs = performance.now() - start;
  if (acked !== tasks) throw new Error(`failed to drain the queue: acked ${acked} of ${tasks} tasks`);
  return (tasks * 1000) / tookMs;
}

/** Enqueues one task into each of `topics` topics, 1,000 calls at a time. */
export async function fillTopics(queue: Queue, topics: number, nameOf: (index: number) => string, payload: JsonValue) {
  for (let first = 0; first < topics; first += 1_000) {
    const names = Array.from({ length: Math.min(1_000, topics - first) }, (_, index) => nameOf(first + index));
    await Promise.all(names.map((name) => queue.enqueue(name, { payload })));
  }
}
