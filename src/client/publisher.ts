import { SpanKind } from '@opentelemetry/api';
import type { TaskInfo, TaskInput, TaskPayload } from '../api/queue.ts';
import { type ErrorCode, invalid, QueueError } from '../core/errors.ts';
import { asLiteral, checkFields, definedFields, TASK_FIELDS } from '../core/fields.ts';
import { jsonText } from '../core/json.ts';
import { integer } from '../core/numbers.ts';
import type { Duration } from '../core/units.ts';
import { toWire } from '../core/wire.ts';
import { awaiting, sending, tracer } from '../telemetry/spans.ts';
import { LONGEST_TIMER_MS } from './abort.ts';
import type { ClientContext } from './client-context.ts';
import { ClientClosedError, handled, ResultTimeoutError, TaskFailedError } from './errors.ts';
import { noteCall, noteResultWait } from './handler-scope.ts';
import { Drainable, type Parent } from './lifecycle.ts';
import { pollUntil, type Wait } from './long-poll-pool.ts';
import type { PublishBatcher } from './publish-batcher.ts';
import { type PublishCounts, type PublishManyOptions, publishAll } from './publish-many.ts';
import type { AnyTopics, KeyOf, NameOf, PayloadOf, ResultOf, TopicName } from './topic-types.ts';
import { type WithUnits, withoutUnits } from './with-units.ts';

export type PublishOptions = WithUnits<Omit<TaskInput, 'payload'>>;

/** A task for `publishMany`: its topic, its payload, and the options of a publish. */
export type TaskToPublish<T = AnyTopics> = {
  [K in KeyOf<T>]: { readonly topic: NameOf<K>; readonly payload: PayloadOf<T, K> } & PublishOptions;
}[KeyOf<T>];

export interface ResultOptions {
  /** How long to wait, in milliseconds. A time-out does not cancel the task. Default: no limit. */
  readonly timeoutMs?: number | Duration | undefined;
  /** Aborts the wait, but does not cancel the task. */
  readonly signal?: AbortSignal | undefined;
}

/** A published task. */
export interface TaskHandle<R = ResultOf<AnyTopics, string>, N extends string = string> {
  readonly topic: N;
  readonly id: string;
  /** Whether the topic already had a task with the same `messageId`. The handle then refers to that task. */
  readonly deduplicated: boolean;
  /** Set only for a duplicate: whether the existing task is done, dead, expired or cancelled. */
  readonly settled?: boolean;
  /**
   * Set only for a duplicate with `replace` or `debounce`. False: the task keeps its old payload, because it is leased
   * or settled.
   */
  readonly replaced?: boolean;
  /**
   * Waits for the result of the task.
   *
   *     const result = await task.result({ timeoutMs: 10_000 });
   *
   * @returns what the handler returned, or null for nothing
   * @throws TaskFailedError if the task is a dead letter, has expired, or was cancelled
   * @throws ResultTimeoutError after `timeoutMs`
   * @throws ConnectionError if no server can be reached for `retryMs` (see `ClientOptions`)
   * @throws QueueError `task-not-found` if the task was deleted after its retention
   * @throws ClientClosedError if the publisher closes, or a drain reaches its deadline
   */
  result(options?: ResultOptions): Promise<R>;
}

const RESULT_OPTIONS: ReadonlySet<string> = new Set<keyof ResultOptions>(['timeoutMs', 'signal']);
const OPTIONS: ReadonlySet<string> = new Set([...TASK_FIELDS].filter((field) => field !== 'payload'));

/** Adds tasks to topics, and waits for their results. */
export class Publisher<T = AnyTopics> extends Drainable {
  readonly #context: ClientContext;
  readonly #batcher: PublishBatcher;

  constructor(context: ClientContext, parent: Parent, batcher: PublishBatcher) {
    super(parent);
    this.#context = context;
    this.#batcher = batcher;
  }

  override close(): void {
    const isBusy = this.part.work() > 0;
    super.close();
    if (isBusy) this.#batcher.cancel(this.closing);
  }

  /**
   * Adds a task to a topic. The topic is created if needed.
   *
   *     await publisher.publish('mail/welcome', { to: 'ada@example.org' }, { priority: 9 });
   *
   * While no server answers, this tries again for `retryMs`, by default for 60 seconds. In a web handler, use a client
   * with a short `retryMs`, such as 2,000, so that requests do not pile up.
   *
   * If an answer is lost, the client retries, and the task is still stored only once. The tasks of one topic are stored
   * in the order of their publishes, even if you do not await them.
   *
   * @param payload a JSON value, or bytes. The client copies it at once.
   * @returns the task, once it is on disk
   * @throws QueueError if the queue refuses the task. `topic-full` and `store-full`: there is no room until workers
   *   complete other tasks. `outcome-unknown`: the task may have been stored.
   * @throws ConnectionError if no server can be reached for `retryMs`
   * @throws ClientDrainingError, ClientClosedError
   */
  publish<const N extends TopicName<T>>(
    topic: N,
    payload: PayloadOf<T, N>,
    options: PublishOptions = {},
  ): Promise<TaskHandle<ResultOf<T, N>, N>> {
    return handled(this.#traced(topic, payload, options, true) as Promise<TaskHandle<ResultOf<T, N>, N>>);
  }

  /**
   * Publishes the tasks of any iterable or stream. It reads only a few thousand tasks ahead, so the source can be of
   * any size.
   *
   *     await publisher.publishMany(
   *       links.map((url) => ({ topic: `crawl/${new URL(url).host}`, payload: url, messageId: url })),
   *     );
   *
   * After an error it stops reading, waits for the tasks under way, and rejects. Tasks before and after the failed one
   * may be stored.
   *
   * @returns the counts, once all tasks are on disk
   * @throws the errors of `publish`, of the iterable, and of `onRefused`
   */
  publishMany(
    tasks: Iterable<TaskToPublish<T>> | AsyncIterable<TaskToPublish<T>>,
    options: PublishManyOptions<TaskToPublish<T>> = {},
  ): Promise<PublishCounts> {
    const publish = async (task: TaskToPublish<T>) => {
      const { topic, payload, ...rest } = asLiteral(task ?? {}) as TaskToPublish;
      return this.#traced(topic, payload, rest, false);
    };
    const run = async (): Promise<PublishCounts> => {
      this.checkOpen();
      this.beginWork();
      return publishAll(tasks, options, publish, this.#batcher, this.closing).finally(() => this.endWork());
    };
    return handled(run());
  }

  /** Waits for the result of a task, as `TaskHandle.result` does. Another process may have published the task. */
  result<const N extends TopicName<T>>(topic: N, id: string, options?: ResultOptions): Promise<ResultOf<T, N>> {
    return handled(this.#result(topic, id, options) as Promise<ResultOf<T, N>>);
  }

  protected override stopAccepting(): void {}
  protected override releaseUnstarted(): void {}

  /**
   * Publishes a task, in a span if tracing is on.
   * @param isNew whether a drain may refuse the task. False for `publishMany`, which may continue during a drain
   */
  #traced(topic: string, payload: unknown, options: PublishOptions, isNew: boolean): Promise<TaskHandle> {
    const by = tracer();
    if (by === null) return this.#publish(topic, payload, options, isNew);
    return sending(
      by,
      { topic, tasks: [options as TaskInput], isBatch: false, kindOtherwise: SpanKind.CLIENT },
      ([carried = options]) => this.#publish(topic, payload, carried, isNew),
      ({ id }) => ({ id }),
    );
  }

  async #publish(topic: string, payload: unknown, given: PublishOptions, isNew: boolean): Promise<TaskHandle> {
    if (isNew || this.isClosed) this.checkOpen();
    this.beginWork();
    try {
      const { topics } = this.#context;
      const options = asLiteral(given);
      checkFields(options, '', 'the options of a publish', OPTIONS, '{"priority": 9}');
      topics.check(topic);
      if (topic.endsWith('*')) throw invalid('/topic', topic, 'the name of one topic', '"mail/welcome"');
      const text = taskJson(topic, payload, options);
      if (!topics.isOpen) {
        // Validates the payload as the worker will get it. For example, a Date has become text.
        const sent: unknown = payload instanceof Uint8Array ? payload : JSON.parse(text).payload;
        await topics.validateInOrder(topic, sent);
      }
      const answer = await noteCall(this.#batcher.add(topic, text, this.closing));
      if (answer.id === null) throw new QueueError(answer.code as ErrorCode, answer.detail);
      const { id, deduplicated, settled, replaced } = answer;
      const { metadata = {} } = options;
      const result = (wait?: ResultOptions): Promise<TaskPayload> =>
        handled(awaiting({ topic, id, metadata }, () => this.#result(topic, id, wait)));
      const handle = { topic, id, deduplicated, result };
      return deduplicated ? { ...handle, ...definedFields({ settled, replaced }) } : handle;
    } finally {
      this.endWork();
    }
  }

  async #result(topic: string, id: string, options: ResultOptions = {}): Promise<TaskPayload> {
    checkFields(options, '', 'a wait for a result', RESULT_OPTIONS, '{"timeoutMs": 10000}');
    const { timeoutMs, signal } = withoutUnits<{ timeoutMs?: number; signal?: AbortSignal }>(options);
    if (timeoutMs !== undefined) integer(timeoutMs, '/timeoutMs', 0, LONGEST_TIMER_MS);
    if (this.isClosed) throw new ClientClosedError();
    this.beginWork();
    const timeOut = (): never => {
      throw new ResultTimeoutError(topic, id, timeoutMs!);
    };
    const wait: Wait<TaskInfo> = {
      ask: (waitMs, ended) => this.#context.backend.task(topic, id, { waitMs, signal: ended }),
      isOver: ({ settledAt }) => settledAt !== null,
      forMs: timeoutMs ?? Number.POSITIVE_INFINITY,
      signals: [this.interrupted, signal],
      unanswered: timeOut,
    };
    try {
      const task = await noteResultWait(topic, pollUntil(this.#context, wait));
      return wait.isOver(task) ? resultOf(task) : timeOut();
    } finally {
      this.endWork();
    }
  }
}

/**
 * Serializes a task now, because the caller may change its objects before the task is sent.
 * @throws QueueError `invalid-input`
 */
function taskJson(topic: string, payload: unknown, options: PublishOptions): string {
  const fields = { topic, ...withoutUnits(options) };
  if (payload instanceof Uint8Array) return jsonText(toWire({ ...fields, payload }), '');
  return `{"payload":${jsonText(payload, '/payload')},${jsonText(fields, '').slice(1)}`;
}

function resultOf(task: TaskInfo): TaskPayload {
  if (task.state === 'done') return task.result;
  throw new TaskFailedError(task);
}
