/**
 * A history is the history checker's only input. It lists the clients' calls and answers, and some facts that clients
 * cannot see.
 */
import type {
  Blocker,
  EnqueueResult,
  LeasedTask,
  LeaseRequest,
  RedriveRequest,
  RedriveResult,
  ScheduleInfo,
  ScheduleInput,
  SettingsPatch,
  SettleRequest,
  SettleResult,
  TaskInfo,
  TaskInput,
  TaskState,
  TopicCounts,
  TopicCursors,
} from '../../src/api/queue.ts';
import type { TopicSettings } from '../../src/core/settings.ts';

/**
 * A point in time. `at` is simulation time, and `clock` is wall-clock time. On SQLite, `clock` is read from the called
 * server. On Cassandra, it is the true time.
 */
export interface Moment {
  readonly at: number;
  readonly clock: number;
}

/** A task as the producer sent it. `token` identifies the task in deliveries: the payload has it in the field `t`. */
export interface SentTask {
  readonly token: number;
  readonly input: TaskInput;
}

/** The arguments and the result of each kind of call. */
export interface Calls {
  enqueue: { args: { topic: string; tasks: readonly SentTask[]; key?: string }; value: readonly EnqueueResult[] };
  /** `batch` names the producer and the sequence number. All retries of one batch count as one call. */
  enqueueMany: {
    args: { batch: string; tasks: readonly (SentTask & { readonly topic: string })[] };
    value: readonly EnqueueResult[];
  };
  lease: { args: Omit<LeaseRequest, 'signal'>; value: readonly LeasedTask[] };
  settle: { args: SettleRequest; value: SettleResult };
  /** The value lists the leases that have ended. */
  watch: { args: { leaseIds: readonly string[] }; value: readonly string[] };
  cancel: { args: { topic: string; id: string }; value: TaskInfo };
  endAttempt: { args: { topic: string; id: string }; value: TaskInfo };
  reschedule: {
    args: { topic: string; id: string; change: { priority?: number; delayMs?: number } };
    value: TaskInfo;
  };
  /** `perTopicCalls` copies a call on a prefix for each matching topic. Only those copies have `prefix`. */
  configure: { args: { topic: string; patch: SettingsPatch; prefix?: string }; value: null };
  purge: { args: { topic: string }; value: null };
  redrive: { args: { topic: string; request: RedriveRequest }; value: RedriveResult };
  cursors: { args: { topic: string }; value: Omit<TopicCursors, 'scanner'> };
  drained: { args: { topic: string; timeoutMs: number }; value: boolean };
  task: { args: { topic: string; id: string }; value: TaskInfo };
  list: { args: { topic: string; state: TaskState | null }; value: readonly TaskInfo[] };
  counts: { args: { topic: string }; value: TopicCounts };
  why: { args: { topic: string }; value: readonly Blocker[] };
  setSchedule: { args: { name: string; input: ScheduleInput }; value: ScheduleInfo };
  schedule: { args: { name: string }; value: ScheduleInfo };
  deleteSchedule: { args: { name: string }; value: null };
  /** A call whose answer the history checker ignores. */
  other: { args: { what: string }; value: unknown };
}
export type CallKind = keyof Calls;

/**
 * - `ok`: the client received a result.
 * - `refused`: the client received an error code.
 * - `lost`: the connection broke or the server died, so the outcome is unknown.
 */
export type Answer<V> =
  | { readonly kind: 'ok'; readonly value: V }
  | { readonly kind: 'refused'; readonly code: string }
  | { readonly kind: 'lost' };

export interface Call<K extends CallKind = CallKind> {
  /** The sequence number of the call. Calls are numbered in the order in which they begin. */
  readonly n: number;
  readonly kind: K;
  readonly actor: string;
  /** The id of the called server process. */
  readonly server: number;
  readonly args: Calls[K]['args'];
  readonly began: Moment;
  /** Null if the call never ended. */
  ended: Moment | null;
  answer: Answer<Calls[K]['value']> | null;
}
export type AnyCall = { [K in CallKind]: Call<K> }[CallKind];

/** A lease that the store has recorded, but no worker has received. The times are simulation times. */
export interface UnseenLease {
  readonly uid: string;
  readonly from: number;
  readonly to: number;
}

/**
 * A period in which a clock was behind. Between the simulation times `from` and `to`, it read up to `ms` less than some
 * clock had already read.
 */
export interface ClockLag {
  readonly from: number;
  readonly to: number;
  readonly ms: number;
}

export interface History {
  readonly calls: readonly AnyCall[];
  /** True if the run had no faults. The rules on prompt delivery, priority and fairness apply only then. */
  readonly calm: boolean;
  /** Whether the servers evict topics that have tasks. Absent: they do not. */
  readonly evicts?: boolean;
  /** The stored leases that no worker received, for example because a peer answered too late. */
  readonly unseenLeases?: readonly UnseenLease[];
  /** The server that granted each lease, by the lease id in the task's row. Absent: the server that was called. */
  readonly grantedBy?: ReadonlyMap<string, number>;
  /** The calls between servers that got no answer. */
  readonly unansweredRpcs?: readonly UnansweredRpc[];
  /** The maximum time from the due time of a delayed task until the task is ready. */
  readonly delayedLateMs: number;
  /** The wall-clock time at simulation time 0. */
  readonly epoch: number;
  /** The sequence numbers of the calls that configured the topics initially. */
  readonly setup: readonly number[];
  /** The highest number of servers that were meant to run at the same time. */
  readonly servers: number;
  /** The maximum difference between the clocks of two servers. */
  readonly clockErrorMs: number;
  /** The periods in which clocks disagreed. Absent: they may have differed by `clockErrorMs` at any time. */
  readonly clockLags?: readonly ClockLag[];
  /** How far a recorded clock time (`Moment.clock`) may differ from the clock of the topic's owner. */
  readonly momentErrorMs: number;
  /** The simulation time at which the final drain began. After it, the only faults are scripted crashes and freezes. */
  readonly quietFrom: number;
  /** The initial settings of each topic. Later changes appear as `configure` calls. */
  readonly settings: ReadonlyMap<string, TopicSettings>;
  /** The schedule, if the scenario has one. No producer enqueues into its topic. */
  readonly schedule: { readonly topic: string; readonly periodMs: number } | null;
}

/** A call from one server to another that got no answer, although it may have been executed. */
export interface UnansweredRpc {
  /** The caller. */
  readonly server: number;
  readonly method: string;
  /** The simulation time at which the connection broke. */
  readonly at: number;
}
