/** Protects the server from web pages (DNS rebinding, CSRF), and refuses API calls during a shutdown. */
import type { IncomingHttpHeaders } from 'node:http';
import { QueueError } from '../../core/errors.ts';
import type { App, RouteContext } from '../app.ts';

/** Checks every request before its body is read. */
export function guardRequests(app: App, { isStopping }: Pick<RouteContext, 'isStopping'>, anyHost: boolean): void {
  app.addHook('onRequest', (request, reply, done) => {
    const { headers } = request;
    reply.headers(SECURITY_HEADERS);
    if (headers.host === undefined && request.raw.httpVersion === '1.1') {
      done(
        new QueueError(
          'invalid-input',
          'The request has no Host header, which HTTP/1.1 requires (RFC 9112, section 3.2)',
        ),
      );
    } else if (!anyHost && headers.host !== undefined && !isLoopbackHost(headers.host)) {
      done(new QueueError('forbidden', FOREIGN_HOST));
    } else if (!isSafe(request.method) && isCrossOrigin(headers)) {
      // Prevents CSRF: any web page can make a browser send a bodiless POST to this server, without a CORS preflight.
      done(new QueueError('forbidden', 'The server refuses changes from web pages of other origins'));
    } else if (isStopping() && request.url.startsWith('/v1/')) {
      done(new QueueError('shutting-down'));
    } else done();
  });
}

/** These headers disable content sniffing, caching and the Referer header, so that payloads and URLs do not leak. */
const SECURITY_HEADERS = {
  'x-content-type-options': 'nosniff',
  'cache-control': 'no-store',
  'referrer-policy': 'no-referrer',
};

const FOREIGN_HOST =
  'This server accepts only the host names localhost, 127.x.x.x and [::1]; if a proxy passes on other names, start it with --allow-public (EBBMARK_ALLOW_PUBLIC=on)';
const isLoopbackHost = (host: string): boolean => /^(?:localhost|127(?:\.\d{1,3}){3}|\[::1\])(?::\d*)?$/i.test(host);

const isSafe = (method: string): boolean => method === 'GET' || method === 'HEAD' || method === 'OPTIONS';

/** Whether a request is cross-origin. Prefers Sec-Fetch-Site to Origin, because a proxy may have changed the Host header. */
function isCrossOrigin({ 'sec-fetch-site': site, origin, host }: IncomingHttpHeaders): boolean {
  if (site !== undefined) return site !== 'same-origin' && site !== 'none';
  return origin !== undefined && origin.slice(origin.indexOf('://') + 3) !== host;
}
