import type { TaskPayload } from '../api/queue.ts';
import { Connection } from '../client/connection.ts';
import { UnrecoverableError } from '../client/errors.ts';
import { type BackendOptions, openBackend, type QueueSource } from '../client/open-backend.ts';
import type { Task } from '../client/task.ts';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { jsonText } from '../core/json.ts';
import { integer } from '../core/numbers.ts';
import { attempt, GivenBack } from './attempt.ts';
import type { OutboxDatabase } from './database.ts';
import { Relay } from './relay.ts';
import { type OutboxOptions, taskText } from './task.ts';

export interface RelayOptions extends BackendOptions {
  /** Stops the relay once its calls in flight have ended. */
  readonly signal?: AbortSignal;
  /** Receives errors from which the relay recovers. Default: `process.emitWarning`. */
  readonly onError?: (error: unknown) => void;
}

export interface OnceOptions {
  /**
   * The time limit of the handler's transaction, in milliseconds. After it, the transaction is rolled back and the
   * attempt fails. So a frozen worker cannot block the task's next attempt for ever. Default: 60,000.
   */
  readonly timeoutMs?: number;
}

/**
 * How long `once` keeps results. This must exceed the retention of dead letters (two weeks by default), because a
 * redrive runs a task again.
 */
const KEEP_MS = 30 * 86_400_000;
const PRUNE_INTERVAL_MS = 600_000;
const PRUNE_RESULTS = 10_000;

/**
 * Publishes tasks in the transactions of the user's own database, and lets handlers commit their effects exactly once.
 *
 *     const outbox = new Outbox(postgres(pool));
 *     await outbox.prepare();
 */
export class Outbox<T, W = unknown> {
  readonly #database: OutboxDatabase<T, W>;
  /**
   * For each task, the `once` wrapper that completed it. This detects a second wrapper on the same task, which would
   * otherwise skip its handler silently and return the first wrapper's result.
   */
  readonly #completedBy = new WeakMap<object, symbol>();
  #prunedAt = Number.NEGATIVE_INFINITY;

  constructor(database: OutboxDatabase<T, W>) {
    this.#database = database;
  }

  /**
   * Creates the tables `ebbmark_outbox`, `ebbmark_done` and `ebbmark_relay`, if they are missing. On PostgreSQL, it
   * also creates the function `ebbmark_publish`.
   */
  prepare(): Promise<void> {
    return this.#database.prepare();
  }

  /**
   * Publishes a task if the transaction commits. The relay then enqueues it.
   *
   * @param transaction on PostgreSQL the client with the open transaction, on SQLite the database
   * @returns on PostgreSQL a promise that must be awaited before the COMMIT. On SQLite, the row is written at once
   * @throws QueueError `topic-invalid`, `invalid-input`, `payload-too-large`
   */
  publish(transaction: T, topic: string, payload: TaskPayload, options?: OutboxOptions): W {
    return this.#database.add(transaction, taskText(topic, payload, options));
  }

  /**
   * Enqueues published tasks until the signal is aborted. Any number of processes can run this. One of them does the
   * work, and if it dies, another one takes over within seconds.
   *
   * @param queue a `Client`, the address of a server, or a queue that was opened in this process
   */
  async relay(queue: QueueSource, options: RelayOptions = {}): Promise<void> {
    const { signal = new AbortController().signal, onError = warn } = options;
    const { backend, close } = openBackend(queue, ['enqueue'], options);
    const connection = new Connection(close !== null, onError);
    try {
      await new Relay(this.#database, backend, connection, signal, onError).run();
    } finally {
      connection.close();
      close?.();
    }
  }

  /**
   * Wraps a handler so that its effects happen exactly once. The handler gets a transaction, in which the outbox also
   * stores the task's result. If the worker dies before its ack and the task is redelivered, the wrapper returns the
   * stored result without running the handler. The transaction refuses all calls after the handler has ended.
   *
   * The wrapper rolls the transaction back if the handler calls `task.fail`, `task.release` or `task.snooze`, or if the
   * task's signal is aborted. Inside the handler, `task.success` and `task.saveProgress` throw.
   *
   * Pass each task to only one `once` wrapper. Within one delivery, a second wrapper throws after the first has
   * completed the task. The second handler does not run.
   *
   *     await client.subscriber('orders/*').run(outbox.once(async (task, transaction) => { … }));
   */
  once<K extends Pick<Task, 'topic' | 'id'>, R>(
    handler: (task: K, transaction: T) => R,
    options: OnceOptions = {},
  ): (task: K) => Promise<Awaited<R>> {
    checkFields(options, '', 'the options of once', new Set(['timeoutMs']), '{"timeoutMs": 60000}');
    const timeoutMs = integer(options.timeoutMs ?? 60_000, '/timeoutMs', 1, 86_400_000);
    const step = Symbol();
    return async (task): Promise<Awaited<R>> => {
      // Requires a topic and an id, because they are the key of the stored result. Without them, all tasks would share
      // one key, and get the first task's result.
      if (typeof task.topic !== 'string' || typeof task.id !== 'string') {
        const given = Array.isArray(task) ? 'a batch' : task;
        throw invalid('task', given, 'one task with its topic and id', 'subscriber.run(outbox.once(…)), not runBatch');
      }
      // A task id can end with `~` and the message id. The key omits that part, which could be too long for a
      // PostgreSQL index.
      const key = `${task.topic} ${task.id.split('~', 1)[0]}`;
      let result = 'null';
      try {
        result = await this.#database.once(key, timeoutMs, async (transaction) => {
          const answer = await attempt(task, (watched) => handler(watched, transaction));
          return answer === undefined ? 'null' : jsonText(answer, '/result');
        });
        if ((this.#completedBy.get(task) ?? step) !== step) throw secondStep();
        this.#completedBy.set(task, step);
      } catch (error) {
        if (!(error instanceof GivenBack)) throw error;
        // Throws if the queue has refused the handler's `fail`, `release` or `snooze`. Otherwise the subscriber would
        // ack a task whose transaction was rolled back.
        await error.settlement;
      }
      await this.#prune();
      return JSON.parse(result);
    };
  }

  async #prune(): Promise<void> {
    const now = performance.now();
    if (now < this.#prunedAt + PRUNE_INTERVAL_MS) return;
    this.#prunedAt = now;
    // Only warns if pruning fails, because the task's effects are already committed. A call after ten minutes retries.
    const pruned = await this.#database.prune(KEEP_MS, PRUNE_RESULTS).catch(warn);
    if (pruned === PRUNE_RESULTS) this.#prunedAt = Number.NEGATIVE_INFINITY;
  }
}

const secondStep = (): Error =>
  new UnrecoverableError(
    'a task can have only one step in once, so another step has not run; publish a task for it with outbox.publish',
  );

const warn = (error: unknown): void =>
  process.emitWarning(error instanceof Error ? error.message : String(error), 'EbbmarkOutboxWarning');
