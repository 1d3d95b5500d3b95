/**
 * The tables of a store: their rows, keys and column types. Drivers generate their SQL, CQL and records from this list, so a new
 * column needs one line here.
 *
 * Row objects never change. A change puts a new object in the place of the old one, so code may keep a row. Times are
 * milliseconds since 1970.
 */
import { DEAD_TIER } from '../core/bounds.ts';
import { shardOf } from '../core/message.ts';
import type { ScheduleRow } from '../core/schedule.ts';

/** JSON text, or bytes. */
export type Content = string | Uint8Array;

interface Versioned {
  /** 1 for a new row. Each change raises it. On SQLite, an update fails if the row has another version. */
  readonly version: number;
}

/**
 * - `ready`    the task waits, until `dueAt` if that is set
 * - `leased`   a worker has the task
 *  - `moved`    the task continues in another row. Its `message` row says where
 * - `done`, `expired`, `cancelled`  the task is settled
 */
export type TaskStatus = 'ready' | 'leased' | 'moved' | 'done' | 'expired' | 'cancelled';

/** The columns of a task, in a log or among the delayed tasks. */
export interface Task extends Versioned {
  readonly topic: string;
  /** A ULID that the task gets when it is enqueued. It stays the same when the task moves. */
  readonly uid: string;
  readonly status: TaskStatus;
  readonly messageId: string | null;
  readonly priority: number;
  /** The number of attempts, including the current one. */
  readonly attempt: number;
  readonly maxAttempts: number | null;
  /** How often the topic was purged before the task was enqueued. A later purge cancels the task. */
  readonly era: number;
  readonly enqueuedAt: number;
  readonly expiresAt: number | null;
  /** The last lease. It stays after the settlement. So if a worker repeats its report, it gets the same answer. */
  readonly leaseId: string | null;
  readonly worker: string | null;
  readonly leasedAt: number | null;
  readonly leaseUntil: number | null;
  /** When the status last changed. */
  readonly changedAt: number;
  /** The row is not needed after this time. Cassandra deletes it then. Other stores delete it with its range. */
  readonly keepUntil: number | null;
  /** Why the task ended or moved. */
  readonly reason: string | null;
  /** The id that names an earlier place of the task, if callers or the server's log may know it. */
  readonly taskId: string | null;
  /** A JSON object of strings. */
  readonly metadata: string | null;
  /** Earlier attempts, as JSON. */
  readonly history: string | null;
  readonly progress: Content | null;
  readonly result: Content | null;
  readonly payload: Content;
}

/** A task in a log. The ids in a log are 0, 1, 2, … without gaps. */
export interface TaskRow extends Task {
  readonly tier: number;
  readonly id: number;
  /** A retry is not leased before this time. Null: no delay. */
  readonly dueAt: number | null;
}

/**
 * A delayed task. Rows are in the order of their due time, so the next ones come first. When a task is due, or ends
 * earlier, it moves to a log, and this row is deleted.
 */
export interface DelayedRow extends Task {
  readonly dueAt: number;
}

/**
 * Finds a task by its message id, or by its uid if it has moved. Because of this row, a message id has at most one
 * task.
 */
export interface MessageRow extends Versioned {
  readonly topic: string;
  /** `m` and the message id, or `u` and the uid. */
  readonly key: string;
  readonly uid: string;
  /** Where the task is now: `TIER.ID` in a log, or `dDUE` among the delayed tasks. */
  readonly place: string;
  /** When the task was settled. Null: it is not. */
  readonly settledAt: number | null;
  /** The end of the dedup window. After it, the store may delete the row. Null: the row stays. */
  readonly keepUntil: number | null;
  /** The generation of the topic's message ids. Ids of an earlier generation are forgotten. */
  readonly generation: number;
}

/** The delayed tasks of a topic are counted under this tier. */
export const DELAYED_TIER = DEAD_TIER + 1;

/**
 * The state of a log: its cursors and counts. When a server starts, it reads only the rows of active logs. The delayed
 * tasks of a topic also have such a row, with their own tier and without ids.
 */
export interface CheckpointRow extends Versioned {
  readonly topic: string;
  readonly tier: number;
  /** The id of the next task. */
  readonly nextId: number;
  /** The scan cursor: all tasks below it were handed out or have ended. */
  readonly scanCursor: number;
  /** The completion cursor: all tasks below it have ended. */
  readonly completionCursor: number;
  /** All rows below this id are deleted. */
  readonly trimmed: number;
  /** How many tasks are ready, delayed, and leased. */
  readonly ready: number;
  readonly delayed: number;
  readonly leased: number;
  /** The size of ready and delayed tasks, in bytes. */
  readonly bytes: number;
  /** No waiting task is due, or expires, before this time. Null: none will. */
  readonly wakeAt: number | null;
  /** No ready task has waited for longer than since this time. Null: no task is ready. */
  readonly readySince: number | null;
  /** The time of the last lease and of the last settlement. Topic limits need them. */
  readonly leasedAt: number | null;
  readonly settledAt: number | null;
  /**
   * Ranges of ids that cover all open tasks, as JSON: `[from, to, from, to, …, from]`. The last range has no end. A load
   * skips the ids between them. Null: any id between the cursors may be open.
   */
  readonly openRanges: string | null;
  /**
   * When the tasks below the completion cursor were settled, as JSON: `[time, cursor, time, cursor, …, time]`. The last
   * time belongs to the present cursor. So the retention goes on after a restart.
   */
  readonly trimMarks: string | null;
}

/** Whether a log has tasks, or rows that must still be deleted. */
export const isActive = ({
  nextId,
  trimmed,
  delayed,
}: Pick<CheckpointRow, 'nextId' | 'trimmed' | 'delayed'>): boolean => trimmed < nextId || delayed > 0;

/**
 * A large payload or result. The row of its task only has a reference (`apart`), so a change of the task does not write
 * the large value again. It is deleted with its task.
 */
export interface ContentRow extends Versioned {
  readonly topic: string;
  /** The uid of the task. */
  readonly uid: string;
  readonly name: 'payload' | 'result';
  readonly value: Content;
}

/** The reference to a large value: `#` and its size in bytes. JSON text never begins with `#`. */
export const apart = (value: Content): string => `#${contentBytes(value)}`;
export const isApart = (content: Content | null): boolean => typeof content === 'string' && content.startsWith('#');

/** The size of a value in bytes, also if there is only a reference to it. Text counts as UTF-8. */
export const contentBytes = (content: Content | null): number =>
  content === null ? 0 : isApart(content) ? Number((content as string).slice(1)) : Buffer.byteLength(content);

/** A topic that has its own settings, or was purged. */
export interface TopicRow extends Versioned {
  readonly topic: string;
  /** The settings of the topic, as JSON. Defaults are left out. */
  readonly settings: string;
  /** How often the topic was purged. */
  readonly era: number;
  /** 1: tasks of an earlier era must still be cancelled. */
  readonly purging: number;
  /** How often the message ids of the topic were forgotten, directly or through a prefix. */
  readonly generation: number;
}

/** The settings of all topics below a prefix. All of these rows are in shard 0, and each server reads them. */
export interface PrefixRow extends Versioned {
  /** `crawl/*`, or `*` for all topics. */
  readonly prefix: string;
  /** The settings, as JSON. */
  readonly settings: string;
  /** How often the message ids of all its topics were forgotten. */
  readonly generation: number;
}

/** How many tasks were completed below a prefix. Each shard has its own count. */
export interface PrefixCountRow extends Versioned {
  readonly prefix: string;
  readonly shard: number;
  readonly done: number;
  /** The generation of the prefix that the count belongs to. */
  readonly generation: number;
}

/** An API key. All of them are in shard 0. */
export interface ApiKeyRow extends Versioned {
  readonly id: string;
  /** The `KeyRow` of core, as JSON. */
  readonly value: string;
}

export interface Rows {
  readonly task: TaskRow;
  readonly delayed: DelayedRow;
  readonly message: MessageRow;
  readonly content: ContentRow;
  readonly checkpoint: CheckpointRow;
  readonly topic: TopicRow;
  readonly prefix: PrefixRow;
  readonly prefixCount: PrefixCountRow;
  readonly schedule: ScheduleRow;
  readonly apiKey: ApiKeyRow;
}
export type Table = keyof Rows;

/**
 * The type of a column. `content` is JSON text or bytes, and the driver remembers which. A `?` marks columns that can
 * be null.
 */
type ColumnOf<V> = [V] extends [number]
  ? 'integer'
  : [V] extends [number | null]
    ? 'integer?'
    : [V] extends [string]
      ? 'text'
      : [V] extends [string | null]
        ? 'text?'
        : [V] extends [Content]
          ? 'content'
          : 'content?';

interface TableShape<R> {
  /** The key columns. They also give the order of the table. */
  readonly key: readonly (keyof R & string)[];
  /** `readRange` reads rows that agree in this many parts of the key. */
  readonly within: number;
  readonly columns: { readonly [C in keyof R & string]: ColumnOf<R[C]> };
}

// Large values come last, so a database can read the small ones without them.
const TASK = {
  topic: 'text',
  uid: 'text',
  version: 'integer',
  status: 'text',
  messageId: 'text?',
  priority: 'integer',
  attempt: 'integer',
  maxAttempts: 'integer?',
  era: 'integer',
  enqueuedAt: 'integer',
  expiresAt: 'integer?',
  leaseId: 'text?',
  worker: 'text?',
  leasedAt: 'integer?',
  leaseUntil: 'integer?',
  changedAt: 'integer',
  keepUntil: 'integer?',
  reason: 'text?',
  taskId: 'text?',
  metadata: 'text?',
  history: 'text?',
  progress: 'content?',
  result: 'content?',
  payload: 'content',
} as const;

export const TABLES: { readonly [T in Table]: TableShape<Rows[T]> } = {
  task: {
    key: ['topic', 'tier', 'id'],
    within: 2,
    columns: { tier: 'integer', id: 'integer', dueAt: 'integer?', ...TASK },
  },
  delayed: { key: ['topic', 'dueAt', 'uid'], within: 1, columns: { dueAt: 'integer', ...TASK } },
  message: {
    key: ['topic', 'key'],
    within: 1,
    columns: {
      topic: 'text',
      key: 'text',
      version: 'integer',
      uid: 'text',
      place: 'text',
      settledAt: 'integer?',
      keepUntil: 'integer?',
      generation: 'integer',
    },
  },
  content: {
    key: ['topic', 'uid', 'name'],
    within: 2,
    columns: { topic: 'text', uid: 'text', name: 'text', version: 'integer', value: 'content' },
  },
  checkpoint: {
    key: ['topic', 'tier'],
    within: 1,
    columns: {
      topic: 'text',
      tier: 'integer',
      version: 'integer',
      nextId: 'integer',
      scanCursor: 'integer',
      completionCursor: 'integer',
      trimmed: 'integer',
      ready: 'integer',
      delayed: 'integer',
      leased: 'integer',
      bytes: 'integer',
      wakeAt: 'integer?',
      readySince: 'integer?',
      leasedAt: 'integer?',
      settledAt: 'integer?',
      openRanges: 'text?',
      trimMarks: 'text?',
    },
  },
  topic: {
    key: ['topic'],
    within: 0,
    columns: {
      topic: 'text',
      version: 'integer',
      settings: 'text',
      era: 'integer',
      purging: 'integer',
      generation: 'integer',
    },
  },
  prefix: {
    key: ['prefix'],
    within: 0,
    columns: { prefix: 'text', version: 'integer', settings: 'text', generation: 'integer' },
  },
  prefixCount: {
    key: ['prefix', 'shard'],
    within: 0,
    columns: { prefix: 'text', shard: 'integer', version: 'integer', done: 'integer', generation: 'integer' },
  },
  schedule: {
    key: ['name'],
    within: 0,
    columns: {
      name: 'text',
      version: 'integer',
      incarnation: 'text',
      topic: 'text',
      pattern: 'text',
      timeZone: 'text',
      priority: 'integer?',
      ttlMs: 'integer?',
      maxAttempts: 'integer?',
      catchUpMs: 'integer',
      paused: 'integer',
      createdAt: 'integer',
      updatedAt: 'integer',
      firedUpTo: 'integer',
      nextAt: 'integer?',
      lastFiredFor: 'integer?',
      lastTask: 'text?',
      fired: 'integer',
      missed: 'integer',
      refusal: 'text?',
      metadata: 'text?',
      payload: 'content',
    },
  },
  apiKey: { key: ['id'], within: 0, columns: { id: 'text', version: 'integer', value: 'text' } },
};

/** The shard of a row. Rows that belong to no topic are in shard 0. */
export function shardOfRow(table: Table, key: object, shards: number): number {
  if (table === 'prefixCount') return (key as KeyOf<'prefixCount'>).shard;
  const isShared = table === 'prefix' || table === 'schedule' || table === 'apiKey';
  return isShared ? 0 : shardOf((key as KeyOf<'topic'>).topic, shards);
}

/** The key of a row. A whole row is also accepted. */
export type KeyOf<T extends Table> = {
  task: Pick<TaskRow, 'topic' | 'tier' | 'id'>;
  delayed: Pick<DelayedRow, 'topic' | 'dueAt' | 'uid'>;
  message: Pick<MessageRow, 'topic' | 'key'>;
  content: Pick<ContentRow, 'topic' | 'uid' | 'name'>;
  checkpoint: Pick<CheckpointRow, 'topic' | 'tier'>;
  topic: Pick<TopicRow, 'topic'>;
  prefix: Pick<PrefixRow, 'prefix'>;
  prefixCount: Pick<PrefixCountRow, 'prefix' | 'shard'>;
  schedule: Pick<ScheduleRow, 'name'>;
  apiKey: Pick<ApiKeyRow, 'id'>;
}[T];
