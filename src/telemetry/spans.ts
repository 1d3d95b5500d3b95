/**
 * Makes spans according to the messaging conventions of OpenTelemetry, version 1.36
 * (https://opentelemetry.io/docs/specs/semconv/messaging/messaging-spans/). Without an SDK in the process, this does
 * nothing and costs almost nothing.
 */
import {
  type Attributes,
  type Context,
  context,
  createContextKey,
  type Link,
  ProxyTracerProvider,
  ROOT_CONTEXT,
  type Span,
  type SpanContext,
  SpanKind,
  SpanStatusCode,
  type Tracer,
  trace,
} from '@opentelemetry/api';
import { textOfError } from '../core/errors.ts';
import { carrying, creationContextOf, type Metadata, metadataOf } from './trace-context.ts';

/** A task that a queue has delivered. */
export interface Carried {
  readonly topic: string;
  readonly id: string;
  readonly metadata: Metadata;
}

export type SettleName = 'ack' | 'nack' | 'release' | 'settle';
type Operation = 'send' | 'receive' | 'process' | 'settle';

const NAME = 'ebbmark';
/** Marks a context whose caller has already created a span for the call. */
const HAS_SPAN = createContextKey('ebbmark.has-span');
const ROOT_WITH_SPAN = ROOT_CONTEXT.setValue(HAS_SPAN, true);

/** The tracer for all spans. Null: there is no SDK in this process. */
export function tracer(): Tracer | null {
  const provider = trace.getTracerProvider();
  // Without an SDK, the API's proxy provider has no delegate.
  const found = provider instanceof ProxyTracerProvider ? provider.getDelegateTracer(NAME) : provider.getTracer(NAME);
  return found ?? null;
}

/** The tracer for an embedded queue. Null if there is no SDK, or if the calling client has already created the span. */
export const tracerOfQueue = (): Tracer | null => (context.active().getValue(HAS_SPAN) === true ? null : tracer());

/** Runs `call` in a trace context, and stops an embedded queue from creating a second span for it. */
export const callIn = <T>(of: Context, call: () => T): T =>
  context.with(of === ROOT_CONTEXT ? ROOT_WITH_SPAN : of.setValue(HAS_SPAN, true), call);

/** The tasks of one publish call. */
export interface Sending<T> {
  /** Null: the tasks have several topics. */
  readonly topic: string | null;
  readonly tasks: readonly T[];
  /** Whether the caller passed a list. */
  readonly isBatch: boolean;
  /**
   * The span kind to use instead of PRODUCER when all tasks already have a trace context. A client passes CLIENT, and
   * the queue passes INTERNAL.
   */
  readonly kindOtherwise: SpanKind;
}

/**
 * Makes a span for tasks that are sent. Tasks without a trace context get the context of this span. If a task has its
 * own context, the span links to it.
 *
 * @param outcomeOf reads the result from the answer: the id of a single task, or why all were refused
 */
export function sending<T extends { readonly metadata?: Metadata }, R>(
  by: Tracer,
  { topic, tasks, isBatch, kindOtherwise }: Sending<T>,
  send: (tasks: readonly T[]) => Promise<R>,
  outcomeOf: (answer: R) => Outcome,
): Promise<R> {
  const own = tasks.flatMap((task) => creationContextOf(task?.metadata ?? {}) ?? []);
  const isCreation = own.length < tasks.length;
  const span = by.startSpan(topic === null ? 'send' : `send ${topic}`, {
    kind: isCreation ? SpanKind.PRODUCER : kindOtherwise,
    attributes: attributesOf('send', 'send', topic, isBatch ? tasks.length : null),
    links: own.map((of) => ({ context: of })),
  });
  const carried = isCreation ? carrying(tasks, metadataOf(span.spanContext())) : tasks;
  return during(span, () => send(carried), outcomeOf);
}

/** The result of a call. */
export interface Outcome {
  /** The id of the task, if there is only one. */
  readonly id?: string | undefined;
  /** An error code. Absent: the call succeeded. */
  readonly error?: string | undefined;
}

/** Makes a span for tasks that one call has received. A call without tasks gets no span. */
export function received(by: Tracer, tasks: readonly Carried[], askedAt: number): void {
  const [first] = tasks;
  if (first === undefined) return;
  const topic = sameTopic(tasks.map((task) => task.topic));
  by.startSpan(topic === null ? 'receive' : `receive ${topic}`, {
    kind: SpanKind.CLIENT,
    startTime: askedAt,
    attributes: {
      ...attributesOf('receive', 'receive', topic, tasks.length),
      ...(tasks.length === 1 ? { 'messaging.message.id': first.id } : {}),
    },
    links: tasks.flatMap(linkTo),
  }).end();
}

/** The span of a handler that works on a task. */
export interface Processing {
  /** Runs code inside the span. */
  run<T>(work: () => T): T;
  /** Ends the span. Passing an `error` marks it as failed. */
  end(error?: unknown): void;
}

const NO_SPAN: Processing = { run: (work) => work(), end() {} };

/** Starts the span of a handler. Its parent is the span that created the task, not the worker's active span. */
export function processing(task: Carried & { readonly attempt: number }): Processing {
  const by = tracer();
  if (by === null) return NO_SPAN;
  const creation = creationContextOf(task.metadata);
  const parent = creation === null ? ROOT_CONTEXT : trace.setSpanContext(ROOT_CONTEXT, creation);
  const span = by.startSpan(
    `process ${task.topic}`,
    {
      kind: SpanKind.CONSUMER,
      attributes: {
        ...attributesOf('process', 'process', task.topic, null),
        'messaging.message.id': task.id,
        'messaging.ebbmark.message.attempt': task.attempt,
      },
      links: linkTo(task),
    },
    parent,
  );
  const within = trace.setSpan(parent, span);
  return {
    run: (work) => context.with(within, work),
    end: (...failure) => {
      if (failure.length > 0) setError(span, typeOf(failure[0]), textOfError(failure[0]));
      span.end();
    },
  };
}

/** Makes a span for a settlement. `tasks` omits tasks whose metadata are unknown. */
export function settling<R>(
  by: Tracer,
  {
    name,
    topics,
    count,
    tasks,
  }: {
    readonly name: SettleName;
    readonly topics: readonly string[];
    /** The size of the batch. Null: the call settles one task, and is not a batch. */
    readonly count: number | null;
    readonly tasks: readonly Carried[];
  },
  settle: () => Promise<R>,
  outcomeOf: (answer: R) => Outcome,
): Promise<R> {
  const topic = sameTopic(topics);
  const span = by.startSpan(topic === null ? name : `${name} ${topic}`, {
    kind: SpanKind.CLIENT,
    attributes: attributesOf(name, 'settle', topic, count),
    links: tasks.flatMap(linkTo),
  });
  return during(span, settle, outcomeOf);
}

/**
 * Creates the span of a wait for a result. It joins the caller's trace if there is one, and the task's trace otherwise.
 */
export function awaiting<R>(task: Carried, wait: () => Promise<R>): Promise<R> {
  const by = tracer();
  if (by === null) return wait();
  const creation = creationContextOf(task.metadata);
  const active = context.active();
  const isAlone = trace.getSpanContext(active) === undefined && creation !== null;
  const parent = isAlone ? trace.setSpanContext(active, creation) : active;
  const span = by.startSpan(
    `result ${task.topic}`,
    {
      kind: SpanKind.CLIENT,
      attributes: { ...attributesOf('result', null, task.topic, null), 'messaging.message.id': task.id },
      links: linkTo(task),
    },
    parent,
  );
  return during(span, wait, () => ({}), parent);
}

async function during<R>(
  span: Span,
  call: () => Promise<R>,
  outcomeOf: (answer: R) => Outcome,
  parent = context.active(),
): Promise<R> {
  try {
    const answer = await context.with(trace.setSpan(parent, span), call);
    const { id, error } = outcomeOf(answer);
    if (id !== undefined) span.setAttribute('messaging.message.id', id);
    if (error !== undefined) setError(span, error);
    return answer;
  } catch (error) {
    setError(span, typeOf(error), textOfError(error));
    throw error;
  } finally {
    span.end();
  }
}

export function setError(span: Span, type: string, message?: string): void {
  span.setAttribute('error.type', type);
  span.setStatus({ code: SpanStatusCode.ERROR, ...(message === undefined ? {} : { message }) });
}

/** The code of an error, or its class. */
function typeOf(error: unknown): string {
  try {
    if (!(error instanceof Error)) return '_OTHER';
    return 'code' in error && typeof error.code === 'string' ? error.code : String(error.name);
  } catch {
    // The error may be a proxy, or have a getter that throws.
    return '_OTHER';
  }
}

const attributesOf = (
  name: string,
  type: Operation | null,
  topic: string | null,
  count: number | null,
): Attributes => ({
  'messaging.system': NAME,
  'messaging.operation.name': name,
  ...(type === null ? {} : { 'messaging.operation.type': type }),
  ...(topic === null ? {} : { 'messaging.destination.name': topic }),
  ...(count === null ? {} : { 'messaging.batch.message_count': count }),
});

function linkTo({ id, metadata }: Carried): Link[] {
  const of: SpanContext | null = creationContextOf(metadata);
  return of === null ? [] : [{ context: of, attributes: { 'messaging.message.id': id } }];
}

export const sameTopic = (topics: readonly string[]): string | null =>
  topics.length > 0 && topics.every((topic) => topic === topics[0]) ? topics[0]! : null;
