/**
 * Carries a trace context in the metadata of a task. The names are those of W3C Trace Context
 * (https://www.w3.org/TR/trace-context/), `traceparent` and `tracestate`. So workers in any language find it there.
 */
import { createTraceState, isSpanContextValid, type SpanContext } from '@opentelemetry/api';
import { METADATA_BYTES } from '../core/bounds.ts';
import { asLiteral, isRecord } from '../core/fields.ts';

export type Metadata = Readonly<Record<string, string>>;

const TRACEPARENT = 'traceparent';
const TRACESTATE = 'tracestate';
/**
 * The maximum length of a `tracestate` header, as the W3C standard recommends. A longer header is dropped, because each
 * task of the call would store a copy.
 */
const MAX_STATE = 512;
/** Matches a `traceparent`: version, trace id, span id and flags. Versions after 00 may add further parts. */
const FORM = /^(?!ff)([\da-f]{2})-([\da-f]{32})-([\da-f]{16})-([\da-f]{2})(-.*)?$/;

/** The trace context in which a task was created. Null: its metadata have none, or an invalid one. */
export function creationContextOf(metadata: Metadata): SpanContext | null {
  const parts = FORM.exec(metadata[TRACEPARENT] ?? '');
  if (parts === null || (parts[1] === '00' && parts[5] !== undefined)) return null;
  const state = metadata[TRACESTATE];
  const context: SpanContext = {
    traceId: parts[2]!,
    spanId: parts[3]!,
    traceFlags: Number.parseInt(parts[4]!, 16) & 1,
    isRemote: true,
    ...(state === undefined ? {} : { traceState: createTraceState(state) }),
  };
  return isSpanContextValid(context) ? context : null;
}

/** Converts a trace context to metadata. */
export function metadataOf({ traceId, spanId, traceFlags, traceState }: SpanContext): Metadata {
  const state = traceState?.serialize();
  return {
    [TRACEPARENT]: `00-${traceId}-${spanId}-${(traceFlags & 1).toString().padStart(2, '0')}`,
    ...(state ? { [TRACESTATE]: state } : {}),
  };
}

/** The trace context in the headers of a request. Null: there is none, or it is invalid. */
export function contextOfHeaders(headers: Readonly<Record<string, string | string[] | undefined>>): Metadata | null {
  const { traceparent, tracestate } = headers;
  if (typeof traceparent !== 'string') return null;
  // Joins repeated `tracestate` headers into one list (RFC 9110, section 5.3).
  const state = Array.isArray(tracestate) ? tracestate.join(',') : tracestate;
  const carried = { traceparent, ...(state && state.length <= MAX_STATE ? { tracestate: state } : {}) };
  return creationContextOf(carried) === null ? null : carried;
}

/**
 * Adds a trace context to the metadata of tasks. It skips a task that has its own context, or no room for one. It also
 * skips invalid tasks, which the validation rejects later.
 */
export function carrying<T extends { readonly metadata?: Metadata | undefined }>(
  tasks: readonly T[],
  context: Metadata,
): readonly T[] {
  return tasks.map((task) => {
    if (typeof task !== 'object' || task === null) return task;
    const { metadata = {} } = task;
    if (!isRecord(metadata) || TRACEPARENT in metadata || TRACESTATE in metadata) return task;
    const all = { ...asLiteral(metadata), ...context };
    return Buffer.byteLength(JSON.stringify(all)) > METADATA_BYTES ? task : { ...asLiteral(task), metadata: all };
  });
}
