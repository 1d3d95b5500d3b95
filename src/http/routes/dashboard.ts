import { readdirSync, readFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import Type from 'typebox';
import type { Queue } from '../../api/queue.ts';
import { OneOf, Strict } from '../../api/schemas/schema.ts';
import { NoQuery, Servers } from '../../api/schemas/service.ts';
import { QueueError } from '../../core/errors.ts';
import type { App } from '../app.ts';
import { OBSERVE } from '../auth/access.ts';
import { DepartedServers } from '../observability/departed-servers.ts';
import { History, SERIES, SPANS, type Span } from '../observability/history.ts';

const HistoryQuery = Strict({
  span: Type.Optional(
    OneOf(Object.keys(SPANS) as Span[], {
      description: '`hour` has a sample every 10 seconds, `days` one every 5 minutes. Default: `hour`.',
    }),
  ),
});

const Samples = Type.Array(Type.Integer({ minimum: 0 }));
const Recording = Strict(
  {
    at: Samples,
    ...(Object.fromEntries(SERIES.map((name) => [name, Samples])) as Record<(typeof SERIES)[number], typeof Samples>),
  },
  { description: 'The same number of samples for each name, the oldest first; `at` has their times.' },
);

/** Where `npm run build` puts the dashboard, seen from `src` and from `dist`. */
const FOLDER = new URL('../../../dist/dashboard/', import.meta.url);
const TYPES: Readonly<Record<string, string>> = {
  html: 'text/html',
  js: 'text/javascript',
  css: 'text/css',
  txt: 'text/plain',
};
const CSP = [
  "default-src 'none'",
  "script-src 'self'",
  "style-src 'self'",
  "connect-src 'self'",
  "img-src 'self' data:",
  "base-uri 'none'",
  "form-action 'none'",
  "frame-ancestors 'none'",
  "require-trusted-types-for 'script'",
].join('; ');

/** A few small files, compressed once in a process. */
let files: ReadonlyMap<string, Buffer> | undefined;
const readFiles = (): ReadonlyMap<string, Buffer> =>
  new Map(readdirSync(FOLDER).map((name) => [name, gzipSync(readFileSync(new URL(name, FOLDER)))]));

/** The dashboard, and the history that it shows. Its links are relative, so it works under any path of a proxy. */
export function dashboardRoutes(app: App, queue: Pick<Queue, 'servers'>, basePath: string): void {
  // The samples of the history keep the roster up to date.
  const roster = new DepartedServers(queue);
  const history = new History(roster);
  app.addHook('onClose', async () => history.stop());

  const hidden = { schema: { hide: true }, config: { access: 'open' } } as const;
  // Where nobody has told under which path this is, the browser knows.
  const to = basePath === '' ? 'ui/' : `${basePath}/ui/`;
  for (const path of ['/', '/ui']) app.get(path, hidden, async (_request, reply) => reply.redirect(to, 302));
  app.get('/ui/:file', hidden, async (request, reply) => {
    files ??= readFiles();
    const name = (request.params as { readonly file: string }).file || 'index.html';
    const file = files.get(name);
    if (file === undefined) throw new QueueError('not-found');
    return reply
      .type(`${TYPES[name.split('.').at(-1)!]}; charset=utf-8`)
      .headers({ 'content-encoding': 'gzip', 'content-security-policy': CSP })
      .send(file);
  });

  app.get(
    '/v1/admin/servers',
    {
      schema: {
        operationId: 'listServers',
        summary: 'List the servers of this store, the topics that each holds, and what it has done',
        tags: ['admin'],
        querystring: NoQuery,
        response: { 200: Servers },
      },
      config: { access: { ...OBSERVE, allTopics: true } },
    },
    async () => ({ servers: await roster.servers(), gone: roster.gone }),
  );

  app.get(
    '/v1/admin/history',
    {
      schema: {
        operationId: 'getHistory',
        summary: 'Show how the numbers of all servers have changed since this one started, for up to three days',
        tags: ['admin'],
        querystring: HistoryQuery,
        response: { 200: Recording },
      },
      config: { access: { ...OBSERVE, allTopics: true } },
    },
    async (request) => history.read(request.query.span ?? 'hour'),
  );
}
