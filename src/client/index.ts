export type { JsonValue, TaskPayload } from '../api/queue.ts';
export { describeFailure } from '../core/attempt-error.ts';
export { ERROR_CODES, type ErrorCode, type InputIssue, QueueError } from '../core/errors.ts';
export type { TlsCredentials, TlsSource } from '../core/tls.ts';
export type { Duration, Rate } from '../core/units.ts';
export type { Backend } from './backend.ts';
export { Client, type ClientOptions } from './client.ts';
export type { ErrorContext } from './client-context.ts';
export type { DrainOptions } from './drain.ts';
export { AttemptEndedError, HandlerHungError } from './early-end-errors.ts';
export {
  ClientClosedError,
  ClientDrainingError,
  ConnectionError,
  DrainTimeoutError,
  isTransient,
  ResultTimeoutError,
  RetryAfterError,
  TaskFailedError,
  UnrecoverableError,
} from './errors.ts';
export { HttpQueue } from './http-queue.ts';
export { keyFromEnvironment } from './key.ts';
export type { TwoPhase } from './lifecycle.ts';
export type { PublishCounts, PublishManyOptions } from './publish-many.ts';
export type { Publisher, PublishOptions, ResultOptions, TaskHandle, TaskToPublish } from './publisher.ts';
export type { Health, Subscriber } from './subscriber.ts';
export type { BatchOptions, RunOptions, SubscriberOptions } from './subscriber-options.ts';
export type { BatchHandler, Handler, Task, TaskChange, TaskOf } from './task.ts';
export { defineTopics, type TopicSchemas } from './topic-schemas.ts';
export type {
  AnyTopics,
  PayloadOf,
  ResultOf,
  TaskInfoOf,
  TaskPageOf,
  TopicName,
  TopicSelector,
  Topics,
  TopicType,
} from './topic-types.ts';
