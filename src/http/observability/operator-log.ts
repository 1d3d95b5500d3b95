/** Logs each change that needs the role `admin`, with the id of the caller's key. */
import type { App, HttpLogger } from '../app.ts';

/** Adds a logging hook to each admin route that changes data. Call this before adding routes. */
export function logOperators(app: App, log: HttpLogger): void {
  app.addHook('onRoute', (route) => {
    const { method, schema, config } = route;
    const access = config?.access;
    if (method === 'GET' || method === 'HEAD' || typeof access !== 'object') return;
    // Skips the routes for API keys, because they write their own log lines.
    const operation = (schema as { readonly operationId?: string } | undefined)?.operationId;
    if (access.roles.some((role) => role !== 'admin') || route.url.includes('/keys')) return;
    route.onResponse = async ({ params, caller }, { statusCode }) => {
      if (statusCode < 400)
        log.info({ operation, ...(params as object), by: caller.key?.id }, 'changed by an operator');
    };
  });
}
