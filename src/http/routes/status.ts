import { OBSERVERS } from '../../api/operations/operation.ts';
import { Empty } from '../../api/schemas/common.ts';
import { StatusAnswer } from '../../api/schemas/server-status.ts';
import type { App } from '../app.ts';
import { type StatusCache, statusText } from '../observability/status-page.ts';
import type { LongPolls } from '../overload/long-poll-registry.ts';

/** The status page: plain text for people, JSON for programs. */
export function statusRoute(app: App, waits: LongPolls, cache: StatusCache): void {
  app.get(
    '/status',
    {
      schema: {
        operationId: 'status',
        summary: 'Show the state of the queue, as plain text or as JSON (`Accept: application/json`)',
        tags: ['service'],
        querystring: Empty,
        response: {
          200: {
            description: 'The state of the queue',
            content: { 'text/plain': { schema: { type: 'string' } }, 'application/json': { schema: StatusAnswer } },
          },
        },
      },
      config: { access: { roles: OBSERVERS, allTopics: true }, docs: { codes: ['busy'] }, budget: 'service' },
      // The request keeps its slot until the answer is sent, so that slow readers count against the limit.
      onRequest: (_request, reply, done) => {
        waits.whenOver(reply.raw, cache.enter());
        done();
      },
    },
    async (request, reply) => {
      const json = request.headers.accept?.includes('application/json') ?? false;
      const status = await cache.read();
      return json
        ? reply.type('application/json').send(status)
        : reply.type('text/plain; charset=utf-8').send(statusText(status));
    },
  );
}
