/**
 * The state is everything that a server knows about its topics: cached rows, and the state derived from them.
 *
 * A decision is a function without `await` that reads this state and changes it with `put`, `edit` and `trim`. Each of
 * these records its inverse in the undo log. So a decision applies entirely or not at all, and a refused commit can be
 * rolled back.
 */
import assert from 'node:assert';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import type { TimerPosition } from '../../storage/indexes.ts';
import type { Change, TrimmedRange } from '../../storage/store.ts';
import type { CheckpointRow, KeyOf, PrefixCountRow, Rows, Task } from '../../storage/tables.ts';
import type { CachedTable } from './cache-entry.ts';
import { CacheMiss, type LoadRequest } from './cache-miss.ts';
import { DecisionTooLargeError } from './decision-too-large.ts';
import { assertCheckpoint, InvariantViolation } from './invariants.ts';
import type { NameIndex } from './name-index.ts';
import type { Prefix, Prefixes } from './prefixes.ts';
import type { Residents } from './residents.ts';
import type { Owns, RowCache } from './row-cache.ts';
import { inlineLength } from './task-row.ts';
import { Log, type Topic, taskIn } from './topic.ts';
import { type UndoEntries, UndoLog } from './undo-log.ts';

export type RowChange = Extract<Change, { readonly table: CachedTable }> & {
  /** Null: the row belongs to no topic. */
  readonly topic: Topic | null;
  /** The value of `CacheEntry.stored` at the time of the change. A rollback restores it. */
  readonly stored: Rows[CachedTable] | null;
  /**
   * The value of `Residents.handovers` at the time of the change. If it has risen since, a shard has gone to another
   * server, so a rollback first checks that this server still owns the row.
   */
  readonly handovers: number;
};

/** The columns of a checkpoint that a decision may assign. */
export type CheckpointDraft = {
  -readonly [C in Exclude<keyof CheckpointRow, 'topic' | 'tier' | 'version'>]: CheckpointRow[C];
};

export interface StateObserver {
  /** Runs inside the decision, to update derived state through the undo log. */
  onRowChanged(change: RowChange): void;
  /** Runs after a decision has succeeded, once for each of its row changes. */
  onRowDecided(change: RowChange): void;
  /** Runs after a decision has succeeded, once for each topic that it has changed. */
  onTopicChanged(topic: Topic): void;
  /** Runs after a rollback, once for each topic that the refused commits had changed. */
  onTopicRolledBack(topic: Topic): void;
  onQuarantined(topic: Topic): void;
}

/** The changes of one commit, and the undo entries that roll them back. */
export interface Commit {
  /** The commit's sequence number. The number of a refused commit is not reused, so the sequence can have gaps. */
  readonly number: number;
  readonly changes: readonly Change[];
  readonly trimmed: readonly TrimmedRange[];
  readonly undo: UndoEntries;
  readonly topics: ReadonlySet<Topic>;
}

/** A log or prefix that was changed in place, and its row from before the first change. */
interface Snapshot {
  readonly target: Log | Prefix;
  readonly before: CheckpointRow | PrefixCountRow;
}

/**
 * The changes of one decision. While it runs, each topic, log and prefix that it has changed has `isInDecision` set.
 */
interface Decision {
  readonly rows: RowChange[];
  readonly snapshots: Snapshot[];
  readonly topics: Topic[];
  trimmedRows: number;
  /** How many more bytes of large tasks the decision may rewrite. */
  rewritableBytes: number;
  /** The first topic that the decision has read. Empty: none. */
  firstTopic: string;
}

const newDecision = (rewritableBytes: number): Decision => ({
  rows: [],
  snapshots: [],
  topics: [],
  trimmedRows: 0,
  rewritableBytes,
  firstTopic: '',
});

/** For each log or prefix that was changed since the last commit, its row as the store has it. */
type StoredRows = Map<Log | Prefix, Snapshot['before']>;

export class State {
  readonly undo = new UndoLog();
  readonly residents: Residents;
  readonly topics: NameIndex;
  readonly prefixes: Prefixes;
  readonly #cache: RowCache;
  readonly #observer: StateObserver;
  readonly #owns: Owns;
  #decision = newDecision(0);
  /** The changes for the next commit, apart from dirty rows. */
  #unsent = { trimmed: [] as TrimmedRange[], stored: new Map() as StoredRows, topics: new Set<Topic>() };

  constructor(residents: Residents, observer: StateObserver, owns: Owns) {
    this.residents = residents;
    this.topics = residents.topics;
    this.prefixes = residents.prefixes;
    this.#cache = residents.cache;
    this.#observer = observer;
    this.#owns = owns;
  }

  // ── reading ─────────────────────────────────────────────────────────────────────────────────────────────────────

  /** Returns a resident topic. @throws CacheMiss */
  topic(name: string): Topic {
    const topic = this.topics.get(name);
    if (topic === undefined) throw new CacheMiss([{ topic: name }]);
    this.#decision.firstTopic ||= name;
    return topic;
  }

  /** Returns a cached row. Null: the row does not exist. @throws CacheMiss */
  get<T extends CachedTable>(table: T, key: KeyOf<T>): Rows[T] | null {
    const row = this.peek(table, key);
    if (row === undefined) throw this.#miss(table, [key]);
    return row;
  }

  /** Like `get`, but returns undefined for a cache miss. */
  peek<T extends CachedTable>(table: T, key: KeyOf<T>): Rows[T] | null | undefined {
    if (table !== 'task') return this.#cache.find(table, key)?.row as Rows[T] | null | undefined;
    const { topic: name, tier, id } = key as KeyOf<'task'>;
    const topic = this.topics.get(name);
    if (topic === undefined) return undefined;
    const log = topic.find(tier);
    return (log === undefined ? null : taskIn(log, id)) as Rows[T] | null | undefined;
  }

  /** Ensures that these rows are cached. @throws CacheMiss with all missing keys, so that one read fetches them */
  need<T extends CachedTable>(table: T, keys: readonly KeyOf<T>[]): void {
    const missing = keys.filter((key) => this.peek(table, key) === undefined);
    if (missing.length > 0) throw this.#miss(table, missing);
  }

  /** Returns the rows of these keys that exist. @throws CacheMiss */
  all<T extends CachedTable>(table: T, keys: readonly KeyOf<T>[]): readonly Rows[T][] {
    const rows = keys.map((key) => this.peek(table, key));
    if (rows.includes(undefined)) this.need(table, keys);
    return rows.filter((row) => row != null);
  }

  /**
   * Builds the cache miss for these keys. For tasks of topics that are not resident, the miss asks for the topics
   * instead, because tasks are cached in their topic.
   */
  #miss<T extends CachedTable>(table: T, keys: readonly KeyOf<T>[]): CacheMiss {
    const names = table === 'task' ? (keys as readonly KeyOf<'task'>[]).map(({ topic }) => topic) : [];
    const topics = [...new Set(names)].filter((name) => !this.topics.has(name)).map((topic) => ({ topic }));
    return new CacheMiss(topics.length > 0 ? topics : [{ table, keys } as unknown as LoadRequest]);
  }

  // ── deciding ────────────────────────────────────────────────────────────────────────────────────────────────────

  /**
   * Applies a decision entirely or not at all. If the decision violates an invariant, quarantines the affected topic
   * and runs the decision again. So a call on several topics still serves the healthy ones.
   * @param maxBytes how many bytes of large tasks the decision may rewrite. Each rewrite counts, even of the same row,
   * because a small call can name one large task a thousand times (Q10)
   * @throws the decision's own errors; DecisionTooLargeError; QueueError `topic-damaged` if it changes a quarantined
   * topic
   */
  attempt<A>(decide: () => A, maxBytes = Number.POSITIVE_INFINITY): A | CacheMiss {
    const decision = newDecision(maxBytes);
    this.#decision = decision;
    let answer: A;
    try {
      answer = this.undo.decide(() => runChecked(decide, decision));
    } catch (error) {
      if (error instanceof CacheMiss) return error;
      if (!(error instanceof InvariantViolation)) throw error;
      const topic = this.topic(error.topic);
      if (topic.damage !== null) throw damageError(topic);
      this.quarantine(topic, error.message);
      return this.attempt(decide, maxBytes);
    }
    for (const change of decision.rows) this.#observer.onRowDecided(change);
    for (const topic of decision.topics) {
      this.#unsent.topics.add(topic);
      this.#observer.onTopicChanged(topic);
      this.residents.update(topic);
    }
    return answer;
  }

  /** Makes all changes of a topic fail for as long as the topic is resident. @param fault the violated invariant */
  quarantine(topic: Topic, fault: string): void {
    topic.damage = fault;
    this.#observer.onQuarantined(topic);
  }

  /** The rows that the running decision has changed so far. */
  get changedRows(): readonly Change[] {
    return this.#decision.rows;
  }

  /** The first topic that the running decision has read. Empty: none. */
  get firstTopic(): string {
    return this.#decision.firstTopic;
  }

  /** How many rows the latest decision has deleted with `trim`. A large task counts as several rows. */
  get trimmedRows(): number {
    return this.#decision.trimmedRows;
  }

  /** The topic of each log, and the name of each prefix, that the running decision has edited so far. */
  get editedNames(): readonly string[] {
    return this.#decision.snapshots.map(({ before }) => ('topic' in before ? before.topic : before.prefix));
  }

  /**
   * Replaces a row, and updates the state that is derived from it.
   * @param before the current row. Null: the row does not exist
   * @param after the next version. Null: delete the row
   */
  put<T extends CachedTable>(table: T, before: Rows[T] | null, after: Rows[T] | null): void {
    const row = after ?? before;
    assert(row !== null && (after === null || after.version === (before?.version ?? 0) + 1), 'wrong row version');
    const topic = 'topic' in row && table !== 'schedule' ? this.topic(row.topic) : null;
    if (topic !== null) this.#touch(topic);
    if (before !== null && (table === 'task' || table === 'delayed')) this.#countRewrite(before as Task);
    const cached = this.#cache.adopt(table, row as unknown as KeyOf<T>, before);
    assert(cached?.row === before, 'a decision used an outdated row');
    const { handovers } = this.residents;
    const change = { table, before, after, topic, stored: cached.stored, handovers } as RowChange;
    this.undo.record(this.#restoreRow, change);
    this.#cache.write(cached, after);
    this.#decision.rows.push(change);
    this.#observer.onRowChanged(change);
  }

  #countRewrite(task: Task): void {
    const length = inlineLength(task);
    if (length <= KNOBS.largeRowBytes) return;
    if (this.#decision.rewritableBytes <= 0)
      throw new DecisionTooLargeError('a decision rewrites too many large tasks');
    this.#decision.rewritableBytes -= length;
  }

  readonly #restoreRow = ({ table, before, after, stored, handovers }: RowChange): void => {
    const key = (after ?? before) as KeyOf<CachedTable>;
    if (handovers !== this.residents.handovers && !this.#owns(table, key)) return;
    // Caches the row again, in case it was evicted after its commit was sent.
    const cached = this.#cache.adopt(table, key, after);
    if (cached === null) return;
    this.#cache.write(cached, before);
    cached.stored = stored;
  };

  /** Makes the checkpoint of a log writable until the decision ends. The next commit stores it. */
  edit(log: Log): CheckpointDraft {
    if (!log.isInDecision) {
      this.#touch(log.topic);
      this.#snapshot(log);
    }
    return log;
  }

  /** Makes the sums of all prefixes of a topic writable until the decision ends. @returns the longest prefix */
  editPrefixes(topic: Topic): Pick<Prefix, 'add' | 'countCompleted'> {
    for (let prefix: Prefix | null = topic.prefix; prefix?.isInDecision === false; prefix = prefix.parent)
      this.#snapshot(prefix);
    return topic.prefix;
  }

  /** Makes the lanes and the timer position of a shard's root prefix writable until the decision ends. */
  editRoot(root: Prefix): { lanes: number } & TimerPosition {
    if (!root.isInDecision) this.#snapshot(root);
    return root;
  }

  /**
   * Deletes a range of settled tasks with the next commit.
   * @param rows the cost of the deletion. A large task counts as several rows
   */
  trim(range: TrimmedRange, rows: number): void {
    this.#decision.trimmedRows += rows;
    const { trimmed } = this.#unsent;
    this.undo.record(() => trimmed.pop());
    trimmed.push(range);
  }

  #touch(topic: Topic): void {
    if (topic.damage !== null) throw damageError(topic);
    assert(topic.group !== null, 'a decision changed an evicted topic');
    if (!topic.isInDecision) this.#decision.topics.push(topic);
    topic.isInDecision = true;
  }

  #snapshot(target: Log | Prefix): void {
    const before = target.toRow();
    const { stored } = this.#unsent;
    const isFirstChange = !stored.has(target);
    this.undo.record(restoreSnapshot, target, before, isFirstChange ? stored : null);
    if (isFirstChange) stored.set(target, before);
    this.#decision.snapshots.push({ target, before });
    target.isInDecision = true;
  }

  // ── committing ──────────────────────────────────────────────────────────────────────────────────────────────────

  get hasChanges(): boolean {
    return this.#cache.hasChanges || this.#unsent.stored.size > 0;
  }

  /** The topics with changes that no commit has sent yet. A direct read of the store would miss those changes. */
  get changedTopics(): ReadonlySet<Topic> {
    return this.#unsent.topics;
  }

  /** Collects all changes since the previous commit. */
  takeCommit(): Commit {
    const { trimmed, stored, topics } = this.#unsent;
    this.#unsent = { trimmed: [], stored: new Map(), topics: new Set() };
    const changes = this.#cache.takeChanges();
    for (const [target, before] of stored)
      changes.push({ table: target.table, before: target.isNew ? null : before, after: target.nextRow() } as Change);
    return { number: this.#cache.commits, changes, trimmed, topics, undo: this.undo.seal() };
  }

  /** Rolls back commits that the store has refused, and all later decisions. @param refused the oldest commit first */
  rollBack(refused: readonly Commit[]): void {
    this.undo.rollBack(refused.map(({ undo }) => undo));
    this.#cache.cleanRestored();
    const changedTopics = new Set([...refused, this.#unsent].flatMap(({ topics }) => [...topics]));
    this.#unsent.topics.clear();
    for (const topic of changedTopics) {
      if (topic.isHandedOver) continue;
      this.#observer.onTopicRolledBack(topic);
      this.residents.update(topic);
    }
  }
}

/** Runs a decision, and asserts the invariants of each checkpoint that it has changed. */
function runChecked<A>(decide: () => A, { snapshots, topics }: Decision): A {
  try {
    const answer = decide();
    for (const { target, before } of snapshots)
      if (target instanceof Log) assertCheckpoint(before as CheckpointRow, target, target.open?.size ?? 0);
    return answer;
  } finally {
    for (const { target } of snapshots) target.isInDecision = false;
    for (const topic of topics) topic.isInDecision = false;
  }
}

/**
 * Rolls a log or prefix back to its row from before the decision.
 * @param stored the map of logs and prefixes that the next commit writes. The rollback removes `target` from it. Pass
 * null if an earlier decision has changed `target` too, because the commit must still write that change
 */
function restoreSnapshot(target: Log | Prefix, before: Snapshot['before'], stored: StoredRows | null): void {
  target.restore(before as never);
  stored?.delete(target);
}

/** The error for a call that would change a quarantined topic. */
export const damageError = ({ name, damage }: Pick<Topic, 'name' | 'damage'>): QueueError =>
  new QueueError('topic-damaged', `topic ${name} is damaged: ${damage}. Stop the servers, and run \`ebbmark audit\``);

export const isDamageError = (error: unknown): boolean => error instanceof QueueError && error.code === 'topic-damaged';
