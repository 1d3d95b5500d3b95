import { invalid } from '../core/errors.ts';
import { received, tracer } from '../telemetry/spans.ts';
import { untilAborted } from './abort.ts';
import type { ClientContext, ErrorContext } from './client-context.ts';
import { Delivery, type DeliveryHost } from './delivery.ts';
import { AttemptEndedError } from './early-end-errors.ts';
import { handled, isRefusal, isTransient, UnrecoverableError } from './errors.ts';
import { Fetcher, type Taker } from './fetcher.ts';
import { LeaseExtender, leadMsOf } from './lease-extender.ts';
import { Drainable, type Parent } from './lifecycle.ts';
import { Presence } from './presence.ts';
import { eachBatch, eachTask, Runner, type Work } from './runner.ts';
import { Settlements } from './settlements.ts';
import { Slots } from './slots.ts';
import {
  type BatchOptions,
  batchSettings,
  type PlainBatchOptions,
  type PlainSubscriberOptions,
  type RunOptions,
  type RunSettings,
  runSettings,
  subscriberSettings,
} from './subscriber-options.ts';
import { clearanceOf } from './suspects.ts';
import type { BatchHandler, Handler, Task } from './task.ts';
import { withoutUnits } from './with-units.ts';

/** The state of a worker's handlers, for a liveness probe. */
export interface Health {
  /**
   * False while a subscriber has at least as many hung handlers as slots; restart the process to end them. Also false
   * after `run` has rejected, until that subscriber runs again or closes.
   */
  readonly healthy: boolean;
  /** The number of handlers that occupy a slot. */
  readonly running: number;
  /** The number of handlers that go on although their signal was aborted. */
  readonly hung: number;
}

/** How often a draining subscriber tries to lease from topics whose results its handlers are waiting for. */
const AWAITED_POLL_MS = 250;

/**
 * Works on the tasks of some topics. It extends their leases until they are settled.
 *
 *     await client.subscriber('mail/*').run(async (task) => send(task.payload), { concurrency: 10 });
 */
export class Subscriber<K extends Task = Task> extends Drainable implements AsyncIterable<K> {
  readonly #context: ClientContext;
  readonly #parent: Parent;
  readonly #fetcher: Fetcher;
  readonly #runner: Runner;
  readonly #settlements: Settlements;
  readonly #presence: Presence | null;
  /**
   * The handler loops of each `run` and `runBatch`. They stay in this set during a drain, because they may still have
   * to run tasks whose results other handlers await (`Slots.serveAwaited`).
   */
  readonly #runs = new Set<Slots>();
  /** The number of active runs and iterators. The subscriber leases tasks only while there is one. */
  #consumers = 0;
  /** Whether the latest run has ended with an error. */
  #hasFailed = false;

  /** Validates the topics and options. Leasing starts later. @throws QueueError `invalid-input`, `topic-invalid` */
  constructor(context: ClientContext, parent: Parent, topics: readonly string[], options: PlainSubscriberOptions) {
    super(parent, true);
    if (topics.length === 0) throw invalid('/topics', topics, 'at least one topic', '["mail/welcome", "crawl/*"]');
    for (const topic of topics) context.topics.check(topic);
    const settings = subscriberSettings(topics, options);
    const { leaseMs, worker } = settings.request;
    const { closing } = this;
    const onLeaseError = (error: unknown): void => this.#report(error, 'lease');
    const counting = { closing, beginWork: () => this.beginWork(), endWork: () => this.endWork() };
    this.#context = context;
    this.#parent = parent;
    this.#presence =
      settings.returnAfterMs === null
        ? null
        : new Presence(context.backend, worker, settings.returnAfterMs, onLeaseError);
    const leadMs = leadMsOf(leaseMs, context.requestTimeoutMs);
    const settlements = new Settlements(context, closing, { leaseMs, leadMs }, (retry) => {
      this.beginWork();
      void retry.catch((error: unknown) => this.failDrain(error)).finally(() => this.endWork());
    });
    this.#settlements = settlements;
    const extend = (leaseId: string) => settlements.extend(leaseId, leaseMs);
    const standby = context.standbyFor(leaseMs);
    const host: DeliveryHost = {
      settlements,
      leases: new LeaseExtender({ leaseMs, leadMs, extend, standby }, context.backend, closing),
      maxRunMs: settings.maxRunMs,
      report: this.#report,
      ended: (delivery, error) => {
        this.#fetcher.remove(delivery);
        this.#updatePresence();
        // After a transient error, a drain waits for the settlement's background retry instead.
        if (error !== undefined && !isTransient(error)) this.failDrain(error);
        this.endWork();
      },
    };
    this.#runner = new Runner({ ...counting, owner: this.part, report: this.#report });
    this.#fetcher = new Fetcher(context, settings, {
      ...counting,
      wantsTasks: () => this.#consumers > 0 && !this.isDrainPending,
      deliver: (task, askedAt) => {
        this.beginWork();
        return new Delivery(task, host, askedAt);
      },
      onLeaseError,
    });
    closing.addEventListener('abort', () => {
      for (const delivery of this.#fetcher.abort()) delivery.abandon(closing.reason);
      this.#updatePresence();
    });
    this.interrupted.addEventListener('abort', () => {
      const reason = new AttemptEndedError(
        'drained',
        'The worker is stopping, and its drain has reached the deadline.',
      );
      for (const delivery of new Set([...this.#fetcher.abort(), ...this.#runner.tasks])) delivery.interrupt(reason);
    });
    this.followParent();
  }

  /**
   * Runs a handler for each task, until the subscriber or its client is drained or closed.
   *
   *     await subscriber.run(async ({ payload }) => {
   *       await send(payload);
   *     });
   *
   * @returns resolves when the subscriber is drained or closed. Rejects if the queue refuses to lease tasks, for
   *   example because the API key is not for these topics. Rejects at once on a draining or closed subscriber.
   * @throws QueueError `invalid-input` if an option is invalid
   */
  run(handler: Handler<K>, options: RunOptions = {}): Promise<void> {
    const settings = runSettings(handler, options);
    return handled(this.#run(eachTask(handler as Handler<Task>), settings));
  }

  /**
   * Like `run`, but the handler gets up to `size` tasks at once. It can return an outcome for each.
   *
   *     await subscriber.runBatch(async (tasks) => {
   *       await insert(tasks.map(({ payload }) => payload));
   *     }, { size: 500 });
   */
  runBatch(handler: BatchHandler<K>, options: BatchOptions = {}): Promise<void> {
    const settings = batchSettings(handler, withoutUnits<PlainBatchOptions>(options));
    return handled(this.#run(eachBatch(handler as BatchHandler<Task>), settings));
  }

  /** @internal */
  get hasRunningTasks(): boolean {
    return this.#fetcher.takenCount + this.#runner.running > 0;
  }

  /** Counts the running and the hung handlers, for a liveness probe. See `Health`. */
  health(): Health {
    const { running, hung } = this.#runner;
    const slots = [...this.#runs].reduce((sum, { settings }) => sum + settings.concurrency, 0);
    return { healthy: !this.#hasFailed && hung < Math.max(1, slots), running, hung };
  }

  /**
   * Returns tasks one by one. The caller must settle each, with `success`, `fail` or `release`:
   *
   *     for await (const task of subscriber) await task.success(await send(task.payload));
   *
   * The iteration ends when the subscriber is drained or closed. If the caller leaves it early, prefetched tasks are
   * released, and an unsettled last task fails.
   *
   * @throws ClientDrainingError, ClientClosedError if the subscriber is already draining or closed when the iteration
   *   begins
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
      last = await this.#takeOne(takers).catch((error: unknown) => {
        // Unregisters the iterator here, because `for await` does not call `return` after an error.
        leave?.();
        leave = null;
        throw error;
      });
      const by = tracer();
      if (by !== null && last !== null) received(by, [last], askedAt);
      // The cast is safe, because the topic's schema has validated the payload.
      return last === null ? end() : { done: false, value: last as Task as K };
    };
    const iterator: AsyncIterableIterator<K> = {
      [Symbol.asyncIterator]: () => iterator,
      next: () => handled(next()),
      return: async () => {
        this.#fetcher.cancel(takers);
        const result = end();
        if (last !== null) await this.#runner.fail(last, 'the worker left the iteration without settling the task');
        return result;
      },
    };
    return iterator;
  }

  protected override get isInUse(): boolean {
    return this.#consumers + this.#runs.size > 0 || this.#hasFailed || this.isDrainPending;
  }

  protected override stopAccepting(): void {
    this.#fetcher.stop();
    if (this.#runs.size === 0) return;
    const timer = setInterval(() => {
      this.#updatePresence();
      for (const slots of this.#runs) void slots.serveAwaited();
    }, AWAITED_POLL_MS).unref();
    this.closing.addEventListener('abort', () => clearInterval(timer));
  }

  protected override releaseUnstarted(): void {
    this.#fetcher.releaseUnstarted();
  }

  async #run(work: Work, settings: RunSettings): Promise<void> {
    this.checkOpen();
    const leave = this.#enter();
    const { untilRoom } = this.#settlements;
    const host = { fetcher: this.#fetcher, runner: this.#runner, prepare: this.#prepare, untilRoom };
    const slots = new Slots(host, work, settings);
    this.#runs.add(slots);
    this.#hasFailed = false;
    try {
      await untilAborted(slots.run(), this.closing);
      // Waits until the queue has confirmed the drain's releases, because the caller may exit once `run` resolves.
      if (this.isDrainPending && this.part.work() > 0) await this.part.idle();
    } catch (error) {
      this.#runs.delete(slots);
      // After close(), run() resolves without waiting for running handlers.
      this.#hasFailed = !this.isClosed;
      if (this.#hasFailed) throw error;
    } finally {
      leave();
    }
  }

  /** Registers a run or an iterator. @returns a function that unregisters it */
  #enter(): () => void {
    this.#consumers++;
    this.updateParent();
    this.#updatePresence();
    return () => {
      this.#consumers--;
      this.updateParent();
      if (this.#consumers === 0) this.#fetcher.releaseBuffer();
      this.#updatePresence();
    };
  }

  /**
   * Opens or closes the connection that shows the server that this worker is alive (`presence.ts`). It stays open
   * while:
   * - a run or an iterator is active,
   * - a task is unsettled, even if its iterator has ended, or
   * - a draining run may still lease a task whose result a running handler awaits (`Slots.serveAwaited`).
   */
  #updatePresence(): void {
    if (this.#presence === null) return;
    const isBusy = this.#consumers + this.#fetcher.takenCount > 0;
    this.#presence.setConnected(!this.isClosed && (isBusy || (this.#runs.size > 0 && this.#parent.hasRunningTasks())));
  }

  /** Waits for an iterator's next task. @returns null if there are no further tasks */
  async #takeOne(takers: Set<Taker>): Promise<Delivery | null> {
    for (;;) {
      const delivery = this.#fetcher.takeBuffered() ?? (await this.#fetcher.takeNext(takers));
      if (delivery === null) return null;
      await this.#prepare(delivery);
      const { gate } = this.#fetcher;
      if (gate.hasTimeOuts) await gate.ownTurn([delivery]);
      else for (let turn = gate.nextTurn(); turn !== null; turn = gate.nextTurn()) await turn;
      if (delivery.isOpen) return delivery.begin(null);
    }
  }

  readonly #prepare = (delivery: Delivery): Promise<void> | null => {
    const clearance = clearanceOf(delivery);
    return this.#context.topics.isOpen ? clearance : this.#parse(delivery, clearance);
  };

  /** Parses the payload. If it does not fit its schema, the task becomes a dead letter. */
  async #parse(delivery: Delivery, clearance: Promise<void> | null): Promise<void> {
    try {
      await clearance;
      await delivery.parse(this.#context.topics);
    } catch (error) {
      this.#report(error, 'handler', delivery);
      await this.#runner.fail(delivery, isRefusal(error) ? new UnrecoverableError(error.detail) : error);
    }
  }

  readonly #report = (error: unknown, during: ErrorContext['during'], delivery?: Delivery): void => {
    if (this.isClosed) return;
    this.#context.report(error, { during, ...(delivery && { topic: delivery.topic, id: delivery.id }) });
  };
}
