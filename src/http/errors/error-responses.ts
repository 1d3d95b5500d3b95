/** Answers all failed requests with a problem document (RFC 9457). */
import type { ServerResponse } from 'node:http';
import type { Socket } from 'node:net';
import type { FastifyReply, FastifyRequest } from 'fastify';
import { silentLogger, throttledWarnings } from '../../api/logger.ts';
import { QueueError } from '../../core/errors.ts';
import type { App, HttpLogger } from '../app.ts';
import type { Budgets } from '../overload/budgets.ts';
import { endWith, lastAnswer } from './lingering-close.ts';
import { sendProblem, toQueueError } from './problem.ts';

/** Installs the handlers for all request errors and for unknown paths. Call this before adding routes. */
export function handleErrors(app: App, log: HttpLogger | null): void {
  const answerNotFound = notFoundHandler(app);
  const warn = throttledWarnings(log ?? silentLogger, () => performance.now());
  app.setNotFoundHandler(answerNotFound);
  app.setErrorHandler((error, request, reply) => {
    if (error instanceof QueueError && error.code === 'store-unavailable')
      warn(
        { route: request.routeOptions.url, reason: error.detail },
        'refused a call because the store is unavailable',
      );
    // An unknown path takes precedence over any other error.
    if (request.is404) answerNotFound(request, reply);
    else answerError(error, request, reply, log);
  });
}

/** Answers with the problem document of an error. Fastify also calls this for errors before routing. */
export function answerError(
  error: unknown,
  request: FastifyRequest,
  reply: FastifyReply,
  log: HttpLogger | null,
): void {
  const known = toQueueError(error);
  // The text of an unexpected error goes only to the log. It could reveal internals.
  if (known.code === 'internal') {
    log?.error({ err: error, method: request.method, route: request.routeOptions.url }, 'failed to answer a request');
  }
  sendProblem(reply, known);
}

/** Makes the handler for unknown paths (404) and unsupported methods (405). */
function notFoundHandler(app: App): (request: FastifyRequest, reply: FastifyReply) => void {
  const routes: { readonly pattern: RegExp; readonly method: string | string[] }[] = [];
  app.addHook('onRoute', ({ url, method }) => void routes.push({ pattern: patternOf(url), method }));
  return (request, reply) => {
    const path = request.raw.url!.split('?', 1)[0]!;
    const methods = new Set(routes.filter(({ pattern }) => pattern.test(path)).flatMap(({ method }) => method));
    if (methods.size === 0) {
      sendProblem(reply, new QueueError('not-found', 'There is nothing at this address; /docs lists all calls'));
      return;
    }
    const allow = [...methods].sort().join(', ');
    reply.header('allow', allow);
    sendProblem(
      reply,
      new QueueError('method-not-allowed', `This address does not support ${request.method}; it supports ${allow}`),
    );
  };
}

const patternOf = (url: string): RegExp =>
  new RegExp(
    `^${url
      .split('/')
      .map((part) =>
        part.startsWith(':') ? '[^/]+' : part === '*' ? '.*' : part.replace(/[.+?^$()[\]{}|\\]/g, '\\$&'),
      )
      .join('/')}$`,
  );

const NO_REQUEST = lastAnswer(new QueueError('invalid-input', 'The server cannot read this as an HTTP/1.1 request'));
const TOO_LARGE_HEADERS = lastAnswer(new QueueError('headers-too-large'));
const LATE = lastAnswer(new QueueError('request-timeout'));

/**
 * Makes the handler for requests that Node's parser refuses, or that time out. Such requests may never reach Fastify.
 */
export function answersClientErrors(budgets: Budgets | null): (error: NodeJS.ErrnoException, socket: Socket) => void {
  return (error, socket) => {
    const isLate = error.code === 'ERR_HTTP_REQUEST_TIMEOUT';
    const isOverflow = error.code === 'HPE_HEADER_OVERFLOW';
    if (isLate) budgets?.countRefusal('slow-request');
    if (isOverflow) budgets?.countRefusal('headers');
    // `answering` is the response in progress on this connection, if any. If it belongs to an earlier request, the
    // server closes without an error answer, because the client would take the error as the answer to that request.
    const answering = (socket as Socket & { readonly _httpMessage?: ServerResponse | null })._httpMessage;
    const isItself = isLate && answering?.headersSent === false && !answering.req.complete;
    const isLost = error.code === 'ECONNRESET' || /^ERR_(?:SSL|TLS)_/.test(error.code ?? '');
    if (isLost || socket.destroyed || !socket.writable || (answering && !isItself)) {
      socket.destroy();
    } else endWith(socket, isOverflow ? TOO_LARGE_HEADERS : isLate ? LATE : NO_REQUEST);
  };
}
