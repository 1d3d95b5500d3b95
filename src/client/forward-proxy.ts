/**
 * Many company networks reach the outside only through a forward proxy. The client finds it in HTTPS_PROXY, HTTP_PROXY
 * and NO_PROXY, as curl does. For https it opens a tunnel, so the proxy sees neither the API key nor the tasks.
 */
import http from 'node:http';
import https from 'node:https';
import { BlockList, isIP } from 'node:net';
import querystring from 'node:querystring';
import type { Duplex } from 'node:stream';
import { urlToHttpOptions } from 'node:url';
import { invalid } from '../core/errors.ts';
import { portOf } from '../core/url.ts';
import { steppedTimeout } from './stepped-timeout.ts';

/** How long a proxy may take to open a tunnel. */
const TUNNEL_MS = 10_000;
/** Loopback addresses always bypass the proxy, which could not reach this machine through them. */
const LOOPBACK = ['localhost', '127.0.0.0/8', '::1'];

export const isLoopback = (target: URL): boolean => LOOPBACK.some((entry) => matches(entry, target));

/**
 * Returns the proxy for an address, from `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. Null: connect directly.
 * @throws QueueError `invalid-input` if the proxy variable is set, but is not an HTTP or HTTPS address
 */
export function proxyFor(target: URL, env: Readonly<Record<string, string | undefined>> = process.env): URL | null {
  const read = (name: string): string => env[name.toLowerCase()] || env[name] || '';
  const name = target.protocol === 'https:' ? 'HTTPS_PROXY' : 'HTTP_PROXY';
  const text = read(name);
  const exceptions = [
    ...LOOPBACK,
    ...read('NO_PROXY')
      .toLowerCase()
      .split(/[\s,]+/),
  ];
  if (text === '' || exceptions.some((entry) => matches(entry, target))) return null;
  const address = text.includes('://') ? text : `http://${text}`;
  if (/^https?:/i.test(address) && URL.canParse(address)) return new URL(address);
  throw invalid(
    name,
    text.replace(/^.*@/s, '…@'),
    'the address of an http or https proxy',
    'http://proxy.example:3128',
  );
}

/**
 * Whether an entry of NO_PROXY covers an address: `*`, a domain with its subdomains, a host and port, or an IP range.
 */
function matches(entry: string, target: URL): boolean {
  const host = target.hostname.replace(/^\[|\]$/g, '');
  const [network = '', bits] = entry.split('/');
  if (bits !== undefined) return isInRange(host, network, Number(bits));
  const domain = entry.replace(/^\*?\./, '');
  const names = [host, target.hostname, authorityOf(target)];
  return entry === '*' || (domain !== '' && names.some((name) => name === domain || name.endsWith(`.${domain}`)));
}

function isInRange(host: string, network: string, bits: number): boolean {
  const version = isIP(host);
  if (version === 0 || isIP(network) !== version || !(bits >= 0 && bits <= (version === 4 ? 32 : 128))) return false;
  const family = version === 4 ? 'ipv4' : 'ipv6';
  const range = new BlockList();
  range.addSubnet(network, Math.floor(bits), family);
  return range.check(host, family);
}

const authorityOf = (url: URL): string => `${url.hostname}:${portOf(url)}`;

/** Returns an address's `user:password`, or null. A % that begins no escape stands for itself, as in curl. */
export const loginOf = ({ username, password }: URL): string | null =>
  username === '' && password === '' ? null : querystring.unescape(`${username}:${password}`);

/** The header with the user and password of a proxy's address. */
export function proxyAuthorization(proxy: URL): Record<string, string> {
  const login = loginOf(proxy);
  return login === null ? {} : { 'proxy-authorization': `Basic ${Buffer.from(login).toString('base64')}` };
}

/** Makes TLS connections to one server through the tunnels of a proxy (CONNECT). */
export class TunnelAgent extends https.Agent {
  readonly #proxy: URL;
  readonly #authority: string;
  /** The requests for tunnels that the proxy has not answered yet. */
  readonly #opening = new Set<http.ClientRequest>();

  constructor(proxy: URL, target: URL, options: https.AgentOptions) {
    super(options);
    this.#proxy = proxy;
    this.#authority = authorityOf(target);
  }

  /** The request that opens a tunnel. */
  get tunnel(): https.RequestOptions {
    const { protocol, hostname, port } = urlToHttpOptions(new URL(this.#proxy.origin));
    return {
      ...{ protocol, hostname, port, method: 'CONNECT', path: this.#authority, agent: false },
      // Makes Node check an https proxy's certificate against the proxy's name, instead of the Host header.
      servername: isIP(hostname!) === 0 ? hostname! : '',
      headers: { host: this.#authority, ...proxyAuthorization(this.#proxy) },
    };
  }

  override destroy(): void {
    for (const request of this.#opening) request.destroy();
    super.destroy();
  }

  override createConnection(options: https.RequestOptions, done: (error: Error | null, socket?: Duplex) => void) {
    const { lookup } = this.options;
    const request = (this.#proxy.protocol === 'https:' ? https : http).request({ ...this.tunnel, lookup });
    const cancelTimer = steppedTimeout(TUNNEL_MS, () => request.destroy(new Error(`no tunnel within ${TUNNEL_MS} ms`)));
    this.#opening.add(request);
    request.once('close', () => {
      cancelTimer();
      this.#opening.delete(request);
    });
    const fail = (why: string): void => done(new Error(`the proxy ${this.#proxy.host} ${why}`));
    request.once('error', (error: NodeJS.ErrnoException) => fail(`failed with ${error.code ?? error.message}`));
    request.once('connect', ({ statusCode }, socket) => {
      if (statusCode === 200) return done(null, super.createConnection({ ...options, socket } as never)!);
      socket.destroy();
      fail(`refused the tunnel with the status ${statusCode}`);
    });
    request.end();
    return undefined;
  }
}
