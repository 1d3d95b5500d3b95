/**
 * Makes `tsc` fail if the shapes of the HTTP API and the types of the queue differ.
 *
 * There are three intended differences. HTTP sends bytes as `payloadBase64`, and likewise for results and progress. Where the queue has a union for results, HTTP has
 * one flat shape. And an HTTP answer can have more fields.
 */
import type * as Api from '../queue.ts';
import type * as Leases from './leases.ts';
import type * as Schedules from './schedules.ts';
import type { DeepReadonly, Wire } from './schema.ts';
import type * as Service from './service.ts';
import type * as Tasks from './tasks.ts';
import type * as Topics from './topics.ts';

/** True if both types are the same, field by field, including which fields are optional. */
type Same<A, B> =
  (<T>() => T extends DeepReadonly<A> ? 1 : 2) extends <T>() => T extends DeepReadonly<B> ? 1 : 2 ? true : false;
/** True if each member of the queue's union fits the flat shape, and the flat shape has no other fields. */
type Flattened<Flat, Union, All = Union> = Union extends Flat ? (keyof Flat extends KeysOf<All> ? true : false) : false;
type KeysOf<U> = U extends unknown ? keyof U : never;
type BytesField = 'payload' | 'progress' | 'result' | 'position';
type WithoutPayload<T> = Omit<T, BytesField | `${BytesField}Base64`>;

/** Settlements with results, positions or payloads. */
type Carrying = 'ack' | 'progress' | 'nack' | 'release';
type ItemOf<S, K extends keyof S> = NonNullable<S[K]> extends readonly (infer I)[] ? WithoutPayload<I> : never;

interface Agreed {
  TaskInput: Same<WithoutPayload<Wire<typeof Tasks.TaskInput>>, WithoutPayload<Api.TaskInput>>;
  EnqueueItem: Flattened<Wire<typeof Tasks.EnqueueItem>, Api.EnqueueResult>;
  Task: Same<WithoutPayload<Wire<typeof Tasks.Task>>, WithoutPayload<Api.TaskInfo>>;
  AttemptInfo: Same<Wire<typeof Tasks.AttemptInfo>, Api.AttemptInfo>;
  ListQuery: Same<Omit<Wire<typeof Tasks.ListQuery>, 'messageId'>, Api.ListRequest>;
  TaskPage: Same<keyof Wire<typeof Tasks.TaskPage>, keyof Api.TaskPage>;
  RescheduleBody: Same<Wire<typeof Tasks.RescheduleBody>, Parameters<Api.Queue['reschedule']>[2]>;
  LeaseBody: Same<Wire<typeof Leases.LeaseBody>, Omit<Api.LeaseRequest, 'signal' | 'key'>>;
  LeasedTask: Same<WithoutPayload<Wire<typeof Leases.LeasedTask>>, WithoutPayload<Api.LeasedTask>>;
  SettleBody: Same<Omit<Wire<typeof Leases.SettleBody>, Carrying>, Omit<Api.SettleRequest, Carrying>>;
  Nack: Same<ItemOf<Wire<typeof Leases.SettleBody>, 'nack'>, ItemOf<Api.SettleRequest, 'nack'>>;
  Release: Same<ItemOf<Wire<typeof Leases.SettleBody>, 'release'>, ItemOf<Api.SettleRequest, 'release'>>;
  SettleItem: Flattened<Wire<typeof Leases.SettleItem>, Api.SettleItem>;
  SettleAnswer: Same<keyof Wire<typeof Leases.SettleAnswer>, keyof Api.SettleResult>;
  Topic: Same<Wire<typeof Topics.Topic>, Api.TopicInfo>;
  TopicPage: Same<Wire<typeof Topics.TopicPage>, Api.TopicPage>;
  TopicsQuery: Same<Wire<typeof Topics.TopicsQuery>, NonNullable<Parameters<Api.Queue['topics']>[0]>>;
  SurveyQuery: Same<Wire<typeof Topics.SurveyQuery>, Api.TopTopicsRequest>;
  Survey: Same<Wire<typeof Topics.Survey>, Api.TopTopics>;
  Letters: Same<Wire<typeof Topics.Letters>, Api.DeadLetterSummary>;
  Workers: Same<Wire<typeof Topics.Workers>, Api.WorkerList>;
  Cursors: Same<Wire<typeof Topics.Cursors>, Api.TopicCursors>;
  Explanation: Same<Wire<typeof Topics.Explanation>, Api.Explanation>;
  RedriveBody: Same<Wire<typeof Topics.RedriveBody>, Api.RedriveRequest>;
  RedriveAnswer: Same<Wire<typeof Topics.RedriveAnswer>, Api.RedriveResult>;
  ScheduleInput: Same<WithoutPayload<Wire<typeof Schedules.ScheduleBody>>, WithoutPayload<Api.ScheduleInput>>;
  Schedule: Same<WithoutPayload<Wire<typeof Schedules.Schedule>>, WithoutPayload<Api.ScheduleInfo>>;
  SchedulePage: Same<Wire<typeof Schedules.SchedulePage>, Api.SchedulePage>;
  SchedulesQuery: Same<Wire<typeof Schedules.SchedulesQuery>, NonNullable<Parameters<Api.Queue['schedules']>[0]>>;
  QueueStatus: Same<Wire<typeof Service.QueueStatus>, Api.QueueStatus>;
  Servers: Same<Wire<typeof Service.Servers>['servers'], readonly Api.ServerInfo[]>;
  Ready: Same<Wire<typeof Service.Ready>, Api.Readiness>;
}

/** The names of the shapes that differ. */
type Drifted = { [K in keyof Agreed]: Agreed[K] extends true ? never : K }[keyof Agreed];

/** If something differs, the compiler's error for this line names it. */
const drifted: [Drifted] extends [never] ? 'nothing' : Drifted = 'nothing';
void drifted;
