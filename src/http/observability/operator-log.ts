/** Logs each change that needs the role `admin`, with the id of the caller's key. */
import type { App, HttpLogger } from '../app.ts';

/** Wraps the handler of each admin route that changes data. Call this before adding routes. */
export function logOperators(app: App, log: HttpLogger): void {
  app.addHook('onRoute', (route) => {
    const { method, schema, config } = route;
    const access = config?.access;
    if (method === 'GET' || method === 'HEAD' || typeof access !== 'object') return;
    // Skips the routes for API keys, because they write their own log lines.
    const operation = (schema as { readonly operationId?: string } | undefined)?.operationId;
    if (access.roles.some((role) => role !== 'admin') || route.url.includes('/keys')) return;
    // The hook `onResponse` would not do: it does not run if the caller hangs up, although the change goes on.
    const { handler } = route;
    route.handler = async function (request, reply) {
      const answer = await handler.call(this, request, reply);
      log.info({ operation, ...(request.params as object), by: request.caller.key?.id }, 'changed by an operator');
      return answer;
    };
  });
}
