/**
 * OpenTelemetry spans for calls to an in-process queue. The caller is the HTTP server, or a program that embeds the
 * queue.
 */
import { SpanKind } from '@opentelemetry/api';
import { parseLeaseToken } from '../core/lease-token.ts';
import {
  type Outcome,
  received,
  type SettleName,
  sameTopic,
  sending,
  settling,
  tracerOfQueue,
} from '../telemetry/spans.ts';
import type { EnqueueResult, LeasedTask, SettleRequest, SettleResult, TaskInput, TopicTask } from './queue.ts';

const ENDINGS = ['ack', 'nack', 'release'] as const;

/** Runs `enqueue` in a span, and passes it the tasks with the trace context added to their metadata. */
export function traceEnqueue<
  I extends TaskInput | readonly TaskInput[],
  R extends EnqueueResult | readonly EnqueueResult[],
>(topic: string, input: I, enqueue: (input: I) => Promise<R>): Promise<R> {
  const by = tracerOfQueue();
  if (by === null) return enqueue(input);
  const isBatch = Array.isArray(input);
  const tasks: readonly TaskInput[] = isBatch ? input : [input as TaskInput];
  return sending(
    by,
    { topic, tasks, isBatch, kindOtherwise: SpanKind.INTERNAL },
    (carried) => enqueue((isBatch ? carried : carried[0]) as I),
    (answer) => enqueued(Array.isArray(answer) ? answer : [answer as EnqueueResult]),
  );
}

/** Like `traceEnqueue`, for tasks of many topics. */
export function traceEnqueueMany(
  tasks: readonly TopicTask[],
  enqueue: (tasks: readonly TopicTask[]) => Promise<readonly EnqueueResult[]>,
): Promise<readonly EnqueueResult[]> {
  const by = tracerOfQueue();
  if (by === null || !Array.isArray(tasks)) return enqueue(tasks);
  const topic = sameTopic(tasks.map((task) => task?.topic));
  return sending(by, { topic, tasks, isBatch: true, kindOtherwise: SpanKind.INTERNAL }, enqueue, enqueued);
}

export function traceLease(lease: () => Promise<readonly LeasedTask[]>): Promise<readonly LeasedTask[]> {
  const by = tracerOfQueue();
  if (by === null) return lease();
  const askedAt = Date.now();
  return lease().then((tasks) => {
    received(by, tasks, askedAt);
    return tasks;
  });
}

/**
 * Runs `settle` in a span if the request acks, nacks or releases a task. Extensions and progress reports get no span.
 */
export function traceSettle(request: SettleRequest, settle: () => Promise<SettleResult>): Promise<SettleResult> {
  const by = tracerOfQueue();
  if (by === null) return settle();
  const kinds = ENDINGS.filter((kind) => Array.isArray(request?.[kind]) && request[kind].length > 0);
  if (kinds.length === 0) return settle();
  const items = kinds.flatMap((kind) => request[kind] ?? []);
  const topics = items.flatMap((item) =>
    typeof item?.leaseId === 'string' ? (parseLeaseToken(item.leaseId)?.place.topic ?? []) : [],
  );
  const name: SettleName = kinds.length === 1 ? kinds[0]! : 'settle';
  return settling(by, { name, topics, count: items.length, tasks: [] }, settle, (answer) =>
    settled(kinds.flatMap((kind) => answer[kind])),
  );
}

const enqueued = (results: readonly EnqueueResult[]): Outcome => {
  const [first] = results;
  if (first === undefined) return {};
  if (results.every(({ id }) => id === null)) return { error: 'code' in first ? first.code : '_OTHER' };
  return results.length === 1 ? { id: first.id ?? undefined } : {};
};

/** Returns the outcome of a settle span. It is an error only if the queue refused all items. */
const settled = (items: SettleResult['ack']): Outcome => {
  const [first] = items;
  const isRefused = first !== undefined && !first.ok && items.every(({ ok }) => !ok);
  return isRefused ? { error: first.code } : {};
};
