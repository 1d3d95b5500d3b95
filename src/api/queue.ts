/**
 * The API of the queue, the same in process and over HTTP. Times are milliseconds since 1970, by the clock of the
 * store. Durations are milliseconds. A refused call rejects with a `QueueError`, whose `code` says why.
 *
 * Most methods and types derive from the table in `operations/`. This file declares the others.
 */
import type { Snapshot } from '../storage/store.ts';
import type { QueueMetrics } from './queue-metrics.ts';
import type {
  BusyTopic,
  EnqueueItem,
  LeasedTask,
  LeaseOptions,
  Producer,
  QueueMethods,
  QueueStatus,
  Readiness,
  ServerInfo,
  SettleOutcome,
  SettleRequest,
  TaskInput,
  TopicTask,
} from './types.ts';

export type { CallMetrics, Distribution, QueueMetrics } from './queue-metrics.ts';
export { BLOCKERS, TOPIC_SORTS } from './schemas/diagnostics.ts';
export { HISTORY_SPANS } from './schemas/history.ts';
export type { JsonValue, TaskPayload } from './schemas/schema.ts';
export { LIST_ORDERS, TASK_STATES } from './schemas/tasks.ts';
export type * from './types.ts';

export interface EnqueueOptions {
  /** A key that makes a retry safe. Each task without a message id gets one derived from this key and its position. */
  readonly idempotencyKey?: string;
  /**
   * When a server first tried this call. Set only on a retry. If deduplication may no longer recognise the tasks of the
   * first try, the retry fails with `outcome-unknown`.
   */
  readonly firstTriedAt?: number;
}

export interface EnqueueManyOptions extends Pick<EnqueueOptions, 'firstTriedAt'> {
  /**
   * The prefixes of the caller's API key, set by the HTTP server. They are the namespace of producer ids, so keys with
   * different prefixes can use the same id.
   */
  readonly tenant?: readonly string[];
  /**
   * The producer's id, and the sequence number of the first task. They make it safe to repeat the call, whole or in
   * parts.
   */
  readonly producer?: Producer | undefined;
  /** The position of each task in the original call, set by a server that passes on a part of it. */
  readonly positions?: readonly number[];
}

/** The result for one task. An `id` of null means that the queue refused this task. */
export type EnqueueResult =
  | (Omit<EnqueueItem, 'id' | 'code' | 'detail'> & { readonly id: string })
  | (Required<Pick<EnqueueItem, 'code' | 'detail'>> & { readonly id: null; readonly deduplicated: false });

/**
 * An API key's id, and its `share` of each server budget (Q10). With a share of 0.5, the key may use half of the
 * capacity that other keys leave free.
 */
export interface KeyShare {
  readonly id: string;
  readonly share: number;
}

/** An API key on whose behalf a server calls its peers. */
export interface ForwardingKey extends KeyShare {
  /**
   * Waits for the key's next time slice. The server calls it before it parses a large answer of a peer.
   * @throws QueueError `busy` if `isRead` is set and the key scheduler has paused the key
   */
  readonly turn?: (isRead: boolean) => Promise<void>;
}

export interface LeaseRequest extends LeaseOptions {
  /** The caller's API key, set by the HTTP server. The key may hold its `share` of the server's `limit` of leases. */
  readonly key?: KeyShare & { readonly limit: number };
  /**
   * Set by the HTTP server if it will start a long poll when this call finds no task. This call may then skip peers
   * that report no ready tasks.
   */
  readonly precedesWait?: boolean;
  /**
   * Ends the wait. The call then returns no tasks. Only a queue on Cassandra that is stopping returns those that it has
   * leased already.
   */
  readonly signal?: AbortSignal;
}

export type SettleItem =
  | (Pick<SettleOutcome, 'leaseId' | 'leaseUntil' | 'maxRunMs'> & { readonly ok: true })
  | (Required<Pick<SettleOutcome, 'leaseId' | 'code' | 'detail'>> &
      Pick<SettleOutcome, 'cause'> & { readonly ok: false });

/** One result for each item of the request, in the same order. */
export type SettleResult = { readonly [Kind in keyof SettleRequest]-?: readonly SettleItem[] };

/** A consistent copy of the store, which the caller reads in chunks. */
export type Backup = Snapshot;

/**
 * The calls on the hot path. They are not generated from the table, because each layer handles their batches itself.
 */
export interface TaskFlow {
  /**
   * Enqueues tasks. The first task creates the topic. Resolves once the accepted tasks are on disk.
   *
   * @returns one result for each task, in order. A refused task has the `id` null, and a `code` such as `topic-full`
   * @throws QueueError `invalid-input` or `topic-invalid` if the whole call is malformed. Nothing was written then
   * @throws QueueError `store-unavailable`, `outcome-unknown`, `shutting-down`
   */
  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
  /**
   * Enqueues up to 1,000 tasks, each into its own `topic`. The tasks of one topic keep their order.
   *
   * @returns one result for each task, in order. A refused task has the `id` null, and a `code` such as `topic-invalid`
   * @throws QueueError `invalid-input` if the whole call is malformed. Nothing was written then
   * @throws QueueError `sequence-reused`. With several servers, the tasks of other servers may be stored all the same
   * @throws QueueError `store-unavailable`, `outcome-unknown`, `shutting-down`
   */
  enqueueMany(tasks: readonly TopicTask[], options?: EnqueueManyOptions): Promise<readonly EnqueueResult[]>;
  /** Leases ready tasks, at most `max`. If none is ready, waits up to `waitMs`, and then returns an empty list. */
  lease(request?: LeaseRequest): Promise<readonly LeasedTask[]>;
  /** Completes, fails, extends or releases leased tasks, or saves their progress. A refused item affects no other. */
  settle(request: SettleRequest): Promise<SettleResult>;
}

/** A queue in this process. A caller may mutate results, but not the arguments of a pending call. */
export interface Queue extends QueueMethods, TaskFlow {
  /**
   * Enqueues tasks, and resolves once they are on disk. A refused task has the `id` null, and a `code` such as
   * `topic-full`.
   */
  enqueue(topic: string, tasks: readonly TaskInput[], options?: EnqueueOptions): Promise<readonly EnqueueResult[]>;
  /** Enqueues one task, and resolves once it is on disk. Rejects if the task is refused. */
  enqueue(topic: string, task: TaskInput, options?: EnqueueOptions): Promise<EnqueueResult>;

  /**
   * Returns a view of the queue that charges its calls to an API key, also on the servers to which it forwards them. A
   * queue that forwards no calls lacks this method.
   */
  onBehalfOf?(key: ForwardingKey): QueueMethods & TaskFlow;

  /** Ends the leases that these API keys have on this server, as if they had run out. */
  endLeasesOfKeys(ids: ReadonlySet<string>): Promise<void>;

  /**
   * Backs up a SQLite store while the queue is in use. The backup has all tasks that were acknowledged before this
   * call. `saveBackup` writes it to a file. Read the backup promptly, and then close it. The write-ahead log grows
   * while the backup is open. If that log gets too long, the backup fails with `store-unavailable`.
   * @throws QueueError `unsupported` for other stores, `busy` during another backup
   */
  backup(): Promise<Backup>;

  /** Returns the counts of this server and its shards. The cost does not depend on the number of topics. */
  status(): QueueStatus;
  /** Lists the live servers of the store. */
  servers(): Promise<readonly ServerInfo[]>;
  /** Returns histograms of latencies and batch sizes since the queue started. */
  metrics(): QueueMetrics;
  /** The topics with the most tasks on this server, busiest first. The answer is up to a second old. */
  busiest(): Promise<readonly BusyTopic[]>;
  /** Tells whether the queue can serve calls, and if not, why. */
  readiness(): Promise<Readiness>;

  /** Refuses new calls, ends waits, finishes running calls, and closes the store. It is safe to call it again. */
  stop(): Promise<void>;
}
