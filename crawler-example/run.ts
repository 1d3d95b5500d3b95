import { Client, QueueError, RetryAfterError, type Task, UnrecoverableError } from '../src/client/index.ts';
import type { Frontier } from './frontier.ts';
import type { CrawlOptions, CrawlSettings } from './options.ts';
import type { CrawlSummary, Stats } from './progress.ts';
import type { Verdict, Worker } from './worker.ts';

/** How long one call waits for the end of the crawl. */
const WAIT_MS = 20_000;

/** Gives tasks to the worker until the crawl is over. The client leases them, and extends their leases. */
export class Run {
  readonly #frontier: Frontier;
  readonly #worker: Worker;
  readonly #stats: Stats;
  readonly #settings: CrawlSettings;
  readonly #options: CrawlOptions;
  /** Ends the fetches that workers share, after the grace time. */
  readonly #ended: AbortController;
  /** Aborted when the run takes no further tasks. */
  readonly #stopping = new AbortController();
  readonly #inHand = new Set<AbortController>();
  readonly #startedAt = performance.now();
  /** Slots that wait for a task, or work on one. */
  #busy = 0;
  #outcome: CrawlSummary['reason'] | Error | null = null;

  constructor(
    frontier: Frontier,
    worker: Worker,
    stats: Stats,
    settings: CrawlSettings,
    options: CrawlOptions,
    ended: AbortController,
  ) {
    this.#frontier = frontier;
    this.#worker = worker;
    this.#stats = stats;
    this.#settings = settings;
    this.#options = options;
    this.#ended = ended;
  }

  get elapsedMs(): number {
    return performance.now() - this.#startedAt;
  }

  async untilEnd(): Promise<CrawlSummary['reason']> {
    const { concurrency, leaseMs, graceMs } = this.#settings;
    const { signal } = this.#options;
    if (signal?.aborted) return 'stopped';
    const client = clientOf(this.#frontier);
    // A task that is leased ahead would keep other crawlers from its host.
    const subscriber = client.subscriber('*', { leaseMs, prefetch: 0 });
    let grace: NodeJS.Timeout | undefined;
    this.#stopping.signal.addEventListener('abort', () => {
      subscriber.startDraining();
      grace = setTimeout(() => this.#abortWork(), graceMs);
    });
    signal?.addEventListener('abort', () => this.#stop('stopped'), { signal: this.#stopping.signal });

    const stopReports = this.#report();
    const fail = (error: Error): void => this.#stop(error);
    const watching = this.#watch().catch(fail);
    const tasks = subscriber[Symbol.asyncIterator]();
    await Promise.all(Array.from({ length: concurrency }, () => this.#slot(tasks).catch(fail)));
    this.#stop('max-pages');
    clearTimeout(grace);
    this.#abortWork();
    client.close();
    await Promise.all([watching, stopReports()]);
    if (this.#outcome instanceof Error) throw this.#outcome;
    return this.#outcome!;
  }

  /** The first reason counts, unless an error follows it. */
  #stop(outcome: CrawlSummary['reason'] | Error): void {
    if (outcome instanceof Error && !(this.#outcome instanceof Error)) this.#outcome = outcome;
    this.#outcome ??= outcome;
    this.#stopping.abort();
  }

  /** Stops the run when no crawler has work left. */
  async #watch(): Promise<void> {
    const { signal } = this.#stopping;
    try {
      while (!signal.aborted) if (await this.#frontier.drained(WAIT_MS, signal)) this.#stop('empty');
    } catch (error) {
      if (!signal.aborted) throw error;
    }
  }

  async #slot(tasks: AsyncIterator<Task>): Promise<void> {
    // Each busy slot counts as one page, so that the crawl never stores more than `maxPages`.
    while (this.#stats.stored + this.#busy < (this.#settings.maxPages ?? Number.POSITIVE_INFINITY)) {
      this.#busy++;
      const next = await tasks.next();
      if (next.done) return;
      await this.#carryOut(next.value);
      this.#busy--;
    }
  }

  async #carryOut(task: Task): Promise<void> {
    const work = new AbortController();
    task.signal.addEventListener('abort', () => work.abort());
    this.#inHand.add(work);
    try {
      await settle(task, await this.#worker.work(task, work.signal));
    } catch (error) {
      if (!(error instanceof QueueError && error.code === 'lease-lost')) throw error;
      this.#stats.lost++;
    } finally {
      this.#inHand.delete(work);
    }
  }

  /** Aborts all fetches. The worker gives their tasks back. */
  #abortWork(): void {
    this.#ended.abort();
    for (const work of this.#inHand) work.abort();
  }

  /** Starts progress reports. @returns a function that sends the last one and stops */
  #report(): () => Promise<void> {
    const { onProgress } = this.#options;
    if (onProgress === undefined) return async () => {};
    let before = { fetched: 0, elapsedMs: 0 };
    let running: Promise<void> | null = null;
    const once = async (): Promise<void> => {
      const counts = await this.#frontier.counts();
      const { elapsedMs } = this;
      const { fetched } = this.#stats;
      const rate = ((fetched - before.fetched) * 1000) / Math.max(1, elapsedMs - before.elapsedMs);
      before = { fetched, elapsedMs };
      const { maxPages } = this.#settings;
      onProgress({ stats: this.#stats, counts, inHand: this.#inHand.size, elapsedMs, rate, maxPages });
    };
    // The slots meet the same error, and report it.
    const start = (): Promise<void> =>
      (running ??= once()
        .catch(() => {})
        .finally(() => {
          running = null;
        }));
    const timer = setInterval(start, this.#settings.progressMs);
    return async () => {
      clearInterval(timer);
      await running;
      await start();
    };
  }
}

const clientOf = (frontier: Frontier): Client => {
  const unused = (): Promise<never> => Promise.reject(new Error('this client only subscribes'));
  return new Client({
    lease: (request) => frontier.lease(request),
    settle: (request) => frontier.settle(request),
    enqueue: unused,
    task: unused,
  });
};

function settle(task: Task, verdict: Verdict): Promise<void> {
  if (verdict.kind === 'ack') return task.success();
  if (verdict.kind === 'release') return task.release();
  if (verdict.kind === 'dead') return task.fail(new UnrecoverableError(verdict.reason));
  const { delayMs, reason } = verdict;
  return task.fail(delayMs === undefined ? reason : new RetryAfterError(delayMs, reason));
}
