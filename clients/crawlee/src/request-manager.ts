import { randomUUID } from 'node:crypto';
import type { Request, Source } from '@crawlee/core';
import { HttpQueue, keyFromEnvironment, QueueError } from 'ebbmark/client';
import { Forefront, NORMAL_PRIORITY } from './forefront.ts';
import { Leases, MAX_BATCH } from './leases.ts';
import {
  failureOf,
  fromPayload,
  hasFailed,
  infoOf,
  messageIdOf,
  type OperationInfo,
  toPayload,
  topicOf,
  toRequest,
  warnIfRedirectSkipped,
} from './requests.ts';
import { RETRIED_CODES, retry } from './retry.ts';

/** By default, the server takes 8 MiB in one call. Escapes and message ids can more than double a batch. */
const MAX_BATCH_BYTES = 2 * 1024 * 1024;
const YEAR_MS = 365 * 86_400_000;

export interface RequestManagerOptions {
  /** The name of the queue. Crawlers with the same name share it. */
  readonly name: string;
  /** The address of the server. Default: EBBMARK_URL, or http://127.0.0.1:8080. */
  readonly url?: string;
  /** The API key. Default: the value of EBBMARK_KEY, or the content of the file that EBBMARK_KEY_FILE names. */
  readonly key?: string;
  /** The pause between two requests to a site, in milliseconds. If it is set, a site gets one request at a time. */
  readonly delayMs?: number;
  /** The limit of concurrent requests to a site, if there is no delay. Default: no limit. */
  readonly concurrency?: number | null;
  /**
   * Other crawlers get the requests of a dead crawler after this many milliseconds. Default: 60,000. No handler may block
   * the event loop for longer.
   */
  readonly leaseMs?: number;
}

type Sources = Iterable<Source | string> | AsyncIterable<Source | string>;

interface AddOptions {
  readonly forefront?: boolean;
}

interface BatchOptions extends AddOptions {
  readonly batchSize?: number;
  readonly maxNewRequests?: number;
}

/** A request manager for Crawlee 3 and 4. It keeps the requests in Ebbmark, in one topic for each host. */
export class EbbmarkRequestManager {
  readonly name: string;
  readonly id: string;
  /**
   * The time-outs of a request's handler and of its error handler. After their sum, the request counts as abandoned.
   * Crawlee sets both for its option `requestQueue`.
   */
  requestLockSecs = 3_600;
  internalTimeoutMillis = 300_000;

  readonly #queue: HttpQueue;
  readonly #prefix: string;
  readonly #delayMs: number;
  readonly #concurrency: number | null;
  readonly #leases: Leases;
  readonly #forefront = new Forefront();
  /** The server's last counts, plus the requests that this crawler has added and handled since. */
  #counts = { handled: 0, pending: 0 };
  #configured: Promise<unknown> | null = null;

  constructor({ name, url, key, delayMs = 0, concurrency = null, leaseMs = 60_000 }: RequestManagerOptions) {
    if (typeof name !== 'string' || name === '' || name.includes('*')) {
      throw new TypeError(`name: ${JSON.stringify(name)} is not a name without *; for example: "books-1"`);
    }
    this.name = name;
    this.id = name;
    const address = url ?? process.env.EBBMARK_URL ?? 'http://127.0.0.1:8080';
    this.#queue = new HttpQueue(address, { key: key ?? keyFromEnvironment() });
    this.#prefix = `${name}/*`;
    this.#delayMs = delayMs;
    this.#concurrency = concurrency;
    this.#leases = new Leases(this.#queue, this.#prefix, leaseMs);
  }

  async addRequest(source: Source, { forefront = false }: AddOptions = {}): Promise<OperationInfo> {
    const [info] = await this.#add([toRequest(source)], forefront);
    return info!;
  }

  async addRequests(sources: Sources, options: AddOptions = {}) {
    const { addedRequests } = await this.addRequestsBatched(sources, options);
    return { processedRequests: addedRequests, unprocessedRequests: [] };
  }

  /** Resolves when all requests are stored. */
  async addRequestsBatched(
    sources: Sources,
    { forefront = false, batchSize = MAX_BATCH, maxNewRequests = Infinity }: BatchOptions = {},
  ) {
    const addedRequests: OperationInfo[] = [];
    const requestsOverLimit: Source[] = [];
    const batch: Request[] = [];
    let batchBytes = 0;
    let remaining = maxNewRequests;
    const flush = async (): Promise<void> => {
      batchBytes = 0;
      const infos = await this.#add(batch.splice(0), forefront);
      remaining -= infos.filter((info) => !info.wasAlreadyPresent).length;
      addedRequests.push(...infos);
    };
    for await (const given of sources) {
      const source = typeof given === 'string' ? { url: given } : given;
      if (remaining <= 0) {
        requestsOverLimit.push(source);
        continue;
      }
      const request = toRequest(source);
      batch.push(request);
      batchBytes += Buffer.byteLength(JSON.stringify(request));
      if (batch.length >= Math.min(batchSize, MAX_BATCH, remaining) || batchBytes >= MAX_BATCH_BYTES) await flush();
    }
    if (batch.length > 0) await flush();
    return { addedRequests, requestsOverLimit, waitForAllRequestsToBeAdded: Promise.resolve<OperationInfo[]>([]) };
  }

  /** `R` lets Crawlee choose the type of the request's `userData`. */
  async fetchNextRequest<R extends Request = Request>(): Promise<R | null> {
    await this.#leases.poll();
    const task = this.#leases.take();
    if (task === undefined) return null;
    this.#forefront.onLeased(task.topic, task.priority);
    let request: Request;
    try {
      request = fromPayload(task.payload);
    } catch (error) {
      const reason = `the payload is no request of Crawlee: ${error}`.slice(0, 1_000);
      console.error(`failed to read a task of ${task.topic}, which becomes a dead letter: ${reason}`);
      await this.#leases.settle({ nack: [{ leaseId: task.leaseId, dead: true, reason }] });
      return this.fetchNextRequest();
    }
    // As in Crawlee's own queue, a request that was added with `handledAt` only blocks its key.
    if (request.handledAt) {
      await this.#leases.settle({ ack: [{ leaseId: task.leaseId }] });
      return this.fetchNextRequest();
    }
    request.id = task.id;
    // Only a fetch in this attempt tells a skipped redirect from a forbidden page.
    delete request.loadedUrl;
    const deadline = performance.now() + 1000 * this.requestLockSecs + this.internalTimeoutMillis;
    this.#leases.active.set(task.id, { ...task, request, deadline });
    return request as R;
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<Request> {
    for (let request = await this.fetchNextRequest(); request !== null; request = await this.fetchNextRequest()) {
      yield request;
    }
  }

  /**
   * Acknowledges a request. If Crawlee has given it up, it becomes a dead letter, so that it can be crawled again.
   * @returns null if this crawler does not have the request's lease
   */
  async markRequestHandled(request: Request): Promise<OperationInfo | null> {
    const task = this.#leases.active.get(request.id ?? '');
    if (task === undefined) return null;
    const { leaseId } = task;
    warnIfRedirectSkipped(request);
    const isSettled = await this.#leases.settle(
      hasFailed(request) ? { nack: [{ leaseId, dead: true, ...failureOf(request) }] } : { ack: [{ leaseId }] },
    );
    this.#leases.forget(task);
    if (!isSettled) return null;
    this.#counts = { handled: this.#counts.handled + 1, pending: Math.max(0, this.#counts.pending - 1) };
    request.handledAt ??= new Date().toISOString();
    return infoOf(request, { requestId: task.id, wasAlreadyPresent: true, wasAlreadyHandled: true });
  }

  /** Returns a request to the queue. @returns null if this crawler does not have the request's lease */
  async reclaimRequest(request: Request, { forefront = false }: AddOptions = {}): Promise<OperationInfo | null> {
    const task = this.#leases.active.get(request.id ?? '');
    if (task === undefined) return null;
    const { leaseId } = task;
    const priority = forefront ? this.#forefront.nextPriority(task.topic) : task.priority;
    // Crawlee counts retries inside the request. If the server rejects the new payload, a nack counts the attempt instead.
    const isReturned =
      (await this.#leases.settle({ release: [{ leaseId, payload: toPayload(request), priority }] })) ||
      (await this.#leases.settle({ nack: [{ leaseId, delayMs: 0 }] }));
    this.#leases.forget(task);
    return isReturned ? infoOf(request, { requestId: task.id, wasAlreadyPresent: true, forefront }) : null;
  }

  async isEmpty(): Promise<boolean> {
    return !(await this.#leases.poll());
  }

  /** False while any crawler works on a request of this queue, because it may find more pages. */
  async isFinished(): Promise<boolean> {
    if (this.#leases.active.size > 0) return false;
    const first = await this.#readCounts();
    if (first.pending > 0) return false;
    // A cluster's counts are not one snapshot. They can miss a new request, but then its parent raises `handled`.
    const second = await this.#readCounts();
    return second.pending === 0 && second.handled === first.handled;
  }

  /** The number of requests that all crawlers together have handled. */
  async handledCount(): Promise<number> {
    return (await this.#readCounts()).handled;
  }

  /** The counts of all crawlers together. */
  async getInfo() {
    const { handled, pending } = await this.#readCounts();
    const { id, name } = this;
    return {
      id,
      name,
      totalRequestCount: handled + pending,
      handledRequestCount: handled,
      pendingRequestCount: pending,
    };
  }

  getTotalCount(): number {
    return this.#counts.handled + this.#counts.pending;
  }

  getPendingCount(): number {
    return this.#counts.pending;
  }

  /** Cancels all waiting requests, and deletes all message ids, so that each page can be added again. */
  async purge(): Promise<void> {
    await this.#leases.releaseAll();
    this.#forefront.clear();
    this.#counts = { handled: 0, pending: 0 };
    const idempotencyKey = randomUUID();
    await retry(() => this.#queue.purge(this.#prefix, { forget: true, idempotencyKey }));
  }

  drop(): Promise<void> {
    return this.purge();
  }

  /** Crawlee 4's name for `markRequestHandled`. */
  markRequestAsHandled(request: Request): Promise<OperationInfo | null> {
    return this.markRequestHandled(request);
  }

  /** Crawlee 4's name for `handledCount`. */
  getHandledCount(): Promise<number> {
    return this.handledCount();
  }

  /** Pauses a site for all crawlers. Crawlee 4 calls this after the status 429 or 503. */
  async recordDomainDelay(url: string, retryAfterMs = 60_000): Promise<void> {
    const blockedUntil = Date.now() + retryAfterMs;
    await retry(() => this.#queue.configure(topicOf(this.name, url), { blockedUntil }));
  }

  /** Applies the Crawl-delay of a site's robots.txt. Crawlee 4 calls this. */
  async setCrawlDelay(url: string, seconds: number): Promise<void> {
    const cooldownMs = Math.max(this.#delayMs, Math.round(seconds * 1000));
    if (cooldownMs > 0)
      await retry(() => this.#queue.configure(topicOf(this.name, url), { maxInFlight: 1, cooldownMs }));
  }

  /** Crawlee 4 calls this. It has nothing to check, because a paused site does not delay other sites. */
  assertNoStalledDomains(): void {}

  async #add(requests: readonly Request[], forefront: boolean): Promise<OperationInfo[]> {
    await this.#configure();
    const priorities = new Map<string, number>();
    const toTask = (request: Request) => {
      const topic = topicOf(this.name, request.url);
      const priority = priorities.get(topic) ?? (forefront ? this.#forefront.nextPriority(topic) : NORMAL_PRIORITY);
      priorities.set(topic, priority);
      // A waiting request stays as it is. Replacing it would lose its label, its data and its count of retries.
      return { topic, payload: toPayload(request), messageId: messageIdOf(request), priority };
    };
    const infos = new Map<Request, OperationInfo>();
    await retry(async () => {
      // A full queue refuses single tasks. Each attempt sends only the requests that have no result yet.
      const waiting = requests.filter((request) => !infos.has(request));
      let refusal: Error | null = null;
      for (const [index, result] of (await this.#enqueue(waiting.map(toTask))).entries()) {
        const request = waiting[index]!;
        if (result.id === null) {
          if (!RETRIED_CODES.has(result.code)) throw new Error(`failed to add ${request.url}: ${result.detail}`);
          refusal = new QueueError(result.code as QueueError['code'], result.detail);
          continue;
        }
        if (!result.deduplicated) this.#counts.pending++;
        const duplicate = { wasAlreadyPresent: result.deduplicated, wasAlreadyHandled: result.settled ?? false };
        infos.set(request, infoOf(request, { requestId: result.id, ...duplicate, forefront }));
      }
      if (refusal !== null) throw refusal;
    });
    return requests.map((request) => infos.get(request)!);
  }

  /** Halves a call that a proxy finds too large. nginx takes 1 MiB by default. */
  async #enqueue(tasks: Parameters<HttpQueue['enqueueMany']>[0]): ReturnType<HttpQueue['enqueueMany']> {
    try {
      return await this.#queue.enqueueMany(tasks);
    } catch (error) {
      if (tasks.length === 1 || !(error instanceof QueueError && error.code === 'body-too-large')) throw error;
      const half = tasks.length >> 1;
      return [...(await this.#enqueue(tasks.slice(0, half))), ...(await this.#enqueue(tasks.slice(half)))];
    }
  }

  /** Sets the limits on the queue's prefix, once. They apply to all sites, including future ones. */
  #configure(): Promise<unknown> {
    const settings = {
      maxInFlight: this.#delayMs > 0 ? 1 : this.#concurrency,
      cooldownMs: this.#delayMs || null,
      // Keeps message ids for ever, so that no page is crawled twice.
      dedupWindowMs: null,
      // So only a redrive can bring a failed page back.
      deadRetentionMs: YEAR_MS,
    };
    this.#configured ??= retry(() => this.#queue.configure(this.#prefix, settings)).catch((error: unknown) => {
      this.#configured = null;
      throw error;
    });
    return this.#configured;
  }

  async #readCounts(): Promise<{ readonly handled: number; readonly pending: number }> {
    const { counts, done } = await retry(() => this.#queue.topic(this.#prefix));
    this.#counts = { handled: done ?? 0, pending: counts.ready + counts.delayed + counts.leased };
    return { ...this.#counts };
  }
}
