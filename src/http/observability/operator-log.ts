/** Notes in the log what operators change, and who did it. */
import type { App, HttpLogger } from '../app.ts';

/** Call this before adding routes. */
export function logOperators(app: App, log: HttpLogger): void {
  app.addHook('onRoute', (route) => {
    const { method, schema, config } = route;
    const access = config?.access;
    if (method === 'GET' || method === 'HEAD' || typeof access !== 'object') return;
    // API keys have log lines of their own.
    const operation = (schema as { readonly operationId?: string } | undefined)?.operationId;
    if (access.roles.some((role) => role !== 'admin') || route.url.includes('/keys')) return;
    route.onResponse = async ({ params, caller }, { statusCode }) => {
      if (statusCode < 400)
        log.info({ operation, ...(params as object), by: caller.key?.id }, 'changed by an operator');
    };
  });
}
