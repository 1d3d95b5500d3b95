import type { SettleRequest } from '../../api/queue.ts';
import {
  LeaseAnswer,
  LeaseBody,
  PresenceAnswer,
  PresenceBody,
  SettleAnswer,
  SettleBody,
} from '../../api/schemas/leases.ts';
import { NoQuery } from '../../api/schemas/service.ts';
import { fromWire, settlementsWith, toWire } from '../../core/wire.ts';
import type { App, RouteContext } from '../app.ts';
import { mayLease } from '../auth/access.ts';
import { Leasing } from '../delivery/leasing.ts';
import { orEmpty } from '../parsing/optional-body.ts';

const tags = ['leases'];

/** Calls for workers: lease tasks, and settle them. */
export function leaseRoutes(app: App, context: RouteContext): void {
  const { waits, presence } = context;
  const leasing = new Leasing(context);

  app.post(
    '/v1/leases',
    {
      schema: {
        operationId: 'lease',
        summary: 'Lease tasks to work on',
        description:
          'Within a topic, the most urgent tasks come first. Several topics are served in turn. A leased task belongs to the worker until the lease ends, or the worker settles it.',
        tags,
        querystring: NoQuery,
        body: LeaseBody,
        response: { 200: LeaseAnswer },
      },
      config: {
        access: { roles: ['consume'] },
        docs: { codes: ['topic-invalid'], optionalBody: true },
        budget: 'lease',
      },
      preValidation: orEmpty,
    },
    async (request, reply) => {
      mayLease(request.caller.key, request.body.topics);
      const lease = (signal?: AbortSignal) => leasing.lease(reply, request.caller, request.body, signal);
      const tasks = await (request.body.waitMs ? waits.during(reply, lease) : lease());
      return { tasks: tasks.map(toWire) };
    },
  );

  app.post(
    '/v1/leases/settle',
    {
      schema: {
        operationId: 'settle',
        summary: 'Settle leased tasks, extend their leases, or save progress',
        description:
          'One result for each item, in the same order. `ack` completes a task, `nack` fails it, `release` returns it without counting the attempt. An item that is refused (for example with `lease-lost`) does not affect the others.',
        tags,
        querystring: NoQuery,
        body: SettleBody,
        response: { 200: SettleAnswer },
      },
      config: { access: { roles: ['consume'] }, docs: { codes: ['outcome-unknown'] }, budget: 'settle' },
    },
    (request) => request.caller.queue.settle(settlementsWith(fromWire, request.body) as SettleRequest),
  );

  app.post(
    '/v1/leases/presence',
    {
      schema: {
        operationId: 'presence',
        summary: 'Stay connected, so that tasks return soon if the worker dies',
        description:
          'The answer does not end while the worker stays connected; the server sends a line break now and then. If the connection breaks, and the worker does not call again within `returnAfterMs`, all of its leases end as if they had run out.',
        tags,
        querystring: NoQuery,
        body: PresenceBody,
        response: { 200: PresenceAnswer },
      },
      config: { access: { roles: ['consume'] }, budget: 'settle' },
    },
    (request, reply) => presence.stay(reply, request.caller, request.body) as Promise<never>,
  );
}
