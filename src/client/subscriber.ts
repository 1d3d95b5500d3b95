import { randomBytes } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { hostname } from 'node:os';
import { ROOT_CONTEXT } from '@opentelemetry/api';
import type { LeasedTask, LeaseRequest, TaskPayload } from '../api/queue.ts';
import { LEASE_MS, LEASE_TASKS, WAIT_MS, WORKER_BYTES } from '../core/bounds.ts';
import { invalid, QueueError, textOfError } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { integer, optionalInteger } from '../core/numbers.ts';
import { callIn, processing, received, tracer } from '../telemetry/spans.ts';
import { sleep, untilAborted } from './abort.ts';
import type { ClientContext, Trouble } from './context.ts';
import { Drainable } from './drainable.ts';
import { handled, isRefusal, UnrecoverableError } from './errors.ts';
import { asHandlerOf } from './handler-context.ts';
import { LeaseKeeper } from './held-lease.ts';
import { Pace } from './pace.ts';
import { Settlements } from './settlements.ts';
import { Delivery, type Recipient, type Task } from './task.ts';

export interface SubscriberOptions extends Pick<LeaseRequest, 'maxPerTopic' | 'priorities' | 'order' | 'worker'> {
  /**
   * How long a lease lasts, in milliseconds. Default: 30,000. The client extends it while a handler is working, so it need not
   * cover the whole work. If a worker dies, other workers get its tasks after this time. If a topic has a `maxRunMs`, this
   * must not be longer.
   */
  readonly leaseMs?: number;
  /**
   * How many tasks to lease ahead, so that a handler need not wait for its next task. Such a task waits for this worker, even if
   * another one is free. Default: as many as the handlers of `run` finish within 100 milliseconds, but no tasks of topics with
   * limits, and none for handlers that take longer.
   */
  readonly prefetch?: number;
  /**
   * If this process dies, or is disconnected for longer than this, the server takes back its tasks, and their attempts count.
   * Default: the tasks return when their leases end. Give it together with a long `leaseMs`, so that handlers may block the event
   * loop. It has no effect on a queue in this process.
   */
  readonly returnAfterMs?: number;
  /** How long each lease call waits for a task, in milliseconds. Default: 20,000. The subscriber then sends the next one. */
  readonly waitMs?: number;
}

export interface RunOptions {
  /** How many tasks to work on at the same time. Default: 1. */
  readonly concurrency?: number;
}

/**
 * Works on one task. When it returns, the task is complete, and the returned JSON value is its result. When it throws, the task
 * has failed, and is tried again later (see `Task.fail`).
 */
export type Handler<K extends Task> = (task: K) => unknown;

const OPTIONS: ReadonlySet<string> = new Set<keyof SubscriberOptions>([
  'leaseMs',
  'prefetch',
  'returnAfterMs',
  'waitMs',
  'maxPerTopic',
  'priorities',
  'order',
  'worker',
]);
const RUN_OPTIONS: ReadonlySet<string> = new Set<keyof RunOptions>(['concurrency']);

/** An extension must be complete a second before the lease ends. */
const SPARE_MS = 1_000;
/** The shortest time from one empty lease call to the next. */
const SHORT_WAIT_MS = 100;
/** If a task that was leased ahead waits this long for a handler, the subscriber releases all such tasks. */
const IDLE_MS = 500;

/** A worker that was disconnected connects again after at most a third of this. */
const LONG_GONE_MS = 10_000;

interface Taker {
  readonly resolve: (delivery: Delivery | null) => void;
  readonly reject: (error: unknown) => void;
}

/**
 * Works on the tasks of some topics. It extends their leases until they are settled.
 *
 *     await client.subscriber('mail/*').run(async (task) => send(task.payload), { concurrency: 10 });
 */
// A *taker* waits for a task: it is a free slot of `run`, or a `next()` of an iteration. The subscriber leases as many tasks as
// there are takers, and some more. It makes one lease call after the other, so a slow task occupies only its own slot. Tasks
// without a taker wait in the buffer, and their leases are extended as well.
//
// A slot is free when its handler returns. The acknowledgement goes on by itself, together with others.
//
// `startDraining()` ends the waiting lease call. If that call still brings tasks, takers get them; then the takers end. `drain()`
// also releases the tasks in the buffer, and tasks that arrive without a taker.
export class Subscriber<K extends Task = Task> extends Drainable implements AsyncIterable<K> {
  readonly #context: ClientContext;
  readonly #request: Omit<LeaseRequest, 'max' | 'signal'> & { readonly waitMs: number };
  /** Null: as many as the pace of the handlers says. */
  readonly #prefetch: number | null;
  readonly #returnAfterMs: number | null;
  readonly #pace = new Pace();
  readonly #recipient: Recipient;
  /** Tasks without a taker, and when each arrived. */
  readonly #buffer = new Map<Delivery, number>();
  readonly #taken = new Set<Delivery>();
  readonly #takers = new Set<Taker>();
  /** Aborted when draining begins. */
  readonly #stopped = new AbortController();
  /** Runs and iterations. Without any, the subscriber leases nothing. */
  #consumers = 0;
  #isLeasing = false;
  /** Whether the last lease call got all that it had asked for, so that there may be more. */
  #isMore = false;
  /** Settlements under way, of tasks whose handlers are over. */
  #settling = 0;
  #onSettled: (() => void)[] = [];
  /** Ends the presence connection. Null: there is none. */
  #presence: AbortController | null = null;
  #idleTimer: NodeJS.Timeout | null = null;
  #soon: NodeJS.Immediate | null = null;

  /** @throws QueueError `invalid-input`, `topic-invalid` */
  constructor(context: ClientContext, topics: readonly string[], options: SubscriberOptions, onClosed: () => void) {
    super(context.connection, onClosed);
    setMaxListeners(0, this.#stopped.signal);
    if (topics.length === 0) throw invalid('/topics', topics, 'at least one topic', '["mail/welcome", "crawl/*"]');
    for (const topic of topics) context.topics.check(topic);
    checkFields(options, '', "a subscriber's options", OPTIONS, '{"leaseMs": 30000}');
    const { leaseMs, prefetch, returnAfterMs, waitMs, worker = defaultWorker(), ...request } = options;
    this.#context = context;
    const lastsMs = optionalInteger(leaseMs, '/leaseMs', LEASE_MS.min, LEASE_MS.max) ?? 30_000;
    this.#prefetch = optionalInteger(prefetch, '/prefetch', 0, LEASE_TASKS) ?? null;
    this.#returnAfterMs = optionalInteger(returnAfterMs, '/returnAfterMs', LEASE_MS.min, LEASE_MS.max);
    this.#request = {
      ...request,
      topics,
      // A container that starts again has the same host name and process id.
      worker: this.#returnAfterMs === null ? worker : `${worker}/${randomBytes(3).toString('hex')}`,
      leaseMs: lastsMs,
      waitMs: optionalInteger(waitMs, '/waitMs', 0, WAIT_MS) ?? 20_000,
    };
    const leadMs = Math.min(context.requestTimeoutMs + SPARE_MS, lastsMs / 2);
    const settlements = new Settlements(context, this.closing, leadMs);
    const extend = (leaseId: string) => settlements.extend(leaseId, lastsMs);
    this.#recipient = {
      settlements,
      leases: new LeaseKeeper({ leaseMs: lastsMs, leadMs, extend }),
      extensionFailed: (error, delivery) => this.#report(error, 'extend', delivery),
      ended: (delivery, error) => {
        this.#buffer.delete(delivery);
        this.#taken.delete(delivery);
        this.#followPresence();
        if (error !== undefined) this.failDrain(error);
        this.letGo();
      },
    };
    this.closing.addEventListener('abort', () => this.#cutShort(), { once: true });
  }

  /**
   * Runs a handler for each task, until the subscriber or its client is drained or closed.
   *
   *     await subscriber.run(async ({ payload }) => {
   *       await send(payload);
   *     });
   *
   * @returns resolves when the subscriber is drained or closed. Rejects if the queue refuses to lease tasks, for example because the
   *   API key is not for these topics.
   * @throws QueueError `invalid-input` if an option is invalid
   */
  run(handler: Handler<K>, options: RunOptions = {}): Promise<void> {
    checkFields(options, '', 'the options of run()', RUN_OPTIONS, '{"concurrency": 10}');
    const { concurrency = 1 } = options;
    if (typeof handler !== 'function') {
      throw invalid('/handler', handler, 'a function', 'async (task) => send(task.payload)');
    }
    integer(concurrency, '/concurrency', 1, LEASE_TASKS);
    return handled(this.#run(asHandlerOf(this, handler), concurrency));
  }

  /**
   * Returns tasks one by one. The caller must settle each, with `success`, `fail` or `release`:
   *
   *     for await (const task of subscriber) await task.success(await send(task.payload));
   *
   * The iteration ends when the subscriber is drained or closed. If the caller leaves it early, tasks that were leased ahead are
   * released, and an unsettled last task fails.
   *
   * @throws ClientDrainingError, ClientClosedError if that happened before the iteration began
   */
  [Symbol.asyncIterator](): AsyncIterableIterator<K> {
    const mine = new Set<Taker>();
    let last: Delivery | null = null;
    let leave: (() => void) | null = null;
    let hasEnded = false;
    const end = (): IteratorReturnResult<undefined> => {
      hasEnded = true;
      leave?.();
      leave = null;
      return { done: true, value: undefined };
    };
    const next = async (): Promise<IteratorResult<K, undefined>> => {
      if (hasEnded) return end();
      if (leave === null) {
        this.checkOpen();
        leave = this.#enter();
      }
      const askedAt = Date.now();
      last = await this.#take(mine);
      const by = tracer();
      if (by !== null && last !== null) received(by, [last], askedAt);
      return last === null ? end() : { done: false, value: asTask<K>(last) };
    };
    const iterator: AsyncIterableIterator<K> = {
      [Symbol.asyncIterator]: () => iterator,
      next: () => handled(next()),
      return: async () => {
        for (const taker of mine) {
          this.#takers.delete(taker);
          taker.resolve(null);
        }
        const result = end();
        if (last !== null) await this.#fail(last, 'the worker left the iteration without settling the task');
        return result;
      },
    };
    return iterator;
  }

  protected override stopTaking(): void {
    this.#stopped.abort();
    this.#endTakers();
  }

  protected override giveBack(): void {
    for (const delivery of this.#buffer.keys()) void this.#release(delivery);
  }

  // ── working ───────────────────────────────────────────────────────────────────────────────────────────────────

  async #run(handler: Handler<K>, concurrency: number): Promise<void> {
    this.checkOpen();
    const leave = this.#enter();
    const slots = Promise.all(Array.from({ length: concurrency }, () => this.#slot(handler)));
    try {
      await untilAborted(
        slots.then(() => this.#allSettled()),
        this.closing,
      );
    } catch (error) {
      // After close(), nobody waits for a handler that is still running.
      if (!this.isClosed) throw error;
    } finally {
      leave();
    }
  }

  async #slot(handler: Handler<K>): Promise<void> {
    for (;;) {
      const atOnce = this.#context.topics.isOpen ? this.#buffered() : null;
      const delivery = atOnce ?? (await this.#take(null));
      if (delivery === null) return;
      await this.#work(delivery, handler);
      if (this.#settling >= LEASE_TASKS) await this.#allSettled();
    }
  }

  /** Never rejects. Resolves when the handler is over, and the task is being settled. */
  async #work(delivery: Delivery, handler: Handler<K>): Promise<void> {
    this.hold();
    const work = processing(delivery);
    const begunAt = performance.now();
    let settle: () => Promise<void>;
    try {
      const result = await work.run(() => handler(asTask<K>(delivery)));
      work.end();
      settle = () => this.#succeed(delivery, result);
    } catch (error) {
      work.end(error);
      this.#report(error, 'handler', delivery);
      settle = () => this.#fail(delivery, error);
    }
    this.#pace.finished(begunAt);
    this.#settling++;
    void work.run(settle).then(this.#hasSettled);
  }

  readonly #hasSettled = (): void => {
    this.letGo();
    if (--this.#settling === 0) for (const resolve of this.#onSettled.splice(0)) resolve();
  };

  async #allSettled(): Promise<void> {
    if (this.#settling > 0) await new Promise<void>((resolve) => this.#onSettled.push(resolve));
  }

  async #succeed(delivery: Delivery, result: unknown): Promise<void> {
    if (delivery.isSettled || this.isClosed) return;
    try {
      // This refuses a result that is not a JSON value.
      await delivery.success(result as TaskPayload | undefined);
    } catch (error) {
      this.#report(error, 'settle', delivery);
      // The queue has refused the result. It would do so after each retry, too.
      if (!delivery.isSettled) await this.#fail(delivery, new UnrecoverableError(textOfError(error)));
    }
  }

  async #fail(delivery: Delivery, reason: unknown): Promise<void> {
    if (delivery.isSettled || this.isClosed) return;
    try {
      await delivery.fail(reason);
    } catch (error) {
      this.#report(error, 'settle', delivery);
      // Nobody works on the task any more. Its lease must run out, and not be extended for ever.
      if (!delivery.isSettled) delivery.abandon(error);
    }
  }

  async #release(delivery: Delivery): Promise<void> {
    this.#buffer.delete(delivery);
    await delivery.release().catch((error: unknown) => this.#report(error, 'settle', delivery));
  }

  // ── taking ────────────────────────────────────────────────────────────────────────────────────────────────────

  #enter(): () => void {
    this.#consumers++;
    this.#followPresence();
    return () => {
      this.#consumers--;
      if (this.#consumers === 0) this.giveBack();
      this.#followPresence();
    };
  }

  /** The worker stays present while it takes tasks or holds some. A task can outlive the iteration that took it. */
  #followPresence(): void {
    const isNeeded = !this.isClosed && this.#consumers + this.#taken.size > 0;
    if (isNeeded === (this.#presence !== null)) return;
    this.#presence?.abort();
    this.#presence = isNeeded ? new AbortController() : null;
    if (this.#presence !== null) void this.#stayPresent(this.#presence.signal);
  }

  /** Keeps a connection open, by which the server notices the end of this process. Never rejects. */
  async #stayPresent(signal: AbortSignal): Promise<void> {
    const { backend } = this.#context;
    const returnAfterMs = this.#returnAfterMs;
    if (returnAfterMs === null || backend.presence === undefined) return;
    while (!signal.aborted) {
      try {
        await backend.presence(this.#request.worker!, returnAfterMs, signal);
      } catch (error) {
        if (!signal.aborted && isRefusal(error)) return this.#report(error, 'lease');
      }
      // In time, and not all workers at once.
      const pauseMs = Math.min(returnAfterMs, LONG_GONE_MS) * (0.1 + 0.2 * Math.random());
      await sleep(pauseMs, signal).catch(() => {});
    }
  }

  /**
   * Waits for the next task whose payload fits its schema.
   * @param mine holds the taker while it waits
   * @returns null if there are no further tasks
   */
  async #take(mine: Set<Taker> | null): Promise<Delivery | null> {
    const { topics } = this.#context;
    for (;;) {
      const delivery = this.#buffered() ?? (await this.#next(mine));
      if (delivery === null || topics.isOpen) return delivery;
      try {
        await delivery.parse(topics);
        if (!delivery.isAborted) return delivery;
      } catch (error) {
        this.#report(error, 'handler', delivery);
        await this.#fail(delivery, isRefusal(error) ? new UnrecoverableError(error.detail) : error);
      }
    }
  }

  #buffered(): Delivery | null {
    // Handlers that compute without a pause let no timer run.
    this.#releaseStale();
    for (const delivery of this.#buffer.keys()) {
      this.#buffer.delete(delivery);
      this.#taken.add(delivery);
      this.#leaseSoon();
      return delivery;
    }
    return null;
  }

  #next(mine: Set<Taker> | null): Promise<Delivery | null> {
    return new Promise<Delivery | null>((resolve, reject) => {
      const taker: Taker = {
        resolve: (delivery) => {
          mine?.delete(taker);
          resolve(delivery);
        },
        reject: (error) => {
          mine?.delete(taker);
          reject(error);
        },
      };
      mine?.add(taker);
      this.#takers.add(taker);
      this.#leaseSoon();
      this.#endTakers();
    });
  }

  /** Ends all takers, if no task can come any more. */
  #endTakers(error?: unknown): void {
    const isOver = this.isClosed || (this.draining && !this.#isLeasing);
    if (!isOver && error === undefined) return;
    for (const taker of this.#takers) {
      this.#takers.delete(taker);
      if (error === undefined) taker.resolve(null);
      else taker.reject(error);
    }
  }

  // ── leasing ───────────────────────────────────────────────────────────────────────────────────────────────────

  /** Leases at the end of this turn of the event loop, for all takers of that turn together. */
  #leaseSoon(): void {
    this.#soon ??= setImmediate(() => {
      this.#soon = null;
      if (this.draining || this.#consumers === 0 || this.#isLeasing) return;
      const takers = this.#takers.size;
      const ahead = this.#prefetch ?? Math.min(this.#pace.ahead, LEASE_TASKS);
      const room = Math.max(0, ahead - this.#buffer.size);
      if (this.#prefetch !== null) {
        if (takers + room > 0) void this.#lease({ max: Math.min(takers + room, LEASE_TASKS) });
      } else if (takers > 0) {
        const max = Math.min(takers + room, LEASE_TASKS);
        void this.#lease(max > takers ? { max, ahead: max - takers } : { max });
      } else if (this.#isMore && room > ahead / 2) {
        // This call must not wait: a slot may be free soon, and it can have tasks that cannot be leased ahead.
        void this.#lease({ max: room, ahead: room, waitMs: 0 });
      }
    });
  }

  /** Never rejects. */
  async #lease(wanted: Pick<LeaseRequest, 'max' | 'ahead' | 'waitMs'>): Promise<void> {
    this.hold();
    this.#isLeasing = true;
    const { connection } = this.#context;
    const callOff = this.#stopped.signal;
    try {
      const askedAt = performance.now();
      // A lease belongs to no trace: neither to that of the first taker, nor to that of the task that has just ended.
      const tasks = await connection.call(() => callIn(ROOT_CONTEXT, () => this.#ask(wanted)), {
        forMs: Number.POSITIVE_INFINITY,
        signal: this.closing,
        callOff,
      });
      this.#isMore = tasks.length === wanted.max;
      for (const task of tasks) this.#arrived(task);
      this.#watchIdle();
      const isEarly = performance.now() - askedAt < Math.max(this.#request.waitMs / 2, SHORT_WAIT_MS);
      if (tasks.length === 0 && isEarly && wanted.waitMs !== 0) await connection.rest(callOff);
    } catch (error) {
      if (!this.draining) await this.#missed(error);
    } finally {
      this.#isLeasing = false;
      this.letGo();
      this.#endTakers();
      this.#leaseSoon();
    }
  }

  async #ask(wanted: Pick<LeaseRequest, 'max' | 'ahead' | 'waitMs'>): Promise<readonly LeasedTask[]> {
    const { backend } = this.#context;
    const tasks = await backend.lease({ ...this.#request, ...wanted, signal: this.#stopped.signal });
    if (!this.isClosed || tasks.length === 0) return tasks;
    // Nobody can take these tasks any more. If the release fails, they return when their leases end.
    await backend.settle({ release: tasks.map(({ leaseId }) => ({ leaseId })) }).catch(() => {});
    return [];
  }

  /** A refusal would come again, so it ends the takers. After any other error, the subscriber tries again. */
  async #missed(error: unknown): Promise<void> {
    this.#report(error, 'lease');
    const isGone = error instanceof QueueError && error.code === 'shutting-down';
    if (isRefusal(error) || isGone || !(error instanceof QueueError)) this.#endTakers(error);
    else await this.#context.connection.rest(this.#stopped.signal).catch(() => {});
  }

  /** When the oldest task in the buffer has waited too long. An explicit `prefetch` has no such limit. */
  get #staleAt(): number {
    const [arrivedAt] = this.#prefetch === null ? this.#buffer.values() : [];
    return (arrivedAt ?? Number.POSITIVE_INFINITY) + IDLE_MS;
  }

  /** Releases the tasks that were leased ahead, if the handlers have become too slow for them. */
  #releaseStale(): void {
    if (this.#staleAt <= performance.now()) this.giveBack();
  }

  #watchIdle(): void {
    if (this.#idleTimer !== null || this.#staleAt === Number.POSITIVE_INFINITY) return;
    const look = (): void => {
      this.#idleTimer = null;
      this.#releaseStale();
      this.#watchIdle();
    };
    this.#idleTimer = setTimeout(look, Math.max(1, this.#staleAt - performance.now())).unref();
  }

  #arrived(leased: LeasedTask): void {
    this.hold();
    const delivery = new Delivery(leased, this.#recipient);
    const [taker] = this.#takers;
    if (taker !== undefined) {
      this.#takers.delete(taker);
      this.#taken.add(delivery);
      taker.resolve(delivery);
    } else if (this.isEmptying || this.#consumers === 0) void this.#release(delivery);
    else this.#buffer.set(delivery, performance.now());
  }

  /** Cancels all work when the subscriber closes. The tasks return when their leases end. */
  #cutShort(): void {
    for (const delivery of [...this.#buffer.keys(), ...this.#taken]) delivery.abandon(this.closing.reason);
    this.#followPresence();
    this.#endTakers();
  }

  #report(error: unknown, during: Trouble['during'], delivery?: Delivery): void {
    if (this.isClosed) return;
    this.#context.report(error, { during, ...(delivery && { topic: delivery.topic, id: delivery.id }) });
  }
}

/** The payload has passed the schema that its type comes from. */
const asTask = <K extends Task>(delivery: Delivery): K => delivery as Task as K;

const defaultWorker = (): string => `${hostname()}:${process.pid}`.slice(-WORKER_BYTES);
