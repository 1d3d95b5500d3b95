/** The store in memory, for tests, the simulator and `ebbmark/testing`. Its content ends with the process. */
import { SEGMENT_SIZE } from '../core/bounds.ts';
import { compareNames } from '../core/names.ts';
import { type AuditableStore, logsInOrder } from './auditable-store.ts';
import { afterTopic, type CheckpointWalk, wholeTopics } from './checkpoint-walk.ts';
import {
  type ActiveEntry,
  type ActivePage,
  activePage,
  compareTimers,
  type TimerEntry,
  type TimerPage,
  timerPage,
} from './indexes.ts';
import {
  type Change,
  FencedError,
  type Page,
  type Paged,
  pageOf,
  StoreDamagedError,
  StoreUnavailableError,
  type TrimmedRange,
} from './store.ts';
import { type CheckpointRow, isContentRef, type KeyOf, type Rows, TABLES, type Table, type TaskRow } from './tables.ts';

/** The size above which content gets its own row. The same value as on SQLite. */
const LARGE_BYTES = 4_096;

type Row = Rows[Table];
type Value = string | number;

/** The rows with the same partition key (the first `within` key columns), sorted by the rest of the key. */
type Partition = Row[];

/**
 * The rows of a store in memory. They survive a simulated restart: opening a new store on them fences the previous one.
 */
export class MemoryTables {
  owner: MemoryStore | null = null;
  readonly #tables = Object.fromEntries(Object.keys(TABLES).map((table) => [table, new Map()])) as Record<
    Table,
    Map<string, Partition>
  >;

  find(table: Table, key: object): Row | null {
    const partition = this.#partition(table, key);
    const row = partition[lowerBound(table, partition, key)];
    return row !== undefined && compare(table, row, key) === 0 ? row : null;
  }

  from(table: Table, key: object, limit: number): readonly Row[] {
    const partition = this.#partition(table, key);
    const first = lowerBound(table, partition, key);
    return partition.slice(first, first + limit);
  }

  /** The rows after a key, across partitions. */
  page(table: Table, after: object | null, limit: number): readonly Row[] {
    const rows = [...this.#tables[table].values()].flat();
    const later = after === null ? rows : rows.filter((row) => compareWhole(table, row, after) > 0);
    return later.sort((a, b) => compareWhole(table, a, b)).slice(0, limit);
  }

  /** See `Indexes.readActive`. It has no index, and searches all checkpoints. */
  active(lanes: readonly number[], from: string, limit: number): ActivePage {
    const entries: ActiveEntry[] = [];
    for (const logs of this.#tables.checkpoint.values() as Iterable<readonly CheckpointRow[]>) {
      const log = logs.find(({ lane }) => lane !== null && lanes.includes(lane));
      if (log && compareNames(log.topic, from) >= 0) entries.push({ topic: log.topic, listedAt: log.listedAt! });
    }
    return activePage(entries.sort((a, b) => compareNames(a.topic, b.topic)).slice(0, limit), limit);
  }

  /** See `Indexes.readTimers`. */
  timers(from: TimerEntry, limit: number): TimerPage {
    const entries: TimerEntry[] = [];
    for (const logs of this.#tables.checkpoint.values() as Iterable<readonly CheckpointRow[]>) {
      for (const { timerAt, topic } of logs)
        if (timerAt !== null && compareTimers({ timerAt, topic }, from) >= 0) entries.push({ timerAt, topic });
    }
    return timerPage(entries.sort(compareTimers).slice(0, limit), limit);
  }

  /** Applies all changes or none. @throws StoreDamagedError if a row has another version than `before` */
  apply(changes: readonly Change[]): void {
    for (const { table, before, after } of changes) {
      const key = (after ?? before)!;
      const [found, expected] = [this.find(table, key)?.version ?? null, before?.version ?? null];
      if (found === expected) continue;
      const shown = JSON.stringify(TABLES[table].key.map((part) => partOf(key, part)));
      throw new StoreDamagedError(`${table} ${shown} has version ${found}, not ${expected}`);
    }
    for (const { table, before, after } of changes) {
      const partition = this.#partition(table, (after ?? before)!);
      const at = lowerBound(table, partition, (after ?? before)!);
      partition.splice(at, before === null ? 0 : 1, ...(after === null ? [] : [after]));
    }
  }

  trim({ topic, tier, from, to }: TrimmedRange): void {
    const partition = this.#partition('task', { topic, tier });
    const first = lowerBound('task', partition, { topic, tier, id: from });
    const count = lowerBound('task', partition, { topic, tier, id: to }) - first;
    for (const { uid, payload, result } of partition.splice(first, count) as TaskRow[]) {
      if (isContentRef(payload) || isContentRef(result)) this.#partition('content', { topic, uid }).length = 0;
    }
  }

  #partition(table: Table, key: object): Partition {
    const { key: parts, within } = TABLES[table];
    let name = '';
    for (let index = 0; index < within; index++) name += `${partOf(key, parts[index]!)}\n`;
    const known = this.#tables[table].get(name);
    if (known !== undefined) return known;
    const partition: Partition = [];
    this.#tables[table].set(name, partition);
    return partition;
  }
}

const partOf = (row: object, column: string): Value => (row as Record<string, Value>)[column]!;

const compareWhole = (table: Table, a: object, b: object): number => compare(table, a, b, 0);

/** Compares two rows of one partition by their keys. */
function compare(table: Table, a: object, b: object, from = TABLES[table].within): number {
  const { key } = TABLES[table];
  for (let index = from; index < key.length; index++) {
    const [one, other] = [partOf(a, key[index]!), partOf(b, key[index]!)];
    if (one !== other) return one < other ? -1 : 1;
  }
  return 0;
}

function lowerBound(table: Table, partition: Partition, key: object): number {
  let [low, high] = [0, partition.length];
  // New rows usually belong at the end.
  if (high > 0 && compare(table, partition[high - 1]!, key) < 0) return high;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (compare(table, partition[middle]!, key) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

export class MemoryStore implements AuditableStore {
  readonly description = 'memory';
  readonly shards = 1;
  readonly file = null;
  readonly trimRows = Number.POSITIVE_INFINITY;
  readonly largeBytes = LARGE_BYTES;
  readonly segmentSize: number;
  readonly now: () => number;
  readonly #tables: MemoryTables;
  #isClosed = false;

  constructor(tables: MemoryTables, now: () => number, segmentSize = SEGMENT_SIZE) {
    this.segmentSize = segmentSize;
    this.#tables = tables;
    this.now = now;
    tables.owner = this;
  }

  isFull(): boolean {
    return false;
  }

  async ping(): Promise<void> {
    this.#checkOpen();
  }

  async close(): Promise<void> {
    this.#isClosed = true;
  }

  async read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]> {
    this.#checkOpen();
    return keys.map((key) => this.#tables.find(table, key) as Rows[T] | null);
  }

  async readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
  ): Promise<readonly Rows[T][]> {
    this.#checkOpen();
    return this.#tables.from(table, from, limit) as readonly Rows[T][];
  }

  async readActive(_shard: number, lanes: readonly number[], from: string, limit: number): Promise<ActivePage> {
    this.#checkOpen();
    return this.#tables.active(lanes, from, limit);
  }

  async readTimers(_shard: number, from: TimerEntry, limit: number): Promise<TimerPage> {
    this.#checkOpen();
    return this.#tables.timers(from, limit);
  }

  async readPage<T extends Paged>(table: T, after: KeyOf<T> | null, limit: number): Promise<Page<T>> {
    return pageOf(await this.scan(table, after, limit), limit);
  }

  async scan<T extends Table>(table: T, after: KeyOf<T> | null, limit: number): Promise<readonly Rows[T][]> {
    this.#checkOpen();
    return this.#tables.page(table, after, limit) as readonly Rows[T][];
  }

  /** This store keeps no indexes, so there are no entries to check or repair. */
  readonly checkpoints: CheckpointWalk = {
    page: async (_slice, after, limit) => wholeTopics(await this.scan('checkpoint', afterTopic(after), limit), limit),
    unindexed: async () => [],
    reindex: async () => {},
  };

  logsOfTasks(): AsyncIterable<KeyOf<'checkpoint'>> {
    return logsInOrder(async (table, after) => (await this.scan(table, after, 1))[0]);
  }

  async commit(changes: readonly Change[], trimmed: readonly TrimmedRange[]): Promise<void> {
    this.#checkOpen();
    if (this.#tables.owner !== this) throw new FencedError('the store in memory was opened again');
    this.#tables.apply(changes);
    for (const range of trimmed) this.#tables.trim(range);
  }

  #checkOpen(): void {
    if (this.#isClosed) throw new StoreUnavailableError('the store in memory is closed');
  }
}
