/**
 * Registers a route for each row of the table of operations. By default, a route calls the queue's method of the same
 * name.
 */
import type { FastifyReply, FastifyRequest } from 'fastify';
import { HTTP_OPERATIONS, invoke, OPERATIONS, type QueueOperation } from '../../api/operations/index.ts';
import { isBulk, isLongPoll, type Operation, takesOptions } from '../../api/operations/operation.ts';
import { bytesConverter } from '../../api/schemas/bytes.ts';
import { Empty, type Param } from '../../api/schemas/common.ts';
import { detached } from '../../core/text.ts';
import { fromWire, toWire } from '../../core/wire.ts';
import type { App, RouteContext } from '../app.ts';
import type { Handlers } from './handlers.ts';

type Handler = (request: FastifyRequest, reply: FastifyReply, ...args: unknown[]) => Promise<unknown>;

/**
 * The operations whose time `overload/query-meter.ts` charges to the API key. The set omits bulk calls, because the
 * step scheduler paces them. It also omits enqueues and workers' calls, which are too frequent to meter cheaply.
 */
export const METERED: ReadonlySet<string> = new Set(
  Object.entries<Operation>(OPERATIONS).flatMap(([name, row]) =>
    isBulk(row) || (row.http !== null && (row.budget === 'enqueue' || row.tag === 'leases')) ? [] : name,
  ),
);

export function operationRoutes(app: App, context: RouteContext, handlers: Handlers): void {
  for (const name of HTTP_OPERATIONS) {
    const operation = OPERATIONS[name] as Extract<Operation, { http: string }>;
    const { http, params = [], query = Empty, headers, body, output, optionalBody = false, budget } = operation;
    const [method, url] = http.split(' ') as [string, string];
    const status = output === undefined ? 204 : (operation.status ?? 200);
    const handle =
      (handlers[name as keyof Handlers] as Handler | undefined) ?? callQueue(name as QueueOperation, context);
    const argsOf = argumentReader(operation);
    const encode = bytesConverter(output, toWire);
    app.route({
      method,
      url,
      schema: {
        operationId: name,
        summary: operation.summary,
        ...(operation.description && { description: operation.description }),
        tags: [operation.tag],
        ...(params.length > 0 && { params: paramsSchema(params) }),
        querystring: query,
        ...(headers && { headers }),
        ...(body && { body }),
        response: { [status]: output ?? { type: 'null' } },
      },
      config: {
        access: { roles: operation.roles, allTopics: operation.scope === 'refuse' },
        docs: { codes: operation.errors ?? [], optionalBody },
        ...(budget && { budget }),
      },
      ...(optionalBody && { preValidation: defaultToEmptyBody }),
      handler: async (request, reply) => {
        const call = () => handle(request, reply, ...argsOf(request));
        const answer = await (METERED.has(name) ? context.keyScheduler.meter(request.caller.account, call) : call());
        if (reply.sent) return reply;
        reply.code(status);
        return encode === null ? (answer ?? null) : encode(answer);
      },
    });
  }
}

/** Makes the default handler. A call that waits, and a bulk call, end when the client disconnects. */
function callQueue(name: QueueOperation, { waits: longPolls }: RouteContext): Handler {
  const operation = OPERATIONS[name];
  return ({ caller, admission }, reply, ...args) => {
    const options = args.at(-1) as Record<string, unknown>;
    const call = () => invoke(caller.queue, name, args);
    const callWithSignal = () =>
      longPolls.during(reply, (signal) => invoke(caller.queue, name, args.with(-1, { ...options, signal })));
    if (isLongPoll(operation, args)) {
      admission.awaitsResult();
      if (Array.isArray(options.leaseIds)) admission.watches(options.leaseIds.length);
      return callWithSignal();
    }
    if (isBulk(operation)) return admission.runInSlot('bulk', callWithSignal);
    return admission.runInSlot(operation.route === 'all' && !operation.writes ? 'wide' : 'other', call);
  };
}

/** Makes a function that turns a validated request into the arguments of the operation's method. */
function argumentReader(operation: Operation): (request: FastifyRequest) => unknown[] {
  const { params = [], body } = operation;
  const hasOptions = takesOptions(operation);
  const decode = bytesConverter(body, fromWire) ?? ((value: unknown) => value);
  return (request) => {
    const args: unknown[] = params.map(({ name }) => detached((request.params as Record<string, string>)[name]!));
    // Ignores the body if the operation defines none, because that body was not validated.
    if (hasOptions) args.push({ ...(request.query as object), ...(body && (decode(request.body) as object)) });
    return args;
  };
}

const paramsSchema = (params: readonly Param[]) => ({
  type: 'object',
  required: params.map(({ name }) => name),
  properties: Object.fromEntries(
    params.map(({ name, schema }) => [name, { ...schema, description: `${schema.description} Percent-encoded.` }]),
  ),
});

function defaultToEmptyBody(request: FastifyRequest, _reply: FastifyReply, done: () => void): void {
  // Replaces only a missing body. The JSON body `null` stays, so that validation refuses it.
  if (request.body === undefined) request.body = {};
  done();
}
