// @ts-check
/**
 * A request manager for Crawlee that keeps its requests in Ebbmark, in a topic for each host.
 *
 * It has the methods of Crawlee 3 and of Crawlee 4. `Request` comes from the crawler's own copy of Crawlee.
 */
import { createHash } from 'node:crypto';
import { setTimeout as sleep } from 'node:timers/promises';
import { Request } from '@crawlee/core';

/**
 * @typedef {object} Options
 * @property {string} name the name of the queue. Crawlers with the same name share it.
 * @property {string} [url] the address of the server. Default: EBBMARK_URL, or http://127.0.0.1:8080
 * @property {string} [key] the API key. Default: EBBMARK_KEY
 * @property {number} [delayMs] the pause between two requests to a site. A site then gets one request at a time.
 * @property {number | null} [concurrency] how many requests a site gets at the same time if there is no delay
 * @property {number} [leaseMs] after this time, other crawlers get the requests of a crawler that died. It must be longer
 *   than any handler blocks the event loop.
 */
/**
 * @typedef {{ topic: string, id: string, priority: number, payload: any, leaseId: string }} Leased
 * @typedef {{ id: string | null, deduplicated: boolean, settled?: boolean, detail?: string }} Enqueued
 * @typedef {{ requestId: string, uniqueKey: string, wasAlreadyPresent: boolean, wasAlreadyHandled: boolean, forefront: boolean }} Info
 * @typedef {{ forefront?: boolean }} AddOptions
 * @typedef {import('@crawlee/core').RequestOptions} RequestOptions
 * @typedef {AddOptions & { batchSize?: number, maxNewRequests?: number }} BatchOptions
 * @typedef {import('@crawlee/core').Source} Source
 */

const BACK = 1;
/** Requests with `forefront` get a higher priority than BACK. The latest batch gets the highest. */
const FRONT = 9;
const MOST_TASKS = 1000;
const LONGEST_KEY = 1500;
const LONGEST_PAUSE_MS = 5000;

export class EbbmarkRequestManager {
  /** Crawlee sets these. They are not needed, because Ebbmark extends a lease while its handler runs. */
  requestLockSecs = 0;
  internalTimeoutMillis = 0;

  /** The last counts from the server, plus what this crawler has added and handled since then. */
  #handled = 0;
  #pending = 0;
  /** Requests that this process works on, by unique key. @type {Map<string, Leased>} */
  #working = new Map();
  /** Requests that are leased, but not handed out yet. @type {Leased[]} */
  #ahead = [];
  /** Whether the crawler has asked for a request since the last extension. */
  #hasAsked = false;
  /** Sets the limits of all sites, with the first request that goes out. @type {Promise<void> | null} */
  #opening = null;
  /** The highest waiting priority of each topic that has `forefront` requests. @type {Map<string, number>} */
  #fronts = new Map();
  /** @type {Promise<void> | null} */
  #leasing = null;
  /** @type {NodeJS.Timeout | null} */
  #timer = null;

  /** @param {Options} options */
  constructor({ name, url, key, delayMs = 0, concurrency = null, leaseMs = 60_000 }) {
    if (typeof name !== 'string' || name === '' || name.includes('*')) {
      throw new TypeError(`name: ${JSON.stringify(name)} is not a name without *; for example: "books-1"`);
    }
    this.name = name;
    this.id = name;
    this.url = (url ?? process.env.EBBMARK_URL ?? 'http://127.0.0.1:8080').replace(/\/+$/, '');
    this.leaseMs = leaseMs;
    const token = key ?? process.env.EBBMARK_KEY;
    /** @type {Record<string, string>} */
    this.headers = { accept: 'application/json', ...(token && { authorization: `Bearer ${token}` }) };
    this.limits = {
      maxInFlight: delayMs > 0 ? 1 : concurrency,
      cooldownMs: delayMs || null,
      dedupWindowMs: null, // A page that was crawled is never crawled again.
    };
  }

  // ── adding ──────────────────────────────────────────────────────────────────────────────────────────────────────

  /**
   * @param {Source} source
   * @param {AddOptions} [options]
   */
  async addRequest(source, options = {}) {
    const [info] = await this.#add([toRequest(source)], options.forefront ?? false);
    return /** @type {Info} */ (info);
  }

  /**
   * Resolves when all requests are stored.
   * @param {Iterable<Source | string> | AsyncIterable<Source | string>} sources
   * @param {BatchOptions} [options]
   */
  async addRequestsBatched(sources, { forefront = false, batchSize = MOST_TASKS, maxNewRequests = Infinity } = {}) {
    /** @type {Info[]} */
    const addedRequests = [];
    /** @type {Source[]} */
    const requestsOverLimit = [];
    /** @type {Request[]} */
    let batch = [];
    let left = maxNewRequests;
    const flush = async () => {
      const infos = await this.#add(batch, forefront);
      batch = [];
      left -= infos.filter((info) => !info.wasAlreadyPresent).length;
      addedRequests.push(...infos);
    };
    for await (const given of sources) {
      const source = typeof given === 'string' ? { url: given } : given;
      if (left <= 0) requestsOverLimit.push(source);
      else if (batch.push(toRequest(source)) >= Math.min(batchSize, MOST_TASKS, left)) await flush();
    }
    if (batch.length > 0) await flush();
    return { addedRequests, requestsOverLimit, waitForAllRequestsToBeAdded: Promise.resolve([]) };
  }

  /**
   * @param {readonly Request[]} requests
   * @param {boolean} forefront
   * @returns {Promise<Info[]>}
   */
  async #add(requests, forefront) {
    await this.#open();
    /** @type {Map<string, Request[]>} */
    const byTopic = new Map();
    for (const request of requests) {
      const topic = this.#topicOf(request.url);
      byTopic.set(topic, [...(byTopic.get(topic) ?? []), request]);
    }
    /** @type {Map<Request, Info>} */
    const infos = new Map();
    await Promise.all(
      [...byTopic].map(async ([topic, group]) => {
        const priority = forefront ? this.#nextFront(topic) : BACK;
        const tasks = group.map((request) => ({
          payload: request,
          messageId: messageIdOf(request.uniqueKey),
          priority,
          // Requests that already wait also move to the front.
          ...(forefront && { onDuplicate: 'replace' }),
        }));
        const answer = await this.#call('POST', `${pathOf(topic)}/tasks`, { tasks });
        for (const [at, request] of group.entries()) {
          const { id, deduplicated, settled, detail } = /** @type {Enqueued} */ (answer.tasks[at]);
          if (id === null) throw new Error(`failed to add ${request.url}: ${detail}`);
          if (!deduplicated) this.#pending++;
          const was = { wasAlreadyPresent: deduplicated, wasAlreadyHandled: settled ?? false };
          infos.set(request, infoOf(request, { requestId: id, ...was, forefront }));
        }
      }),
    );
    return requests.map((request) => /** @type {Info} */ (infos.get(request)));
  }

  /** Sets the limits of all sites, including new ones. */
  #open() {
    this.#opening ??= this.#call('PUT', this.#all, this.limits).catch((error) => {
      this.#opening = null;
      throw error;
    });
    return this.#opening;
  }

  /** @param {string} topic */
  #nextFront(topic) {
    const priority = Math.min(FRONT, (this.#fronts.get(topic) ?? BACK) + 1);
    this.#fronts.set(topic, priority);
    return priority;
  }

  // ── working ─────────────────────────────────────────────────────────────────────────────────────────────────────

  async fetchNextRequest() {
    await this.#lookAhead();
    const task = this.#ahead.shift();
    if (task === undefined) return null;
    if (task.priority === BACK) this.#fronts.delete(task.topic);
    else if (this.#fronts.has(task.topic)) this.#fronts.set(task.topic, task.priority);
    const request = new Request(task.payload);
    request.id = task.id;
    this.#working.set(request.uniqueKey, task);
    return request;
  }

  /** @param {Request} request */
  async markRequestHandled(request) {
    const task = this.#working.get(request.uniqueKey);
    if (task === undefined) return null;
    const wasHeld = await this.#settle('ack', task);
    this.#working.delete(request.uniqueKey);
    if (!wasHeld) return null;
    this.#handled++;
    this.#pending = Math.max(0, this.#pending - 1);
    request.handledAt ??= new Date().toISOString();
    return infoOf(request, { requestId: task.id, wasAlreadyPresent: true, wasAlreadyHandled: true });
  }

  /** @param {Request} request @param {AddOptions} [options] */
  async reclaimRequest(request, { forefront = false } = {}) {
    const task = this.#working.get(request.uniqueKey);
    if (task === undefined) return null;
    const priority = forefront ? this.#nextFront(task.topic) : task.priority;
    // Crawlee counts attempts in the request. If the request cannot be saved, the queue counts them instead.
    const wasHeld =
      (await this.#settle('release', task, { payload: request, priority })) ||
      (await this.#settle('nack', task, { delayMs: 0 }));
    this.#working.delete(request.uniqueKey);
    return wasHeld ? infoOf(request, { requestId: task.id, wasAlreadyPresent: true, forefront }) : null;
  }

  async isEmpty() {
    await this.#lookAhead();
    return this.#ahead.length === 0;
  }

  /** False while other crawlers work on requests of this queue, because they may find more pages. */
  async isFinished() {
    return this.#working.size === 0 && (await this.#look());
  }

  async *[Symbol.asyncIterator]() {
    for (let request = await this.fetchNextRequest(); request !== null; request = await this.fetchNextRequest()) {
      yield request;
    }
  }

  /** Leases only as many requests ahead as this crawler works on. So other crawlers also get some. */
  async #lookAhead() {
    this.#hasAsked = true;
    if (this.#ahead.length > 0) return;
    this.#leasing ??= this.#lease().finally(() => {
      this.#leasing = null;
    });
    await this.#leasing;
  }

  async #lease() {
    const max = Math.min(MOST_TASKS, Math.max(1, this.#working.size));
    const { tasks } = await this.#call('POST', '/v1/leases', {
      topics: [`${this.name}/*`],
      max,
      leaseMs: this.leaseMs,
    });
    this.#ahead.push(...tasks);
    if (tasks.length > 0) this.#timer ??= setInterval(() => void this.#extend(), this.leaseMs / 3).unref();
  }

  async #extend() {
    // Crawlee does not tell the manager that it has stopped, and its process may live on.
    if (!this.#hasAsked && this.#ahead.length > 0) {
      const release = this.#ahead.splice(0).map(({ leaseId }) => ({ leaseId }));
      void this.#call('POST', '/v1/leases/settle', { release }).catch(() => {});
    }
    this.#hasAsked = false;
    const held = [...this.#working.values(), ...this.#ahead];
    if (held.length === 0 && this.#timer !== null) {
      clearInterval(this.#timer);
      this.#timer = null;
    }
    const extend = held.map(({ leaseId }) => ({ leaseId, leaseMs: this.leaseMs }));
    for (let at = 0; at < extend.length; at += MOST_TASKS) {
      await this.#call('POST', '/v1/leases/settle', { extend: extend.slice(at, at + MOST_TASKS) }).catch(() => {});
    }
  }

  /**
   * @param {'ack' | 'nack' | 'release'} kind
   * @param {Leased} task
   * @param {object} [fields]
   * @returns {Promise<boolean>} whether this process still held the request
   */
  async #settle(kind, { leaseId }, fields = {}) {
    const answer = await this.#call('POST', '/v1/leases/settle', { [kind]: [{ leaseId, ...fields }] });
    return answer[kind][0].ok;
  }

  // ── the queue as a whole ────────────────────────────────────────────────────────────────────────────────────────

  /** The number of requests that all crawlers have handled. */
  async handledCount() {
    await this.#look();
    return this.#handled;
  }

  getTotalCount() {
    return this.#handled + this.#pending;
  }

  getPendingCount() {
    return this.#pending;
  }

  /** Cancels all waiting requests, and forgets all pages. So they can be added again. */
  async purge() {
    await Promise.all([...this.#ahead, ...this.#working.values()].map((task) => this.#settle('release', task)));
    this.#ahead = [];
    this.#working.clear();
    this.#fronts.clear();
    this.#handled = this.#pending = 0;
    await this.#call('DELETE', `${this.#all}?forget=true`);
  }

  drop() {
    return this.purge();
  }

  /** Reads the counts. @returns {Promise<boolean>} whether all requests are handled */
  async #look() {
    const { counts, done, drained } = await this.#call('GET', `${this.#all}?drainedWaitMs=0`);
    this.#handled = done;
    this.#pending = counts.ready + counts.delayed + counts.leased;
    return drained;
  }

  // ── the names of Crawlee 4 ──────────────────────────────────────────────────────────────────────────────────────

  /** @param {Request} request */
  markRequestAsHandled(request) {
    return this.markRequestHandled(request);
  }

  getHandledCount() {
    return this.handledCount();
  }

  /**
   * Called when a site asks for a pause (status 429 or 503). It applies to all crawlers.
   * @param {string} url
   * @param {number} [retryAfterMs]
   */
  async recordDomainDelay(url, retryAfterMs = 60_000) {
    await this.#call('PUT', pathOf(this.#topicOf(url)), { blockedUntil: Date.now() + retryAfterMs });
  }

  /** Applies the Crawl-delay of a robots.txt. @param {string} url @param {number} seconds */
  async setCrawlDelay(url, seconds) {
    const cooldownMs = Math.max(this.limits.cooldownMs ?? 0, Math.round(seconds * 1000));
    if (cooldownMs > 0) await this.#call('PUT', pathOf(this.#topicOf(url)), { maxInFlight: 1, cooldownMs });
  }

  /** Nothing to do: a site that waits does not delay others. */
  assertNoStalledDomains() {}

  // ── calls ───────────────────────────────────────────────────────────────────────────────────────────────────────

  /** The path of the settings for all sites. */
  get #all() {
    return pathOf(`${this.name}/*`);
  }

  /** @param {string} url */
  #topicOf(url) {
    const { hostname } = new URL(url);
    const topic = `${this.name}/${hostname || '-'}`;
    if (Buffer.byteLength(topic) <= 255) return topic;
    return `${this.name}/${createHash('sha256').update(hostname).digest('hex')}`;
  }

  /**
   * Repeats a call until the server answers. Each call is safe to repeat.
   * @param {string} method
   * @param {string} path
   * @param {unknown} [body]
   * @returns {Promise<any>}
   */
  async #call(method, path, body) {
    for (let pauseMs = 100; ; pauseMs = Math.min(2 * pauseMs, LONGEST_PAUSE_MS)) {
      /** @type {Response} */
      let response;
      /** @type {string} */
      let text;
      try {
        response = await fetch(this.url + path, {
          method,
          headers: { ...this.headers, ...(body !== undefined && { 'content-type': 'application/json' }) },
          ...(body !== undefined && { body: JSON.stringify(body) }),
        });
        text = await response.text();
      } catch (error) {
        if (pauseMs === 100) console.warn(`${this.url} cannot be reached: ${error}; will retry until it answers`);
        await sleep(pauseMs * (0.5 + Math.random() / 2));
        continue;
      }
      if (response.ok) return text === '' ? null : JSON.parse(text);
      if (response.status !== 429 && response.status < 500) throw new Error(`${method} ${path}: ${text}`);
      await sleep(pauseMs * (0.5 + Math.random() / 2));
    }
  }
}

/** @param {Source} source */
function toRequest(source) {
  if (source instanceof Request) return source;
  if ('requestsFromUrl' in source) {
    throw new TypeError('requestsFromUrl is not supported; download the list, and add its addresses');
  }
  return new Request(/** @type {RequestOptions} */ (source));
}

/** @param {string} key */
const messageIdOf = (key) =>
  Buffer.byteLength(key) <= LONGEST_KEY ? key : createHash('sha256').update(key).digest('hex');

/** @param {Request} request @param {Partial<Info> & { requestId: string }} info @returns {Info} */
function infoOf({ uniqueKey }, info) {
  return { uniqueKey, wasAlreadyPresent: false, wasAlreadyHandled: false, forefront: false, ...info };
}

/** @param {string} topic */
const pathOf = (topic) => `/v1/topics/${encodeURIComponent(topic)}`;
