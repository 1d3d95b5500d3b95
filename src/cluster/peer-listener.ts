/**
 * The peer listener is a minimal HTTP server for calls from peers. An embedded queue needs it, because it has no HTTP
 * API.
 */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { QueueError } from '../core/errors.ts';
import { PEER_CONTENT_TYPE, PEER_PATH, type PeerAnswers } from '../core/wire.ts';

/** Starts the listener. @returns its URL, and a function that closes it */
export async function listenForPeers(
  queue: PeerAnswers,
  host: string,
  port: number,
): Promise<{ readonly url: string; readonly close: () => void }> {
  const server = createServer((request, response) => void answer(queue, request, response));
  server.listen(port, host);
  await once(server, 'listening');
  // The listener must not keep a program alive that never calls `stop`.
  server.unref();
  const url = `http://${host.includes(':') ? `[${host}]` : host}:${(server.address() as AddressInfo).port}`;
  const close = (): void => {
    server.close();
    server.closeAllConnections();
  };
  return { url, close };
}

async function answer(queue: PeerAnswers, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const ending = new AbortController();
  let unsent = (): void => {};
  response.once('close', () => {
    ending.abort();
    if (!response.writableFinished) unsent();
  });
  try {
    if (!request.url?.startsWith(`${PEER_PATH}/`)) throw new QueueError('not-found');
    if (!queue.knows(request.headers.authorization?.replace(/^Bearer /, '') ?? '')) throw new QueueError('forbidden');
    const body = Buffer.concat(await request.toArray());
    const answer = await queue.answer(request.url.slice(PEER_PATH.length + 1), body, ending.signal);
    unsent = answer.unsent;
    if (response.destroyed) unsent();
    else response.writeHead(200, { 'content-type': PEER_CONTENT_TYPE }).end(answer.body);
  } catch (error) {
    const known = error instanceof QueueError ? error : new QueueError('internal', undefined, [], error);
    const { code, detail, issues } = known;
    response.writeHead(500, { 'content-type': 'application/json' });
    response.end(JSON.stringify({ code, detail, errors: issues }));
  }
}
