import type { LookupAddress } from 'node:dns';
import http from 'node:http';
import https from 'node:https';
import { isIP } from 'node:net';
import { type ConnectionOptions, createSecureContext } from 'node:tls';
import { context, propagation } from '@opentelemetry/api';
import { invalid } from '../core/errors.ts';
import { currentTls, type TlsCredentials, type TlsSource } from '../core/tls.ts';
import { portOf } from '../core/url.ts';
import { AddressCache } from './address-cache.ts';
import { ConnectionError } from './errors.ts';
import { isLoopback, loginOf, proxyAuthorization, proxyFor, TunnelAgent } from './forward-proxy.ts';
import { limitIdleSockets } from './idle-sockets.ts';
import { steppedTimeout } from './stepped-timeout.ts';

export interface HttpCall {
  readonly method: 'GET' | 'POST' | 'PUT' | 'PATCH' | 'DELETE';
  /** The path and the query, after the address of the server. */
  readonly path: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  /** Time limit, from the call to the end of its answer. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal | undefined;
  /**
   * What an abort of the signal does:
   * - `destroy` destroys the request.
   * - `half-close` half-closes the socket, which tells the server to end its long poll. A response that was already
   *   sent still arrives, so no leased task is lost. Without a response, the call returns null.
   */
  readonly onAbort?: 'destroy' | 'half-close';
  /** Receives the download time of the answer, from the arrival of its headers to the end of its body. */
  readonly onDownloaded?: ((ms: number) => void) | undefined;
}

export interface HttpAnswer {
  readonly status: number;
  readonly text: string;
}

/** The options of a request as plain data, for the thread that extends leases in the background (`standby.ts`). */
export interface PlainRoute {
  readonly request: https.RequestOptions;
  /** The request that first opens a tunnel through a proxy. */
  readonly tunnel: https.RequestOptions | null;
  /** The last known addresses of the server, or of its proxy. */
  readonly addresses: LookupAddress[];
}

type SecureOptions = Pick<ConnectionOptions, 'secureContext'>;

/** After a half-close, the server has this long to respond or to close the socket. */
const HALF_CLOSE_MS = 5_000;
/**
 * The minimum age of a long poll before the client cancels it, if the server may be behind a proxy. Cancelling
 * half-closes the socket, which can make a proxy drop an answer with leased tasks. The delay lets an immediate answer
 * arrive first.
 */
const PROXIED_POLL_MS = 1_000;

/**
 * The pool keeps few idle connections, because all clients share the server's connection limit. It closes idle ones
 * after 30 seconds, before a load balancer would drop them silently.
 */
const POOL = { keepAlive: true, maxFreeSockets: 8, timeout: 30_000 } as const;

/** Sends calls to one server, on persistent connections. */
export class HttpTransport {
  readonly url: string;
  readonly #target: https.RequestOptions;
  readonly #agent: http.Agent;
  readonly #addressCache = new AddressCache();
  readonly #request: typeof http.request;
  readonly #connected: 'connect' | 'secureConnect';
  readonly #basePath: string;
  readonly #headers: Readonly<Record<string, string>>;
  readonly #secure: () => SecureOptions;
  /** The certificates of the latest request. */
  #tls: TlsCredentials = {};
  /**
   * Whether a proxy may be in front of the server. Always true for a remote host, because many proxies add no header.
   * For a loopback address, true once an answer had a `Server` or `Via` header.
   */
  #mayBeProxied: boolean;

  /**
   * Creates a transport. It connects at the first call.
   * @param key the API key, or null for none
   * @param tls certificates for an https address
   * @throws QueueError `invalid-input` if the address or a certificate is invalid
   */
  constructor(address: string | URL, key: string | null, tls: TlsSource = {}) {
    const url = parseAddress(address);
    const isTls = url.protocol === 'https:';
    // Omits the user and the password, because error messages show this URL.
    this.url = `${url.origin}${url.pathname}`.replace(/\/$/, '');
    this.#secure = isTls ? secureOptionsOf(() => (this.#tls = currentTls(tls))) : () => ({});
    checkTls(this.#secure);
    const proxy = proxyFor(url);
    this.#mayBeProxied = !isLoopback(url);
    // For plain HTTP, the proxy relays requests without a tunnel. Each request's path is then the whole URL.
    const relay = isTls ? null : proxy;
    const peer = relay ?? url;
    const isSecure = peer.protocol === 'https:';
    this.#basePath = relay === null ? url.pathname.replace(/\/$/, '') : this.url;
    const pool = { ...POOL, lookup: this.#addressCache.lookup };
    this.#agent =
      isTls && proxy !== null ? new TunnelAgent(proxy, url, pool) : new (isSecure ? https : http).Agent(pool);
    limitIdleSockets(this.#agent);
    this.#headers = {
      ...(key !== null && { authorization: `Bearer ${key}` }),
      ...(relay !== null && { host: url.host, ...proxyAuthorization(relay) }),
    };
    this.#request = isSecure ? https.request : http.request;
    // Node sends nothing before this socket event, so a request that fails earlier cannot have reached the server.
    this.#connected = isSecure ? 'secureConnect' : 'connect';
    const host = peer.hostname.replace(/^\[|\]$/g, '');
    this.#target = {
      agent: this.#agent,
      protocol: peer.protocol,
      host,
      port: portOf(peer),
      ...(relay !== null && { servername: isIP(host) === 0 ? host : '' }),
      auth: loginOf(url),
    };
  }

  /** Sends a request, and reads the whole response. @throws ConnectionError; the signal's reason */
  send(call: HttpCall & { readonly onAbort?: 'destroy' }): Promise<HttpAnswer>;
  send(call: HttpCall): Promise<HttpAnswer | null>;
  send({
    method,
    path,
    headers = {},
    body,
    timeoutMs,
    signal,
    onAbort = 'destroy',
    onDownloaded,
  }: HttpCall): Promise<HttpAnswer | null> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted) {
        if (onAbort === 'half-close') resolve(null);
        else reject(signal.reason);
        return;
      }
      const sentAt = performance.now();
      let isHalfClosed = false;
      let isAnswering = false;
      const sent: Record<string, string | number> = {
        accept: 'application/json',
        ...(body === undefined
          ? {}
          : { 'content-type': 'application/json', 'content-length': Buffer.byteLength(body) }),
        ...headers,
      };
      propagation.inject(context.active(), sent);
      const { request, mayHaveArrived } = this.#open(method, path, sent);
      const end = (): void => {
        cancelTimer();
        signal?.removeEventListener('abort', abort);
      };
      const fail = (error: Error): void => {
        end();
        if (isHalfClosed) resolve(null);
        else if (signal?.aborted) reject(signal.reason);
        else reject(this.#failure(error, mayHaveArrived(), request.reusedSocket));
      };
      // Calls `fail` directly if the request has no socket yet, as while it waits for a proxy's tunnel. Node would
      // report the error only after that wait.
      const destroy = (error: Error): void => {
        request.destroy(error);
        if (request.socket === null) fail(error);
      };
      const abort = (): void => {
        isHalfClosed = onAbort === 'half-close';
        // Destroys an unsent request even in `half-close` mode, because no answer can be lost.
        if (!isHalfClosed || request.socket === null || !mayHaveArrived()) destroy(new Error('aborted'));
        else if (!isAnswering) {
          cancelTimer();
          if (this.#mayBeProxied)
            cancelTimer = steppedTimeout(Math.max(0, sentAt + PROXIED_POLL_MS - performance.now()), halfClose);
          else halfClose();
        }
      };
      const halfClose = (): void => {
        request.socket?.end();
        cancelTimer = steppedTimeout(HALF_CLOSE_MS, () => request.destroy());
      };
      const giveUp = (): void => {
        this.#closeIdle();
        destroy(new Error(`no answer within ${timeoutMs} ms`));
      };
      let cancelTimer = steppedTimeout(timeoutMs, giveUp);
      signal?.addEventListener('abort', abort, { once: true });
      // Uses `on` instead of `once`, because a connection that breaks during a response can emit several errors.
      request.on('error', fail);
      request.once('response', (response) => {
        this.#mayBeProxied ||= 'server' in response.headers || 'via' in response.headers;
        isAnswering = true;
        // Replaces the half-close timer with the full time-out, so that an answer with leased tasks can download.
        if (isHalfClosed) {
          cancelTimer();
          cancelTimer = steppedTimeout(timeoutMs, giveUp);
        }
        const headAt = performance.now();
        let text = '';
        response.setEncoding('utf8');
        response.on('data', (chunk: string) => {
          text += chunk;
        });
        response.on('error', fail);
        response.once('end', () => {
          end();
          onDownloaded?.(performance.now() - headAt);
          // The server has answered before the whole body was sent. Stops sending, because a failed write would now
          // cause an uncaught error.
          if (!request.writableFinished) request.destroy();
          // Treats a 400 after a half-close as no answer, because that is how HAProxy reacts to a half-close.
          resolve(isHalfClosed && response.statusCode === 400 ? null : { status: response.statusCode!, text });
        });
      });
      request.end(body);
    });
  }

  /**
   * Sends a GET request, and returns its answer as a stream. The caller must read it to its end, or destroy it.
   * @param timeoutMs the longest pause between two pieces of the answer
   * @throws ConnectionError
   */
  stream(path: string, accept: string, timeoutMs: number): Promise<http.IncomingMessage> {
    return new Promise((resolve, reject) => {
      const { request, mayHaveArrived } = this.#open('GET', path, { accept });
      request.setTimeout(timeoutMs, () => request.destroy(new Error(`no data within ${timeoutMs} ms`)));
      request.on('error', (error) => reject(this.#failure(error, mayHaveArrived(), request.reusedSocket)));
      request.once('response', resolve);
      request.end();
    });
  }

  /** Returns the options of a JSON request as plain data, which can be passed to another thread. */
  plainRoute({ method, path }: Pick<HttpCall, 'method' | 'path'>): PlainRoute {
    const { agent, ...target } = this.#target;
    const headers = { ...this.#headers, 'content-type': 'application/json' };
    const servername = isIP(target.host!) === 0 ? target.host! : '';
    return {
      request: {
        ...this.#tls,
        minVersion: 'TLSv1.2',
        ...target,
        servername,
        method,
        path: this.#basePath + path,
        headers,
      },
      tunnel: agent instanceof TunnelAgent ? agent.tunnel : null,
      addresses: this.#addressCache.addresses,
    };
  }

  /** Aborts all calls, and closes the connections. */
  close(): void {
    this.#agent.destroy();
  }

  /**
   * Closes the idle connections. A NAT or a load balancer may have silently dropped them all, and each retry on a dead
   * connection would wait for its time-out.
   */
  #closeIdle(): void {
    for (const socket of Object.values(this.#agent.freeSockets).flat()) socket?.destroy();
  }

  /** Begins a request, with the key and the certificates. @throws ConnectionError if the certificates cannot be read */
  #open(
    method: HttpCall['method'],
    path: string,
    headers: http.OutgoingHttpHeaders,
  ): { readonly request: http.ClientRequest; readonly mayHaveArrived: () => boolean } {
    let secure: SecureOptions;
    try {
      secure = this.#secure();
    } catch (error) {
      throw this.#failure(error as Error, false, false);
    }
    const request = this.#request({
      ...this.#target,
      ...secure,
      method,
      path: this.#basePath + path,
      headers: { ...this.#headers, ...headers },
    });
    let arrived = false;
    request.once('socket', (socket) => {
      if (!socket.connecting) arrived = true;
      else
        socket.once(this.#connected, () => {
          arrived = true;
        });
    });
    return { request, mayHaveArrived: () => arrived };
  }

  #failure(error: NodeJS.ErrnoException, mayHaveArrived: boolean, reused: boolean): ConnectionError {
    const wasIdle = reused && (error.code === 'ECONNRESET' || error.code === 'EPIPE');
    return new ConnectionError(this.url, `gives no answer: ${error.code ?? error.message}`, {
      mayHaveArrived,
      wasIdle,
      cause: error,
    });
  }
}

/**
 * Returns a function that gives the TLS options for new connections. It reuses one secure context until the
 * certificates change. Given PEM text instead, Node would compare that text for each request.
 */
function secureOptionsOf(source: TlsSource): () => SecureOptions {
  let known: TlsCredentials | null = null;
  let options: SecureOptions = {};
  return () => {
    const tls = currentTls(source);
    if (tls !== known) {
      options = { secureContext: createSecureContext({ ...tls, minVersion: 'TLSv1.2' }) };
      known = tls;
    }
    return options;
  };
}

function checkTls(secureOptions: () => SecureOptions): void {
  try {
    secureOptions();
  } catch (error) {
    // The message does not show the value, which can be a private key.
    const rule = `a certificate with its private key, as PEM text (${(error as NodeJS.ErrnoException).code ?? 'not PEM'})`;
    throw invalid('/tls', '…', rule, '{"ca": "-----BEGIN CERTIFICATE-----\\n…"}');
  }
}

function parseAddress(address: string | URL): URL {
  const text = String(address);
  const url = URL.canParse(text) ? new URL(text) : null;
  if (url === null || (url.protocol !== 'http:' && url.protocol !== 'https:') || url.search !== '' || url.hash !== '') {
    throw invalid(
      '/url',
      withoutLogin(text),
      'the address of a server (http or https, without a query)',
      '"http://127.0.0.1:8080"',
    );
  }
  return url;
}

/** Hides the user name and the password. */
const withoutLogin = (text: string): string => text.replace(/^.*@/s, '…@');
