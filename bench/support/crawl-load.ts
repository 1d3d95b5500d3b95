/**
 * A paced crawl that leaves many deleted rows (tombstones) behind. Each round fetches pages, adds links, cancels
 * delayed tasks and purges topics. Each round also times the calls that would slow down if they had to scan the
 * tombstones.
 */
import { randomInt } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import type { HttpQueue } from '../../src/client/http-queue.ts';
import { PAYLOAD } from './payload.ts';
import { timed } from './rounds.ts';
import { topicAt } from './three-servers.ts';

const ROUND_MS = 1_000;
const PER_ROUND = { pages: 30, traps: 5 };
/** The prefix `trap/*` is purged once in this many rounds. */
const ROUNDS_PER_PURGE = 10;
const DAY_MS = 86_400_000;

/** The milliseconds of each timed read in one round. */
export type RoundTimes = Readonly<Record<string, number>>;

export interface Crawl {
  readonly queues: readonly HttpQueue[];
  readonly topics: number;
  readonly seconds: number;
  /**
   * The number of unmeasured rounds at the start. The first rounds are slow. If they were the baseline, a slowdown at
   * the end of the crawl would not show.
   */
  readonly warmUpRounds: number;
  /** A read that the crawl cannot affect. It shows how fast the machine is. */
  readonly control: () => Promise<unknown>;
  readonly progress: (text: string) => void;
}

export async function runCrawl({
  queues,
  topics,
  seconds,
  warmUpRounds,
  control,
  progress,
}: Crawl): Promise<readonly RoundTimes[]> {
  const rounds: RoundTimes[] = [];
  // Adds two delayed tasks that are never cancelled: one due in a day, and one in three days. Each round adds and
  // cancels a task that is due between the two, which leaves a tombstone. So a listing of the two tasks must cross all
  // those tombstones.
  await queues[0]!.enqueue(
    'recrawl',
    [DAY_MS, 3 * DAY_MS].map((delayMs) => ({ payload: PAYLOAD, delayMs })),
  );
  for (let round = 1; round <= warmUpRounds; round++) await runRound(queues[round % queues.length]!, -round, topics);
  for (const endAt = performance.now() + seconds * 1_000; performance.now() < endAt;) {
    if (rounds.length % 60 === 0) progress(`crawl: ${Math.round((endAt - performance.now()) / 1_000)} s left`);
    const queue = queues[rounds.length % queues.length]!;
    const [times] = await Promise.all([runRound(queue, rounds.length, topics), sleep(ROUND_MS)]);
    rounds.push({ ...times, control: await timed(control) });
  }
  return rounds;
}

async function runRound(queue: HttpQueue, round: number, topics: number): Promise<RoundTimes> {
  const anyHost = (): string => topicAt(randomInt(topics));
  const times = {
    'lease and ack': await timed(() => fetchPages(queue)),
    'a parked topic': await timed(() => queue.topic(anyHost()).catch(ignoreEmpty)),
    'tasks of a topic with cancelled ones': await timed(() => queue.tasks('recrawl', { state: 'delayed' })),
    'topics of a purged prefix': await timed(() => queue.topics({ prefix: 'trap/' })),
  };
  const many = <T>(length: number, make: (id: string) => T) =>
    Array.from({ length }, (_, index) => ({ payload: PAYLOAD, ...make(`${round}-${index}`) }));
  await queue.enqueueMany([
    ...many(PER_ROUND.pages, (messageId) => ({ topic: anyHost(), messageId })),
    ...many(PER_ROUND.traps, (id) => ({ topic: `trap/${id}` })),
  ]);
  const delayAndCancel = async (topic: string): Promise<void> => {
    const [task] = await queue.enqueue(topic, [{ payload: PAYLOAD, delayMs: DAY_MS + randomInt(DAY_MS) }]);
    await queue.cancel(topic, task!.id!);
  };
  await Promise.all(['recrawl', anyHost(), anyHost()].map(delayAndCancel));
  await queue.purge(round % ROUNDS_PER_PURGE === 0 ? 'trap/*' : anyHost()).catch(ignoreEmpty);
  return times;
}

function ignoreEmpty(error: { readonly code?: string }): void {
  if (error.code !== 'topic-not-found') throw error;
}

async function fetchPages(queue: HttpQueue): Promise<void> {
  for (let left = PER_ROUND.pages; left > 0;) {
    const tasks = await queue.lease({ topics: ['tenant/*'], max: left, waitMs: 20_000 });
    if (tasks.length === 0) throw new Error('crawl: a lease has found no task');
    await queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) });
    left -= tasks.length;
  }
}
