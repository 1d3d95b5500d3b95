/**
 * The API of the queue, the same in process and over HTTP. Times are milliseconds since 1970 by the clock of the store.
 * Durations are milliseconds. A refused call rejects with a `QueueError`, whose `code` says why. Each call lists only the
 * codes that are special to it.
 */
import type { SettingName, SettingValues, TopicSettings } from '../core/settings.ts';
import type { Snapshot, StoreSpace } from '../storage/store.ts';
import type { QueueMeasures } from './measures.ts';

export type { CallMeasures, Distribution, QueueMeasures } from './measures.ts';

/** Any JSON value, or bytes. */
export type JsonValue = null | boolean | number | string | readonly JsonValue[] | { readonly [key: string]: JsonValue };
export type TaskPayload = JsonValue | Uint8Array;

export type OnDuplicate = 'keep' | 'again' | 'replace';

export interface TaskInput {
  /** JSON or bytes: at most 1 MiB (see `maxPayloadBytes`). */
  readonly payload: TaskPayload;
  /** 0–9, and 9 is the most urgent. Default 5. If the topic has `bands`, any integer. */
  readonly priority?: number;
  /** Your own id of the task, at most 2,048 bytes. A topic has only one task with it, until `dedupWindowMs` after that task is settled. */
  readonly messageId?: string;
  /** Delays the task by this time. Do not combine it with `runAt`. */
  readonly delayMs?: number;
  /** Delays the task until this time. */
  readonly runAt?: number;
  /** The task expires if it is not completed within this time. */
  readonly ttlMs?: number;
  /**
   * Strings for the worker, at most 8 KiB in all. If the caller is in a trace and sets no `traceparent`, the queue adds
   * `traceparent` and `tracestate`.
   */
  readonly metadata?: Readonly<Record<string, string>>;
  /** After this many failed attempts the task becomes a dead letter. Default: the setting of the topic. */
  readonly maxAttempts?: number;
  /**
   * What happens when the message id is known. `keep`, the default, leaves its task as it is. `again` makes a new task if
   * the old one is settled. `replace` changes payload, metadata, priority and `ttlMs` if the task still waits; the answer says
   * whether it did.
   */
  readonly onDuplicate?: OnDuplicate;
}

export type EnqueueResult =
  | {
      readonly id: string;
      /** The message id was known, and this is the id of its task. */
      readonly deduplicated: boolean;
      /** Only if the message id was known. Whether its task is settled: done, dead, expired or cancelled. */
      readonly settled?: boolean;
      /**
       * Only with `onDuplicate: "replace"`, where the message id was known. False: the task keeps its old payload, since
       * a worker has it or it is settled.
       */
      readonly replaced?: boolean;
    }
  /** The task was refused. The other tasks of the call are not affected. */
  | { readonly id: null; readonly deduplicated: false; readonly code: string; readonly detail: string };

export interface EnqueueOptions {
  /**
   * Makes it safe to repeat the call: tasks without a message id get one from this key and their position in the call.
   */
  readonly idempotencyKey?: string;
  /** The server sets this: the prefixes of the caller's API key. When memory is short, large tenants are refused first. */
  readonly tenant?: readonly string[];
}

export type LeaseOrder = 'fair' | 'priority';

export interface LeaseRequest {
  /** Set by the HTTP server: the API key that takes the leases, and its share of the server's limit of leases. */
  readonly key?: { readonly id: string; readonly share: number; readonly limit: number };
  /** Names, or prefixes that end with `*`. Default: all topics. */
  readonly topics?: readonly string[];
  /** At most this many tasks, up to 1,000. Default 1. The call may return fewer, although more are ready. */
  readonly max?: number;
  /**
   * How many of the `max` tasks are leased ahead: nobody works on them at once. Default 0. Tasks of topics with limits, and last
   * attempts, are not leased ahead. In a call that waits, it must be less than `max`.
   */
  readonly ahead?: number;
  /** At most this many tasks of one topic. Default: no limit, but one of an ordered topic. */
  readonly maxPerTopic?: number;
  /** Only tasks of these priorities (0–9). */
  readonly priorities?: readonly number[];
  /** `fair`, the default, serves the topics in turn. `priority` serves the highest priority of all topics first. */
  readonly order?: LeaseOrder;
  /** How long to wait if no task is ready, up to 60,000. Default 0. */
  readonly waitMs?: number;
  /** How long the lease lasts. Default: the setting of the topic. */
  readonly leaseMs?: number;
  /** The name of the worker, for people to read. */
  readonly worker?: string;
  /** Ends the wait. The call then returns no tasks. */
  readonly signal?: AbortSignal;
}

export interface LeasedTask {
  readonly topic: string;
  readonly id: string;
  readonly messageId: string | null;
  readonly payload: TaskPayload;
  readonly metadata: Readonly<Record<string, string>>;
  readonly priority: number;
  /** 1 for the first delivery. */
  readonly attempt: number;
  /** The position that an earlier attempt saved with `progress`, or null. */
  readonly progress: TaskPayload;
  readonly enqueuedAt: number;
  /** Pass it to `settle`. Only the worker with the current lease can settle the task. */
  readonly leaseId: string;
  readonly leaseUntil: number;
}

export interface SettleRequest {
  readonly ack?: readonly { readonly leaseId: string; readonly result?: TaskPayload }[];
  readonly nack?: readonly ({
    readonly leaseId: string;
    /** Delay before the next attempt. Default: the back-off of the topic. */
    readonly delayMs?: number;
    readonly reason?: string;
    /** Makes the task a dead letter, even if it has attempts left. */
    readonly dead?: boolean;
  } & TaskChange)[];
  readonly extend?: readonly { readonly leaseId: string; readonly leaseMs: number }[];
  readonly progress?: readonly { readonly leaseId: string; readonly position: TaskPayload }[];
  /** Gives tasks back without work on them. The attempt does not count. */
  readonly release?: readonly ({ readonly leaseId: string } & TaskChange)[];
}

/** A worker's changes to a task that it gives back. Absent: it stays as it is. */
export interface TaskChange {
  readonly payload?: TaskPayload;
  readonly priority?: number;
}

export type SettleItem =
  | { readonly leaseId: string; readonly ok: true; readonly leaseUntil?: number }
  | { readonly leaseId: string; readonly ok: false; readonly code: string; readonly detail: string };

/** One result for each item of the request, in the same order. */
export interface SettleResult {
  readonly ack: readonly SettleItem[];
  readonly nack: readonly SettleItem[];
  readonly extend: readonly SettleItem[];
  readonly progress: readonly SettleItem[];
  readonly release: readonly SettleItem[];
}

export const TASK_STATES = ['ready', 'delayed', 'leased', 'done', 'dead', 'expired', 'cancelled'] as const;
export type TaskState = (typeof TASK_STATES)[number];

export interface AttemptInfo {
  readonly attempt: number;
  readonly worker: string | null;
  readonly leasedAt: number;
  readonly endedAt: number | null;
  /** Null while the attempt runs. */
  readonly outcome: 'done' | 'nack' | 'dead' | 'lapsed' | 'released' | 'cancelled' | null;
  readonly reason: string | null;
}

export interface TaskInfo {
  readonly topic: string;
  readonly id: string;
  readonly messageId: string | null;
  readonly state: TaskState;
  readonly priority: number;
  readonly payload: TaskPayload;
  readonly metadata: Readonly<Record<string, string>>;
  /** Attempts so far, including the current one. */
  readonly attempt: number;
  readonly maxAttempts: number;
  /** The last twenty, oldest first. */
  readonly attempts: readonly AttemptInfo[];
  readonly progress: TaskPayload;
  /** The worker's result. Null: none. */
  readonly result: TaskPayload;
  readonly enqueuedAt: number;
  /** When a delayed task is due. */
  readonly dueAt: number | null;
  readonly expiresAt: number | null;
  readonly leaseUntil: number | null;
  readonly settledAt: number | null;
  /** Why the task is dead, cancelled or expired. */
  readonly reason: string | null;
}

export interface TaskPage {
  readonly tasks: readonly TaskInfo[];
  /** Pass it to the next call. Absent on the last page. A page can be short or empty and still have a next one. */
  readonly after?: string;
}

export const LIST_ORDERS = ['oldest', 'newest'] as const;

export interface ListRequest {
  readonly state?: TaskState;
  /** The order within a priority. Default `oldest`. Delayed tasks come as they are due. */
  readonly order?: (typeof LIST_ORDERS)[number];
  /** Only tasks with this text in their payload, message id, metadata or reasons. Upper and lower case are the same. */
  readonly contains?: string;
  /** Leaves out progress and results, and gives only the first 200 characters of each payload, as text. */
  readonly preview?: boolean;
  readonly after?: string;
  /** At most this many, up to 1,000. Default 100. */
  readonly limit?: number;
}

export interface TopicCounts {
  readonly ready: number;
  readonly delayed: number;
  readonly leased: number;
  readonly dead: number;
}

/** A topic, or all topics below a prefix. */
export interface TopicInfo {
  readonly topic: string;
  readonly counts: TopicCounts;
  /** Of a prefix: tasks that workers have completed since its message ids were last forgotten. */
  readonly done?: number;
  readonly settings: TopicSettings;
  /** Where each setting was set that is not a default: the topic itself, or a prefix such as `crawl/*`. */
  readonly sources?: Readonly<Record<string, string>>;
}

export interface TopicSummary {
  readonly topic: string;
  readonly counts: TopicCounts;
  readonly paused: boolean;
}

/** A busy topic. */
export interface BusyTopic extends TopicSummary {
  /** Bytes of waiting tasks. This is an estimate if the topic has no `maxWaitingBytes`. */
  readonly waitingBytes: number;
  /** Workers that got a task within the last minute or wait for one. Each call without a worker name counts as one. */
  readonly subscribers: number;
  /** Lease calls that wait for a task of this topic. */
  readonly idle: number;
}

export interface TopicPage {
  readonly topics: readonly TopicSummary[];
  readonly after?: string;
}

/**
 * How a survey sorts topics: by `stuckMs`, by `oldestReadyMs`, by counts, by bytes. `paused` has paused topics only.
 * `stuck` has others, whose ready tasks cannot go out: a limit or the order forbids it, or no worker asks for them.
 */
export const TOPIC_SORTS = ['stuck', 'oldest', 'ready', 'delayed', 'leased', 'dead', 'bytes', 'paused'] as const;
export type TopicSort = (typeof TOPIC_SORTS)[number];

export interface TopTopicsRequest {
  /** Only topics whose names begin with this. */
  readonly prefix?: string;
  /** Default `ready`. Topics without any of that are left out. */
  readonly sort?: TopicSort;
  /** At most this many topics, up to 100. Default 20. */
  readonly limit?: number;
}

export interface RankedTopic extends TopicSummary {
  readonly waitingBytes: number;
  /** How long the oldest ready task has waited. Null: no task is ready. */
  readonly oldestReadyMs: number | null;
  /** For how long tasks have been ready, and workers got none. Null: no task is ready. */
  readonly stuckMs: number | null;
  readonly hasWorkers: boolean;
  /** The first reason why workers get no ready task of it. Null: they do. */
  readonly blocker: Pick<Blocker, 'code' | 'detail' | 'until'> | null;
}

/** The topics whose names are the same up to the next `/` behind the prefix. */
export interface TopicPrefix {
  readonly prefix: string;
  readonly topics: number;
  readonly counts: TopicCounts;
}

export interface TopTopics {
  /** How many active topics have the prefix. */
  readonly count: number;
  /** The sums over all of them. */
  readonly counts: TopicCounts;
  readonly topics: readonly RankedTopic[];
  /** The 100 with most topics. */
  readonly prefixes: readonly TopicPrefix[];
}

/** Dead letters that died for the same reason. */
export interface DeadLetterGroup {
  /** The reason, with `…` for numbers and ids. Empty: workers gave none. */
  readonly reason: string;
  readonly count: number;
  readonly topicCount: number;
  /** The ten topics with most of them. */
  readonly topics: readonly { readonly topic: string; readonly count: number }[];
  /** The one that died last. */
  readonly last: { readonly topic: string; readonly id: string; readonly at: number };
}

export interface DeadLetterSummary {
  /** All dead letters. */
  readonly dead: number;
  /** How many of them the server has read: the newest ones of the topics with most. */
  readonly read: number;
  /** The 100 largest. */
  readonly groups: readonly DeadLetterGroup[];
}

/** All lease calls with the same name of a worker. */
export interface WorkerInfo {
  /** Null: all that gave no name. */
  readonly name: string | null;
  /** Tasks that it has. */
  readonly leases: number;
  /** Topics of these tasks. */
  readonly topics: number;
  /** Lease calls that wait for a task. */
  readonly waiting: number;
}

export interface LeaseInfo {
  readonly topic: string;
  readonly id: string;
  readonly messageId: string | null;
  readonly attempt: number;
  readonly worker: string | null;
  readonly leasedAt: number;
  readonly leaseUntil: number;
}

export interface WorkerList {
  /** The 1,000 that have most tasks. */
  readonly workers: readonly WorkerInfo[];
  /** The 100 tasks that a worker has had for the longest time. */
  readonly leases: readonly LeaseInfo[];
}

export interface PriorityCursors {
  /** The priority, or `dead` for the dead letters. */
  readonly priority: number | 'dead';
  readonly nextId: number;
  /** All tasks below this id were handed out. */
  readonly scanCursor: number;
  /** All tasks below this id are settled. */
  readonly completionCursor: number;
  /** All tasks below this id were deleted after the retention. */
  readonly trimmed: number;
  /** scanCursor − completionCursor. */
  readonly lag: number;
  readonly ready: number;
  readonly inFlight: number;
  /** How long the oldest ready task has waited, in milliseconds. Null: no task is ready. */
  readonly oldestReadyMs: number | null;
  /** Segments of the log that hold tasks. */
  readonly segments: number;
  /** The oldest task that is not settled. */
  readonly oldestUnsettled: {
    readonly entry: number;
    readonly task: string;
    readonly leaseUntil: number | null;
  } | null;
  /** The first 100 ids between the cursors whose tasks are not settled. */
  readonly open: readonly number[];
}

export interface TopicCursors {
  readonly topic: string;
  readonly priorities: readonly PriorityCursors[];
}

export const BLOCKERS = [
  'no-owner',
  'paused',
  'blocked',
  'in-flight-limit',
  'interval',
  'cooldown',
  'rate',
  'no-ready-task',
  'behind-others',
  'in-order',
  'not-due',
  'leased',
  'dead',
  'settled',
] as const;

/** One reason why a topic or a task is not handed out now. */
export interface Blocker {
  readonly code: (typeof BLOCKERS)[number];
  /** The reason, in a sentence. */
  readonly detail: string;
  /** When it ends by itself, in milliseconds since 1970. Null: unknown, or never. */
  readonly until: number | null;
  /** What you can do about it. */
  readonly remedy: string;
  /** The first ten leases that are in the way. */
  readonly leases: readonly { readonly id: string; readonly worker: string | null; readonly until: number }[];
}

/** Why a topic, or one of its tasks, is not handed out now. */
export interface Explanation {
  readonly topic: string;
  /** The task in question. Null: the question was about the topic. */
  readonly task: { readonly id: string; readonly state: TaskState } | null;
  /** Whether the next lease call can get it. */
  readonly servable: boolean;
  readonly blockers: readonly Blocker[];
  /** Whether a worker has asked for the topic within the last minute, or waits for it. */
  readonly hasWorkers?: boolean;
}

/** A change of settings. Absent settings stay as they are. Null removes a limit. */
export type SettingsPatch = Partial<SettingValues> & {
  /** Settings that a topic takes from its prefix again, or from the defaults. */
  readonly unset?: readonly SettingName[];
};

export interface RedriveRequest {
  /** Only these tasks. Default: all dead letters. */
  readonly ids?: readonly string[];
  /** Only tasks that died for this reason, as `letters()` gives it. */
  readonly reason?: string;
  /** At most this many, oldest first. */
  readonly limit?: number;
}

export interface RedriveResult {
  readonly redriven: number;
  /** The first 1,000 tasks that stay: another task has their message id, their `ttlMs` is over, or they are not dead. */
  readonly refused: readonly { readonly id: string; readonly code: string; readonly detail: string }[];
}

/** A schedule: it enqueues one task at each time of its pattern. */
export interface ScheduleInput {
  /** The topic of the tasks. */
  readonly topic: string;
  /**
   * A cron pattern: minute, hour, day of the month, month, weekday; or six fields, with seconds first. Names (`MON`, `JAN`),
   * lists, ranges, steps, `L`, `#` and nicknames such as `@daily` are known.
   */
  readonly pattern: string;
  /** The time zone of the pattern, as an IANA name such as `Europe/Berlin`. Default `UTC`. */
  readonly timeZone?: string;
  /** The payload of each task, as JSON or bytes. */
  readonly payload: TaskPayload;
  readonly priority?: number;
  /**
   * The metadata of each task. The queue adds `ebbmark-schedule` (the name of the schedule) and `ebbmark-fired-for` (the
   * time in ISO 8601). Your own names must not begin with `ebbmark-`.
   */
  readonly metadata?: Readonly<Record<string, string>>;
  /** Each task expires if it is not completed within this time. */
  readonly ttlMs?: number;
  readonly maxAttempts?: number;
  /**
   * After an outage, runs that are late by up to this time are all made up for. Of older runs, only the latest
   * is made up for, and the others count as missed. Default 60,000, at most a day.
   */
  readonly catchUpMs?: number;
  /** It enqueues nothing until you set it to false. Runs in between are not made up for. */
  readonly paused?: boolean;
}

export interface ScheduleSummary {
  readonly name: string;
  readonly topic: string;
  readonly pattern: string;
  readonly timeZone: string;
  /** Null: the default of the topic. */
  readonly priority: number | null;
  readonly ttlMs: number | null;
  readonly maxAttempts: number | null;
  readonly catchUpMs: number;
  readonly paused: boolean;
  readonly createdAt: number;
  /** When the schedule was last changed. Runs do not count as changes. */
  readonly updatedAt: number;
  /** All runs up to this time are done. */
  readonly firedUpTo: number;
  /** The next run after `firedUpTo`. Null: there is none. */
  readonly nextAt: number | null;
  /** The time of the last run and the id of its task. Null before the first run. */
  readonly lastFiredFor: number | null;
  readonly lastTask: string | null;
  /** Runs that enqueued a task. */
  readonly fired: number;
  /** Runs that were skipped. Of one outage at most 100 are counted. */
  readonly missed: number;
  /** Why the last run was refused. Null: it was not. */
  readonly refusal: string | null;
}

export interface ScheduleInfo extends ScheduleSummary {
  readonly payload: TaskPayload;
  readonly metadata: Readonly<Record<string, string>>;
  /** The next three runs from now. */
  readonly next: readonly number[];
}

export interface SchedulePage {
  readonly schedules: readonly ScheduleSummary[];
  /** Pass it to the next call. Absent on the last page. */
  readonly after?: string;
}

/** A consistent copy of the store, to be read piece by piece. */
export type Backup = Snapshot;

export interface QueueStatus {
  readonly startedAt: number;
  readonly store: string;
  /** Disk space of a SQLite store. Null for Cassandra, or before the store was reached. */
  readonly space: StoreSpace | null;
  /** Topics with tasks or recently settled tasks, on this server. */
  readonly activeTopics: number;
  /** The share of the memory for topics that is in use. From 1 on, the server refuses new topics with `store-full`. */
  readonly topicMemory: number;
  /** Shards of topics: how many this server serves, and how many there are. */
  readonly shards: { readonly owned: number; readonly total: number };
  /** Servers on this store, including this one. */
  readonly servers: number;
  readonly ready: number;
  readonly delayed: number;
  readonly leased: number;
  readonly dead: number;
  /**
   * How long the oldest ready task has waited, at most, in milliseconds. Null: no task is ready. With more than 1,000 active
   * topics, this is the value of the last call of `busiest()`.
   */
  readonly oldestReadyMs: number | null;
  /** Lease calls that wait for a task. */
  readonly waiting: number;
  readonly enqueued: number;
  readonly deduplicated: number;
  /** Tasks that were refused, because their topic or the store was full. */
  readonly refused: number;
  readonly delivered: number;
  readonly redelivered: number;
  readonly succeeded: number;
  readonly failed: number;
  readonly deadLettered: number;
  readonly expired: number;
  /** Tasks that schedules enqueued, and runs that were skipped. */
  readonly firings: number;
  readonly firingsMissed: number;
}

/** A server that takes part in the work on a store. */
export interface ServerInfo {
  readonly name: string;
  /** Where other servers reach it. Null: they do not have to. */
  readonly address: string | null;
  /** The shards of topics that it holds. */
  readonly shards: readonly number[];
  /** Null: it does not answer. */
  readonly status: QueueStatus | null;
}

export interface Readiness {
  readonly ready: boolean;
  /** Why the server is not ready. Empty if it is. */
  readonly reasons: readonly string[];
}

export interface Queue {
  /**
   * Enqueues one or many tasks. The first task creates the topic. Resolves once the accepted tasks are on disk.
   *
   * @returns one result for each task, in order. A refused task has the `id` null, and a `code` such as `topic-full`
   * @throws QueueError `invalid-input` or `topic-invalid` if the whole call is malformed. Nothing was written then
   * @throws QueueError `store-unavailable`, `outcome-unknown`, `shutting-down`
   */
  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
  /** Enqueues one task. Rejects if the task is refused. */
  enqueue(topic: string, task: TaskInput, options?: EnqueueOptions): Promise<EnqueueResult>;

  /** Leases ready tasks, at most `max`. If none is ready, waits up to `waitMs`, and then returns an empty list. */
  lease(request?: LeaseRequest): Promise<readonly LeasedTask[]>;

  /** Completes, fails, extends or releases leased tasks, or saves their progress. One refused item affects no other. */
  settle(request: SettleRequest): Promise<SettleResult>;

  /**
   * Looks at a task. With `waitMs`, waits up to that time until the task is settled.
   * @throws QueueError `task-not-found`
   */
  task(
    topic: string,
    id: string,
    options?: { readonly waitMs?: number; readonly signal?: AbortSignal },
  ): Promise<TaskInfo>;
  /** Looks at the task with a message id. @throws QueueError `task-not-found` */
  taskByMessageId(topic: string, messageId: string): Promise<TaskInfo>;
  /** Lists the tasks of a topic. @throws QueueError `topic-not-found` */
  tasks(topic: string, request?: ListRequest): Promise<TaskPage>;
  /** Cancels a task. If a worker has it, the worker loses its lease. @throws QueueError `task-not-found`, `task-settled` */
  cancel(topic: string, id: string, reason?: string): Promise<TaskInfo>;
  /**
   * Changes the priority or the due time of a waiting task.
   * @throws QueueError `task-not-found`, `task-settled`, `task-leased`
   */
  reschedule(
    topic: string,
    id: string,
    change: { readonly priority?: number; readonly delayMs?: number; readonly runAt?: number },
  ): Promise<TaskInfo>;

  /**
   * Counts and settings of a topic, or the sums for all topics below a prefix: `crawl/*`, or `*`.
   * @throws QueueError `topic-not-found`
   */
  topic(topic: string): Promise<TopicInfo>;
  /**
   * Changes the settings of a topic, or of all topics below a prefix such as `crawl/*`, also of later ones. A topic takes
   * each setting from itself, else from the closest prefix that has it. Resolves once leases follow the change.
   */
  configure(topic: string, patch: SettingsPatch): Promise<TopicInfo>;
  pause(topic: string): Promise<TopicInfo>;
  resume(topic: string): Promise<TopicInfo>;
  /**
   * Cancels all waiting tasks of a topic, or of all topics below a prefix. Leased tasks can finish, but are not retried.
   * With `forget`, all message ids are free again, so that the same tasks can be enqueued anew.
   */
  purge(topic: string, options?: { readonly forget?: boolean }): Promise<void>;
  /** Makes dead letters of a topic, or of all topics below a prefix, ready again. */
  redrive(topic: string, request?: RedriveRequest): Promise<RedriveResult>;
  /** Lists active topics by name. */
  topics(request?: { readonly after?: string; readonly limit?: number; readonly prefix?: string }): Promise<TopicPage>;
  /**
   * Finds the topics that hold most, or have waited longest. The order is some seconds old if there are very many topics.
   * @param only for callers that see only topics with one of these prefixes
   */
  topTopics(request?: TopTopicsRequest, only?: readonly string[]): Promise<TopTopics>;
  /**
   * Sorts dead letters by why they died, over all topics whose names begin with a prefix.
   * @param only for callers that see only topics with one of these prefixes
   */
  deadLetterSummary(prefix?: string, only?: readonly string[]): Promise<DeadLetterSummary>;
  /** Lists workers and their leases. */
  workers(): Promise<WorkerList>;
  /**
   * Ends the leases of a worker that is gone, as if they had run out. Does nothing if the worker is connected to another server.
   * @param only for callers that see only topics with one of these prefixes
   */
  endLeases(worker: string, only?: readonly string[]): Promise<void>;
  /** Ends the leases that these API keys hold at this server, as if they had run out. */
  endLeasesOfKeys(ids: ReadonlySet<string>): Promise<void>;
  /** How far a topic is handed out and settled, by priority. @throws QueueError `topic-not-found` */
  cursors(topic: string): Promise<TopicCursors>;
  /**
   * Explains why a topic, or the task with this id, is not handed out now, and what you can do about it.
   * @throws QueueError `topic-not-found`, `task-not-found`
   */
  why(topic: string, id?: string): Promise<Explanation>;
  /** Resolves to true once no task of the topic, or of all topics below a prefix, is ready, delayed or leased, or to false after `timeoutMs`. */
  drained(topic: string, options?: { readonly timeoutMs?: number; readonly signal?: AbortSignal }): Promise<boolean>;

  /**
   * Creates or replaces a schedule. It enqueues exactly one task at each time of its pattern, also if servers crash. Runs
   * that were due before a change happen first, as they were defined.
   * @throws QueueError `invalid-input`, `topic-invalid`, `payload-too-large`, `not-owner`
   * @throws QueueError `outcome-unknown`. It is safe to repeat the call
   */
  setSchedule(name: string, schedule: ScheduleInput): Promise<ScheduleInfo>;
  /** @throws QueueError `schedule-not-found` */
  schedule(name: string): Promise<ScheduleInfo>;
  /** Lists schedules, in no particular order. `after` is the last name of the page before. `limit` is up to 1,000, default 100. */
  schedules(request?: { readonly after?: string; readonly limit?: number }): Promise<SchedulePage>;
  /** Deletes a schedule. Tasks that it has enqueued stay. @throws QueueError `schedule-not-found` */
  deleteSchedule(name: string): Promise<void>;

  /**
   * Backs up a SQLite store while the queue is in use. The backup has all tasks that were acknowledged before this call.
   * `saveBackup` writes it to a file. Read it without delay and close it: the log of the store grows meanwhile, and if the
   * log gets too long, the backup fails with `store-unavailable`.
   * @throws QueueError `unsupported` for other stores, `busy` during another backup
   */
  backup(): Promise<Backup>;

  /** Counts for this server and its shards. The cost does not depend on the number of topics. */
  status(): QueueStatus;
  /** All servers of the store that are alive. */
  servers(): Promise<readonly ServerInfo[]>;
  /** Durations and sizes of the work since the start. */
  measures(): QueueMeasures;
  /**
   * The topics with the most tasks on this server, busiest first. The answer is up to a second old.
   */
  busiest(): Promise<readonly BusyTopic[]>;
  readiness(): Promise<Readiness>;

  /** Refuses new calls, ends waits, finishes running calls, and closes the store. It is safe to call it again. */
  stop(): Promise<void>;
}
