/**
 * Pipelining: a client sends further requests on a connection before it has the answer to the first. Node parses all of
 * them at once and keeps them in memory, so the server closes a connection with too many.
 */
import type { IncomingMessage, Server, ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import { dropRest } from '../errors/lingering-close.ts';
import type { Budgets } from './budgets.ts';
import type { LongPolls } from './long-poll-registry.ts';

/**
 * The maximum number of unanswered requests on one connection. It is low, because Node parses all of them at once, and
 * the key scheduler cannot limit that work.
 */
const MAX_UNANSWERED = 16;
/** Once the server holds `total` pipelined requests, each connection may have only `unanswered` open requests. */
const CROWDED = { total: 1_024, unanswered: 2 };
/** A request counts as one request for each `URL_BYTES` of its URL, because long URLs take longer to decode. */
const URL_BYTES = 1_024;
/** This result of Node's `parser.onIncoming` makes the parser ignore the rest of its buffer. */
const STOP_PARSING = 2;

/**
 * Closes connections with too many pipelined requests. Uses Node's events, because Fastify's hooks miss malformed URLs.
 * @param inTurn delays a refusal during a flood
 */
export function limitPipelining(
  server: Server,
  budgets: Budgets | null,
  waits: LongPolls,
  inTurn = (_response: ServerResponse, refuse: () => void): void => refuse(),
): void {
  const unanswered = new WeakMap<Socket, number>();
  let pipelined = 0;

  const count = ({ socket, url = '/' }: IncomingMessage, response: ServerResponse): void => {
    const [earlier, weight] = [unanswered.get(socket) ?? 0, Math.ceil(url.length / URL_BYTES)];
    const isPipelined = earlier > 0;
    if (isPipelined && earlier + weight > (pipelined < CROWDED.total ? MAX_UNANSWERED : CROWDED.unanswered)) {
      if (!socket.destroyed) budgets?.countRefusal('pipelining');
      // Closes without an error answer, which would have to wait in memory behind the earlier answers.
      socket.destroy();
    }
    if (socket.destroyed) return void stopParser(socket);
    unanswered.set(socket, earlier + weight);
    pipelined += Number(isPipelined);
    waits.whenOver(response, () => {
      unanswered.set(socket, unanswered.get(socket)! - weight);
      pipelined -= Number(isPipelined);
    });
  };

  server.prependListener('request', count);
  // Counts and refuses a request with an unknown `Expect` header. Node's own 417 answer would bypass `count`.
  server.on('checkExpectation', (request, response) => {
    count(request, response);
    dropRest(request, response);
    inTurn(response, () => response.writeHead(417).end());
  });
}

/**
 * Stops Node's HTTP parser through a private API. Node otherwise parses the buffered bytes of a destroyed socket: up to
 * 3,400 requests in 64 KiB. With 1,200 connections, those requests exhausted a heap of 256 MB.
 */
function stopParser(socket: Socket): void {
  const { parser } = socket as Socket & { readonly parser?: { onIncoming: () => number } | null };
  if (parser) parser.onIncoming = () => STOP_PARSING;
}
