/** A minimal HTTP server for calls from peers. An embedded queue needs it, because it has no HTTP API. */
import { once } from 'node:events';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { gracefulClose } from '../api/graceful-close.ts';
import { QueueError } from '../core/errors.ts';
import type { Warn } from '../core/throttled-warnings.ts';
import { PEER_CONTENT_TYPE, PEER_PATH, type PeerAnswers } from '../core/wire.ts';
import { PEER_TIMEOUT_MS, type PeerResponse } from './peer-client.ts';

/** Starts the listener. @returns its URL, and a function that closes it gracefully */
export async function listenForPeers(
  queue: PeerAnswers,
  host: string,
  port: number,
  warn: Warn,
): Promise<{ readonly url: string; readonly close: () => Promise<void> }> {
  const server = createServer((request, response) => void answer(queue, request, response, warn));
  const close = gracefulClose(server, () => new Promise((resolve) => server.close(resolve)));
  server.listen(port, host);
  await once(server, 'listening');
  // The listener must not keep a program alive that never calls `stop`.
  server.unref();
  const url = `http://${host.includes(':') ? `[${host}]` : host}:${(server.address() as AddressInfo).port}`;
  return { url, close: () => close(PEER_TIMEOUT_MS) };
}

async function answer(
  queue: PeerAnswers,
  request: IncomingMessage,
  response: ServerResponse,
  warn: Warn,
): Promise<void> {
  const ending = new AbortController();
  let unsent = (): void => {};
  response.once('close', () => {
    ending.abort();
    if (!response.writableFinished) unsent();
  });
  const method = request.url?.startsWith(`${PEER_PATH}/`) ? request.url.slice(PEER_PATH.length + 1) : null;
  const secret = request.headers.authorization?.replace(/^Bearer /, '') ?? '';
  const readBody = async () => Buffer.concat(await request.toArray());
  const answer = await respond(queue, { method, secret, readBody, signal: ending.signal }, warn);
  unsent = answer.unsent;
  const type = answer.status === 200 ? PEER_CONTENT_TYPE : 'application/json';
  if (response.destroyed) unsent();
  else response.writeHead(answer.status, { 'content-type': type }).end(answer.body);
}

interface IncomingCall {
  /** The RPC's name, from the request path. Null: the path is not under `PEER_PATH`. */
  readonly method: string | null;
  readonly secret: string;
  readBody(): Promise<Uint8Array>;
  readonly signal: AbortSignal;
}

/** Authenticates a peer's call and answers it. Call `unsent` if the response cannot be sent. */
export async function respond(
  queue: PeerAnswers,
  { method, secret, readBody, signal }: IncomingCall,
  warn: Warn,
): Promise<PeerResponse & { unsent(): void }> {
  try {
    if (method === null) throw new QueueError('not-found');
    if (!queue.knows(secret)) throw new QueueError('unauthenticated');
    return { status: 200, ...(await queue.answer(method, await readBody(), signal)) };
  } catch (error) {
    if (!(error instanceof QueueError) && !signal.aborted) warn({ err: error, method }, 'failed to answer a peer');
    const { code, detail, issues } = error instanceof QueueError ? error : new QueueError('internal');
    return { status: 500, body: Buffer.from(JSON.stringify({ code, detail, errors: issues })), unsent: () => {} };
  }
}
