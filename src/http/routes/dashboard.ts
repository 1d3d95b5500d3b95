import { readdirSync, readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { gzipSync } from 'node:zlib';
import { QueueError } from '../../core/errors.ts';
import type { App } from '../app.ts';

/**
 * The output of `npm run build` for the dashboard. The same relative path works from `src` and from `dist`.
 * It avoids `new URL()`, because Next.js would try to bundle the folder as a module, and fail.
 */
const DIRECTORY = join(dirname(fileURLToPath(import.meta.url)), '../../../dist/dashboard');
const TYPES: Readonly<Record<string, string>> = {
  html: 'text/html',
  js: 'text/javascript',
  css: 'text/css',
  svg: 'image/svg+xml',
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

/** A cache of the dashboard's gzipped files, by name. The first request fills it. */
let files: ReadonlyMap<string, Buffer> | undefined;
const readFiles = (): ReadonlyMap<string, Buffer> =>
  new Map(readdirSync(DIRECTORY).map((name) => [name, gzipSync(readFileSync(join(DIRECTORY, name)))]));

/** Serves the dashboard. Its links are relative, so it works under any path of a proxy. */
export function dashboardRoutes(app: App, basePath: string): void {
  const hidden = { schema: { hide: true }, config: { access: 'open' } } as const;
  // Without a base path, redirects to a relative URL, so that the browser keeps a proxy's path prefix.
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
}
