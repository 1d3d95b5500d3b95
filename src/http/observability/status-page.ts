import { systemTimers } from '../../api/environment.ts';
import type { BusyTopic, Queue, QueueStatus } from '../../api/queue.ts';
import { nullIf, QueueError } from '../../core/errors.ts';
import { withTimeout } from '../../core/runtime.ts';
import { columns, count, duration, safeText, size } from '../../core/text.ts';
import type { BudgetUsage } from '../overload/budgets.ts';
import { VERSION } from '../version.ts';

/** The content of the status page. */
export interface Status {
  readonly version: string;
  readonly uptimeMs: number;
  readonly queue: QueueStatus;
  /** The busiest topics. */
  readonly topics: readonly BusyTopic[];
  /** The usage of the HTTP server's budgets. Absent in a process that serves no requests. */
  readonly budgets?: BudgetUsage;
  /** Log lines that were dropped. Absent if they are not counted. */
  readonly logLinesDropped?: number;
}

/** The parts of a status that come from the server. */
export type ServerStatus = Pick<Status, 'budgets' | 'logLinesDropped'>;

/** Reads the status of a queue. This scans all resident topics, so cache the result. */
export async function readStatus(queue: Pick<Queue, 'status' | 'busiest'>, server: ServerStatus = {}): Promise<Status> {
  // Lists no topics instead of failing during an outage, when operators need the page most.
  const topics = (await queue.busiest().catch(nullIf('store-unavailable', 'shutting-down'))) ?? [];
  const status = queue.status();
  return { version: VERSION, uptimeMs: Math.max(0, Date.now() - status.startedAt), queue: status, topics, ...server };
}

/** The status as plain text for people. */
export function statusText(status: Status): string {
  const { version, uptimeMs, queue, topics } = status;
  const now = columns(
    ['now', '', 'since the start', ''],
    [
      ['ready', queue.ready, 'published', queue.enqueued],
      ['delayed', queue.delayed, 'deduplicated', queue.deduplicated],
      ['leased', queue.leased, 'delivered', queue.delivered],
      ['dead', queue.dead, 'redelivered', queue.redelivered],
      ['waiting calls', queue.waiting, 'completed', queue.succeeded],
      ['active topics', queue.activeTopics, 'failed', queue.failed],
      ['shards owned', `${queue.shards.owned} of ${queue.shards.total}`, 'dead-lettered', queue.deadLettered],
      ['servers', queue.servers, 'expired', queue.expired],
      [
        'oldest ready in memory',
        queue.oldestReadyMs === null ? '–' : duration(queue.oldestReadyMs),
        'refused, no room',
        queue.refused,
      ],
      ['', '', 'fired by schedules', queue.firings],
    ],
  );
  const busiest = columns(
    ['topic', 'waiting', 'bytes', 'leased', 'subscribers', 'idle', 'dead', ''],
    topics.map(({ topic, counts, waitingBytes, subscribers, idle, paused }) => [
      safeText(topic),
      counts.ready + counts.delayed,
      waitingBytes,
      counts.leased,
      subscribers,
      idle,
      counts.dead,
      paused ? 'paused' : '',
    ]),
  );
  const server = serverText(status);
  const space = queue.space === null ? '' : ` (${size(queue.space.bytes)}, of it ${size(queue.space.freeBytes)} free)`;
  return [
    `Ebbmark ${version}, up ${duration(uptimeMs)}, store ${safeText(queue.store)}${space}`,
    ...(server === '' ? [] : [server]),
    now,
    ...(queue.residentTopics < queue.activeTopics
      ? ['Only topics in memory are ranked. `ebbmark topics` lists all.']
      : []),
    topics.length > 0 ? `${busiest}\n` : `No topic ${queue.activeTopics > 0 ? 'in memory ' : ''}is active.\n`,
  ].join('\n\n');
}

function serverText({ budgets, logLinesDropped }: Status): string {
  const facts: (readonly [string, string])[] = [];
  if (budgets !== undefined) {
    const { connections, tasks, memory, refused } = budgets;
    const bytes = (some: number): string => `${size(some)} (${count(some)})`;
    facts.push(
      ['connections', `${count(connections.now)} of ${count(connections.limit)}`],
      ['tasks', `${count(tasks.now)} of ${count(tasks.limit)}`],
      ['memory, input', `${bytes(memory.input.now)} of ${bytes(memory.input.limit)}`],
      ['memory, rest', `${bytes(memory.rest.now)} of ${bytes(memory.rest.limit)}`],
    );
    const reasons = Object.entries(refused)
      .filter(([, times]) => times > 0)
      .map(([reason, times]) => `${reason} ${count(times)}`);
    const all = Object.values(refused).reduce((sum, times) => sum + times, 0);
    facts.push(['requests refused', reasons.length === 0 ? '0' : `${count(all)} (${reasons.join(', ')})`]);
  }
  if (logLinesDropped !== undefined) facts.push(['log lines dropped', count(logLinesDropped)]);
  return facts.map(([name, value]) => `${name.padEnd(17)}  ${value}`).join('\n');
}

/** How long a status is cached. */
const CACHE_MS = 1_000;
const MAX_CONCURRENT = 8;
const ANSWER_WITHIN_MS = 2_000;

/** Serves the status from a cache, with limits on concurrency and duration. */
export class StatusCache {
  readonly #read: () => Promise<Status>;
  #requests = 0;
  #last: Promise<Status> | null = null;
  #readAt = Number.NEGATIVE_INFINITY;

  constructor(read: () => Promise<Status>) {
    this.#read = read;
  }

  /**
   * Admits a request.
   * @returns a function to call once the answer is sent, or the client has disconnected
   * @throws QueueError `busy`
   */
  enter(): () => void {
    if (this.#requests >= MAX_CONCURRENT)
      throw new QueueError(
        'busy',
        `The server answers at most ${MAX_CONCURRENT} requests for the status at once; try again in a moment`,
      );
    this.#requests++;
    let left = false;
    return () => {
      if (!left) this.#requests--;
      left = true;
    };
  }

  /** Returns the status, from the cache if it is fresh. @throws QueueError `busy` after ANSWER_WITHIN_MS */
  read(): Promise<Status> {
    const late = `The server could not read its status within ${ANSWER_WITHIN_MS} ms; try again in a moment`;
    return withTimeout(systemTimers, this.#cached(), ANSWER_WITHIN_MS, () => new QueueError('busy', late));
  }

  /** Reads at most once in `CACHE_MS`, and never twice at the same time. */
  #cached(): Promise<Status> {
    const now = performance.now();
    if (this.#last === null || now - this.#readAt >= CACHE_MS) {
      const reading = this.#read();
      this.#last = reading;
      this.#readAt = Number.POSITIVE_INFINITY;
      reading.then(
        () => {
          this.#readAt = now;
        },
        // Failures are not cached.
        () => {
          this.#last = null;
        },
      );
    }
    return this.#last;
  }
}
