import type { FastifyRequest } from 'fastify';
import { QueueError } from '../../core/errors.ts';
import { countOf } from '../../core/json.ts';
import { PEER_CONTENT_TYPE, PEER_OPERATION_HEADER, PEER_PATH, type PeerAnswers } from '../../core/wire.ts';
import type { App, RouteContext } from '../app.ts';
import { isFromPeer } from '../auth/access.ts';
import { refuseInTurn } from '../overload/admission.ts';
import { readsBytes } from '../parsing/body.ts';
import { METERED } from './operation-routes.ts';

const ONLY_PEERS = 'Only other servers on the same store can use this address';

/** The route for peers, the other servers on the same keyspace. */
export function clusterRoute(app: App, context: RouteContext, peers: PeerAnswers): void {
  const { waits, isStopping, keyScheduler } = context;
  app.register(async (scope) => {
    readsBytes(scope, PEER_CONTENT_TYPE);
    scope.post(
      `${PEER_PATH}/:method`,
      {
        schema: { hide: true },
        config: { access: 'servers' },
        // Checks the secret before the server reads the body.
        onRequest: (request, reply, done) => {
          if (isFromPeer(request, peers)) done();
          else refuseInTurn(context, reply.raw, () => done(new QueueError('unauthenticated', ONLY_PEERS)));
        },
        // A forwarded call waits for a time slice of its API key. Other calls, such as pings, never wait.
        preHandler: ({ caller, admission }, _reply, done) =>
          caller.key === null ? done() : admission.schedule(done, done),
      },
      async (request, reply) => {
        if (isStopping()) throw new QueueError('shutting-down');
        const { method } = request.params as { readonly method: string };
        reserveFor(method, request);
        const { body, unsent } = await waits.during(reply, (signal) => {
          const answer = () => peers.answer(method, request.body as Uint8Array, signal);
          return METERED.has(String(request.headers[PEER_OPERATION_HEADER]))
            ? keyScheduler.meter(request.caller.account, answer)
            : answer();
        });
        waits.whenUnsent(reply.raw, unsent);
        await waits.noticeDisconnects();
        return reply.type(PEER_CONTENT_TYPE).send(Buffer.from(body.buffer, body.byteOffset, body.length));
      },
    );
  });
}

/**
 * Charges a forwarded call to the budgets: the memory to parse it, the topics or leases that it watches, and the tasks
 * that it writes. All three are estimated from the unparsed body.
 * @throws QueueError `busy`
 */
function reserveFor(method: string, { admission, body }: FastifyRequest): void {
  const text = String(body);
  admission.parses(text);
  // Estimates the number of watched topics or leases from the number of commas in the body.
  if (method === 'ready' || method === 'watchLeases') admission.watches(countOf(text, ','));
  if (method === 'enqueue' || method === 'enqueueMany') admission.writes(countOf(text, '"payload":'));
  if (method === 'settle') admission.writes(countOf(text, '"leaseId":'));
}
