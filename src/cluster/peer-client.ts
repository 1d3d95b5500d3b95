/** A peer is another server on the same keyspace. This client makes RPCs to peers, through a transport. */
import { type Environment, whenOver, within } from '../api/environment.ts';
import type { ForwardingKey } from '../api/queue.ts';
import { ERROR_CODES, type ErrorCode, type InputIssue, QueueError } from '../core/errors.ts';
import type { Server } from '../storage/cassandra/shard-table.ts';
import { fromWire, toWire } from './peer-encoding.ts';
import { isQuery, isWrite, targetOf } from './peer-methods.ts';
import { WriteFence } from './write-fence.ts';

/** The time-out of a quick RPC: one that neither long-polls nor does long work. */
export const PEER_TIMEOUT_MS = 2_000;

/** The time-out of an RPC that tests a peer. It is long, so that an overloaded peer does not seem unreachable. */
export const SLOW_PEER_MS = 6_000;

/**
 * If a peer's answer is larger than this, the server delays parsing it until the call's API key gets its next CPU time
 * slice. So one key cannot take all CPU time (Q10).
 */
const SMALL_ANSWER_BYTES = 8 * 1024;

/** An RPC got no valid response. */
export class PeerUnreachableError extends Error {
  override readonly name = 'PeerUnreachableError';
  /** Whether the peer may have executed the call. */
  readonly wasSent: boolean;

  constructor(message: string, wasSent: boolean, cause?: unknown) {
    super(message, { cause });
    this.wasSent = wasSent;
  }
}

/** The abort reason for an RPC whose answer is lost. Metrics count it as an error, unlike a normal cancellation. */
export const LOST = new Error('the answer is lost');

/**
 * The fields of a peer that an RPC needs. `term` is a fencing token: with it, the peer can refuse a write that was
 * sent before the peer lost and regained the shard (`write-fence.ts`).
 */
export type Peer = Pick<Server, 'name' | 'address' | 'secret'> & { readonly term?: number };

export interface PeerRequest {
  readonly peer: Peer & { readonly address: string };
  readonly method: string;
  /** The name of the connection pool: the method that the RPC runs (`targetOf`). Each method has its own pool. */
  readonly pool: string;
  /** The API key that the request is charged to. Null: the call is internal, or the server requires no keys. */
  readonly key: ForwardingKey | null;
  readonly body: Uint8Array;
  readonly signal: AbortSignal;
}

export interface PeerResponse {
  /** An HTTP status. Unless it is 200, the body is an error in JSON. */
  readonly status: number;
  readonly body: Uint8Array;
}

/** A transport carries requests to peers: `http-peer-transport.ts`, or the simulator's network. */
export interface PeerTransport {
  /** @throws PeerUnreachableError */
  send(request: PeerRequest): Promise<PeerResponse>;
  /** Aborts all requests to a peer. */
  disconnect(name: string): void;
  close(): Promise<void>;
}

export class Peers {
  readonly fence: WriteFence;
  /** Runs for each RPC that a peer has answered, also with an error. The link monitor sets it. */
  onAnswer = (_name: string): void => {};
  readonly #env: Pick<Environment, 'timer'>;
  readonly #transport: PeerTransport;
  /** The running RPCs that write. */
  readonly #writes = new Set<Promise<unknown>>();
  #isClosed = false;

  constructor(env: Pick<Environment, 'timer' | 'token'>, transport: PeerTransport) {
    this.fence = new WriteFence(env.token());
    this.#env = env;
    this.#transport = transport;
  }

  /**
   * Makes one RPC to a peer.
   * @param timeoutMs bounds the whole call, from the wait for a connection to the last byte of the response
   * @throws the peer's QueueError, or PeerUnreachableError
   */
  async call(
    peer: Peer,
    method: string,
    args: readonly unknown[],
    timeoutMs: number,
    signal?: AbortSignal,
    key: ForwardingKey | null = null,
  ): Promise<unknown> {
    const { address, term = 0 } = peer;
    if (address === null) throw new PeerUnreachableError('the server has no address', false);
    if (this.#isClosed) throw new PeerUnreachableError('this server has stopped', false);
    const [pool, stamp] = [targetOf(method, args), this.fence.stamp(key?.id ?? '', method === 'ping')];
    const request = { peer: { ...peer, address }, method, pool, key, body: toWire([stamp, args, term]) };
    const answer = this.#exchange(request, timeoutMs, signal);
    if (isWrite(pool)) this.#writes.add(answer);
    try {
      return await answer;
    } catch (error) {
      if (error instanceof PeerUnreachableError && error.wasSent && isWrite(pool)) this.fence.giveUp(stamp);
      throw error;
    } finally {
      this.#writes.delete(answer);
    }
  }

  async #exchange(request: Omit<PeerRequest, 'signal'>, timeoutMs: number, signal?: AbortSignal): Promise<unknown> {
    const { name, address } = request.peer;
    const ending = new AbortController();
    let cancel = (): void => {};
    const { status, body } = await new Promise<PeerResponse>((resolve, reject) => {
      // Rejects without waiting for the transport, because undici ignores an abort while it connects.
      cancel = whenOver(this.#env, timeoutMs, signal, () => {
        reject(new PeerUnreachableError(`${address} gave no answer`, true));
        ending.abort(ABORTED);
      });
      this.#transport.send({ ...request, signal: ending.signal }).then(resolve, reject);
    }).finally(() => cancel());
    if (status === 200) {
      this.onAnswer(name);
      if (body.length > SMALL_ANSWER_BYTES) await request.key?.turn?.(isQuery(request.pool));
      return fromWire(body);
    }
    const { code, detail, errors } = problemIn(body);
    if (code === undefined || !Object.hasOwn(ERROR_CODES, code)) {
      throw new PeerUnreachableError(`${address} answered with status ${status}`, true);
    }
    if (code === 'unauthenticated' || code === 'not-found') {
      throw new PeerUnreachableError(`${address} belongs to another server`, false);
    }
    this.onAnswer(name);
    throw new QueueError(code as ErrorCode, detail, errors);
  }

  /** Aborts all RPCs to a dead or unreachable peer. Otherwise calls to a frozen peer would wait for their time-outs. */
  disconnect(name: string): void {
    this.#transport.disconnect(name);
  }

  /**
   * Aborts all RPCs, and refuses new ones. Otherwise a background job could still start an RPC, which would keep the
   * process from exiting.
   * @param graceMs how long running writes may finish before the abort. Aborting a write leaves its outcome unknown
   */
  async close(graceMs = 0): Promise<void> {
    this.#isClosed = true;
    if (graceMs > 0) await within(this.#env, graceMs, Promise.allSettled(this.#writes), null);
    return this.#transport.close();
  }
}

/**
 * The abort reason of all RPCs. One shared error is cheaper than `abort()`'s default, which captures a stack trace on
 * each call.
 */
const ABORTED = new Error('the call has ended');

interface Problem {
  readonly code?: string;
  readonly detail?: string;
  readonly errors?: readonly InputIssue[];
}

function problemIn(body: Uint8Array): Problem {
  try {
    return JSON.parse(Buffer.from(body).toString()) as Problem;
  } catch {
    return {};
  }
}
