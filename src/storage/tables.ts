/**
 * The tables of a store, with a description of each table and column. The row types, the SQL and CQL of the drivers,
 * and the files in `schema/` all follow from this list.
 *
 * Row objects are immutable: a change replaces the object. Times are milliseconds since 1970.
 */
import { DEAD_TIER } from '../core/bounds.ts';
import { parsingBytes } from '../core/json.ts';
import { shardOf } from '../core/message-keys.ts';
import type { ScheduleRow } from '../core/schedule.ts';

const TOPIC = ['text', 'The name of the topic.'] as const;
const TIER = ['integer', 'The priority level, 0 to 9. Tier 10 holds dead letters.'] as const;
const VERSION = ['integer', '1 for a new row. Each change adds 1.'] as const;

// Large values come last, so that a database can read the small ones without them.
const TASK_COLUMNS = {
  version: VERSION,
  status: ['text', 'ready, leased, done, expired, cancelled, or moved to another row.'],
  messageId: ['text?', "The producer's id for the task. See the table message."],
  priority: ['integer', 'The priority that the producer gave.'],
  attempt: ['integer', 'The number of attempts, including the current one.'],
  maxAttempts: ['integer?', "Null: the topic's setting applies."],
  maxRunMs: ['integer?', "The time-out of an attempt. Null: the topic's setting applies."],
  era: ['integer', "The topic's era at the enqueue. A purge cancels tasks of earlier eras."],
  enqueuedAt: ['integer', 'When the producer enqueued the task.'],
  expiresAt: ['integer?', 'A waiting task expires at this time. Null: never.'],
  leaseId: ['text?', 'The last lease. It stays, so a repeated settlement gets the same answer.'],
  worker: ['text?', 'The worker of the last lease.'],
  leasedAt: ['integer?', 'When the last lease began.'],
  leaseUntil: ['integer?', 'When the last lease ends. A task that is still leased then has stalled.'],
  changedAt: ['integer', 'When the status last changed.'],
  keepUntil: ['integer?', 'The server may delete the ended task after this time.'],
  reason: ['text?', 'Why the task ended or moved.'],
  taskId: ['text?', 'The id that callers knew before the task moved.'],
  metadata: ['text?', "The producer's metadata: a JSON object of strings."],
  history: ['text?', 'Earlier attempts, as JSON.'],
  progress: ['content?', 'The progress that a worker last saved.'],
  result: ['content?', "The result from the worker's ack."],
  payload: ['content', "The producer's data."],
} as const;
const UID = ['text', 'A ULID that identifies the task, also after a move.'] as const;

const DEFINITIONS = {
  task: {
    about:
      'The task table: tasks by topic, priority and auto-increment id. The tasks of one topic and tier form a log. ' +
      'The server deletes ended tasks in ranges.',
    key: ['topic', 'tier', 'id'],
    within: 2,
    columns: {
      topic: TOPIC,
      tier: TIER,
      id: ['integer', 'The auto-increment id: 0, 1, 2, … in each log. See checkpoint.next_id.'],
      uid: UID,
      dueAt: ['integer?', 'A retry waits until this time. Null: no delay.'],
      ...TASK_COLUMNS,
    },
  },
  checkpoint: {
    about:
      'The checkpoint table: one row for each topic and priority, with the scan cursor and the completion cursor. ' +
      'Both only grow, and trimmed ≤ completion_cursor ≤ scan_cursor ≤ next_id. ' +
      'The completion scanner walks the tasks between the two cursors, and re-enqueues stalled ones.',
    key: ['topic', 'tier'],
    within: 1,
    columns: {
      topic: TOPIC,
      tier: ['integer', "As in the table task. Tier 11 counts the topic's delayed tasks."],
      scanCursor: ['integer', 'Each task below this id was leased or has ended.'],
      completionCursor: ['integer', 'Each task below this id has ended.'],
      nextId: ['integer', 'The id that the next task gets.'],
      trimmed: ['integer', 'Each row below this id is deleted.'],
      version: VERSION,
      ready: ['integer', 'The number of ready tasks.'],
      delayed: ['integer', 'The number of tasks that wait for their due time.'],
      leased: ['integer', 'The number of leased tasks.'],
      purgedReady: ['integer', 'How many of the ready tasks a purge has yet to cancel. Callers do not see them.'],
      purgedDelayed: ['integer', 'The same for the delayed tasks.'],
      purgedLeased: ['integer', 'The same for the leased tasks.'],
      bytes: ['integer', 'The size of the ready and delayed tasks.'],
      largeBytes: ['integer', 'No task row below large_until is larger than this. It bounds the memory of a read.'],
      largeUntil: ['integer', 'Each task row from this id on is at most 4 KiB.'],
      wakeAt: ['integer?', 'No waiting task falls due or expires before this time. Null: none will.'],
      readySince: ['integer?', 'No ready task has waited since before this time. Null: none is ready.'],
      leasedAt: ['integer?', "The time of the last lease, for the topic's limits."],
      settledAt: ['integer?', "The time of the last settlement, for the topic's limits."],
      lastLeaseCall: ['integer', "The number of the topic's last lease call that took a task of this log."],
      createdAt: ['integer?', 'When the log got its first task. Null: unknown.'],
      lane: ['integer?', 'The lane in the active index: the tier of the waiting tasks, or 12. Null: the log is idle.'],
      listedAt: ['integer?', 'When the log entered its lane.'],
      timerAt: ['integer?', 'The entry in the timer index: the owner loads the topic at this time. Null: never.'],
      openRanges: ['text?', 'Id ranges that cover all unsettled tasks: [from, to, …, from]. Null: any id.'],
      trimMarks: [
        'text?',
        'When the completion cursor passed which id, for retention: [time, span, id, …, time, span]. An id may be [id, first, last, …], with the ranges of segments above it in which tasks were settled in that span.',
      ],
    },
  },
  message: {
    about:
      'The full-message table: one row for each message id. The row prevents duplicates, and leads to the state of the task. ' +
      'A task that has moved also has a row under its uid.',
    key: ['topic', 'key'],
    within: 1,
    columns: {
      topic: TOPIC,
      key: ['text', '"m" and the message id, or "u" and the uid.'],
      version: VERSION,
      uid: UID,
      place: ['text', 'Where the task is: "TIER.ID" in the table task, or "dDUE" in the table delayed.'],
      settledAt: ['integer?', 'When the task ended. Null: it has not ended.'],
      keepUntil: ['integer?', 'The end of the dedup window. Then the store may delete the row. Null: never.'],
      generation: ['integer', "The topic's generation at the enqueue. Rows of earlier ones do not count."],
      heldBy: ['text?', 'The uid of an earlier task with this message id, which must end first. Null: there is none.'],
      heldDueAt: ['integer?', 'When the held task is due, if the earlier one has ended by then. Null: at once.'],
    },
  },
  producer: {
    about:
      "The receipt of each producer's last call in a shard. A retry of that call gets the same answer, and stores nothing.",
    key: ['name', 'shard'],
    within: 0,
    columns: {
      name: [
        'text',
        "The first prefix of the producer's API key, if any, and a hash of the producer's id and of all those prefixes.",
      ],
      shard: ['integer', 'The receipt covers the topics of this shard.'],
      version: VERSION,
      sequence: ['integer', 'The highest sequence number in the receipt.'],
      keepUntil: ['integer', 'The store may delete the row after this time.'],
      value: ['text', 'For each task its sequence number, a checksum and its result, as JSON.'],
    },
  },
  delayed: {
    about: 'Delayed tasks, by topic and due time. A task moves to the table task when it falls due or ends.',
    key: ['topic', 'dueAt', 'uid'],
    within: 1,
    columns: { topic: TOPIC, dueAt: ['integer', 'When the task becomes ready.'], uid: UID, ...TASK_COLUMNS },
  },
  content: {
    about: 'Large payloads and results. The row of the task holds only "#" and the size, so its updates stay small.',
    key: ['topic', 'uid', 'name'],
    within: 2,
    columns: {
      topic: TOPIC,
      uid: UID,
      name: ['text', '"payload" or "result".'],
      version: VERSION,
      value: ['content', 'The payload or result.'],
    },
  },
  topic: {
    about: 'Topics that have settings of their own, or were purged. Other topics need no row.',
    key: ['topic'],
    within: 0,
    columns: {
      topic: TOPIC,
      version: VERSION,
      settings: ['text', "The topic's settings as JSON, without defaults."],
      era: ['integer', 'The number of purges of the topic.'],
      purging: ['integer', '1: the server has not yet cancelled all tasks of earlier eras.'],
      generation: ['integer', "The number of purges that also freed the topic's message ids."],
      purgeKey: ['text?', 'The idempotency key of the last purge. A retry of that purge cancels no further tasks.'],
    },
  },
  prefix: {
    about: 'Settings for all topics below a prefix. Each server keeps a copy. Slot 0 counts and lists the changes.',
    key: ['slot'],
    within: 0,
    columns: {
      slot: ['integer', 'The number of the row. Rows are reused instead of deleted, so they leave no tombstones.'],
      version: VERSION,
      prefix: ['text', 'For example "crawl/*", or "*" for all topics. Empty: the slot is free.'],
      incarnation: ['integer', 'The version of slot 0 when the prefix took this slot.'],
      settings: ['text', 'The settings, as JSON.'],
      generation: ['integer', 'The number of purges that freed the message ids below the prefix.'],
      purgeKey: ['text?', 'The idempotency key of the last such purge. A retry of that purge changes nothing.'],
      revision: ['integer', 'The version of slot 0 at the last change of the settings ordered and retentionMs.'],
      recent: ['text', 'Only in slot 0: the latest changes, oldest first, as "slot:version slot:version".'],
    },
  },
  prefixCount: {
    about: 'The counts of the tasks below a prefix. The row of the prefix "*" also describes the indexes of its shard.',
    key: ['prefix', 'shard'],
    within: 0,
    columns: {
      prefix: ['text', 'As in the table prefix.'],
      shard: ['integer', 'Each shard counts its own topics.'],
      version: VERSION,
      topics: ['integer', 'The number of active topics.'],
      ready: ['integer', 'The number of ready tasks.'],
      delayed: ['integer', 'The number of tasks that wait for their due time.'],
      leased: ['integer', 'The number of leased tasks.'],
      dead: ['integer', 'The number of dead letters.'],
      done: ['integer', 'The number of completed tasks.'],
      generation: ['integer', 'The generation of the prefix in which the count of completed tasks began.'],
      lanes: ['integer', 'For "*": the lanes of the active index that were ever used, as a bit set.'],
      timersFrom: ['integer?', 'For "*": no checkpoint.timer_at is earlier. Null: the shard never had a timer.'],
      timersFromTopic: ['text?', 'For "*": no timer at exactly timers_from has an earlier topic. Null: any may have.'],
    },
  },
  prefixWalk: {
    about: "The prefix walker's progress. It makes the index entries below a prefix follow the prefix's settings.",
    key: ['slot', 'shard'],
    within: 0,
    columns: {
      slot: ['integer', 'As in the table prefix. The next prefix in that slot reuses the row.'],
      shard: ['integer', 'The owner of each shard walks its topics.'],
      version: VERSION,
      revision: ['integer', 'The prefix.revision that the walk applies.'],
      nextTopic: ['text?', 'The walk goes on at this name. Null: it is finished.'],
    },
  },
  round: {
    about: "The feeder's place in the active index, for recent selections of topics. A restart goes on from there.",
    key: ['shard', 'slot'],
    within: 0,
    columns: {
      shard: ['integer', 'Each shard has its own rounds.'],
      slot: ['integer', 'A hash of the selection gives it a few slots to choose from.'],
      version: VERSION,
      selection: ['text', 'The priorities and the prefix that leases ask for.'],
      nextTopic: ['text', 'The round goes on at this name.'],
      startedAt: ['integer', 'When the round began.'],
      storedAt: ['integer', 'When the row was written. A selection without a free slot replaces the oldest row.'],
    },
  },
  scanner: {
    about: "The completion scanner's progress. The owner of each shard walks one slice of the checkpoint table.",
    key: ['shard'],
    within: 0,
    columns: {
      shard: ['integer', 'The shard, and the number of its slice.'],
      version: VERSION,
      afterTopic: ['text', 'The running pass goes on after this topic. Empty: no pass is in this slice.'],
      startedAt: ['integer', 'When the pass began that has visited this slice last, or is visiting it.'],
      lastStartedAt: ['integer?', 'When the last pass began that has finished this slice. Null: none has.'],
      lastFinishedAt: ['integer?', 'When that pass finished this slice.'],
      repairs: ['text', 'The repairs of all passes, as JSON: a count for each kind.'],
      lastRepairAt: ['integer?', 'The time of the last repair. Null: there was none.'],
    },
  },
  history: {
    about:
      'Rates, backlogs and durations for charts. Each span has a ring of rows, and a new step overwrites the oldest.',
    key: ['span', 'slot'],
    within: 0,
    columns: {
      span: ['text', '5m, 1h, 1d or 7d.'],
      slot: ['integer', 'The position in the ring.'],
      version: VERSION,
      startsAt: ['integer', 'The start of the step.'],
      endsAt: ['integer', 'The row covers the time up to here.'],
      value: ['text', 'The events and counts of the busiest topics and prefixes, as JSON.'],
    },
  },
  schedule: {
    about: 'Schedules. Each firing of a schedule enqueues one task.',
    key: ['name'],
    within: 0,
    columns: {
      name: ['text', 'The name of the schedule.'],
      version: VERSION,
      incarnation: ['text', 'A ULID that tells the schedule from a deleted one of the same name.'],
      topic: ['text', 'The topic that gets the tasks.'],
      pattern: ['text', 'The cron pattern.'],
      timeZone: ['text', 'The time zone of the pattern.'],
      priority: ['integer?', 'The priority of the tasks. Null: the default.'],
      ttlMs: ['integer?', 'The time to live of the tasks. Null: the default.'],
      maxAttempts: ['integer?', 'The attempts of each task. Null: the default.'],
      catchUpMs: ['integer', 'The server skips firings that are overdue by more than this.'],
      paused: ['integer', '1: the schedule does not fire.'],
      createdAt: ['integer', 'When the schedule was created.'],
      updatedAt: ['integer', 'When its definition last changed.'],
      firedUpTo: ['integer', 'The server has enqueued or skipped all firings up to this time.'],
      nextAt: ['integer?', 'The next firing. Null: there is none.'],
      lastFiredFor: ['integer?', 'The time of the last firing that enqueued a task.'],
      lastTasks: ['text', 'The tasks of the last firings, the oldest first, each as ID or ID=OUTCOME.'],
      fired: ['integer', 'The number of firings that enqueued a task.'],
      missed: ['integer', 'The number of skipped firings.'],
      refusal: ['text?', 'Why the topic refused the last firing. Null: it did not.'],
      metadata: ['text?', 'The metadata of the tasks.'],
      payload: ['content', 'The payload of the tasks.'],
    },
  },
  apiKey: {
    about: 'API keys. The table holds only hashes of their secrets.',
    key: ['id'],
    within: 0,
    columns: {
      id: ['text', 'The id of the key.'],
      version: VERSION,
      value: ['text', 'The name, hash, roles and prefixes of the key, as JSON.'],
    },
  },
  seal: {
    about: 'At most one row, written by `ebbmark copy`. While it exists, no server starts on this store.',
    key: ['id'],
    within: 0,
    columns: {
      id: ['text', 'A ULID for the copy. Its source and its target have the same.'],
      version: VERSION,
      state: ['text', 'source or target while the copy is incomplete. Then moved, in the source.'],
      peer: ['text', 'The other store of the copy.'],
      startedAt: ['integer', 'When the copy began.'],
      progress: ['text?', 'In the target: how far the copy has come, as JSON.'],
    },
  },
} as const;

/** JSON text, or bytes. */
export type Content = string | Uint8Array;

/** The value of each column type. A `?` marks a column that can be null. */
interface Values {
  integer: number;
  'integer?': number | null;
  text: string;
  'text?': string | null;
  content: Content;
  'content?': Content | null;
}
export type Column = readonly [type: keyof Values, about: string];
export type Table = keyof typeof DEFINITIONS;

type FieldsOf<C extends Readonly<Record<string, Column>>> = { readonly [N in keyof C]: Values[C[N][0]] };
type RowOf<T extends Table> = FieldsOf<(typeof DEFINITIONS)[T]['columns']>;

const TASK_STATUSES = ['ready', 'leased', 'moved', 'done', 'expired', 'cancelled'] as const;
export type TaskStatus = (typeof TASK_STATUSES)[number];

/** The columns that the tables `task` and `delayed` share. */
export interface Task extends Omit<RowOf<'delayed'>, 'dueAt'> {
  readonly status: TaskStatus;
}
export interface TaskRow extends Task, Pick<RowOf<'task'>, 'tier' | 'id' | 'dueAt'> {}
export interface DelayedRow extends Task, Pick<RowOf<'delayed'>, 'dueAt'> {}
export interface ContentRow extends RowOf<'content'> {
  readonly name: 'payload' | 'result';
}
export type CheckpointRow = RowOf<'checkpoint'>;
export type MessageRow = RowOf<'message'>;
export type ProducerRow = RowOf<'producer'>;
export type TopicRow = RowOf<'topic'>;
export type PrefixRow = RowOf<'prefix'>;
export type PrefixCountRow = RowOf<'prefixCount'>;
export type ScannerRow = RowOf<'scanner'>;
export type HistoryRow = RowOf<'history'>;
export type ApiKeyRow = RowOf<'apiKey'>;
export interface SealRow extends RowOf<'seal'> {
  readonly state: 'source' | 'target' | 'moved';
}

/** Rows whose type is narrower than their columns. */
interface NarrowRows {
  readonly task: TaskRow;
  readonly delayed: DelayedRow;
  readonly content: ContentRow;
  readonly schedule: ScheduleRow;
  readonly seal: SealRow;
}
export type Rows = { readonly [T in Table]: T extends keyof NarrowRows ? NarrowRows[T] : RowOf<T> };

/** The key of a row. A whole row also serves as its key. */
export type KeyOf<T extends Table> = {
  [K in Table]: Pick<Rows[K], (typeof DEFINITIONS)[K]['key'][number] & keyof Rows[K]>;
}[T];

interface TableShape<R> {
  readonly about: string;
  /** The key columns, in the order in which they sort the table. */
  readonly key: readonly (keyof R & string)[];
  /** The number of leading key columns that are equal in all rows of one `readRange`. */
  readonly within: number;
  /** All columns, the key columns first. */
  readonly columns: { readonly [C in keyof R & string]: Column };
}

export const TABLES: { readonly [T in Table]: TableShape<Rows[T]> } = DEFINITIONS;

export const columnsOf = (table: Table): Readonly<Record<string, Column>> => TABLES[table].columns;

export const isContent = (table: Table, column: string): boolean => columnsOf(table)[column]![0].startsWith('content');

/** The name of a table or column in SQL and CQL: `messageId` becomes `message_id`. */
export const snakeCase = (name: string): string => name.replace(/[A-Z]/g, (letter) => `_${letter.toLowerCase()}`);

/** Whether the store itself deletes the rows of a table, some time after their `keepUntil`. */
export const expires = (table: Table): table is 'message' | 'producer' => table === 'message' || table === 'producer';

/** The tier of the checkpoint that counts a topic's delayed tasks. */
export const DELAYED_TIER = DEAD_TIER + 1;

/** A log is active while it has tasks, or rows that await deletion. */
export const isActive = ({
  nextId,
  trimmed,
  delayed,
}: Pick<CheckpointRow, 'nextId' | 'trimmed' | 'delayed'>): boolean => trimmed < nextId || delayed > 0;

/**
 * Builds the text that a task's row holds in place of a value in the table `content`. Example: `#5000+120`, where 5000
 * is `contentBytes`, and 120 is `contentGrowth`. No JSON begins with `#`.
 */
export const contentRef = (value: Content): string => `#${contentBytes(value)}+${parsingBytes(value)}`;
export const isContentRef = (content: Content | null): boolean =>
  typeof content === 'string' && content.startsWith('#');

/**
 * Whether a task's row lacks an essential column. This happens on Cassandra if the row's first write is lost: the row
 * then has only the columns of later updates.
 */
export const isFragment = ({ enqueuedAt, uid, status }: Task): boolean =>
  enqueuedAt === null || uid === '' || !TASK_STATUSES.includes(status);

/** The placeholder for a value whose cell, or one of whose chunks, is missing. It is not valid JSON. */
export const LOST_CONTENT = '@lost';

/** The size in bytes of a value, or of the value behind a reference. Text counts as UTF-8. */
export const contentBytes = (content: Content | null): number =>
  content === null
    ? 0
    : isContentRef(content)
      ? Number.parseInt((content as string).slice(1), 10)
      : Buffer.byteLength(content);

/** The extra bytes of memory that a value takes once it is parsed. It also accepts a `contentRef`. */
export const contentGrowth = (content: Content | null): number =>
  isContentRef(content) ? Number((content as string).split('+')[1] ?? 0) : parsingBytes(content);

const TABLES_OF_SHARDS: ReadonlySet<Table> = new Set(['prefixCount', 'prefixWalk', 'producer', 'round', 'scanner']);

/** The shard of a row. Rows that belong to no topic are in shard 0. */
export function shardOfRow(table: Table, key: object, shards: number): number {
  if (TABLES_OF_SHARDS.has(table)) return (key as KeyOf<'scanner'>).shard;
  const isShared = table === 'prefix' || table === 'schedule' || table === 'apiKey' || table === 'history';
  return isShared || table === 'seal' ? 0 : shardOf((key as KeyOf<'topic'>).topic, shards);
}
