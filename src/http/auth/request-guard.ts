/** Protects the server from web pages (DNS rebinding, CSRF), and refuses API calls during a shutdown. */
import type { IncomingHttpHeaders } from 'node:http';
import { isIP } from 'node:net';
import type { FastifyRequest } from 'fastify';
import { QueueError } from '../../core/errors.ts';
import type { App, RouteContext } from '../app.ts';
import { refuseInTurn } from '../overload/admission.ts';

/**
 * The values of the Host header that a server accepts beside the loopback names. The check prevents DNS rebinding, in
 * which a web page points its own name to the server's address so that its scripts can call the server.
 */
export interface HostRules {
  /** Whether to turn the check off. That is safe if calls need API keys. */
  readonly anyHost?: boolean;
  /** Whether to accept IP addresses. DNS rebinding needs a name, so they are safe. */
  readonly anyAddress?: boolean;
  /** Host names in lower case, without ports. */
  readonly allowedHosts?: readonly string[];
}

/** Checks every request before its body is read. @param context null: the server serves only the status page */
export function guardRequests(app: App, context: RouteContext | null, hosts: HostRules): void {
  app.addHook('onRequest', (request, reply, done) => {
    reply.headers(SECURITY_HEADERS);
    const refusal = refusalOf(request, hosts, context?.isStopping() ?? false);
    if (refusal === null || context === null) done(refusal ?? undefined);
    else refuseInTurn(context, reply.raw, () => done(refusal));
  });
}

function refusalOf(request: FastifyRequest, hosts: HostRules, isStopping: boolean): QueueError | null {
  const { headers, raw, routeOptions } = request;
  if (headers.host === undefined && raw.httpVersion === '1.1')
    return new QueueError(
      'invalid-input',
      'The request has no Host header, which HTTP/1.1 requires (RFC 9112, section 3.2)',
    );
  // Peer routes skip the Host check, because peers may use any host name. The peer secret protects them.
  if (headers.host !== undefined && routeOptions.config.access !== 'servers' && !acceptsHost(hosts, headers.host))
    return new QueueError('forbidden', FOREIGN_HOST);
  // Prevents CSRF: any web page can make a browser send a bodiless POST to this server, without a CORS preflight.
  if (!isSafe(request.method) && isCrossOrigin(headers))
    return new QueueError('forbidden', 'The server refuses changes from web pages of other origins');
  // Refuses API calls during a shutdown. Prefers the route's pattern, because a URL can spell `/v1/` as `/%761/`.
  return isStopping && (routeOptions.url ?? request.url).startsWith('/v1/') ? new QueueError('shutting-down') : null;
}

/** These headers disable content sniffing, caching and the Referer header, so that payloads and URLs do not leak. */
const SECURITY_HEADERS = {
  'x-content-type-options': 'nosniff',
  'cache-control': 'no-store',
  'referrer-policy': 'no-referrer',
};

const FOREIGN_HOST =
  'This server asks for no API keys, so it refuses host names that it does not know. Behind a proxy, start it with EBBMARK_REQUIRE_KEYS=on. Or let everybody who reaches this name do everything, with --allowed-hosts NAME (EBBMARK_ALLOWED_HOSTS)';
const LOOPBACK_HOST = /^(?:localhost|127(?:\.\d{1,3}){3}|\[::1\])(?::\d*)?$/i;

function acceptsHost({ anyHost = false, anyAddress = false, allowedHosts = [] }: HostRules, host: string): boolean {
  if (anyHost || LOOPBACK_HOST.test(host)) return true;
  const name = host.replace(/:\d*$/, '').toLowerCase();
  return allowedHosts.includes(name) || (anyAddress && isIP(name.replace(/^\[(.*)\]$/, '$1')) !== 0);
}

const isSafe = (method: string): boolean => method === 'GET' || method === 'HEAD' || method === 'OPTIONS';

/**
 * Whether a request is cross-origin. Uses the header Sec-Fetch-Site if present. The fallback, comparing Origin with
 * Host, is less reliable, because a proxy may have changed Host.
 */
function isCrossOrigin({ 'sec-fetch-site': site, origin, host }: IncomingHttpHeaders): boolean {
  if (site !== undefined) return site !== 'same-origin' && site !== 'none';
  return origin !== undefined && origin.slice(origin.indexOf('://') + 3) !== host;
}
