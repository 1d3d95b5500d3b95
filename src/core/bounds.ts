/** The limits of the system. `assertBounds` below checks how they depend on each other. */

/** The number of tasks in one segment of a log (one Cassandra partition). Changing it would break existing stores. */
export const SEGMENT_SIZE = 10_000;
/**
 * The range and the default of the number of shards in a keyspace. 32 shards spread evenly over a dozen servers. More
 * shards mean smaller batches of index writes. A store with a single shard belongs to one process.
 */
export const KEYSPACE_SHARDS = { min: 2, default: 32, max: 1_024 } as const;
/** The client's batch limit: the most settlements in one settle call, and the most topics in one enqueue call. */
export const BATCH_ENTRIES = 200;
/** The size limit of the client's batches of settlements. A larger settlement gets a call of its own. */
export const BATCH_BYTES = 1024 * 1024;
/** The maximum bytes of tasks in the answer to a lease call. A larger task gets an answer of its own. */
export const ANSWER_BYTES = 4 * 1024 * 1024;

/** The maximum size of a payload in a schedule. Other payloads are limited by MAX_PAYLOAD_BYTES. */
export const SCHEDULE_PAYLOAD_BYTES = 256 * 1024;
/** The range and the default of the server setting that limits one payload or result. */
export const MAX_PAYLOAD_BYTES = { min: 1024, default: 1024 * 1024, max: 16 * 1024 * 1024 } as const;
export const PROGRESS_BYTES = 64 * 1024;
export const METADATA_BYTES = 8 * 1024;
/**
 * The maximum number of metadata fields. Each takes at least six bytes of JSON, so no more fit into `METADATA_BYTES`.
 */
export const METADATA_FIELDS = Math.floor(METADATA_BYTES / 6);
/**
 * The maximum nesting depth of a payload, a result and an HTTP body. Deeper values could overflow the stack of a peer
 * or a worker, which would fail each lease that contains the task.
 */
export const JSON_DEPTH = 128;
export const MESSAGE_ID_BYTES = 2048;
export const TOPIC_BYTES = 255;
/**
 * The maximum number of slashes in a prefix with settings or counts. Each level costs memory, and one more row of
 * counts to update when a task changes.
 */
export const PREFIX_DEPTH = 8;
export const WORKER_BYTES = 128;
export const REASON_CHARACTERS = 1024;
/** The maximum size of a task's attempt history. It is small, because each change of the task rewrites the history. */
export const HISTORY = { attempts: 20, characters: 24_000 } as const;
/** How much of an attempt's error the queue keeps: the number of causes, and the characters of each text. */
export const ATTEMPT_ERROR = { causes: 4, name: 128, message: 256, stack: 2048 } as const;
/** The range of `status` in an attempt's error. It covers HTTP and SMTP errors, and excludes process exit codes. */
export const ERROR_STATUS = { min: 300, max: 599 } as const;

export const ENQUEUE_TASKS = 1_000;
export const PRODUCER_ID_CHARACTERS = 64;
/** How long the store keeps the results of a producer's last call. The producer may retry for half of this time. */
export const RECEIPT_MS = 86_400_000;
export const LEASE_TASKS = 1_000;
/**
 * The maximum number of tasks that a lease call takes from one ordered topic (Q10). If the first task fails, one
 * decision must rewrite the rows of all these tasks. Each row can hold `PROGRESS_BYTES` of progress.
 */
export const ORDERED_LEASE_TASKS = 100;
/**
 * A lease call takes no more tasks from an ordered topic once their attempt histories exceed this size as JSON. If the
 * first task fails, one decision must rewrite all these histories.
 */
export const ORDERED_HISTORY_BYTES = 512 * 1024;
export const SETTLE_ITEMS = 1_000;
export const LEASE_TOPICS = 1_000;
/**
 * The maximum number of prefixes in a lease call with `order: 'priority'`. The server searches each of them once per
 * tier.
 */
export const PRIORITY_LEASE_PREFIXES = 100;
export const PAGE_TASKS = 1_000;
/** The answer to a redrive lists at most this many refused dead letters. */
export const REFUSALS_SHOWN = 1_000;
export const WAIT_MS = 60_000;
/** How long a caller waits for a bulk call, such as a purge, which may process millions of tasks. */
export const BULK_MS = 3_600_000;

export const LEASE_MS = { min: 100, max: 12 * 3_600_000 } as const;
/**
 * How long a client retries a settlement. After a restart or a failover, overdue leases get a grace period for such
 * retries. A lease that is overdue by more than this time gets one only if a report on it has failed.
 */
export const SETTLE_RETRY_MS = 3_600_000;
export const RUN_MS = { min: LEASE_MS.min, max: 3650 * 86_400_000 } as const;
export const MAX_ATTEMPTS = { min: 1, max: 1_000 } as const;
export const DELAY_MS = { max: 366 * 86_400_000 } as const;
/**
 * The timer resolution for delayed tasks. Tasks that are due in the same tick become ready together, at most one tick
 * late.
 */
export const DUE_TICK_MS = 25;

export const SCHEDULE_PATTERN_CHARACTERS = 256;
export const SCHEDULE_PAGE = 1_000;
/** The range and the default of `catchUpMs`. A schedule still enqueues a missed firing that is at most this late. */
export const CATCH_UP_MS = { min: 0, max: 86_400_000, default: 60_000 } as const;
/** The maximum number of runs (firings) that a schedule enqueues at once. */
export const FIRINGS_AT_ONCE = 20;
/** The maximum number of missed runs that a schedule counts at once. Each costs one evaluation of the cron pattern. */
export const MISSED_COUNTED = 100;
/** The number of runs whose task ids a schedule remembers. */
export const RUNS_KEPT = 6;
/**
 * The period of the run recorder, which copies the outcomes of a schedule's tasks into the schedule's row. It is below
 * the minimum retention, so the recorder sees each task before the task is deleted.
 */
export const RECORD_RUNS_MS = 240_000;
/**
 * The minimum deduplication window for the task of a schedule's run. It prevents a duplicate if a server repeats the
 * run.
 */
export const FIRING_WINDOW_MS = 86_400_000;

/** The maximum number of API keys in one store. Every server caches all of them, at about 500 bytes each. */
export const KEYS = 10_000;
export const KEY_PAGE = 1_000;
export const KEY_NAME_BYTES = 128;
export const KEY_DESCRIPTION_BYTES = 1024;
export const KEY_PREFIXES = 100;
export const KEY_RATE = { perSecond: { min: 1, max: 1_000_000 }, burst: { min: 1, max: 1_000_000 } } as const;
/**
 * An API key's share of the capacity that other keys leave free. `scoped` applies to keys with prefixes, `allTopics` to
 * the others. Example: if other keys use 20 of 100, a key with prefixes may use half of the remaining 80.
 */
export const KEY_SHARE = { scoped: 1 / 2, allTopics: 3 / 4 } as const;
/** The event loop turns that one call takes: one each to decide, to commit and to answer. */
export const TURNS_OF_A_CALL = 3;
/** How keys share the time of a server. See `http/overload/key-scheduler.ts`. */
export const KEY_TIME = {
  /** The time slice of each key in one round of the scheduler. */
  sliceMs: 1,
  /** How long a call may block the event loop without a penalty for its key. */
  freeMs: 4,
  /** Each millisecond that a call runs beyond `freeMs` adds this many milliseconds to its key's penalty. */
  pauseFactor: 200,
  /** The penalty that a key may accumulate before the scheduler pauses it. This allows a few large calls. */
  creditMs: 20_000,
  longestPauseMs: 60_000,
  /** Throttles a paused key: its next call of the same kind waits this many times as long as its last call took. */
  restFactor: 50,
  longestRestMs: 5_000,
  /** The server waits this long before it refuses a paused key's call, so that the caller cannot spin on retries. */
  refusalDelayMs: 1_000,
  /**
   * The assumed processing speed of bodies and answers. It converts their size into time that is charged to the key.
   */
  bytesPerMs: 100_000,
  /** When a key is charged for an answer, each array, object and field in it counts as this many extra bytes. */
  partBytes: 25,
  /**
   * The maximum number of tasks in a lease call while another tenant is active. Leasing this many takes about `freeMs`.
   */
  leaseTasks: 200,
  /**
   * While another tenant is active, a key's calls wait once the key has this many uncommitted bytes. Calls that keep
   * leases alive have a separate count, so enqueues never hold them back.
   */
  windowBytes: 256 * 1024,
  /** Each task of a call counts as this many extra bytes towards `windowBytes`. */
  taskBytes: 256,
} as const;
/**
 * The most schedules that a key with prefixes may have: `all` in total, and `bySecond` whose cron pattern has seconds.
 */
export const KEY_SCHEDULES = { all: 100, bySecond: 5 } as const;
/** The maximum number of ids in one `cancelTasks`. */
export const CANCEL_TASKS = 100;
/** The maximum number of dead letters that one redrive moves. */
export const REDRIVE_TASKS = 1_000_000_000;
/** The maximum length of a task search's text. */
export const SEARCH_CHARACTERS = 1_000;
/** The maximum number of disconnected workers for which a server keeps a reconnection timer. */
export const ABSENT_WORKERS = 10_000;
/** The most workers in the answer of `workers`. */
export const LISTED_WORKERS = 1_000;
/** The most tasks, and the most topics, in the answer of `search`. */
export const SEARCH_RESULTS = 20;
/** The default `limit` for a page of a list, a ranking of topics, and a search for tasks. */
export const DEFAULT_LIMITS = { page: 100, ranking: 20, search: 50 } as const;
/** The length of a payload in a preview. */
export const PREVIEW_CHARACTERS = 200;
/** A revoked or expired key stays in the list for this time. */
export const KEY_KEPT_MS = 30 * 86_400_000;

/** The range of the size limit of a SQLite store. */
export const MAX_STORE_BYTES = { min: 1024 * 1024, max: Number.MAX_SAFE_INTEGER } as const;

/** The number of priority levels (tiers) in a topic. Workers lease from the highest tier, 9, first. */
export const TIERS = 10;
/** The tiers that hold tasks, lowest first. */
export const ALL_TIERS: readonly number[] = [...Array(TIERS).keys()];
/** The tier that holds a topic's dead letters. It follows the ten priority tiers. */
export const DEAD_TIER = TIERS;
export const DEFAULT_PRIORITY = 5;
/** The tier for all tasks of an ordered topic. */
export const ORDERED_TIER = DEFAULT_PRIORITY;

function assertBounds(): void {
  const rules: readonly (readonly [boolean, string])[] = [
    [SCHEDULE_PAYLOAD_BYTES + METADATA_BYTES + MESSAGE_ID_BYTES < BATCH_BYTES, "a schedule's task fits into one batch"],
    [KEY_PREFIXES <= PRIORITY_LEASE_PREFIXES, 'a key can lease from all its prefixes by priority'],
    [BATCH_BYTES < ANSWER_BYTES, 'an answer holds at least one batch'],
    [PROGRESS_BYTES < BATCH_BYTES, 'an extension with its progress fits into one batch'],
    [CATCH_UP_MS.max <= FIRING_WINDOW_MS, 'a missed run is made up for before its message id is forgotten'],
  ];
  for (const [holds, rule] of rules) if (!holds) throw new Error(`bounds: ${rule}`);
}
assertBounds();

/** The completion scanner's options. A default pass over a million active topics takes 2 h (Cassandra: 15 h). */
export const SCANNER = {
  rowsPerSecond: { min: 1, default: 400, max: 1_000_000 },
  intervalMs: { min: 100, default: 60_000, max: 7 * 86_400_000 },
} as const;
