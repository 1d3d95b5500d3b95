/**
 * All rows that are in memory. Only this file changes them.
 *
 * A decision is a function that reads rows here and puts new ones in their place. It has no `await`, so nothing else can
 * happen in between. If it throws, its changes are undone. If it needs a row that memory lacks, it throws `CacheMiss`. Then
 * the engine loads the row, and runs the decision again.
 *
 *     held ──put──▶ changed ──take──▶ sent to the store ──▶ held, and forgotten when memory is needed
 *                      ▲                    │ the store refuses the commit
 *                      └── as it was ◀──────┘ `revert`
 *
 * A row that is held is newer than any row that is read, so a read never replaces it. If a row is changed or sent while a
 * read is under way, memory keeps it until that read has ended. Otherwise the older row could take its place.
 */
import { COLUMNS } from '../../storage/columns.ts';
import type { Change } from '../../storage/store.ts';
import { type KeyOf, type Rows, TABLES, type Table, type TaskRow } from '../../storage/tables.ts';
import { bytesOf, type CachedRow, type CachedTable, EvictionOrder } from './cached-row.ts';
import { type Prefix, Prefixes } from './prefixes.ts';
import type { SortedTopics } from './sorted-topics.ts';
import { isSettled, isUntouched, Log, type Topic } from './topic.ts';

export type LoadRequest =
  | { readonly [T in CachedTable]: { readonly table: T; readonly keys: readonly KeyOf<T>[] } }[CachedTable]
  | { readonly topic: string }
  | { readonly written: Promise<unknown> }
  /** A range of the tasks of a log. */
  | { readonly log: Log; readonly from: number; readonly limit: number };

/** Rows that a decision needs and memory lacks. It is no Error, because a stack trace costs more than the decision. */
export class CacheMiss {
  readonly requests: readonly LoadRequest[];

  constructor(requests: readonly LoadRequest[]) {
    this.requests = requests;
  }
}

/** Like `map`, but it goes on behind an item that lacks rows. So the engine loads the rows of all items together. */
export function forAll<I, R>(items: readonly I[], decide: (item: I, index: number) => R): R[] {
  const requests: LoadRequest[] = [];
  const results: R[] = [];
  for (let index = 0; index < items.length; index++) {
    try {
      results.push(decide(items[index]!, index));
    } catch (error) {
      if (error instanceof CacheMiss) requests.push(...error.requests);
      // Behind a half-done item, an error means nothing: the decision will be made again.
      else if (requests.length === 0) throw error;
    }
  }
  if (requests.length > 0) throw new CacheMiss(requests);
  return results;
}

interface Step {
  readonly held: CachedRow;
  readonly table: CachedTable;
  readonly before: Rows[CachedTable] | null;
  readonly after: Rows[CachedTable] | null;
}

/** Hears of every change of a row, and of every change that is undone. */
export interface StateObserver {
  onRowChanged(
    state: State,
    table: CachedTable,
    before: Rows[CachedTable] | null,
    after: Rows[CachedTable] | null,
    isRollback: boolean,
  ): void;
  /** A decision is over, or commits were taken back. */
  onDecided(state: State): void;
  /** The log is as the store has it. */
  onRestored(log: Log): void;
  /** The topic has left memory. */
  onEvicted(topic: Topic): void;
  /** A decision was given up: all is as it was before. */
  onAbort(): void;
}

/** This many tasks at the front of a log stay in memory, however long the log is. */
const FRONT_TASKS = 1_000;

export class State {
  readonly topics: SortedTopics;
  readonly prefixes: Prefixes;
  /** About how much memory all topics take, without their cached rows. */
  topicBytes = 0;
  /** Topics in which there is nothing to do, and the commit with the last change of each. */
  readonly #resting = new Map<Topic, number>();
  readonly #observer: StateObserver;
  readonly #mostBytes: number;
  readonly #mostResting: number;
  /** All rows but those of tasks, which are held with their log. */
  readonly #held = new Map<CachedRow['name'], CachedRow>();
  readonly #order = new EvictionOrder();
  #changed: CachedRow[] = [];
  /** Logs and folders whose counts have changed. */
  readonly #changedCounts = new Set<Log | Prefix>();
  /** The changes of the present decision. */
  #steps: Step[] = [];
  #changes = 0;
  /** Commits so far. */
  #taken = 0;
  #bytes = 0;
  /** How often this server has left shards. */
  #leaves = 0;
  /** For each read that is under way, how many changes and commits there were when it began. */
  readonly #reads = new Set<{ readonly since: number; readonly taken: number }>();

  /**
   * @param shards into which topics are divided
   * @param mostBytes rows that are held take no more, besides those that the store does not have yet
   * @param mostResting topics at rest that stay in memory, since many of them are soon used again
   */
  constructor(topics: SortedTopics, follower: StateObserver, shards: number, mostBytes: number, mostResting: number) {
    this.topics = topics;
    this.prefixes = new Prefixes(shards);
    this.#mostResting = mostResting;
    this.#observer = follower;
    this.#mostBytes = mostBytes;
  }

  // ── reading ─────────────────────────────────────────────────────────────────────────────────────────────────────

  /** @throws CacheMiss */
  topic(name: string): Topic {
    const topic = this.topics.get(name);
    if (topic === undefined) throw new CacheMiss([{ topic: name }]);
    return topic;
  }

  /** Null: there is no such row. @throws CacheMiss */
  get<T extends CachedTable>(table: T, key: KeyOf<T>): Rows[T] | null {
    const row = this.peek(table, key);
    if (row === undefined) throw this.#missing(table, [key]);
    return row;
  }

  /** Undefined: memory does not know. */
  peek<T extends CachedTable>(table: T, key: KeyOf<T>): Rows[T] | null | undefined {
    if (table !== 'task') return this.#held.get(nameOf(table, key))?.row as Rows[T] | null | undefined;
    const { topic: name, tier, id } = key as KeyOf<'task'>;
    const topic = this.topics.get(name);
    if (topic === undefined) return undefined;
    const log = topic.find(tier);
    return (log === undefined ? null : taskIn(log, id)) as Rows[T] | null | undefined;
  }

  /** Makes sure that all of these rows can be had at once. @throws CacheMiss */
  need<T extends CachedTable>(table: T, keys: readonly KeyOf<T>[]): void {
    const missing = keys.filter((key) => this.peek(table, key) === undefined);
    if (missing.length > 0) throw this.#missing(table, missing);
  }

  /** The rows with these keys, without those that do not exist. @throws CacheMiss */
  all<T extends CachedTable>(table: T, keys: readonly KeyOf<T>[]): readonly Rows[T][] {
    const rows = keys.map((key) => this.peek(table, key));
    if (rows.includes(undefined)) this.need(table, keys);
    return rows.filter((row) => row != null);
  }

  /** Memory holds a task only with its topic. So the topic is loaded first, or the task would be read for ever. */
  #missing<T extends CachedTable>(table: T, keys: readonly KeyOf<T>[]): CacheMiss {
    const names = table === 'task' ? (keys as readonly KeyOf<'task'>[]).map(({ topic }) => topic) : [];
    const topics = [...new Set(names)].filter((name) => !this.topics.has(name)).map((topic) => ({ topic }));
    return new CacheMiss(topics.length > 0 ? topics : [{ table, keys } as unknown as LoadRequest]);
  }

  // ── deciding ────────────────────────────────────────────────────────────────────────────────────────────────────

  /** Carries out a decision, or nothing of it. */
  attempt<A>(decide: () => A): A | CacheMiss {
    if (this.#steps.length > 0) throw new Error('a decision began inside another one');
    try {
      const answer = decide();
      this.#observer.onDecided(this);
      return answer;
    } catch (error) {
      for (const { held, before } of this.#steps.reverse()) this.#set(held, before, true);
      this.#observer.onAbort();
      if (error instanceof CacheMiss) return error;
      throw error;
    } finally {
      this.#steps = [];
    }
  }

  /**
   * Puts a row in the place of another one.
   * @param before the row as it is now; null: there is none
   * @param after its successor; null: the row is deleted
   */
  put<T extends CachedTable>(table: T, before: Rows[T] | null, after: Rows[T] | null): void {
    const row = (after ?? before)!;
    // A change of a topic's rows changes its counts as well.
    if ('topic' in row && table !== 'schedule') this.topic(row.topic);
    const held = this.#find(table, row as unknown as KeyOf<T>) ?? this.#hold(table, row as never, before);
    if (held === null || held.row !== before)
      throw new Error(`${table}: a decision rests on a row that has changed since`);
    if (after !== null && after.version !== (before?.version ?? 0) + 1) throw new Error(`${table}: wrong version`);
    this.#steps.push({ held, table, before, after });
    this.#set(held, after);
  }

  /** The changes of the present decision so far. */
  get decided(): readonly Change[] {
    return this.#steps as readonly unknown[] as readonly Change[];
  }

  /** The counts or cursors of a log or a folder are about to change. Its row is stored with the next commit. */
  touch(counts: Log | Prefix): void {
    counts.remember();
    if (this.#changedCounts.has(counts)) return;
    this.#changedCounts.add(counts);
    // Memory must keep the topic until this row is stored, also if the decision is undone.
    if (counts instanceof Log && !this.isActive(counts.topic)) this.updateTopicSize(counts.topic);
  }

  #set(held: CachedRow, after: Rows[CachedTable] | null, isRollback = false): void {
    const before = held.row;
    held.row = after;
    held.changedNth = ++this.#changes;
    this.#updateSize(held);
    if (!held.isChanged) {
      held.isChanged = true;
      this.#changed.push(held);
    }
    this.#observer.onRowChanged(this, held.table, before, after, isRollback);
  }

  // ── committing ──────────────────────────────────────────────────────────────────────────────────────────────────

  get hasChanged(): boolean {
    return this.#changed.length + this.#changedCounts.size > 0;
  }

  /** The changes since the last call. */
  take(): readonly Change[] {
    this.#taken++;
    const changes: Change[] = [];
    for (const held of this.#changed) {
      const { table, row, stored } = held;
      if (row !== stored && !isBack(stored, row)) changes.push({ table, before: stored, after: row } as Change);
      held.stored = row;
      held.isChanged = false;
      // A read that began after the change, but before this commit, may lack the row as well.
      held.changedNth = this.#changes;
      // To forget a row that nobody needs is cheaper at once than to let it grow old.
      if (this.#reads.size === 0 && (isOver(table, row) || this.#isFarBehind(held))) this.#drop(held);
      else if (this.#isHeld(held)) this.#order.push(held);
    }
    for (const counts of this.#changedCounts) {
      const after = counts.toRow();
      changes.push({ table: counts.table, before: counts.stored, after } as Change);
      counts.committed(after as never);
    }
    this.#changed = [];
    this.#changedCounts.clear();
    return changes;
  }

  #isHeld(held: CachedRow): boolean {
    return (held.log === null ? this.#held : held.log.held)?.get(held.name) === held;
  }

  /** A long queue does not fit into memory. Then the tasks at its end are read again when their turn comes. */
  #isFarBehind({ log, row }: CachedRow): boolean {
    if (this.#bytes < this.#mostBytes / 2 || log === null) return false;
    const task = row as TaskRow;
    return isUntouched(task) && task.id > log.scanCursor + FRONT_TASKS;
  }

  /**
   * Takes back commits that the store has refused, the last one first, and all that was decided since.
   * @param isHere whether this server still decides about a row
   */
  rollBack(commits: readonly (readonly Change[])[], isHere: (table: Table, row: object) => boolean): void {
    for (const held of this.#changed) if (held.row !== held.stored) this.#set(held, held.stored, true);
    for (const changes of commits) {
      for (const { table, before, after } of changes) {
        const row = (after ?? before) as never;
        if (table === 'checkpoint' || table === 'prefixCount' || !isHere(table, row)) continue;
        const held = this.#find(table, row) ?? this.#hold(table, row, after)!;
        held.stored = before;
        this.#set(held, before, true);
      }
    }
    for (const changes of commits) {
      for (const { table, before, after } of changes) {
        if ((table !== 'checkpoint' && table !== 'prefixCount') || !isHere(table, after!)) continue;
        const counts = table === 'checkpoint' ? this.topic(after!.topic).log(after!.tier) : this.prefixes.find(after!)!;
        counts.stored = before as never;
        this.#changedCounts.add(counts);
      }
    }
    // All that have followed the rows, and logs that were trimmed, are as the store has them.
    for (const counts of this.#changedCounts) {
      counts.restore();
      if (counts instanceof Log) this.#observer.onRestored(counts);
    }
    for (const held of this.#changed) held.isChanged = false;
    this.#changed = [];
    this.#changedCounts.clear();
    this.#observer.onDecided(this);
  }

  // ── what is held ────────────────────────────────────────────────────────────────────────────────────────────────

  /** Keeps rows that are loaded, or changed, from now on until the returned function is called. */
  pin(): () => void {
    const reading = { since: this.#changes, taken: this.#taken };
    this.#reads.add(reading);
    return () => this.#reads.delete(reading);
  }

  /** Reads rows into memory, unless memory has newer ones. If shards were left meanwhile, the rows may be old by now. */
  async load<T>(read: () => Promise<T>, adopt: (found: T) => void): Promise<void> {
    const release = this.pin();
    const leaves = this.#leaves;
    try {
      const found = await read();
      if (leaves === this.#leaves) adopt(found);
    } finally {
      release();
    }
  }

  adopt<T extends CachedTable>(table: T, key: KeyOf<T>, row: Rows[T] | null): void {
    if (this.#find(table, key) === undefined) this.#hold(table, key, row);
  }

  #find<T extends CachedTable>(table: T, key: KeyOf<T>): CachedRow | undefined {
    if (table !== 'task') return this.#held.get(nameOf(table, key));
    const { topic, tier, id } = key as KeyOf<'task'>;
    return this.topics.get(topic)?.find(tier)?.held?.get(id);
  }

  /** Null: the topic of a task is not in memory any more, so its tasks cannot be. */
  #hold<T extends CachedTable>(table: T, key: KeyOf<T>, row: Rows[T] | null): CachedRow | null {
    const log = table === 'task' ? this.#logOf(key as KeyOf<'task'>) : null;
    if (log === undefined) return null;
    const name = log === null ? nameOf(table, key) : (key as KeyOf<'task'>).id;
    const held: CachedRow = {
      table,
      log,
      name,
      row,
      stored: row,
      isChanged: false,
      changedNth: this.#changes,
      bytes: 0,
      older: null,
      newer: null,
    };
    if (log !== null) log.held ??= new Map();
    (log?.held ?? this.#held).set(name, held);
    this.#order.push(held);
    this.#updateSize(held);
    return held;
  }

  #logOf({ topic, tier }: KeyOf<'task'>): Log | undefined {
    return this.topics.get(topic)?.log(tier);
  }

  #drop(held: CachedRow): void {
    const { log, name, bytes } = held;
    this.#order.delete(held);
    const home = log === null ? this.#held : log.held;
    if (!home?.delete(name)) return;
    this.#bytes -= bytes;
    // An empty Map takes 200 bytes, and there may be a million logs.
    if (log !== null && home.size === 0) log.held = null;
  }

  #updateSize(held: CachedRow): void {
    const bytes = bytesOf(held);
    this.#bytes += bytes - held.bytes;
    held.bytes = bytes;
  }

  /** Takes note of the size of a topic, and whether there is anything to do in it. */
  updateTopicSize(topic: Topic): void {
    const bytes = topic.estimatedBytes;
    this.topicBytes += bytes - topic.countedBytes;
    topic.countedBytes = bytes;
    this.#resting.delete(topic);
    // Its last change is in the next commit, if not in an earlier one.
    if (topic.isIdle) this.#resting.set(topic, this.#taken + 1);
  }

  /** Whether there is something to do in a topic, or to delete. */
  isActive(topic: Topic): boolean {
    return !this.#resting.has(topic);
  }

  /** How many bytes of rows each active topic can read ahead, so that all of them fit into the cache. */
  get readAheadBytes(): number {
    return this.#mostBytes / 2 / Math.max(1, this.activeCount);
  }

  get activeCount(): number {
    return this.topics.size - this.#resting.size;
  }

  /**
   * Evicts the oldest topics at rest and the oldest rows, until both are within their bounds. Calls that wait for a read keep
   * what was loaded or changed since they began.
   * @param underWay commits that are not durable yet
   * @param isTight memory is short, so no topic at rest stays
   */
  evict(underWay: number, isTight: boolean): void {
    const [read] = this.#reads;
    const mostResting = isTight ? 0 : this.#mostResting;
    for (const [topic, restingNth] of this.#resting) {
      if (this.#resting.size <= mostResting || restingNth > this.#taken - underWay) break;
      if (read !== undefined && restingNth > read.taken) break;
      this.#resting.delete(topic);
      this.#forgetTopic(topic);
    }
    const since = read?.since ?? Number.POSITIVE_INFINITY;
    for (let held = this.#order.oldest; held !== null && this.#bytes > this.#mostBytes; ) {
      const { newer } = held;
      if (!held.isChanged && held.changedNth < since) this.#drop(held);
      // All later rows are kept for the read too.
      else if (!held.isChanged) return;
      held = newer;
    }
  }

  /** Forgets topics about which another server decides from now on. All changes have to be on their way to the store. */
  leave(isLeft: (topic: string) => boolean): readonly Topic[] {
    this.#leaves++;
    const left = [...this.topics.values()].filter(({ name }) => isLeft(name));
    for (const topic of left) {
      this.#resting.delete(topic);
      this.#forgetTopic(topic);
    }
    this.prefixes.forgetEmpty();
    // The store has the others as well, and it is not worth while to tell them apart.
    for (const held of [...this.#held.values()]) this.#drop(held);
    return left;
  }

  #forgetTopic(topic: Topic): void {
    this.topics.delete(topic.name);
    this.topicBytes -= topic.countedBytes;
    this.#observer.onEvicted(topic);
    this.prefixes.leave(topic.prefix);
    for (const { held } of topic.logs) if (held !== null) for (const one of [...held.values()]) this.#drop(one);
  }
}

/** A task of a log; null: there is none. Undefined: memory does not know. */
export function taskIn(log: Log, id: number): TaskRow | null | undefined {
  const held = log.held?.get(id);
  if (held !== undefined) return held.row as TaskRow | null;
  return id >= log.nextId || id < log.trimmed ? null : undefined;
}

const isOver = (table: CachedTable, row: Rows[CachedTable] | null): boolean =>
  row === null || table === 'content' || (table === 'task' && isSettled(row as TaskRow));

/** Whether a row was deleted, and then put again as it was: there is nothing to write. */
const isBack = (stored: CachedRow['row'], row: CachedRow['row']): boolean =>
  stored?.version === row?.version &&
  Object.keys(row!).every((name) => stored![name as keyof typeof stored] === row![name as keyof typeof row]);

/** The next version of a row. */
export function changed<R extends { readonly version: number }>(row: R, patch: Partial<R>): R {
  // A second spread in one literal takes twice as long.
  const next: R & { version: number } = Object.assign({ ...row }, patch);
  next.version = row.version + 1;
  return next;
}

/** The next version of a task, for the caller to fill in. It is faster than `changed`, whose copies differ in shape for V8. */
export const successor: (row: TaskRow) => { -readonly [C in keyof TaskRow]: TaskRow[C] } = COLUMNS.task.nextVersion;

/** A row's name in memory. It is unique, because only the last part of a key can hold a line break. */
function nameOf<T extends CachedTable>(table: T, key: KeyOf<T>): string {
  // Each task of the client has such a row. Named columns are faster to read than the loop below.
  if (table === 'message') return `\n${(key as KeyOf<'message'>).topic}\n${(key as KeyOf<'message'>).key}`;
  let name: string = table;
  for (const column of TABLES[table as Table].key) name += `\n${key[column as keyof KeyOf<T>]}`;
  return name;
}
