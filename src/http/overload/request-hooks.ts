/** The Fastify hooks of admission control. They refuse a request over a budget before the server reads its body. */
import type { IncomingMessage } from 'node:http';
import { Readable } from 'node:stream';
import type { FastifyReply, FastifyRequest } from 'fastify';
import { OPERATIONS } from '../../api/operations/index.ts';
import { QueueError } from '../../core/errors.ts';
import type { App, RouteContext } from '../app.ts';
import { dropRest } from '../errors/lingering-close.ts';
import { problemHeaders, problemOf } from '../errors/problem.ts';
import { Admission, type Budget } from './admission.ts';
import type { Budgets } from './budgets.ts';

/** The maximum number of headers in a request. Normal clients send far fewer. */
const MAX_HEADERS = 100;
/**
 * The body limit is this many times larger for peers. A peer serializes a client's body again to forward it, and the
 * body can grow: `1e20` becomes 21 digits.
 */
const PEER_GROWTH = 5;
/**
 * The peer methods that have large bodies or wait long, such as `ready`, the long poll for ready tasks. They use the
 * budget `forward`.
 */
const LARGE_OR_LONG: ReadonlySet<string> = new Set([
  ...['enqueue', 'enqueueMany', 'ready'],
  ...Object.entries(OPERATIONS).flatMap(([name, row]) => ('waits' in row ? name : [])),
]);
/** The names of the read-only operations. */
const READS: ReadonlySet<string> = new Set(
  Object.entries(OPERATIONS).flatMap(([name, row]) => (row.writes ? [] : name)),
);

/** Adds a hook that drops a request if its socket is no longer writable. Call this before adding other hooks. */
export function skipClosedConnections(app: App): void {
  app.addHook('onRequest', ({ raw }, reply, done) => {
    if (raw.socket.destroyed || raw.socket.writableEnded) {
      reply.hijack();
      raw.resume();
    }
    done();
  });
}

/**
 * Adds the hooks that admit requests. Call this after adding access control, and before adding routes.
 * @param maxBodyBytes the largest body of one request
 */
export function admitRequests(app: App, context: RouteContext, maxBodyBytes: number): void {
  const { budgets, waits, answers, connections } = context;
  // Makes Node drop excess headers while parsing, to save memory. Node keeps one more than the limit, so that `admit`
  // can tell that there were too many.
  app.server.maxHeadersCount = MAX_HEADERS + 1;
  app.decorateRequest('admission');
  app.addHook('onRoute', (route) => {
    const { handler } = route;
    route.handler = function (request, reply) {
      return request.admission.work(() => handler.call(this, request, reply), route.config?.access === 'servers');
    };
  });

  app.addHook('onRequest', (request, reply, done) => {
    const { raw, caller, denial } = request;
    const { access } = request.routeOptions.config;
    const budget = budgetOf(request);
    const isProbe = budget === 'service' && access === 'open';
    const isSettlement = denial === null && request.routeOptions.schema?.operationId === 'settle';
    // A peer's connection is admitted in `preParsing`, after its route has checked the secret.
    if (access !== 'servers' && !connections.admit(reply.raw, isProbe ? 'probe' : caller.account, isSettlement)) {
      reply.hijack();
      done();
      return;
    }
    if ((isProbe || isSettlement) && connections.isGuest(raw.socket)) reply.header('connection', 'close');
    const account = access === 'servers' && caller.key === null ? budgets.accounts.peers : caller.account;
    const bodyBytes = access === 'servers' ? maxBodyBytes * PEER_GROWTH : maxBodyBytes;
    const admission = new Admission(context, account, budget, reply.raw, bodyBytes);
    request.admission = admission;
    const proceed = (): void => {
      try {
        if (denial !== null) throw denial;
        // Refuses an unknown path before `admit` reserves memory for its body. Unknown paths need no API key, so anyone
        // could otherwise fill the memory budget by announcing large bodies.
        if (request.is404) throw new QueueError('not-found');
        admit(raw, admission, budgets, budget);
      } catch (error) {
        done(error as Error);
        return;
      }
      done();
    };
    if (access === 'servers') done();
    else admission.schedule(proceed, done);
  });

  app.addHook('preParsing', (request, reply, _payload, done) => {
    const { raw, admission, routeOptions } = request;
    if (routeOptions.config.access === 'servers') {
      if (connections.admit(reply.raw, 'peer')) admit(raw, admission, budgets, budgetOf(request));
      else reply.hijack();
    }
    done();
  });

  app.addHook('onSend', (request, reply, payload: unknown, done) => {
    const { raw, admission } = request;
    // Frees the parsed body now, because the request object stays in memory until the client has read the answer.
    request.body = undefined;
    if (!raw.complete) dropRest(raw, reply.raw);
    const isWhole = typeof payload === 'string' || payload instanceof Uint8Array;
    // A streamed answer reserves no memory. Its Content-Length still determines how long the client has to receive it.
    const bytes = isWhole ? Buffer.byteLength(payload) : 0;
    answers.begins(reply.raw, isWhole ? bytes : Number(reply.getHeader('content-length') ?? 0));
    waits.whenOver(reply.raw, () => answers.ended(reply.raw));
    // Uses a helper function, so that no closure in this hook captures `payload`. In V8, the closures of one function
    // share all captured variables. The `whenOver` callback above would then keep even a refused answer in memory
    // (Q10).
    if (payload instanceof Readable) destroyWhenOver(waits, reply, payload);
    // `admission` is undefined if the request failed before the `onRequest` hook above.
    const isLarge = admission?.isOutOfProportion(bytes);
    const isRepeatable = isRefusable(request, reply) || (isLarge && reply.statusCode >= 400);
    const mayRefuse = isRepeatable || (isLarge && isWrite(request, reply));
    if (typeof payload === 'string') admission?.serialized(payload);
    const error = admission?.answers(bytes, mayRefuse) ?? null;
    if (error === null) {
      done();
      return;
    }
    waits.lose(reply.raw);
    const problem = problemOf(isRepeatable ? error : answerDropped());
    const refusal = Buffer.from(JSON.stringify(problem));
    admission.answers(refusal.length, false);
    reply.code(problem.status).headers(problemHeaders(problem.code));
    done(null, refusal);
  });
}

/**
 * Destroys the stream of an answer when the response is over, which closes the stream's file. Node usually does that
 * itself. But it leaks the stream if the connection closes while the response waits behind an earlier pipelined one.
 */
function destroyWhenOver(waits: RouteContext['waits'], reply: FastifyReply, stream: Readable): void {
  waits.whenOver(reply.raw, () => stream.destroy());
}

/**
 * Returns the kind of budget that a request uses. A peer's enqueues and long polls get `forward`, which uses the memory
 * pool `input`. They can be large or last long, so they must not fill the pool `rest`, which settlements need.
 */
function budgetOf(request: FastifyRequest): Budget | undefined {
  const method = peerMethodOf(request);
  if (method === null) return request.routeOptions.config.budget;
  if (method === 'lease' || method === 'settle') return method;
  return LARGE_OR_LONG.has(method) ? 'forward' : undefined;
}

/** The method that a peer calls. Null: the request is not for the route of peers. */
const peerMethodOf = ({ routeOptions, params }: FastifyRequest): string | null =>
  routeOptions.config.access === 'servers' ? (params as { readonly method: string }).method : null;

/**
 * Whether the server may replace a successful answer with `busy`. That is safe for a read. It is also safe for a lease
 * call, because the server then releases the leased tasks.
 */
const isRefusable = (request: FastifyRequest, { statusCode }: FastifyReply): boolean => {
  const budget = budgetOf(request);
  const isRead =
    request.method === 'GET' || READS.has(peerMethodOf(request) ?? request.routeOptions.schema?.operationId ?? '');
  return statusCode < 300 && (budget === 'lease' || (isRead && budget !== 'service'));
};

const isWrite = (request: FastifyRequest, { statusCode }: FastifyReply): boolean =>
  statusCode < 300 && budgetOf(request) !== 'service';

/**
 * The error for a successful write whose answer does not fit into memory. Its code is not `busy`, which would promise
 * that nothing has changed.
 */
const answerDropped = (): QueueError =>
  new QueueError(
    'outcome-unknown',
    'The call was carried out, but unread answers leave no memory for this one (EBBMARK_MAX_MEMORY_BYTES); read the result again in a moment',
  );

/** Checks the header count, and makes the request's first reservations. @throws QueueError if the request is refused */
function admit(
  { method, rawHeaders, headers }: IncomingMessage,
  admission: Admission,
  budgets: Budgets,
  budget: Budget | undefined,
): void {
  if (rawHeaders.length > 2 * MAX_HEADERS) {
    budgets.countRefusal('headers');
    throw new QueueError(
      'headers-too-large',
      `The request has ${rawHeaders.length / 2} headers; at most ${MAX_HEADERS} are allowed`,
    );
  }
  if (budget === 'lease') budgets.refuseWhenFull();
  // Reserves capacity for one task, so that a full server refuses before it reads the body. The handler reserves
  // capacity for the other tasks.
  if (budget === 'enqueue') admission.enqueues(1);
  // The server reads no body of a GET or HEAD request, so an announced body reserves no memory.
  if (method !== 'GET' && method !== 'HEAD') admission.hasBody(Number(headers['content-length'] ?? 0));
}
