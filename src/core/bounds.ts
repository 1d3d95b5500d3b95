/** The limits of the system. `assertBounds` below checks how they depend on each other. */

/** The number of tasks in one segment of a log, which is a partition on Cassandra. A store with tasks cannot change it. */
export const SEGMENT_SIZE = 10_000;
/** The most tasks that the client sends in one call. */
export const BATCH_ENTRIES = 200;
/** The most bytes that the client sends in one call. A single larger task is sent alone. */
export const BATCH_BYTES = 1024 * 1024;
/** The most bytes in one answer to a lease call. */
export const ANSWER_BYTES = 4 * 1024 * 1024;

/** The most bytes in one payload on Cassandra. */
export const PAYLOAD_BYTES = 256 * 1024;
/** The range and the default of the server setting that limits one payload or result. */
export const MAX_PAYLOAD_BYTES = { min: 1024, default: 1024 * 1024, max: 16 * 1024 * 1024 } as const;
export const PROGRESS_BYTES = 64 * 1024;
export const METADATA_BYTES = 8 * 1024;
export const MESSAGE_ID_BYTES = 2048;
export const TOPIC_BYTES = 255;
/** The most slashes in a prefix with settings or counts. Each prefix of a topic costs memory, and a write at each completion. */
export const PREFIX_DEPTH = 8;
export const WORKER_BYTES = 128;
export const REASON_BYTES = 1024;
/** The history of a task keeps this many attempts. */
export const HISTORY_ATTEMPTS = 20;

export const ENQUEUE_TASKS = 1_000;
export const LEASE_TASKS = 1_000;
export const SETTLE_ITEMS = 1_000;
export const LEASE_TOPICS = 1_000;
export const PAGE_TASKS = 1_000;
/** The answer to a redrive lists at most this many refused dead letters. */
export const REFUSALS_SHOWN = 1_000;
export const WAIT_MS = 60_000;

export const LEASE_MS = { min: 100, max: 12 * 3_600_000 } as const;
export const MAX_ATTEMPTS = { min: 1, max: 1_000 } as const;
export const DELAY_MS = { max: 366 * 86_400_000 } as const;
/** Delayed tasks that are due within this time become ready together. So a task is late by at most this time. */
export const DUE_TICK_MS = 25;

export const SCHEDULE_PATTERN_CHARACTERS = 256;
export const SCHEDULE_PAGE = 1_000;
/** The range and the default of `catchUpMs`: a schedule still enqueues firings that are late by this time. */
export const CATCH_UP_MS = { min: 0, max: 86_400_000, default: 60_000 } as const;
/** The most firings of one schedule in one enqueue. */
export const FIRINGS_AT_ONCE = 20;
/** The most missed firings that one step counts. Each costs a search in the timetable. */
export const MISSED_COUNTED = 100;
/** The shortest dedup window for the message id of a firing. A server that repeats the firing must find the id. */
export const FIRING_WINDOW_MS = 86_400_000;

/** The most API keys in one store. Every server holds all of them in memory, about 500 bytes each. */
export const KEYS = 10_000;
export const KEY_PAGE = 1_000;
export const KEY_NAME_BYTES = 128;
export const KEY_DESCRIPTION_BYTES = 1024;
export const KEY_PREFIXES = 100;
export const KEY_RATE = { perSecond: { min: 1, max: 1_000_000 }, burst: { min: 1, max: 1_000_000 } } as const;
/** The fraction of a budget that one key may hold, after subtracting the holdings of other keys. A confined key has prefixes. */
export const KEY_SHARE = { confined: 1 / 2, allTopics: 3 / 4 } as const;
/** How keys share the time of a server. See `http/overload/key-scheduler.ts`. */
export const KEY_TIME = {
  /** A key runs calls for this time in each round. */
  sliceMs: 1,
  /** A call that takes longer than this is a stall. */
  freeMs: 4,
  /** Each millisecond of a stall beyond `freeMs` adds this many milliseconds of pause. */
  pauseFactor: 200,
  /** A pause begins only when the key owes more than this. So a garbage collection during a call pauses no key. */
  creditMs: 20_000,
  longestPauseMs: 60_000,
  /** During a pause, a lane of the key rests this many milliseconds for each millisecond of a call or a refusal. */
  restFactor: 50,
  longestRestMs: 5_000,
  /** The server delays a refusal by this time. Otherwise the caller could repeat the call in a busy loop. */
  refusalDelayMs: 1_000,
  /** This many bytes of a body or an answer count as one millisecond. */
  bytesPerMs: 100_000,
} as const;
/** The most schedules of a confined key: in all, and with a field for seconds. */
export const KEY_SCHEDULES = { all: 100, bySecond: 5 } as const;
/** The most disconnected workers for which a server runs a timer. */
export const ABSENT_WORKERS = 10_000;
/** A revoked or expired key stays in the list for this time. */
export const KEY_KEPT_MS = 30 * 86_400_000;

/** The range of the size limit of a SQLite store. */
export const MAX_STORE_BYTES = { min: 1024 * 1024, max: Number.MAX_SAFE_INTEGER } as const;

/** Levels of priority in a topic. Leases take the highest first, which is 9. */
export const TIERS = 10;
/** Dead letters have their own log, after the logs of the ten tiers. */
export const DEAD_TIER = TIERS;
export const DEFAULT_PRIORITY = 5;

function assertBounds(): void {
  const rules: readonly (readonly [boolean, string])[] = [
    [PAYLOAD_BYTES + METADATA_BYTES + MESSAGE_ID_BYTES < BATCH_BYTES, 'one task fits into one batch'],
    [BATCH_BYTES < ANSWER_BYTES, 'an answer holds at least one batch'],
    [PAYLOAD_BYTES + PROGRESS_BYTES < BATCH_BYTES, 'one settlement fits into one batch'],
    [CATCH_UP_MS.max <= FIRING_WINDOW_MS, 'a missed run is made up for before its message id is forgotten'],
  ];
  for (const [holds, rule] of rules) if (!holds) throw new Error(`bounds: ${rule}`);
}
assertBounds();

/** The completion scanner. At 500 rows a second, one server checks a million active topics in about an hour. */
export const SCANNER = {
  rowsPerSecond: { min: 1, default: 500, max: 1_000_000 },
  intervalMs: { min: 100, default: 60_000, max: 7 * 86_400_000 },
} as const;
