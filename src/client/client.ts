import { setMaxListeners } from 'node:events';
import type { QueueMethods, ScheduleInfo, ScheduleInput, TopicTask } from '../api/queue.ts';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { optionalInteger } from '../core/numbers.ts';
import type { TlsSource } from '../core/tls.ts';
import type { Duration } from '../core/units.ts';
import { fromWire } from '../core/wire.ts';
import { LONGEST_TIMER_MS } from './abort.ts';
import { type Backend, clientBackends } from './backend.ts';
import type { ClientContext, ErrorContext } from './client-context.ts';
import { Connection } from './connection.ts';
import { Drain, type DrainOptions } from './drain.ts';
import { ClientClosedError } from './errors.ts';
import { HttpQueue } from './http-queue.ts';
import { checkKey, keyFromEnvironment } from './key.ts';
import type { Drainable, Parent, TwoPhase } from './lifecycle.ts';
import { LongPollPool } from './long-poll-pool.ts';
import { ClientBase, Operations } from './operation-methods.ts';
import { PublishBatcher } from './publish-batcher.ts';
import { Publisher, type ResultOptions } from './publisher.ts';
import { standbysOf } from './standby.ts';
import { type Health, Subscriber } from './subscriber.ts';
import type { PlainSubscriberOptions, SubscriberOptions } from './subscriber-options.ts';
import type { TaskOf } from './task.ts';
import { SchemaRegistry, type TopicSchemas } from './topic-schemas.ts';
import type {
  AnyTopics,
  PayloadOf,
  ResultOf,
  TaskInfoOf,
  TaskPageOf,
  TopicName,
  TopicSelector,
  Topics,
} from './topic-types.ts';
import { Warnings } from './warnings.ts';
import { type WithUnits, withoutUnits } from './with-units.ts';

export interface ClientOptions<T = AnyTopics> {
  /** The schemas of payloads, by topic; see `defineTopics`. The client then refuses all other topics. */
  readonly topics?: T;
  /**
   * The API key, for a server that requires one. Default: the value of EBBMARK_KEY, or the content of the file that
   * EBBMARK_KEY_FILE names.
   */
  readonly key?: string | undefined;
  /** How long to wait for an answer of the server, in milliseconds. Long polls may take longer. Default: 10,000. */
  readonly requestTimeoutMs?: number | Duration | undefined;
  /**
   * How long to retry a call while no server can be reached, in milliseconds from the first failure. Default: 60,000.
   *
   * `publish()` does not return during that time. In a web handler, set this to a short time, such as 2,000. Then
   * requests do not pile up while the server is down.
   *
   *     const client = new Client('http://127.0.0.1:8080', { retryMs: 2_000 });
   *
   * A server that accepts connections but does not answer fails each try only after `requestTimeoutMs`, so shorten that
   * too.
   *
   * A subscriber retries lease calls for ever, and settlements for at least its `leaseMs`. After that, it repeats a
   * settlement in the background for an hour.
   */
  readonly retryMs?: number | Duration | undefined;
  /**
   * Certificates for an https address: the CA that signs the certificate of the server (default: those that Node
   * trusts), and the client certificate, if the server requires one. To renew certificates, give a function: the client
   * calls it for each request. It must return the same object until something changes.
   */
  readonly tls?: TlsSource | undefined;
  /**
   * Receives each background failure, including each error that a handler throws before its signal is aborted. Logging
   * the error is enough: the client recovers by itself, or else a call such as `run` or `drain` rejects too. Default: a
   * process warning, at most once a minute for each distinct error.
   */
  readonly onError?: ((error: unknown, context: ErrorContext) => void) | undefined;
}

const DEFAULT_URL = 'http://127.0.0.1:8080';
const RESULT_WAIT_MS = 20_000;
/** The connection limit for long polls, such as `result()`. A server's default limit is 1,024 for all clients. */
const RESULT_CONNECTIONS = 16;
const OPTIONS: ReadonlySet<string> = new Set<keyof ClientOptions>([
  'topics',
  'key',
  'requestTimeoutMs',
  'retryMs',
  'tls',
  'onError',
]);

/**
 * Connects a program to a queue. Its publishers add tasks, and its subscribers work on them.
 *
 *     const client = new Client('http://127.0.0.1:8080');
 *     const task = await client.publisher().publish('mail/welcome', { to: 'ada@example.org' });
 *
 * It also has the methods of the embedded queue, such as `configure`, `cancel` and `setSchedule`. Its type parameter
 * gives payloads and results their types; see `Topics`.
 *
 * You need not await the promises of publishers, subscribers and drains: they never cause an unhandled rejection.
 */
export class Client<T extends Topics<T> = AnyTopics> extends ClientBase implements TwoPhase {
  /**
   * Reads a task: its state, attempts and result. With `waitMs`, waits until it is settled.
   * @throws QueueError `task-not-found`
   */
  declare readonly task: <const N extends TopicName<T>>(
    topic: N,
    id: string,
    options?: WithUnits<Parameters<QueueMethods['task']>[2]>,
  ) => Promise<TaskInfoOf<T, N>>;
  /** Lists one page of a topic's tasks. */
  declare readonly tasks: <const N extends string>(
    topic: N,
    options?: WithUnits<Parameters<QueueMethods['tasks']>[1]>,
  ) => Promise<TaskPageOf<T, N>>;
  /** Reads the task that has a message id. @throws QueueError `task-not-found` */
  declare readonly taskByMessageId: <const N extends TopicName<T>>(
    topic: N,
    messageId: string,
  ) => Promise<TaskInfoOf<T, N>>;
  /** Creates a schedule, or replaces it. It enqueues one task at each time of its pattern. */
  declare readonly setSchedule: <const N extends TopicName<T>>(
    name: string,
    schedule: WithUnits<ScheduleInput> & { readonly topic: N; readonly payload: PayloadOf<T, N> },
  ) => Promise<ScheduleInfo>;

  readonly #operations: Operations;
  readonly #context: ClientContext;
  readonly #disconnect: () => void;
  readonly #parts = new Set<Drainable>();
  readonly #parent: Parent;
  readonly #batcher: PublishBatcher;
  readonly #closing = new AbortController();
  readonly #drain: Drain;
  #isDraining = false;

  /**
   * Creates a client.
   * @param queue the address of a server, or a queue from `openQueue`. The client does not stop that queue. Default:
   *   the address in EBBMARK_URL, or http://127.0.0.1:8080.
   * @throws QueueError `invalid-input`, `topic-invalid`
   */
  constructor(queue: string | URL | Backend = process.env.EBBMARK_URL || DEFAULT_URL, given: ClientOptions<T> = {}) {
    super((name, args) => this.#operations.call(name, args));
    const options = withoutUnits<ClientOptions<T>>(given);
    checkFields(options, '', "a client's options", OPTIONS, '{"retryMs": 60000}');
    const requestTimeoutMs =
      optionalInteger(options.requestTimeoutMs, '/requestTimeoutMs', 1, LONGEST_TIMER_MS) ?? 10_000;
    const retryMs = optionalInteger(options.retryMs, '/retryMs', 0, LONGEST_TIMER_MS) ?? 60_000;
    const report = reporter(options.onError);
    const isRemote = typeof queue === 'string' || queue instanceof URL;
    const key = options.key === undefined ? undefined : checkKey(options.key, '/key');
    const remote = isRemote
      ? new HttpQueue(queue, { requestTimeoutMs, key: key ?? keyFromEnvironment(), tls: options.tls })
      : null;
    const connection = new Connection(isRemote, (error) => report(error, { during: 'connection' }));
    const backend = isRemote ? remote! : checkBackend(queue);
    this.#context = {
      backend,
      enqueueJson: (tasks, producer) =>
        remote?.enqueueJson(tasks, producer) ?? backend.enqueueMany(tasks.map(parseTask), { producer }),
      connection,
      standbyFor: standbysOf(backend, this.#closing.signal, (error) => report(error, { during: 'extend' })),
      topics: new SchemaRegistry((options.topics as TopicSchemas | undefined) ?? null),
      polls: new LongPollPool(isRemote ? RESULT_CONNECTIONS : Number.POSITIVE_INFINITY, RESULT_WAIT_MS),
      requestTimeoutMs,
      retryMs,
      report,
    };
    const phase = () => (this.#closing.signal.aborted ? 'closed' : this.#isDraining ? 'draining' : 'open');
    this.#parent = {
      report,
      phase,
      isPastDeadline: () => this.#drain.isPastDeadline,
      hasRunningTasks: () => [...this.#parts].some((part) => part instanceof Subscriber && part.hasRunningTasks),
      drain: (options) => this.drain(options),
      parts: this.#parts,
    };
    // Lifts Node's limit of listeners, because each call in flight adds some to this signal.
    setMaxListeners(0, this.#closing.signal);
    this.#batcher = new PublishBatcher(this.#context, this.#closing.signal);
    clientBackends.set(this, this.#context.backend);
    this.#operations = new Operations(this.#context, this.#closing.signal);
    const parts = () => [...[...this.#parts].map(({ part }) => part), this.#operations.part];
    this.#drain = new Drain({ report, parts, closing: this.#closing.signal, close: () => this.close() });
    this.#disconnect = () => {
      connection.close();
      remote?.close();
    };
  }

  /** Makes a publisher, which adds tasks. All publishers of a client share its calls and connections. */
  publisher(): Publisher<T> {
    return new Publisher<T>(this.#context, this.#parent, this.#batcher);
  }

  /**
   * Makes a subscriber, which works on tasks.
   *
   * @param topics one or more topics, such as `mail/welcome`. A name that ends with `*` stands for all topics that
   *   begin with the rest: `mail/*`.
   * @throws QueueError `invalid-input`, `topic-invalid`
   */
  subscriber<const N extends TopicSelector<T>>(
    topics: N | readonly N[],
    options: SubscriberOptions = {},
  ): Subscriber<TaskOf<T, N>> {
    const names = ([topics].flat() as readonly string[]).flatMap((name) => this.#context.topics.select(name));
    const plain = withoutUnits<PlainSubscriberOptions>(options);
    return new Subscriber<TaskOf<T, N>>(this.#context, this.#parent, names, plain);
  }

  /** Waits for the result of a task, as `TaskHandle.result` does. Another process may have published the task. */
  result<const N extends TopicName<T>>(topic: N, id: string, options?: ResultOptions): Promise<ResultOf<T, N>> {
    return this.publisher().result(topic, id, options);
  }

  get draining(): boolean {
    return this.#isDraining;
  }

  startDraining(): void {
    this.#isDraining = true;
    for (const part of this.#parts) part.startDraining();
  }

  drain(options: DrainOptions = {}): Promise<void> {
    const over = this.#drain.start(options);
    this.#isDraining = true;
    return over;
  }

  /** Tells whether all subscribers can work. Answer a liveness probe with it. */
  health(): Health {
    const all = [...this.#parts].flatMap((part) => (part instanceof Subscriber ? [part.health()] : []));
    const total = (name: 'running' | 'hung'): number => all.reduce((sum, health) => sum + health[name], 0);
    return { healthy: all.every(({ healthy }) => healthy), running: total('running'), hung: total('hung') };
  }

  close(): void {
    if (this.#closing.signal.aborted) return;
    this.#closing.abort(new ClientClosedError());
    this.#isDraining = true;
    for (const part of [...this.#parts]) part.close();
    this.#disconnect();
  }
}

function reporter(onError: ClientOptions['onError']): ClientContext['report'] {
  const warnings = new Warnings();
  if (onError === undefined) return (error, context) => warnings.report(error, context);
  return (error, context) => {
    // Calls `onError` in an async function, so that both a throw and a rejection become a warning instead of a crash.
    const call = async (): Promise<void> => onError(error, context);
    call().catch((failure: unknown) => warnings.show('onError failed', failure));
  };
}

const parseTask = (text: string): TopicTask => fromWire(JSON.parse(text));

function checkBackend(queue: Backend): Backend {
  for (const call of ['enqueueMany', 'lease', 'settle', 'task'] as const) {
    if (typeof queue?.[call] !== 'function') {
      throw invalid('/queue', queue, 'an address or an open queue', '"http://127.0.0.1:8080", or await openQueue(…)');
    }
  }
  return queue;
}
