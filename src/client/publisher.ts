import { randomUUID } from 'node:crypto';
import { SpanKind } from '@opentelemetry/api';
import type { EnqueueResult, TaskInfo, TaskInput, TaskPayload } from '../api/queue.ts';
import { ENQUEUE_TASKS } from '../core/bounds.ts';
import { type ErrorCode, invalid, QueueError } from '../core/errors.ts';
import { checkFields, TASK_FIELDS } from '../core/fields.ts';
import { jsonText } from '../core/json.ts';
import { messageIdFromKey } from '../core/message-keys.ts';
import { integer } from '../core/numbers.ts';
import { awaiting, sending, tracer } from '../telemetry/spans.ts';
import { abortedBy } from './abort.ts';
import { Batcher } from './batcher.ts';
import type { ClientContext } from './context.ts';
import { Drainable } from './drainable.ts';
import { ClientClosedError, ConnectionError, handled, ResultTimeoutError, TaskFailedError } from './errors.ts';
import type { AnyTopics, PayloadOf, TopicName, TopicSchemas } from './topic-schemas.ts';

export type PublishOptions = Omit<TaskInput, 'payload'>;

export interface ResultOptions {
  /** How long to wait, in milliseconds. A time-out does not cancel the task. Default: no limit. */
  readonly timeoutMs?: number;
  /** Aborts the wait, but does not cancel the task. */
  readonly signal?: AbortSignal;
}

/** A published task. */
export interface TaskHandle {
  readonly topic: string;
  readonly id: string;
  /** Whether the topic already had a task with the same `messageId`. The handle then refers to that task. */
  readonly deduplicated: boolean;
  /** Set only for a duplicate: whether the existing task is done, dead, expired or cancelled. */
  readonly settled?: boolean;
  /**
   * Set only for a duplicate with `onDuplicate: 'replace'`. False: the task keeps its old payload, because it is leased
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
   */
  result(options?: ResultOptions): Promise<TaskPayload>;
}

const RESULT_OPTIONS: ReadonlySet<string> = new Set<keyof ResultOptions>(['timeoutMs', 'signal']);
const OPTIONS: ReadonlySet<string> = new Set([...TASK_FIELDS].filter((field) => field !== 'payload'));
/** The approximate size of a task in a call, without its payload and metadata. */
const TASK_BYTES = 200;
const LONGEST_TIMEOUT_MS = 2 ** 31 - 1;

/** Adds tasks to topics, and waits for their results. */
export class Publisher<T extends TopicSchemas = AnyTopics> extends Drainable {
  readonly #context: ClientContext;
  /** One batcher for each topic. It preserves the order of publishes, because the topic may be ordered. */
  readonly #batchers = new Map<string, TaskBatcher>();
  /** Resolves when all payloads published so far are validated. */
  #checked: Promise<void> = Promise.resolve();

  constructor(context: ClientContext, onClosed: () => void) {
    super(context, onClosed);
    this.#context = context;
  }

  /**
   * Adds a task to a topic. The topic is created if needed.
   *
   *     await publisher.publish('mail/welcome', { to: 'ada@example.org' }, { priority: 9 });
   *
   * While no server answers, this tries again for `retryMs`, by default for 60 seconds. In a web handler, use a client with
   * a short `retryMs`, such as 2,000, so that requests do not pile up.
   *
   * Each publish has a deduplication id. If an answer is lost, the client retries, and the task is still stored only once. Two
   * exceptions exist. If the topic's `dedupWindowMs` is shorter than `retryMs`, a late retry can store the task again. With
   * `onDuplicate: 'again'`, the client does not retry a publish that may have succeeded.
   *
   * @param payload a JSON value, or bytes. Do not change the value before the promise resolves; bytes are copied.
   * @returns the task, once it is on disk
   * @throws QueueError if the queue refuses the task. `topic-full` and `store-full`: there is no room until workers complete other
   *   tasks. `outcome-unknown`: the task may have been stored.
   * @throws ConnectionError if no server can be reached for `retryMs`
   * @throws ClientDrainingError, ClientClosedError
   */
  publish<const N extends TopicName<T>>(
    topic: N,
    payload: PayloadOf<T, N>,
    options: PublishOptions = {},
  ): Promise<TaskHandle> {
    // Copies bytes, because the caller may reuse its buffer at once.
    const own = payload instanceof Uint8Array ? Uint8Array.prototype.slice.call(payload) : payload;
    return handled(this.#traced(topic, own, options));
  }

  protected override stopAccepting(): void {}
  protected override releaseUnstarted(): void {}

  #traced(topic: string, payload: unknown, options: PublishOptions): Promise<TaskHandle> {
    const by = tracer();
    if (by === null) return this.#publish(topic, payload, options);
    return sending(
      by,
      { topic, tasks: [options], isBatch: false, kindOtherwise: SpanKind.CLIENT },
      ([carried = options]) => this.#publish(topic, payload, carried),
      ({ id }) => ({ id }),
    );
  }

  async #publish(topic: string, payload: unknown, options: PublishOptions): Promise<TaskHandle> {
    this.checkOpen();
    this.beginWork();
    try {
      const { topics } = this.#context;
      checkFields(options, '', 'the options of a publish', OPTIONS, '{"priority": 9}');
      if (topic.endsWith('*')) throw invalid('/topic', topic, 'the name of one topic', '"mail/welcome"');
      topics.check(topic);
      if (!topics.isOpen) await this.#inOrder(topics.parse(topic, payload));
      const answer = await this.#batcher(topic).publish(payload as TaskPayload, options);
      if (answer.id === null) throw new QueueError(answer.code as ErrorCode, answer.detail);
      const { id, settled, replaced } = answer;
      const deduplicated = answer.deduplicated && options.messageId !== undefined;
      const { metadata = {} } = options;
      const result = (wait?: ResultOptions): Promise<TaskPayload> =>
        handled(awaiting({ topic, id, metadata }, () => this.#result(topic, id, wait)));
      const handle = { topic, id, deduplicated, result };
      if (!deduplicated) return handle;
      return {
        ...handle,
        ...(settled === undefined ? {} : { settled }),
        ...(replaced === undefined ? {} : { replaced }),
      };
    } finally {
      this.endWork();
    }
  }

  /**
   * Waits for the validation of this payload and all earlier ones, so that an asynchronous schema cannot reorder tasks.
   */
  async #inOrder(check: unknown): Promise<void> {
    this.#checked = Promise.allSettled([this.#checked, check]).then(() => {});
    await this.#checked;
    await check;
  }

  #batcher(topic: string): TaskBatcher {
    let batcher = this.#batchers.get(topic);
    if (batcher === undefined) {
      batcher = new TaskBatcher((tasks) => this.#enqueue(topic, tasks), true);
      this.#batchers.set(topic, batcher);
      // Evicts idle batchers, because a publisher can use millions of topics.
      if (this.#batchers.size % 256 === 0) {
        for (const [name, other] of this.#batchers) {
          if (other !== batcher && other.isIdle) this.#batchers.delete(name);
        }
      }
    }
    return batcher;
  }

  #enqueue(topic: string, tasks: readonly TaskInput[]): Promise<readonly EnqueueResult[]> {
    const { backend, connection, retryMs } = this.#context;
    return connection.call(() => backend.enqueue(topic, tasks), {
      forMs: retryMs,
      signal: this.closing,
      isRepeatable: (error) => isRepeatable(tasks[0]!) || !mayHaveSucceeded(error),
    });
  }

  async #result(topic: string, id: string, options: ResultOptions = {}): Promise<TaskPayload> {
    checkFields(options, '', 'a wait for a result', RESULT_OPTIONS, '{"timeoutMs": 10000}');
    const { timeoutMs, signal } = options;
    if (timeoutMs !== undefined) integer(timeoutMs, '/timeoutMs', 0, LONGEST_TIMEOUT_MS);
    if (this.isClosed) throw new ClientClosedError();
    this.beginWork();
    const { controller, unlink } = abortedBy(this.closing, signal);
    const late = (): void => controller.abort(new ResultTimeoutError(topic, id, timeoutMs!));
    const timer = timeoutMs === undefined ? undefined : setTimeout(late, timeoutMs);
    try {
      return resultOf(await this.#settled(topic, id, controller.signal));
    } finally {
      clearTimeout(timer);
      unlink();
      this.endWork();
    }
  }

  async #settled(topic: string, id: string, signal: AbortSignal): Promise<TaskInfo> {
    const { backend, connection, resultPolls, retryMs } = this.#context;
    for (let isFirst = true; ; isFirst = false) {
      const { task, isEarly } = await resultPolls.take(signal, isFirst, async (waitMs) => {
        const askedAt = performance.now();
        const ask = () => backend.task(topic, id, { waitMs, signal });
        const task = await connection.call(ask, { forMs: retryMs, signal });
        return { task, isEarly: performance.now() - askedAt < waitMs / 2 };
      });
      if (task.settledAt !== null) return task;
      if (isEarly) await connection.pauseBriefly(signal);
    }
  }
}

/**
 * Batches the tasks of one topic. It gives each task without a message id a generated one, which makes retries safe.
 * Generated ids share a random key and end with a counter, so the store keeps them close together.
 */
class TaskBatcher extends Batcher<TaskInput, EnqueueResult> {
  #key = '';
  #count = 0;

  /** Adds a task to the next batch. @throws QueueError `invalid-input` if the payload or the metadata are not JSON */
  publish(payload: TaskPayload, options: PublishOptions): Promise<EnqueueResult> {
    const bytes = payload instanceof Uint8Array ? payload.byteLength * 1.4 : jsonText(payload, '/payload').length;
    const metadata = options.metadata === undefined ? 0 : jsonText(options.metadata, '/metadata').length;
    const task = Object.assign({ payload }, options);
    return this.add(task.messageId === undefined ? this.#withKey(task) : task, TASK_BYTES + bytes + metadata);
  }

  protected override canJoin(first: TaskInput, task: TaskInput): boolean {
    return isRepeatable(first) === isRepeatable(task);
  }

  #withKey(task: TaskInput): TaskInput {
    const index = this.#count++ % ENQUEUE_TASKS;
    if (index === 0) this.#key = randomUUID();
    const messageId = messageIdFromKey(this.#key, index);
    return Object.assign(task, task.onDuplicate === undefined ? { messageId } : { messageId, onDuplicate: 'keep' });
  }
}

const isRepeatable = ({ onDuplicate }: TaskInput): boolean => onDuplicate !== 'again' && onDuplicate !== 'debounce';

const mayHaveSucceeded = (error: unknown): boolean =>
  error instanceof ConnectionError
    ? error.mayHaveArrived
    : error instanceof QueueError && error.code === 'outcome-unknown';

function resultOf(task: TaskInfo): TaskPayload {
  if (task.state === 'done') return task.result;
  throw new TaskFailedError(task);
}
