/**
 * This transport carries RPCs to peers, over HTTP or HTTPS.
 *
 * Each method has its own connection pool at each peer. So a flood of one method delays no other method, and never a
 * ping. API keys get shares of each pool (`pool-shares.ts`).
 */
import { Agent, buildConnector, type Dispatcher } from 'undici';
import type { QueueLogger } from '../api/logger.ts';
import { currentTls, type TlsCredentials, type TlsSource } from '../core/tls.ts';
import { PEER_CONTENT_TYPE, PEER_KEY_HEADER, PEER_OPERATION_HEADER, PEER_PATH } from '../core/wire.ts';
import { LongPollConnections } from './long-poll-connections.ts';
import { type PeerRequest, type PeerResponse, type PeerTransport, PeerUnreachableError } from './peer-client.ts';
import { isPeerMethod, PEER_METHODS } from './peer-methods.ts';
import { PoolShares } from './pool-shares.ts';

/** The size of a connection pool. Further RPCs wait for a connection, within their time-outs. */
const POOL_CONNECTIONS = 256;
/** How long an idle connection stays open. */
const IDLE_MS = 5_000;
/** How long the transport keeps the state of a peer that gets no RPCs. A live peer gets pings far more often. */
export const IDLE_PEER_MS = 60_000;

type Exchange = (connection: Dispatcher, signal?: AbortSignal) => Promise<PeerResponse>;

/** The connections to one peer for one method. */
interface Pool {
  use(request: PeerRequest, exchange: Exchange): Promise<PeerResponse>;
  destroy(): Promise<void>;
}

/** The transport's state for one peer. The transport evicts it after `IDLE_PEER_MS` without an RPC. */
interface PeerState {
  /** The connection pools, by method. */
  readonly pools: Map<string, Pool>;
  /** The codes of the TLS failures that were already logged. Without this set, each ping would log one again. */
  readonly loggedFaults: Set<string>;
  /** Whether the peer has answered at least once, and so accepts this server's certificate. */
  hasAnswered: boolean;
  runningCalls: number;
  /** When the last RPC ended, by `performance.now()`. */
  usedAt: number;
}

export class HttpPeerTransport implements PeerTransport {
  readonly #tls: TlsSource;
  readonly #log: QueueLogger;
  /** The peers by name. */
  readonly #peers = new Map<string, PeerState>();

  /** @param tls this server's certificate, and the CA certificates that it trusts */
  constructor(tls: TlsSource, log: QueueLogger) {
    this.#tls = tls;
    this.#log = log;
  }

  async send(request: PeerRequest): Promise<PeerResponse> {
    const { peer, method, pool, key, body } = request;
    const { name, address, secret } = peer;
    const headers = {
      'content-type': PEER_CONTENT_TYPE,
      authorization: `Bearer ${secret}`,
      ...(key && { [PEER_KEY_HEADER]: key.id, [PEER_OPERATION_HEADER]: pool }),
    };
    const state = this.#peers.get(name) ?? this.#add(name);
    state.runningCalls++;
    try {
      const { origin, pathname } = new URL(address);
      const exchange: Exchange = async (connection, signal) => {
        const response = await connection.request({
          origin,
          path: `${pathname.replace(/\/$/, '')}${PEER_PATH}/${method}`,
          method: 'POST',
          headers,
          body,
          signal: signal ?? null,
        });
        return { status: response.statusCode, body: await response.body.bytes() };
      };
      const response = await this.#poolOf(state, origin, pool).use(request, exchange);
      state.hasAnswered = true;
      return response;
    } catch (error) {
      const { code = '', syscall } = error as NodeJS.ErrnoException;
      this.#logTlsFault(state, address, String(code));
      // If a socket read or write failed, the connection was open, so the peer may have received the request.
      const wasSent = syscall === 'read' || syscall === 'write' || !NEVER_SENT.test(code);
      throw new PeerUnreachableError(`${address} gave no answer`, wasSent, error);
    } finally {
      state.runningCalls--;
      state.usedAt = performance.now();
    }
  }

  disconnect(name: string): void {
    const pools = this.#peers.get(name)?.pools;
    for (const pool of pools?.values() ?? []) pool.destroy().catch(() => {});
    pools?.clear();
  }

  async close(): Promise<void> {
    const pools = [...this.#peers.values()].flatMap(({ pools }) => [...pools.values()]);
    await Promise.all(pools.map((pool) => pool.destroy()));
  }

  /**
   * Adds a peer, and evicts the idle ones (Q10). Otherwise `#peers` would grow for ever, because each process has a new
   * name. The failure detector cannot do this clean-up, because it may never see a short-lived process.
   */
  #add(name: string): PeerState {
    const now = performance.now();
    for (const [other, { runningCalls, usedAt }] of this.#peers) {
      if (runningCalls > 0 || now - usedAt < IDLE_PEER_MS) continue;
      this.disconnect(other);
      this.#peers.delete(other);
    }
    const state: PeerState = {
      pools: new Map(),
      loggedFaults: new Set(),
      hasAnswered: false,
      runningCalls: 0,
      usedAt: now,
    };
    this.#peers.set(name, state);
    return state;
  }

  #poolOf({ pools }: PeerState, origin: string, method: string): Pool {
    const key = `${method} ${origin}`;
    const known = pools.get(key);
    if (known !== undefined) return known;
    // Disables undici's time-outs, because each call has its own.
    const options = {
      connect: connectorOf(this.#tls),
      keepAliveMaxTimeout: IDLE_MS,
      headersTimeout: 0,
      bodyTimeout: 0,
    };
    // Long polls get an unbounded pool, because one API key could fill a bounded pool and block all other keys. Two
    // other limits bound the number of long polls:
    // - The limit on client requests bounds the polls that serve a running request.
    // - `KNOBS.idleWatches` bounds the polls that stay open between lease calls (`ready-task-watch.ts`).
    const isLongPoll = isPeerMethod(method) && PEER_METHODS[method].waits !== undefined;
    const pool = isLongPoll ? unboundedPool(origin, options) : boundedPool(options);
    pools.set(key, pool);
    return pool;
  }

  #logTlsFault({ hasAnswered, loggedFaults }: PeerState, address: string, code: string): void {
    // With TLS 1.3, a peer rejects this server's certificate by just closing the connection. So a socket error counts
    // as a rejection if the https peer has never answered.
    const isRefused = code === 'UND_ERR_SOCKET' && address.startsWith('https:') && !hasAnswered;
    if ((!isRefused && !TLS_FAULT.test(code)) || loggedFaults.has(code)) return;
    loggedFaults.add(code);
    this.#log.warn({ address, code }, 'failed to call a peer; check the certificates of both servers');
  }
}

function unboundedPool(origin: string, options: Agent.Options): Pool {
  const pool = new LongPollConnections(origin, options);
  return { use: ({ signal }, exchange) => pool.use(signal, exchange), destroy: () => pool.destroy() };
}

function boundedPool(options: Agent.Options): Pool {
  const agent = new Agent({ ...options, connections: POOL_CONNECTIONS });
  const shares = new PoolShares(POOL_CONNECTIONS);
  return {
    use: ({ key, signal }, exchange) =>
      key === null ? exchange(agent, signal) : shares.run(key, signal, () => exchange(agent, signal)),
    destroy: () => agent.destroy(),
  };
}

const NEVER_SENT =
  /^(?:ECONNREFUSED|EADDRNOTAVAIL|EHOSTUNREACH|ENETUNREACH|ENOTFOUND|EAI_AGAIN|UND_ERR_CONNECT_TIMEOUT)$/;
/** The error codes of failed certificate checks, from OpenSSL and Node. */
const TLS_FAULT = /^(?:ERR_TLS_|ERR_SSL_|CERT_|UNABLE_TO_|SELF_SIGNED_|DEPTH_ZERO_|INVALID_CA|INVALID_PURPOSE|EPROTO)/;

/** Makes a connector that uses the current certificates, also after their renewal. */
function connectorOf(source: TlsSource): buildConnector.connector {
  let known: TlsCredentials | null = null;
  let connector = buildConnector({ allowH2: false });
  return (options, callback) => {
    const tls = currentTls(source);
    if (tls !== known) {
      known = tls;
      connector = buildConnector({ ...tls, minVersion: 'TLSv1.2', allowH2: false });
    }
    connector(options, callback);
  };
}
