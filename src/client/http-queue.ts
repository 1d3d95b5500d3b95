/** The queue of a remote server. Its methods are generated from the table of operations, one for each HTTP route. */
import { STATUS_CODES } from 'node:http';
import {
  type Args,
  classWith,
  HTTP_OPERATIONS,
  type HttpOperation,
  type NamesWith,
  OPERATIONS,
  type Output,
} from '../api/operations/index.ts';
import { takesSignal } from '../api/operations/operation.ts';
import type {
  Backup,
  EnqueueManyOptions,
  EnqueueOptions,
  EnqueueResult,
  LeasedTask,
  LeaseRequest,
  Producer,
  Queue,
  QueueMethods,
  SettleRequest,
  SettleResult,
  TaskFlow,
  TaskInfo,
  TaskInput,
  TopicTask,
} from '../api/queue.ts';
import { bytesConverter } from '../api/schemas/bytes.ts';
import { traitsOf } from '../api/schemas/schema.ts';
import { BULK_MS } from '../core/bounds.ts';
import { ERROR_CODES, type ErrorCode, type InputIssue, invalid, QueueError } from '../core/errors.ts';
import { asLiteral, checkFields } from '../core/fields.ts';
import { jsonText } from '../core/json.ts';
import { isWellFormed } from '../core/names.ts';
import { optionalInteger } from '../core/numbers.ts';
import type { TlsSource } from '../core/tls.ts';
import { fromWire, toWire } from '../core/wire.ts';
import type { Status } from '../http/observability/status-page.ts';
import { trueWithin } from './abort.ts';
import { ConnectionError, proxyRefusal } from './errors.ts';
import { type HttpAnswer, type HttpCall, HttpTransport, type PlainRoute } from './http-transport.ts';

/** The calls that a queue in this process and a remote queue have in common. */
export type QueueCalls = TaskFlow &
  Pick<Queue, (HttpOperation & keyof QueueMethods) | 'taskByMessageId' | 'drained' | 'backup'>;

type Derived = Exclude<HttpOperation, NamesWith<{ route: 'custom' }> | 'presence'>;
type Methods = { readonly [N in Derived]: (...args: Args<N>) => Promise<Output<N>> };
const DERIVED = HTTP_OPERATIONS.filter(
  (name) => OPERATIONS[name].route !== 'custom' && name !== 'presence',
) as Derived[];

/** The time-out of the request that a worker keeps open to show that it is alive. After it, the worker reconnects. */
const PRESENCE_MS = 86_400_000;

/** The duration of one poll of `drained`. It is below the time-out of common proxies. */
const DRAINED_POLL_MS = 20_000;

/** Maps a proxy's HTTP status to an error code. Any other status from a proxy counts as an outage. */
const PROXY_REFUSALS: Readonly<Record<number, ErrorCode>> = {
  400: 'invalid-input',
  401: 'unauthenticated',
  403: 'forbidden',
  407: 'unauthenticated',
  413: 'body-too-large',
  414: 'headers-too-large',
  429: 'rate-limited',
  431: 'headers-too-large',
};

/**
 * Replaces `PROXY_REFUSALS` for the routes under `/v1/leases`. Every proxy status but 413 counts as an outage, so the
 * worker retries. Otherwise a single 403 from a firewall could stop the worker, or dead-letter a finished task.
 */
const WORKER_REFUSALS: typeof PROXY_REFUSALS = { 413: 'body-too-large' };

type CallOptions = Pick<HttpCall, 'headers' | 'signal'> & { readonly waitMs?: number | undefined };

export interface HttpQueueOptions {
  /** How long to wait for an answer, in milliseconds. Long polls may take longer. Default: 300,000. */
  readonly requestTimeoutMs?: number;
  /** The API key. Default: none. */
  readonly key?: string | null;
  /** Certificates for an https address. */
  readonly tls?: TlsSource | undefined;
}

/**
 * The client of a remote queue. A call rejects with the server's QueueError, or a ConnectionError if no server answers.
 */
export class HttpQueue extends classWith<Methods, Derived>(DERIVED) implements QueueCalls {
  readonly #transport: HttpTransport;
  readonly #timeoutMs: number;

  /** @throws QueueError `invalid-input` if the address or a certificate is invalid */
  constructor(url: string | URL, { requestTimeoutMs = 300_000, key = null, tls }: HttpQueueOptions = {}) {
    super((name, args) => this.#call(name, args));
    this.#transport = new HttpTransport(url, key, tls);
    this.#timeoutMs = requestTimeoutMs;
  }

  async enqueue(
    topic: string,
    tasks: readonly TaskInput[],
    options: EnqueueOptions = {},
  ): Promise<readonly EnqueueResult[]> {
    checkFields(options, '', 'the options of enqueue', new Set(['idempotencyKey']), 'put it into the task');
    const headers = options.idempotencyKey === undefined ? {} : { 'idempotency-key': options.idempotencyKey };
    try {
      return (await this.#call('enqueue', [topic, { tasks }], { headers })).tasks as readonly EnqueueResult[];
    } catch (error) {
      const results = error instanceof QueueError ? refusedTasks(error.issues) : [];
      if (results.length === 0 || results.length !== tasks.length) throw error;
      return results;
    }
  }

  async enqueueMany(tasks: readonly TopicTask[], options: EnqueueManyOptions = {}) {
    checkFields(options, '', 'the options of enqueueMany', new Set(['producer']), 'put it into each task');
    const { producer } = options;
    return (await this.#call('enqueueMany', [{ tasks, producer }])).tasks as readonly EnqueueResult[];
  }

  /** Like `enqueueMany`, for tasks that are JSON text already. */
  async enqueueJson(tasks: readonly string[], producer: Producer): Promise<readonly EnqueueResult[]> {
    const body = `{"tasks":[${tasks.join()}],"producer":${JSON.stringify(producer)}}`;
    const answer = await this.#transport.send({ ...ROUTES.enqueueMany.encode([]), body, timeoutMs: this.#timeoutMs });
    const results = (this.#read(answer, ROUTES.enqueueMany) as Output<'enqueueMany'>).tasks;
    if (results.length !== tasks.length) throw this.#foreign(answer.status);
    return results as readonly EnqueueResult[];
  }

  /**
   * Leases tasks. If the signal aborts, the call still returns the tasks that the server has already leased.
   * @param onDownloaded receives how long the answer took to download. The leases already run during that time
   */
  async lease(given: LeaseRequest = {}, onDownloaded?: (ms: number) => void): Promise<readonly LeasedTask[]> {
    const { signal, ...request } = asLiteral(given);
    const route = ROUTES.lease;
    const timeoutMs = this.#timeoutMs + (request.waitMs ?? 0);
    const call = { ...route.encode([request]), timeoutMs, signal, onDownloaded };
    const answer = await this.#transport.send({ ...call, onAbort: 'half-close' });
    return answer === null ? [] : (route.decode(this.#read(answer, route)) as Output<'lease'>).tasks;
  }

  settle(request: SettleRequest): Promise<SettleResult> {
    return this.#call('settle', [request]) as Promise<SettleResult>;
  }

  /** @internal Returns the HTTP options of `settle`, for the thread in `standby.ts`. */
  settleRoute(): PlainRoute {
    return this.#transport.plainRoute(ROUTES.settle.encode([]));
  }

  /** @internal Returns the body of `settle`, for the same thread. */
  settleBody(request: SettleRequest): string {
    return ROUTES.settle.encode([request]).body as string;
  }

  /**
   * Keeps a connection open to show that the worker is alive. If the worker stays disconnected for `returnAfterMs`,
   * the server ends the worker's leases.
   * @throws the signal's reason
   */
  async presence(worker: string, returnAfterMs: number, signal: AbortSignal): Promise<void> {
    await this.#call('presence', [{ worker, returnAfterMs }], { signal, waitMs: PRESENCE_MS });
  }

  async taskByMessageId(topic: string, messageId: string): Promise<TaskInfo> {
    // Refuses a missing `messageId`, because `tasks` would then apply no filter, and return an unrelated task.
    if (typeof messageId !== 'string') throw invalid('/messageId', messageId, 'a string', '"order-17"');
    const [task] = (await this.#call('tasks', [topic, { messageId }])).tasks;
    if (task === undefined) throw new QueueError('task-not-found');
    return task;
  }

  /** Waits until a topic or a prefix has no ready, delayed or leased tasks. @returns false if the wait ended first */
  async drained(topic: string, { timeoutMs, signal }: Args<'drained'>[1] = {}): Promise<boolean> {
    const ms = optionalInteger(timeoutMs, '/timeoutMs', 0, Number.MAX_SAFE_INTEGER) ?? Number.POSITIVE_INFINITY;
    const deadline = performance.now() + ms;
    return trueWithin(ms, signal, async (ended) => {
      do {
        const waitMs = Math.min(DRAINED_POLL_MS, Math.max(0, Math.ceil(deadline - performance.now())));
        if (await this.pollDrained(topic, waitMs, ended)) return true;
      } while (performance.now() < deadline);
      return false;
    });
  }

  /** @internal Makes one long poll of `drained`. @throws the signal's reason */
  async pollDrained(topic: string, waitMs: number, signal: AbortSignal): Promise<boolean> {
    try {
      const info = await this.#call('topic', [topic, { drainedWaitMs: waitMs }], { waitMs, signal });
      return 'drained' in info && info.drained === true;
    } catch (error) {
      if (error instanceof QueueError && error.code === 'topic-not-found') return true;
      throw error;
    }
  }

  async backup(): Promise<Backup> {
    const answer = await this.#transport.stream('/v1/admin/backup', '*/*', this.#timeoutMs);
    const pieces = answer[Symbol.asyncIterator]() as AsyncIterator<Uint8Array>;
    const failed = (error: unknown) =>
      new ConnectionError(
        this.#transport.url,
        `stopped sending the backup (${(error as Error).message}); its log says why`,
        {
          mayHaveArrived: true,
        },
      );
    const read = async (): Promise<Uint8Array | null> => {
      try {
        const { done, value } = await pieces.next();
        return done ? null : value;
      } catch (error) {
        throw failed(error);
      }
    };
    const bytes = Number(answer.headers['content-length']);
    if (answer.statusCode === 200 && Number.isSafeInteger(bytes)) return { bytes, read, close: () => answer.destroy() };
    const chunks: Uint8Array[] = [];
    for (let piece = await read(); piece !== null; piece = await read()) chunks.push(piece);
    this.#read({ status: answer.statusCode!, text: Buffer.concat(chunks).toString('utf8') });
    throw failed(new Error(`answered ${answer.statusCode} without a length`));
  }

  async status(): Promise<Status> {
    const answer = await this.#transport.send({ method: 'GET', path: '/status', timeoutMs: this.#timeoutMs });
    return this.#read(answer) as Status;
  }

  /** Cancels all calls, and closes the connections. */
  close(): void {
    this.#transport.close();
  }

  async #call<N extends HttpOperation>(name: N, args: readonly unknown[], given: CallOptions = {}): Promise<Output<N>> {
    const route = ROUTES[name];
    const { waitMs = 0, ...options } = { ...given, ...route.waitOf(args) };
    const answer = await this.#transport.send({
      ...route.encode(args),
      timeoutMs: this.#timeoutMs + waitMs,
      ...options,
    });
    return route.decode(this.#read(answer, route)) as Output<N>;
  }

  /**
   * Parses a response.
   * @throws QueueError from the server, or for a proxy's refusal (`PROXY_REFUSALS`)
   * @throws ConnectionError for any other response that does not come from Ebbmark
   */
  #read({ status, text }: HttpAnswer, route?: Route): unknown {
    const answer = parseJson(text);
    if (status >= 200 && status < 300 && (route?.isOwn(status, answer) ?? answer !== undefined)) return answer;
    throw problemError(answer) ?? this.#foreign(status, route?.proxyRefusals);
  }

  /** The error for an answer that does not come from Ebbmark. */
  #foreign(status: number, refusals = PROXY_REFUSALS): Error {
    const { url } = this.#transport;
    const code = refusals[status];
    if (code !== undefined) return proxyRefusal(code, `${url} answered ${status} ${STATUS_CODES[status]}`);
    const advice = status >= 502 && status <= 504 ? 'a proxy may have no server behind it' : 'check the address';
    return new ConnectionError(url, `answered ${status}, but not like an Ebbmark server; ${advice}`);
  }
}

/** Translates between an operation's method and its HTTP route. */
function routeOf(name: HttpOperation) {
  const operation = OPERATIONS[name];
  const { params = [], query = {}, body, output, waits } = operation;
  const [method, template] = operation.http!.split(' ') as [HttpCall['method'], string];
  const inQuery = traitsOf(query).fields ?? {};
  const outputFields = Object.keys(traitsOf(output ?? {}).fields ?? {});
  const encodeBytes = bytesConverter(body, toWire) ?? ((value: unknown) => value);
  const optionsOf = (args: readonly unknown[]) => (args[params.length] ?? {}) as Record<string, unknown>;
  return {
    encode(args: readonly unknown[]): Pick<HttpCall, 'method' | 'path' | 'body'> {
      let index = 0;
      const path = template.replace(/:\w+/g, () => pathSegment(args[index], params[index++]!.name));
      const search = new URLSearchParams();
      const inBody: Record<string, unknown> = {};
      // Unknown options are sent too, so that the server refuses a misspelt one.
      for (const [field, value] of Object.entries(asLiteral(optionsOf(args)))) {
        if (value === undefined || (field === 'signal' && takesSignal(operation))) continue;
        // Refuses NaN and Infinity. JSON would turn them into null, which tells the server to remove a limit.
        if (typeof value === 'number' && !Number.isFinite(value))
          throw invalid(`/${field}`, value, 'a finite number', '1');
        if (body === undefined || Object.hasOwn(inQuery, field)) search.set(field, queryValue(value, field));
        else inBody[field] = value;
      }
      return {
        method,
        path: search.size === 0 ? path : `${path}?${search}`,
        ...(body && { body: jsonText(encodeBytes(inBody), '') }),
      };
    },
    proxyRefusals: template.startsWith('/v1/leases') ? WORKER_REFUSALS : PROXY_REFUSALS,
    /** Whether a 2xx answer comes from Ebbmark. A gateway's maintenance page can also be JSON with status 200. */
    isOwn(status: number, answer: unknown): boolean {
      if (output === undefined) return status === 204;
      if (typeof answer !== 'object' || answer === null) return false;
      return outputFields.length === 0 || outputFields.some((field) => field in answer || `${field}Base64` in answer);
    },
    decode: bytesConverter(output, fromWire) ?? ((value: unknown) => value),
    waitOf(args: readonly unknown[]): CallOptions {
      if (!takesSignal(operation)) return {};
      const options = optionsOf(args);
      return { waitMs: waits === undefined ? BULK_MS : options[waits], signal: options.signal } as CallOptions;
    },
  };
}

type Route = ReturnType<typeof routeOf>;

const ROUTES = Object.fromEntries(HTTP_OPERATIONS.map((name) => [name, routeOf(name)])) as Readonly<
  Record<HttpOperation, Route>
>;

/**
 * Encodes a path argument, which must be a non-empty string. An empty string would select another route, and
 * `undefined` would become the topic "undefined".
 */
function pathSegment(value: unknown, name: string): string {
  if (typeof value === 'string' && value !== '' && isWellFormed(value)) return encodeURIComponent(value);
  throw invalid(`/${name}`, value, 'well-formed text of at least one character', '"mail/welcome"');
}

/** Converts an option to text for the URL's query. Refuses objects, and `null`, which would become the text "null". */
function queryValue(value: unknown, name: string): string {
  if (typeof value !== 'object') return String(value);
  throw invalid(`/${name}`, value, 'a text, a number or a boolean', 'leave the option out');
}

/** Parses JSON. Returns undefined if the text is invalid. */
function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

function problemError(answer: unknown): QueueError | null {
  const { type, code, detail, errors } = (answer ?? {}) as {
    type?: unknown;
    code?: unknown;
    detail?: string;
    errors?: readonly InputIssue[];
  };
  // Checks `type` as well as `code`, because a gateway's own errors can have codes such as `unauthenticated`.
  const isOurs = typeof code === 'string' && Object.hasOwn(ERROR_CODES, code) && type === `/docs/errors#${code}`;
  return isOurs ? new QueueError(code as ErrorCode, detail, errors ?? []) : null;
}

/** The results of an enqueue whose tasks were all refused. The server lists them in the `errors` of its answer. */
const refusedTasks = (issues: readonly InputIssue[]): readonly EnqueueResult[] =>
  (issues as readonly (InputIssue & { readonly code?: string })[]).flatMap(({ code, message }) =>
    code === undefined ? [] : [{ id: null, deduplicated: false, code, detail: message }],
  );
