/** Records each answered request in the metrics and, at the level `debug`, in the log. */
import type { App, HttpLogger, RouteContext } from '../app.ts';

export function logRequests(app: App, log: HttpLogger): void {
  app.addHook('onResponse', (request, reply, done) => {
    const { method, routeOptions, ip, caller } = request;
    log.debug(
      { method, route: routeOptions.url, ip, key: caller?.key?.id, status: reply.statusCode, ms: reply.elapsedTime },
      'answered a request',
    );
    done();
  });
}

export function measureRequests(app: App, { metrics }: RouteContext): void {
  app.addHook('onResponse', (request, reply, done) => {
    const { url: route } = request.routeOptions;
    const method = route === undefined ? 'none' : request.method;
    metrics.answered(method, route ?? 'none', reply.statusCode, reply.elapsedTime / 1000);
    done();
  });
}
