/**
 * Gives the client a method for each operation in `api/operations`, except the operations of publishers and
 * subscribers. Each method has the same name and arguments as on the embedded queue, and retries transient errors
 * for `retryMs`. A write that is not `repeatable` is not retried if it may have succeeded.
 */
import { randomUUID } from 'node:crypto';
import {
  type Args,
  classWith,
  HTTP_OPERATIONS,
  type HttpOperation,
  invoke,
  type NamesWith,
  OPERATIONS,
  type Output,
} from '../api/operations/index.ts';
import { withIdempotencyKey } from '../api/operations/operation.ts';
import type { QueueMethods, TaskInfo } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import { asLiteral } from '../core/fields.ts';
import { Semaphore } from '../core/semaphore.ts';
import { abortedBy } from './abort.ts';
import type { ClientContext } from './client-context.ts';
import { copyOptions } from './content.ts';
import type { DrainPart } from './drain.ts';
import { ConnectionError } from './errors.ts';
import { noteCall } from './handler-scope.ts';
import { HttpQueue } from './http-queue.ts';
import { pollUntil } from './long-poll-pool.ts';
import { type WithUnits, withoutUnits } from './with-units.ts';

export type ClientOperation =
  Exclude<HttpOperation, NamesWith<{ route: 'custom' } | { tag: 'leases' }>> | 'taskByMessageId' | 'drained';

export const CLIENT_OPERATIONS = [
  ...HTTP_OPERATIONS.filter((name) => {
    const operation = OPERATIONS[name];
    return operation.route !== 'custom' && operation.http !== null && operation.tag !== 'leases';
  }),
  'taskByMessageId',
  'drained',
] as readonly ClientOperation[];

type Loose<List extends readonly unknown[]> = { [I in keyof List]: WithUnits<List[I]> };
/** The operations that `Client` declares by hand, because their types depend on the topic. */
type Typed = 'task' | 'tasks' | 'taskByMessageId' | 'setSchedule';
type OfQueue = Pick<QueueMethods, Exclude<ClientOperation & keyof QueueMethods, Typed>>;

/**
 * The client's methods. The type maps over `QueueMethods`, so that editors show the docstrings of those methods.
 *
 * An operation with `scope: 'filter'` has an extra argument on the server: the API key's prefixes. This type omits that
 * argument.
 */
type Methods = {
  readonly [N in keyof OfQueue]: (
    ...args: Loose<N extends NamesWith<{ scope: 'filter' }> ? Args<N> : Parameters<OfQueue[N]>>
  ) => ReturnType<OfQueue[N]>;
} & {
  readonly [N in Exclude<ClientOperation, keyof QueueMethods>]: (...args: Loose<Args<N>>) => Promise<Output<N>>;
};

export const ClientBase = classWith<Methods, ClientOperation>(CLIENT_OPERATIONS);

/**
 * The maximum number of concurrent calls, not counting long polls. Further calls wait, so that a loop in the user's
 * code cannot take all of the server's connections.
 */
const CONNECTIONS = 8;

/** Carries out the operations of one client. */
export class Operations {
  readonly #context: ClientContext;
  readonly #isRemote: boolean;
  readonly #closing: AbortSignal;
  /** The running calls that change the queue. */
  readonly #writes = new Set<Promise<unknown>>();
  readonly #connections = new Semaphore(CONNECTIONS);
  /** The error of the latest call that got no answer. */
  #outage: ConnectionError | null = null;

  /** Lets the client's drain wait for the calls in `#writes`. */
  readonly part: DrainPart = {
    runsHandlers: false,
    work: () => this.#writes.size,
    idle: () => Promise.allSettled(this.#writes).then(() => {}),
    windDown: () => {},
    isDraining: () => false,
    interrupt: () => {},
    failure: () => null,
  };

  /** @param closing rejects all running and later calls with its reason */
  constructor(context: ClientContext, closing: AbortSignal) {
    this.#context = context;
    this.#isRemote = context.backend instanceof HttpQueue;
    this.#closing = closing;
  }

  call(name: ClientOperation, args: readonly unknown[]): Promise<unknown> {
    const { writes, params = [] } = OPERATIONS[name];
    // The caller's signal also aborts the retries and the wait for a connection. Reads of an embedded queue are exempt.
    const { signal } = (args[params.length] ?? {}) as { readonly signal?: unknown };
    const endsEarly = signal instanceof AbortSignal && (writes || this.#isRemote);
    if (!writes && !endsEarly) return this.#call(name, args, this.#closing);
    const { controller, unlink } = abortedBy(this.#closing, endsEarly ? signal : undefined);
    const call = this.#call(name, args, controller.signal).finally(unlink);
    if (!writes) return call;
    this.#writes.add(call);
    return call.finally(() => this.#writes.delete(call));
  }

  async #call(name: ClientOperation, given: readonly unknown[], closing: AbortSignal): Promise<unknown> {
    const { backend, connection, retryMs } = this.#context;
    const operation = OPERATIONS[name];
    if (!(name in backend) || (operation.route === 'server' && !this.#isRemote))
      throw new QueueError('unsupported', `${name} needs a server; give the client an address instead of a queue`);
    const copies = given
      .map((arg) => withoutUnits(asLiteral(arg) as object))
      .map((arg) => (operation.writes ? copyOptions(arg) : arg));
    const args = withIdempotencyKey(operation, copies, randomUUID);
    const repeatable = !operation.writes || operation.repeatable;
    const isSafe = typeof repeatable === 'boolean' ? repeatable : repeatable(...(args as never[]));
    const isRepeatable = (error: unknown) => isSafe || !mayHaveSucceeded(error);
    const retry = (send: () => Promise<unknown>) =>
      connection.call(send, { forMs: retryMs, signal: closing, isRepeatable });
    const send = () => invoke(backend as never, name, args);
    if (!this.#isRemote) return retry(send);
    return this.#wait(name, args) ?? noteCall(retry(() => this.#inTurn(send)));
  }

  /**
   * Calls `send` when a connection is free. Fails without sending if another call has got no answer meanwhile, so that
   * queued calls do not time out one after another.
   */
  #inTurn(send: () => Promise<unknown>): Promise<unknown> {
    const before = this.#outage;
    return this.#connections.run(async () => {
      const cause = this.#outage;
      if (cause !== before)
        throw new ConnectionError(cause!.url, 'gave an earlier call no answer', { mayHaveArrived: false, cause });
      return send().catch((error: unknown) => {
        if (error instanceof ConnectionError && !error.wasIdle) this.#outage = error;
        throw error;
      });
    }, this.#closing);
  }

  /**
   * Runs a waiting `task` or `drained` call as a series of polls, so that many such calls can share a few connections.
   * @returns null if the call does not wait, or if its `waitMs` or `timeoutMs` is invalid, such as -1. The client then
   *   sends the call as usual, and the queue validates it
   */
  #wait(name: ClientOperation, args: readonly unknown[]): Promise<unknown> | null {
    const queue = this.#context.backend as HttpQueue;
    if (name === 'task') {
      const [topic, id, options] = args as Args<'task'>;
      const forMs = options?.waitMs ?? 0;
      const ask = (waitMs: number, signal: AbortSignal) => queue.task(topic, id, { ...options, waitMs, signal });
      const [isOver, signals] = [({ settledAt }: TaskInfo) => settledAt !== null, [this.#closing, options?.signal]];
      return forMs > 0 ? pollUntil(this.#context, { ask, isOver, forMs, signals }) : null;
    }
    if (name !== 'drained') return null;
    const [topic, options] = args as Args<'drained'>;
    const forMs = options?.timeoutMs ?? Number.POSITIVE_INFINITY;
    if (!(forMs >= 0)) return null;
    const ask = (waitMs: number, signal: AbortSignal) => queue.pollDrained(topic, waitMs, signal);
    const wait = { ask, isOver: Boolean, forMs, signals: [this.#closing, options?.signal], unanswered: () => false };
    return pollUntil(this.#context, wait).catch((error) => (options?.signal?.aborted ? false : Promise.reject(error)));
  }
}

const mayHaveSucceeded = (error: unknown): boolean =>
  error instanceof ConnectionError
    ? error.mayHaveArrived
    : error instanceof QueueError && error.code === 'outcome-unknown';
