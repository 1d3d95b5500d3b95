import { OBSERVERS } from '../../api/operations/operation.ts';
import { Empty } from '../../api/schemas/common.ts';
import { Health, Readiness } from '../../api/schemas/server-status.ts';
import type { App, RouteContext } from '../app.ts';
import { errorsPage } from '../errors/help-page.ts';

const schemaOf = (operationId: string, summary: string, response: object) => ({
  operationId,
  summary,
  tags: ['service'],
  querystring: Empty,
  response,
});

const text = (description: string, type = 'text/plain') => ({
  description,
  content: { [type]: { schema: { type: 'string' } } },
});

/** Health checks, metrics, and the page that explains the error codes. */
export function serviceRoutes(app: App, { metrics, readiness }: RouteContext): void {
  app.get(
    '/healthz',
    {
      schema: schemaOf('health', 'Tell whether the process is alive', { 200: Health }),
      config: { access: 'open', budget: 'service' },
    },
    async () => ({ status: 'ok' as const }),
  );

  app.get(
    '/readyz',
    {
      schema: schemaOf('ready', 'Tell whether the server can do its work', { 200: Readiness, 503: Readiness }),
      config: { access: 'open', budget: 'service' },
    },
    async (_request, reply) => {
      const now = await readiness.check();
      if (!now.ready) reply.code(503);
      return now;
    },
  );

  app.get(
    '/metrics',
    {
      schema: schemaOf('metrics', 'Show metrics for Prometheus', {
        200: text('Metrics in the text format of Prometheus'),
      }),
      config: { access: { roles: OBSERVERS, allTopics: true }, budget: 'service' },
    },
    async (_request, reply) => reply.type(metrics.contentType).send(await metrics.read()),
  );

  app.get(
    '/docs/errors',
    {
      schema: schemaOf('errors', 'Explain each error code', { 200: text('All error codes', 'text/html') }),
      config: { access: 'open' },
    },
    async (_request, reply) => reply.type('text/html; charset=utf-8').send(errorsPage()),
  );
}
