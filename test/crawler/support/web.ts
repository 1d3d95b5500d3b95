/** A real HTTP server on loopback that records its requests. */
import { createServer, type IncomingMessage, type RequestListener, type ServerResponse } from 'node:http';
import { listen } from '../../support/listen.ts';

export interface Web {
  /** The server's origin, without a trailing slash. */
  readonly origin: string;
  readonly port: number;
  /** `host path` of each request, in order. */
  readonly asked: readonly { readonly host: string; readonly path: string; readonly at: number }[];
  /** Counts the requests for a path, over all hosts. */
  count(path: string): number;
}

/** Starts a server that stops when the test ends. */
export async function serve(listener: RequestListener): Promise<Web> {
  const asked: { host: string; path: string; at: number }[] = [];
  const server = createServer((request, response) => {
    const path = request.url ?? '';
    asked.push({ host: request.headers.host ?? '', path, at: performance.now() });
    listener(request, response);
  });
  const { url: origin, port } = await listen(server);
  return { origin, port, asked, count: (path) => asked.filter((request) => request.path === path).length };
}

export interface Answer {
  readonly status?: number;
  readonly headers?: Readonly<Record<string, string | string[]>>;
  readonly body?: string | Buffer;
}

/** Builds a listener from a table of paths. Unknown paths get 404. */
export const site =
  (pages: Readonly<Record<string, Answer | ((request: IncomingMessage) => Answer)>>): RequestListener =>
  (request, response) => {
    const found = pages[request.url ?? ''];
    const answer = typeof found === 'function' ? found(request) : (found ?? { status: 404, body: 'not here' });
    send(response, answer);
  };

export function send(response: ServerResponse, { status = 200, headers = {}, body = '' }: Answer): void {
  response.writeHead(status, { 'content-type': 'text/html; charset=utf-8', ...headers });
  response.end(body);
}

/** Builds an HTML page with these links. */
export const links = (...hrefs: readonly string[]): Answer => ({
  body: `<!doctype html><title>t</title>${hrefs.map((href) => `<a href="${href}">x</a>`).join(' ')}`,
});
