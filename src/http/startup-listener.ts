/**
 * The start-up listener holds a server's address while the server opens a remote store, which can take half a minute.
 * It answers `/healthz`, so that a liveness probe does not end the process, and says why it refuses other calls.
 */
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { QueueError } from '../core/errors.ts';
import { PEER_PATH } from '../core/wire.ts';
import { httpsOptions, type ServerTls } from './auth/tls-handshakes.ts';
import { problemHeaders, problemOf } from './errors/problem.ts';
import { routableUrl } from './parsing/request-url.ts';

/** The server's budgets do not exist yet, so the listener limits its connections in number and duration (Q10). */
const MAX_CONNECTIONS = 1_000;
const CONNECTION_MS = 2_000;
const REASON = 'the server is starting, and has not opened its store yet';
const JSON_HEADERS = { 'content-type': 'application/json' };

interface StartupOptions {
  readonly host: string;
  readonly port: number;
  readonly basePath: string;
  readonly tls: ServerTls | null;
}

/**
 * Listens until the returned function is called. The listener does not keep the process alive.
 * @throws the system's error if it cannot listen
 */
export async function listenDuringStartup({ host, port, basePath, tls }: StartupOptions): Promise<() => void> {
  const server = tls === null ? http.createServer() : https.createServer(httpsOptions(tls));
  server.on('request', (request, response) => {
    const [status, body, headers] = answerTo(routableUrl(request.url, basePath).split('?', 1)[0]!);
    // Answers after the whole request. Closing a connection with unread data could lose the answer.
    request.resume().on('end', () => {
      response.writeHead(status, { ...headers, connection: 'close' }).end(JSON.stringify(body));
    });
  });
  server.maxConnections = MAX_CONNECTIONS;
  server.on('connection', (socket) => setTimeout(() => socket.destroy(), CONNECTION_MS).unref());
  await once(server.listen(port, host).unref(), 'listening');
  return () => void server.close();
}

function answerTo(path: string): [status: number, body: object, headers: object] {
  if (path === '/healthz') return [200, { status: 'ok' }, JSON_HEADERS];
  if (path === '/readyz') return [503, { ready: false, reasons: [REASON] }, JSON_HEADERS];
  // A call from a peer is meant for the server that had this address before. `not-found` tells the peer that the old
  // server is gone.
  const code = path.startsWith(`${PEER_PATH}/`) ? 'not-found' : 'store-unavailable';
  const problem = problemOf(new QueueError(code, `Nothing was done: ${REASON}`));
  return [problem.status, problem, problemHeaders(code)];
}
