/** The loads that `npm run bench:peers` runs on each queue. */
import { setTimeout as sleep } from 'node:timers/promises';
import { PAYLOAD } from '../support/payload.ts';
import { percentile, together } from '../support/rounds.ts';

interface Payload {
  readonly text: string;
  readonly sentAt?: number;
}

/** The common interface of all queues. Each file in `queues/` implements it. */
export interface Contender {
  enqueue(topic: string, payload: Payload): Promise<unknown>;
  enqueueAll(topic: string, payloads: readonly Payload[]): Promise<unknown>;
  /** Runs the handler for each task of all topics. Returns a function that stops the workers. */
  work(handler: (payload: Payload) => Promise<void>, concurrency: number): Promise<() => Promise<unknown>>;
}

interface Load {
  readonly unit: 'tasks/s' | 'ms';
  readonly topics: number;
  /** The names of the measured values, such as `p50` and `p99`, if `measure` returns several. */
  readonly figures?: readonly string[];
  /** Runs the load, and returns its figures. @param scale multiplies the usual number of tasks */
  measure(queue: Contender, topics: readonly string[], scale: number): Promise<number | readonly number[]>;
}

const CALLERS = 64;
const BATCH = 200;
const BATCH_CALLERS = 4;
const ENQUEUE_MS = 1_000;
const BACKLOG = 20_000;
const PACE_MS = 10;
/**
 * The number of tasks in the latency load. Its warm-up run has the same size, and 200 tasks were too few for V8 to
 * optimize the queues' code.
 */
const PACED_TASKS = 1_000;

const payloadsOf = (count: number): Payload[] => Array.from({ length: count }, () => ({ text: PAYLOAD }));

export const LOADS: Readonly<Record<string, Load>> = {
  'enqueue in batches': {
    unit: 'tasks/s',
    topics: 1,
    measure: async (queue, [topic]) =>
      BATCH * (await callsPerSecond(BATCH_CALLERS, () => queue.enqueueAll(topic!, payloadsOf(BATCH)))),
  },
  'enqueue one by one, 64 callers': {
    unit: 'tasks/s',
    topics: 1,
    measure: (queue, [topic]) => callsPerSecond(CALLERS, () => queue.enqueue(topic!, { text: PAYLOAD })),
  },
  'enqueue one by one, 2,000 topics': {
    unit: 'tasks/s',
    topics: 2_000,
    measure(queue, topics) {
      let sent = 0;
      return callsPerSecond(CALLERS, () => queue.enqueue(topics[sent++ % topics.length]!, { text: PAYLOAD }));
    },
  },
  'work off, one topic': { unit: 'tasks/s', topics: 1, measure: workOff },
  'work off, 2,000 topics': { unit: 'tasks/s', topics: 2_000, measure: workOff },
  'enqueue to handler at 100/s': { unit: 'ms', topics: 1, figures: ['p50', 'p99'], measure: untilHandled },
};

async function callsPerSecond(callers: number, call: () => Promise<unknown>): Promise<number> {
  let calls = 0;
  const start = performance.now();
  await together(callers, async () => {
    for (; performance.now() - start < ENQUEUE_MS; calls++) await call();
  });
  return (calls * 1_000) / (performance.now() - start);
}

/** Fills the queue, then drains it. Returns tasks per second, measured from the first handler call to the last. */
async function workOff(queue: Contender, topics: readonly string[], scale: number): Promise<number> {
  const backlog = BACKLOG * scale;
  const batch = Math.min(BATCH, backlog / topics.length);
  let calls = 0;
  await together(BATCH_CALLERS, async () => {
    while (calls * batch < backlog) await queue.enqueueAll(topics[calls++ % topics.length]!, payloadsOf(batch));
  });
  const times = await handle(queue, backlog, () => performance.now());
  return (backlog * 1_000) / (times.at(-1)! - times[0]!);
}

async function untilHandled(queue: Contender, [topic]: readonly string[], scale: number): Promise<readonly number[]> {
  const tasks = PACED_TASKS * scale;
  const waits = handle(queue, tasks, ({ sentAt }) => performance.now() - sentAt!);
  for (let sent = 0; sent < tasks; sent++) {
    await sleep(PACE_MS);
    void queue.enqueue(topic!, { text: PAYLOAD, sentAt: performance.now() });
  }
  return [percentile(await waits, 0.5), percentile(await waits, 0.99)];
}

/** Handles `tasks` tasks, and returns the value of `sample` for each. */
async function handle(queue: Contender, tasks: number, sample: (payload: Payload) => number): Promise<number[]> {
  const samples: number[] = [];
  let finish = (): void => {};
  const finished = new Promise<void>((resolve) => (finish = resolve));
  const stop = await queue.work(async (payload) => {
    if (samples.push(sample(payload)) === tasks) finish();
  }, CALLERS);
  await finished;
  await stop();
  return samples;
}
