/** Logs each change that needs the role `admin`, with the id of the caller's key. */
import { QueueError } from '../../core/errors.ts';
import type { App, HttpLogger } from '../app.ts';

/** The errors after which a part of the change may be stored. */
const PARTLY_DONE: ReadonlySet<string> = new Set(['outcome-unknown', 'topic-damaged']);

/** Wraps the handler of each admin route that changes data. Call this before adding routes. */
export function logOperators(app: App, log: HttpLogger): void {
  app.addHook('onRoute', (route) => {
    const { method, schema, config } = route;
    const access = config?.access;
    if (method === 'GET' || method === 'HEAD' || typeof access !== 'object') return;
    // Skips the routes for API keys, because they write their own log lines.
    const operation = (schema as { readonly operationId?: string } | undefined)?.operationId;
    if (access.roles.some((role) => role !== 'admin') || route.url.includes('/keys')) return;
    // Wraps the handler instead of using the hook `onResponse`, which does not run if the caller disconnects.
    const { handler } = route;
    route.handler = async function (request, reply) {
      const change = { operation, ...(request.params as object), by: request.caller.key?.id };
      try {
        const answer = await handler.call(this, request, reply);
        log.info(change, 'changed by an operator');
        return answer;
      } catch (error) {
        const mayHaveChanged = error instanceof QueueError && PARTLY_DONE.has(error.code);
        if (mayHaveChanged) log.info({ ...change, error: error.code }, 'changed by an operator');
        throw error;
      }
    };
  });
}
