import type { ServerResponse } from 'node:http';
import { context, propagation, type Span, SpanKind, trace } from '@opentelemetry/api';
import type { FastifyRequest } from 'fastify';
import { setError, tracer } from '../../telemetry/spans.ts';
import type { App } from '../app.ts';

/**
 * Makes an OpenTelemetry span for each call under /v1/, in the trace of the request's headers. If an instrumentation of
 * Node's http module has already made a span, this makes none. Call this before adding routes.
 */
export function traceRequests(app: App): void {
  const spans = new WeakMap<FastifyRequest, Span>();
  app.addHook('onRequest', (request, reply, done) => {
    const by = tracer();
    const { url: route } = request.routeOptions;
    const isSkipped = by === null || trace.getSpan(context.active()) !== undefined;
    if (!isSkipped && route?.startsWith('/v1/')) {
      const parent = propagation.extract(context.active(), request.headers);
      const attributes = { 'http.request.method': request.method, 'http.route': route };
      const span = by.startSpan(`${request.method} ${route}`, { kind: SpanKind.SERVER, attributes }, parent);
      spans.set(request, span);
      // Unlike Fastify's `onResponse`, this event also fires if the client disconnects before the answer.
      reply.raw.once('close', () => endSpan(span, reply.raw));
    }
    done();
  });
  // Activates the span only now, because reading the body switches to the asynchronous context of the connection.
  app.addHook('preHandler', (request, _reply, done) => {
    const span = spans.get(request);
    if (span === undefined) done();
    else context.with(trace.setSpan(context.active(), span), done);
  });
}

function endSpan(span: Span, { headersSent, statusCode }: ServerResponse): void {
  if (headersSent) span.setAttribute('http.response.status_code', statusCode);
  // Only 5xx statuses mark the span as failed. A 4xx status is the caller's error.
  if (statusCode >= 500) setError(span, String(statusCode));
  span.end();
}
