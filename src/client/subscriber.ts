import type { TaskPayload } from '../api/queue.ts';
import { LEASE_TASKS } from '../core/bounds.ts';
import { invalid, textOfError } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { integer } from '../core/numbers.ts';
import { processing, received, tracer } from '../telemetry/spans.ts';
import { untilAborted } from './abort.ts';
import type { ClientContext, ErrorContext } from './context.ts';
import { Drainable } from './drainable.ts';
import { handled, isRefusal, UnrecoverableError } from './errors.ts';
import { Fetcher, type Taker } from './fetcher.ts';
import { LeaseKeeper } from './lease-keeper.ts';
import { Presence } from './presence.ts';
import { Settlements } from './settlements.ts';
import { type SubscriberOptions, subscriberSettings } from './subscriber-options.ts';
import { Delivery, type DeliveryHost, type Task, type TaskResult } from './task.ts';

export interface RunOptions {
  /** How many tasks to work on at the same time. Default: 1. */
  readonly concurrency?: number;
}

/**
 * Works on one task. When it returns, the task is complete, and the returned JSON value is its result. When it throws, the task
 * has failed, and is tried again later (see `Task.fail`).
 */
// biome-ignore lint/suspicious/noConfusingVoidType: a handler may return nothing, or settle its task itself
export type Handler<K extends Task> = (task: K) => TaskResult<K> | void | Promise<TaskResult<K> | void>;

const RUN_OPTIONS: ReadonlySet<string> = new Set<keyof RunOptions>(['concurrency']);

/** The safety margin between the time-out of an extension request and the end of its lease. */
const SPARE_MS = 1_000;

/**
 * Works on the tasks of some topics. It extends their leases until they are settled.
 *
 *     await client.subscriber('mail/*').run(async (task) => send(task.payload), { concurrency: 10 });
 */
export class Subscriber<K extends Task = Task> extends Drainable implements AsyncIterable<K> {
  readonly #context: ClientContext;
  readonly #fetcher: Fetcher;
  readonly #presence: Presence | null;
  /** The number of active runs and iterators. The subscriber leases tasks only while there is one. */
  #consumers = 0;
  /** The number of settlements in flight for handlers that have returned. */
  #settling = 0;
  #onSettled: (() => void)[] = [];

  /** Validates the topics and options. Leasing starts later. @throws QueueError `invalid-input`, `topic-invalid` */
  constructor(context: ClientContext, topics: readonly string[], options: SubscriberOptions, onClosed: () => void) {
    super(context, onClosed);
    if (topics.length === 0) throw invalid('/topics', topics, 'at least one topic', '["mail/welcome", "crawl/*"]');
    for (const topic of topics) context.topics.check(topic);
    const settings = subscriberSettings(topics, options);
    const { leaseMs, worker } = settings.request;
    const onLeaseError = (error: unknown): void => this.#report(error, 'lease');
    this.#context = context;
    this.#presence =
      settings.returnAfterMs === null
        ? null
        : new Presence(context.backend, worker, settings.returnAfterMs, onLeaseError);
    const leadMs = Math.min(context.requestTimeoutMs + SPARE_MS, leaseMs / 2);
    const settlements = new Settlements(context, this.closing, leadMs);
    const extend = (leaseId: string) => settlements.extend(leaseId, leaseMs);
    const host: DeliveryHost = {
      settlements,
      leases: new LeaseKeeper({ leaseMs, leadMs, extend }),
      extensionFailed: (error, delivery) => this.#report(error, 'extend', delivery),
      ended: (delivery, error) => {
        this.#fetcher.remove(delivery);
        this.#updatePresence();
        if (error !== undefined) this.failDrain(error);
        this.endWork();
      },
    };
    this.#fetcher = new Fetcher(context, settings, {
      closing: this.closing,
      wantsTasks: () => this.#consumers > 0 && !this.isDrainPending,
      beginWork: () => this.beginWork(),
      endWork: () => this.endWork(),
      deliver: (task) => {
        this.beginWork();
        return new Delivery(task, host);
      },
      release: (delivery) => void delivery.release().catch((error) => this.#report(error, 'settle', delivery)),
      onLeaseError,
    });
    this.closing.addEventListener('abort', () => {
      this.#fetcher.abort(this.closing.reason);
      this.#updatePresence();
    });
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
    return handled(this.#run(handler, concurrency));
  }

  /**
   * Returns tasks one by one. The caller must settle each, with `success`, `fail` or `release`:
   *
   *     for await (const task of subscriber) await task.success(await send(task.payload));
   *
   * The iteration ends when the subscriber is drained or closed. If the caller leaves it early, prefetched tasks are
   * released, and an unsettled last task fails.
   *
   * @throws ClientDrainingError, ClientClosedError if the subscriber is already draining or closed when the iteration begins
   */
  [Symbol.asyncIterator](): AsyncIterableIterator<K> {
    const takers = new Set<Taker>();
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
      last = await this.#take(takers);
      const by = tracer();
      if (by !== null && last !== null) received(by, [last], askedAt);
      return last === null ? end() : { done: false, value: asTask<K>(last) };
    };
    const iterator: AsyncIterableIterator<K> = {
      [Symbol.asyncIterator]: () => iterator,
      next: () => handled(next()),
      return: async () => {
        this.#fetcher.cancel(takers);
        const result = end();
        if (last !== null) await this.#fail(last, 'the worker left the iteration without settling the task');
        return result;
      },
    };
    return iterator;
  }

  protected override stopAccepting(): void {
    this.#fetcher.stop();
  }

  protected override releaseUnstarted(): void {
    this.#fetcher.releaseBuffer();
  }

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
      // After close(), run() resolves without waiting for running handlers.
      if (!this.isClosed) throw error;
    } finally {
      leave();
    }
  }

  async #slot(handler: Handler<K>): Promise<void> {
    for (;;) {
      const buffered = this.#context.topics.isOpen ? this.#fetcher.takeBuffered() : null;
      const delivery = buffered ?? (await this.#take(null));
      if (delivery === null) return;
      await this.#work(delivery, handler);
      if (this.#settling >= LEASE_TASKS) await this.#allSettled();
    }
  }

  /** Runs the handler and starts the settlement. The slot does not wait for the settlement. Never rejects. */
  async #work(delivery: Delivery, handler: Handler<K>): Promise<void> {
    this.beginWork();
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
    this.#fetcher.estimator.finished(begunAt);
    this.#settling++;
    void work.run(settle).then(this.#hasSettled);
  }

  readonly #hasSettled = (): void => {
    this.endWork();
    if (--this.#settling === 0) for (const resolve of this.#onSettled.splice(0)) resolve();
  };

  async #allSettled(): Promise<void> {
    if (this.#settling > 0) await new Promise<void>((resolve) => this.#onSettled.push(resolve));
  }

  async #succeed(delivery: Delivery, result: unknown): Promise<void> {
    if (delivery.isSettled || this.isClosed) return;
    try {
      await delivery.success(result as TaskPayload | undefined);
    } catch (error) {
      this.#report(error, 'settle', delivery);
      // The result is invalid or too large, and a retry would produce the same result.
      if (!delivery.isSettled) await this.#fail(delivery, new UnrecoverableError(textOfError(error)));
    }
  }

  async #fail(delivery: Delivery, reason: unknown): Promise<void> {
    if (delivery.isSettled || this.isClosed) return;
    try {
      await delivery.fail(reason);
    } catch (error) {
      this.#report(error, 'settle', delivery);
      // The handler has returned, so let the lease expire instead of extending it for ever.
      if (!delivery.isSettled) delivery.abandon(error);
    }
  }

  /** Registers a run or an iterator. @returns a function that unregisters it */
  #enter(): () => void {
    this.#consumers++;
    this.#updatePresence();
    return () => {
      this.#consumers--;
      if (this.#consumers === 0) this.releaseUnstarted();
      this.#updatePresence();
    };
  }

  /** Keeps the presence connection open while the worker holds or wants tasks. A task can outlive its iterator. */
  #updatePresence(): void {
    this.#presence?.setConnected(!this.isClosed && this.#consumers + this.#fetcher.takenCount > 0);
  }

  /**
   * Waits for the next task whose payload fits its schema.
   * @param takers see `Fetcher.takeNext`
   * @returns null if there are no further tasks
   */
  async #take(takers: Set<Taker> | null): Promise<Delivery | null> {
    const { topics } = this.#context;
    for (;;) {
      const delivery = this.#fetcher.takeBuffered() ?? (await this.#fetcher.takeNext(takers));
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

  #report(error: unknown, during: ErrorContext['during'], delivery?: Delivery): void {
    if (this.isClosed) return;
    this.#context.report(error, { during, ...(delivery && { topic: delivery.topic, id: delivery.id }) });
  }
}

/** Casts a delivery to the user's task type. This is safe, because the topic's schema has validated the payload. */
const asTask = <K extends Task>(delivery: Delivery): K => delivery as Task as K;
