/**
 * A peer is another server on the same keyspace. This client makes RPCs to peers, over HTTP or HTTPS.
 *
 * Each method has its own connection pool at each peer. So a flood of one method delays no other method, and never a ping.
 */
import { Agent, buildConnector, type Dispatcher } from 'undici';
import { type Environment, whenOver } from '../api/environment.ts';
import type { QueueLogger } from '../api/logger.ts';
import { ERROR_CODES, type ErrorCode, type InputIssue, QueueError } from '../core/errors.ts';
import { currentTls, type TlsCredentials, type TlsSource } from '../core/tls.ts';
import { PEER_CONTENT_TYPE, PEER_PATH } from '../core/wire.ts';
import type { Server } from '../storage/cassandra/shard-table.ts';
import { LongPollPool } from './long-poll-pool.ts';
import { fromWire, toWire } from './peer-encoding.ts';
import { isPeerMethod, PEER_METHODS } from './peer-methods.ts';

/** The time-out of an RPC that needs no long work or wait. */
export const PEER_TIMEOUT_MS = 2_000;
/** The size of a connection pool. Further RPCs wait for a connection, within their time-outs. */
const POOL_CONNECTIONS = 256;
/** How long an idle connection stays open. */
const IDLE_MS = 5_000;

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

/** The fields of a server that an RPC needs. */
export type Peer = Pick<Server, 'name' | 'address' | 'secret'>;

export class Peers {
  readonly #env: Pick<Environment, 'timer'>;
  readonly #tls: TlsSource;
  /** The connection pools, by the name of the peer and then by method. */
  readonly #agents = new Map<string, Map<string, Agent | LongPollPool>>();
  readonly #log: QueueLogger;
  /** The TLS failures that were already logged. Without this set, each ping would log one again. */
  readonly #loggedFaults = new Set<string>();
  /** The addresses that have answered at least once, and so accept this server's certificate. */
  readonly #admittedBy = new Set<string>();

  /** @param tls this server's certificate, and the CA certificates that it trusts */
  constructor(env: Pick<Environment, 'timer'>, tls: TlsSource, log: QueueLogger) {
    this.#env = env;
    this.#tls = tls;
    this.#log = log;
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
  ): Promise<unknown> {
    const { name, address, secret } = peer;
    if (address === null) throw new PeerUnreachableError('the server has no address', false);
    const sent = toWire(args);
    const ending = new AbortController();
    // Undici ignores an abort while it connects, so the call also races against this promise.
    const ended = new Promise<never>((_, reject) =>
      ending.signal.addEventListener('abort', () => reject(ending.signal.reason)),
    );
    const cancel = whenOver(this.#env, timeoutMs, signal, () => ending.abort());
    const exchange = async () => {
      const { origin, pathname } = new URL(address);
      const pool = this.#poolOf(name, origin, method === 'share' ? String(args[0]) : method);
      const send = async (dispatcher: Dispatcher, signal: AbortSignal | null = null) => {
        const { statusCode, body } = await dispatcher.request({
          origin,
          path: `${pathname.replace(/\/$/, '')}${PEER_PATH}/${method}`,
          method: 'POST',
          headers: { 'content-type': PEER_CONTENT_TYPE, authorization: `Bearer ${secret}` },
          body: sent,
          signal,
        });
        return { status: statusCode, body: await body.bytes() };
      };
      return pool instanceof LongPollPool ? pool.use(ending.signal, send) : send(pool, ending.signal);
    };
    let response: Awaited<ReturnType<typeof exchange>>;
    try {
      response = await Promise.race([exchange(), ended]);
      this.#admittedBy.add(address);
    } catch (error) {
      const code = String((error as NodeJS.ErrnoException).code ?? '');
      this.#logTlsFault(address, code);
      throw new PeerUnreachableError(`${address} gave no answer`, !NEVER_SENT.test(code), error);
    } finally {
      cancel();
    }
    const { status, body } = response;
    if (status === 200) return fromWire(body);
    const { code, detail, errors } = problemIn(body);
    if (code === undefined || !Object.hasOwn(ERROR_CODES, code)) {
      throw new PeerUnreachableError(`${address} answered with status ${status}`, true);
    }
    if (code === 'forbidden' || code === 'not-found') {
      throw new PeerUnreachableError(`${address} belongs to another server`, false);
    }
    throw new QueueError(code as ErrorCode, detail, errors);
  }

  /**
   * Aborts all RPCs to a dead or unreachable peer. A frozen process would otherwise hold them until their time-outs.
   */
  disconnect(name: string): void {
    for (const agent of this.#agents.get(name)?.values() ?? []) agent.destroy().catch(() => {});
    this.#agents.delete(name);
  }

  async close(): Promise<void> {
    const agents = [...this.#agents.values()].flatMap((byMethod) => [...byMethod.values()]);
    await Promise.all(agents.map((agent) => agent.destroy()));
  }

  #poolOf(name: string, origin: string, method: string): Agent | LongPollPool {
    const byMethod = this.#agents.get(name) ?? new Map<string, Agent | LongPollPool>();
    const key = `${method} ${origin}`;
    const known = byMethod.get(key);
    if (known !== undefined) return known;
    // Disables undici's time-outs, because each call has its own.
    const options = {
      connect: connectorOf(this.#tls),
      keepAliveMaxTimeout: IDLE_MS,
      headersTimeout: 0,
      bodyTimeout: 0,
    };
    // In a bounded pool, the long polls of one key would block those of all other keys. Long polls need no bound here:
    // each ends with a client's request, and this server limits those requests.
    const isLongPoll = isPeerMethod(method) && PEER_METHODS[method].waits !== undefined;
    const pool = isLongPoll
      ? new LongPollPool(origin, options)
      : new Agent({ ...options, connections: POOL_CONNECTIONS });
    this.#agents.set(name, byMethod.set(key, pool));
    return pool;
  }

  #logTlsFault(address: string, code: string): void {
    // With TLS 1.3, a peer that rejects this server's certificate only closes the connection.
    const isRefused = code === 'UND_ERR_SOCKET' && address.startsWith('https:') && !this.#admittedBy.has(address);
    if ((!isRefused && !TLS_FAULT.test(code)) || this.#loggedFaults.has(`${address} ${code}`)) return;
    this.#loggedFaults.add(`${address} ${code}`);
    this.#log.warn({ address, code }, 'failed to call a peer; check the certificates of both servers');
  }
}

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

const NEVER_SENT = /^(?:ECONNREFUSED|EHOSTUNREACH|ENETUNREACH|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$/;
/** The error codes of failed certificate checks, from OpenSSL and Node. */
const TLS_FAULT = /^(?:ERR_TLS_|ERR_SSL_|CERT_|UNABLE_TO_|SELF_SIGNED_|DEPTH_ZERO_|INVALID_CA|INVALID_PURPOSE|EPROTO)/;

/** Makes a connector that uses the current certificates, also after their renewal. */
function connectorOf(source: TlsSource): buildConnector.connector {
  let known: TlsCredentials | null = null;
  let connector = buildConnector({});
  return (options, callback) => {
    const tls = currentTls(source);
    if (tls !== known) {
      known = tls;
      connector = buildConnector({ ...tls, minVersion: 'TLSv1.2' });
    }
    connector(options, callback);
  };
}
