/**
 * The publish batcher combines the tasks of all publishers and topics of a client into a few calls of `enqueueMany`.
 *
 * - **Order.** A topic is in at most one call at a time, so the queue gets its tasks in order. Topics take turns.
 * - **Exactly once.** Each call in flight has its own *producer*: an id and a sequence number, by which the queue
 *   recognizes a retry. So a retry stores nothing twice.
 * - **Pipelining.** The batcher sends the next call before it resolves publishes, so the server is busy meanwhile.
 * - **Splitting.** If a proxy or the server refuses a whole call as too large or invalid, the batcher sends each half
 *   separately. So one bad task does not fail the others.
 */
import { randomUUID } from 'node:crypto';
import { type Context, context, ROOT_CONTEXT } from '@opentelemetry/api';
import type { EnqueueResult, Producer } from '../api/queue.ts';
import { BATCH_ENTRIES, RECEIPT_MS } from '../core/bounds.ts';
import { isInstance, QueueError } from '../core/errors.ts';
import { callIn } from '../telemetry/spans.ts';
import type { ClientContext } from './client-context.ts';
import { isTransient } from './errors.ts';
import { Fifo } from './fifo.ts';

/** The most concurrent calls, and so connections. More would add load to a server that is already slow. */
const CALLS = 4;
/** The most tasks in one call. A topic's calls run one after another, so this caps its tasks per commit too. */
const CALL_TASKS = 500;
/** The most bytes of tasks in one call. The whole request then fits nginx's default limit of 1 MiB. */
const CALL_BYTES = 1_000_000;
/** How long calls stay smaller after a `body-too-large` error. Not for ever, as a proxy's limit may be temporary. */
const SHRINK_MS = 60_000;

interface Waiting {
  /** The task as JSON. */
  readonly text: string;
  readonly bytes: number;
  readonly addedAt: number;
  /** Aborted when the task's publisher closes. */
  readonly closing: AbortSignal;
  /** The trace context of the caller. */
  readonly context: Context;
  readonly resolve: (result: EnqueueResult) => void;
  readonly reject: (error: unknown) => void;
}

/** The unsent tasks of one topic. The entry exists while the topic waits for its turn, or has tasks in a call. */
interface Backlog {
  readonly topic: string;
  readonly tasks: Fifo<Waiting>;
}

type BatcherContext = Pick<ClientContext, 'connection' | 'enqueueJson' | 'retryMs'>;

export class PublishBatcher {
  /** The size of all tasks that have no result yet. */
  bytes = 0;
  readonly #context: BatcherContext;
  readonly #closing: AbortSignal;
  readonly #backlogs = new Map<string, Backlog>();
  readonly #turns = new Fifo<Backlog>();
  /** The producer ids that no call is using, each with its next sequence number. The queue detects retries by them. */
  readonly #idle: Producer[] = [];
  /** The tasks of each call in flight. */
  readonly #calls = new Set<readonly Waiting[]>();
  #maxBytes = CALL_BYTES;
  #shrunkAt = 0;
  #isScheduled = false;

  /** @param closing aborts all calls */
  constructor(context: BatcherContext, closing: AbortSignal) {
    this.#context = context;
    this.#closing = closing;
  }

  /**
   * Queues a task for a batch. The batch is sent no earlier than the end of this event loop turn.
   * @param text the task as JSON
   */
  add(topic: string, text: string, closing: AbortSignal): Promise<EnqueueResult> {
    return new Promise((resolve, reject) => {
      closing.throwIfAborted();
      let backlog = this.#backlogs.get(topic);
      if (backlog === undefined) {
        backlog = { topic, tasks: new Fifo() };
        this.#backlogs.set(topic, backlog);
        this.#turns.push(backlog);
      }
      const bytes = Buffer.byteLength(text) + 1;
      backlog.tasks.push({
        text,
        bytes,
        addedAt: performance.now(),
        closing,
        context: context.active(),
        resolve,
        reject,
      });
      this.bytes += bytes;
      this.#schedule();
    });
  }

  /** Rejects the tasks of a publisher that has closed. Tasks that are in a call may still be stored. */
  cancel(closing: AbortSignal): void {
    for (const tasks of [...this.#calls, ...[...this.#backlogs.values()].map(({ tasks }) => tasks)]) {
      for (const task of tasks) if (task.closing === closing) task.reject(closing.reason);
    }
  }

  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    setImmediate(() => {
      this.#isScheduled = false;
      this.#startCalls();
    });
  }

  #startCalls(): void {
    while (this.#calls.size < CALLS && this.#turns.first !== undefined) void this.#call();
  }

  async #call(): Promise<void> {
    const { batch, backlogs } = this.#nextBatch();
    const producer = this.#idle.pop() ?? { id: randomUUID(), sequence: 0 };
    let { id } = producer;
    const results = new Map<Waiting, EnqueueResult>();
    this.#calls.add(batch);
    try {
      await this.#send(batch, producer, results);
    } catch (error) {
      // `sequence-reused` means that a copy of this process, such as a restored snapshot, has used the same producer
      // id. So the batcher switches to a new id.
      if (isInstance(error, QueueError) && error.code === 'sequence-reused') id = randomUUID();
      for (const task of batch) if (!results.has(task)) task.reject(error);
      if (isTransient(error)) this.#rejectOverdue(error);
    }
    this.#calls.delete(batch);
    this.#idle.push({ id, sequence: producer.sequence + batch.length });
    for (const { bytes } of batch) this.bytes -= bytes;
    for (const backlog of backlogs) {
      if (backlog.tasks.first === undefined) this.#backlogs.delete(backlog.topic);
      else this.#turns.push(backlog);
    }
    this.#startCalls();
    // Resolves the publishes in the next tick, so that Node first sends the requests that `#startCalls` has begun. The
    // server then works on those requests while the callers' code runs.
    process.nextTick(resolveAll, results);
  }

  /** Takes tasks from the topics whose turn it is. A task above the size limit gets a call of its own. */
  #nextBatch(): { readonly batch: readonly Waiting[]; readonly backlogs: readonly Backlog[] } {
    if (performance.now() - this.#shrunkAt > SHRINK_MS) this.#maxBytes = CALL_BYTES;
    const batch: Waiting[] = [];
    const backlogs: Backlog[] = [];
    let bytes = 0;
    const fits = (task: Waiting): boolean =>
      batch.length === 0 || (batch.length < CALL_TASKS && bytes + task.bytes <= this.#maxBytes);
    for (let backlog = this.#turns.first; backlog !== undefined; backlog = this.#turns.first) {
      const { tasks } = backlog;
      if (backlogs.length >= BATCH_ENTRIES || (tasks.first !== undefined && !fits(tasks.first))) break;
      backlogs.push(this.#turns.shift());
      while (tasks.first !== undefined && fits(tasks.first)) {
        const task = tasks.shift();
        if (task.closing.aborted) this.bytes -= task.bytes;
        else {
          bytes += task.bytes;
          batch.push(task);
        }
      }
    }
    return { batch, backlogs };
  }

  /** Sends tasks, and adds to `results`. @throws an error that applies to all tasks that have no result yet */
  async #send(batch: readonly Waiting[], producer: Producer, results: Map<Waiting, EnqueueResult>): Promise<void> {
    if (batch.length === 0) return;
    try {
      for (const [at, result] of (await this.#enqueue(batch, producer)).entries()) results.set(batch[at]!, result);
    } catch (error) {
      const code = isInstance(error, QueueError) ? error.code : null;
      if (code !== 'body-too-large' && code !== 'invalid-input') throw error;
      if (batch.length === 1) return batch[0]!.reject(error);
      if (code === 'body-too-large') {
        this.#maxBytes = Math.min(this.#maxBytes, batch.reduce((sum, { bytes }) => sum + bytes, 0) / 2);
        this.#shrunkAt = performance.now();
      }
      const half = batch.length >> 1;
      await this.#send(batch.slice(0, half), producer, results);
      resolveAll(results);
      await this.#send(batch.slice(half), { id: producer.id, sequence: producer.sequence + half }, results);
    }
  }

  #enqueue(batch: readonly Waiting[], producer: Producer): Promise<readonly EnqueueResult[]> {
    const { connection, enqueueJson, retryMs } = this.#context;
    const texts = batch.map(({ text }) => text);
    // Retries for at most half of `RECEIPT_MS`, the time for which the queue remembers a call. A retry after that time
    // could store the tasks twice. Uses `Date.now()`, because it also counts the time that the machine sleeps.
    const safeUntil = Date.now() + RECEIPT_MS / 2;
    const retry = { forMs: retryMs, signal: this.#closing, isRepeatable: () => Date.now() < safeUntil };
    // A call with several tasks has no single parent span.
    const parent = batch.length === 1 ? batch[0]!.context : ROOT_CONTEXT;
    return callIn(parent, () => connection.call(() => enqueueJson(texts, producer), retry));
  }

  /**
   * Fails unsent tasks that are older than `retryMs`. A topic's batches are sent one after another, and each retries
   * for `retryMs`. So in an outage, the third batch would otherwise fail only after 3 × `retryMs`.
   */
  #rejectOverdue(error: unknown): void {
    const addedBefore = performance.now() - this.#context.retryMs;
    for (const { tasks } of this.#backlogs.values()) {
      while (tasks.first !== undefined && tasks.first.addedAt <= addedBefore) {
        this.bytes -= tasks.first.bytes;
        tasks.shift().reject(error);
      }
    }
  }
}

function resolveAll(results: ReadonlyMap<Waiting, EnqueueResult>): void {
  for (const [task, result] of results) task.resolve(result);
}
