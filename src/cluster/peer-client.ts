/** Calls other servers on the same keyspace, over HTTP, or over HTTPS if their address says so. */
import { Agent, buildConnector } from 'undici';
import { type Environment, whenOver } from '../api/environment.ts';
import type { QueueLogger } from '../api/logger.ts';
import { ERROR_CODES, type ErrorCode, type InputIssue, QueueError } from '../core/errors.ts';
import { currentTls, type TlsCredentials, type TlsSource } from '../core/tls.ts';
import { PEER_CONTENT_TYPE, PEER_PATH } from '../core/wire.ts';
import type { Server } from '../storage/cassandra/shard-table.ts';
import { fromWire, toWire } from './peer-encoding.ts';

/** The time-out of a call that a peer has to answer at once. */
export const PATIENCE_MS = 2_000;

/** Another server gave no answer. */
export class PeerUnreachableError extends Error {
  override readonly name = 'PeerUnreachableError';
  /** Whether the server may have carried the call out. */
  readonly wasSent: boolean;

  constructor(message: string, wasSent: boolean, cause?: unknown) {
    super(message, { cause });
    this.wasSent = wasSent;
  }
}

/** Another server, as far as a call needs it. */
export type Peer = Pick<Server, 'name' | 'address' | 'secret'>;

export class Peers {
  readonly #env: Pick<Environment, 'timer'>;
  readonly #tls: TlsSource;
  /** The connections to each server, by its name. */
  readonly #agents = new Map<string, Agent>();
  readonly #log: QueueLogger;
  /** Certificates that were not accepted. A server that is called every second would fill the log. */
  readonly #told = new Set<string>();
  /** Addresses that have answered. */
  readonly #admittedBy = new Set<string>();

  /** @param tls the certificate of this server, and the authorities that it trusts */
  constructor(env: Pick<Environment, 'timer'>, tls: TlsSource, log: QueueLogger) {
    this.#env = env;
    this.#tls = tls;
    this.#log = log;
  }

  /**
   * @param timeoutMs for the whole call, from connecting to the last byte of the answer
   * @throws QueueError what the other server threw; PeerUnreachableError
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
    // Undici does not abort a request while it connects.
    const ended = new Promise<never>((_, reject) =>
      ending.signal.addEventListener('abort', () => reject(ending.signal.reason)),
    );
    const cancel = whenOver(this.#env, timeoutMs, signal, () => ending.abort());
    const exchange = async () => {
      const { origin, pathname } = new URL(address);
      const { statusCode, body } = await this.#agentOf(name).request({
        origin,
        path: `${pathname.replace(/\/$/, '')}${PEER_PATH}/${method}`,
        method: 'POST',
        headers: { 'content-type': PEER_CONTENT_TYPE, authorization: `Bearer ${secret}` },
        body: sent,
        signal: ending.signal,
      });
      return { status: statusCode, body: await body.bytes() };
    };
    let response: Awaited<ReturnType<typeof exchange>>;
    try {
      response = await Promise.race([exchange(), ended]);
      this.#admittedBy.add(address);
    } catch (error) {
      const code = String((error as NodeJS.ErrnoException).code ?? '');
      this.#tell(address, code);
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

  /** Ends all calls to a server that is presumed dead, or cut off. A process that stands still gives no answer, and no error. */
  giveUp(name: string): void {
    this.#agents
      .get(name)
      ?.destroy()
      .catch(() => {});
    this.#agents.delete(name);
  }

  async close(): Promise<void> {
    await Promise.all([...this.#agents.values()].map((agent) => agent.destroy()));
  }

  #agentOf(name: string): Agent {
    const known = this.#agents.get(name);
    if (known !== undefined) return known;
    // Each call has its own time-out.
    const agent = new Agent({ connect: connectorOf(this.#tls), headersTimeout: 0, bodyTimeout: 0 });
    this.#agents.set(name, agent);
    return agent;
  }

  #tell(address: string, code: string): void {
    // With TLS 1.3, a server that does not admit a caller only closes the connection.
    const isRefused = code === 'UND_ERR_SOCKET' && address.startsWith('https:') && !this.#admittedBy.has(address);
    if ((!isRefused && !TLS_FAULT.test(code)) || this.#told.has(`${address} ${code}`)) return;
    this.#told.add(`${address} ${code}`);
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
/** Codes of OpenSSL's checks and of Node's. */
const TLS_FAULT = /^(?:ERR_TLS_|ERR_SSL_|CERT_|UNABLE_TO_|SELF_SIGNED_|DEPTH_ZERO_|INVALID_CA|INVALID_PURPOSE|EPROTO)/;

/** Makes connections with the certificates of the moment. */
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
