import { context, type Link, SpanKind, trace } from '@opentelemetry/api';
import { setError, tracer } from '../telemetry/spans.ts';
import { creationContextOf } from '../telemetry/trace-context.ts';
import type { ActiveInput } from './active-input.ts';

/** The OpenTelemetry SDK's default limit of links on one span. */
const LINKS = 128;

/** Runs `commit` in a tracing span, which links to the spans that created the batches' messages. */
export async function committing<A>(
  pipeline: string,
  group: readonly { readonly work: ActiveInput; readonly records: readonly unknown[] }[],
  commit: () => Promise<A>,
): Promise<A> {
  const by = tracer();
  if (by === null) return commit();
  const span = by.startSpan(`ingest ${pipeline}`, {
    kind: SpanKind.CONSUMER,
    attributes: {
      'ebbmark.pipeline': pipeline,
      'ebbmark.ingest.inputs': group.length,
      'ebbmark.ingest.records': group.reduce((sum, { records }) => sum + records.length, 0),
    },
    links: group.flatMap(linksOf).slice(0, LINKS),
  });
  try {
    return await context.with(trace.setSpan(context.active(), span), commit);
  } catch (error) {
    setError(span, error instanceof Error ? error.name : '_OTHER', error instanceof Error ? error.message : undefined);
    throw error;
  } finally {
    span.end();
  }
}

const linksOf = ({ work }: { readonly work: ActiveInput }): Link[] =>
  [...work.requesters].flatMap(({ metadata }) => {
    const creation = creationContextOf(metadata);
    return creation === null ? [] : [{ context: creation }];
  });
