import type { FastifyReply, FastifyRequest } from 'fastify';

/** For calls with an optional body: makes an absent one an empty object. */
export function orEmpty(request: FastifyRequest, _reply: FastifyReply, done: () => void): void {
  // A body of `null` is not absent, and is refused later.
  if (request.body === undefined) request.body = {};
  done();
}
