/**
 * The store on Cassandra. A change passes four parts:
 *
 *     commit ──▶ row buffer ──group commit──▶ journal ──write-behind──▶ tables
 *
 * A commit resolves when the journal has it. Until the tables have it too, each read merges them with the row buffer.
 */

import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { compareNames } from '../../core/names.ts';
import { withTimeout } from '../../core/runtime.ts';
import type { AuditableStore, LogOfTasks, Scanned } from '../auditable-store.ts';
import {
  type ActivePage,
  activePage,
  compareTimers,
  mergeActivePages,
  type TimerEntry,
  type TimerPage,
  timerPage,
} from '../indexes.ts';
import { assertUnsealed } from '../seal.ts';
import {
  type Change,
  type DelayedPage,
  delayedAfter,
  type Page,
  type Paged,
  StoreDamagedError,
  StoreUnavailableError,
  type TrimmedRange,
  type WriteAhead,
} from '../store.ts';
import { type KeyOf, type Rows, shardOfRow, type Table } from '../tables.ts';
import { maxRetainedBytes, maxUnwrittenBytes } from './buffer-limits.ts';
import { firstSorted } from './first-sorted.ts';
import type { Journal } from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import { LargeContent } from './large-content.ts';
import { hasParts, partitionName, type Row, rowName } from './partition-layout.ts';
import { PlaceholderMerger } from './placeholder-merger.ts';
import { RangeRead } from './range-read.ts';
import { RecordBatcher } from './record-batcher.ts';
import { RowBuffer } from './row-buffer.ts';
import { type Shard, ShardTable } from './shard-table.ts';
import { TableWriter } from './table-writer.ts';
import { TokenRangeWalk } from './token-range-walk.ts';
import { HEAD_COLUMNS, META, wideTableOf } from './wide-tables.ts';
import { FLUSH_TIMEOUT_MS, WriteBehind } from './write-behind.ts';

/** A server is ready even if it cannot read these tables, because it can still enqueue, lease and settle. */
const NOT_NEEDED_FOR_TASKS = new Set((['history', 'scanner', 'prefixWalk', 'schedule'] as const).map(wideTableOf));

export class CassandraStore implements AuditableStore {
  readonly description: string;
  readonly shards: number;
  readonly segmentSize = KNOBS.segmentSize;
  readonly file = null;
  /** The most rows in one trim. Each trimmed segment adds a deletion to the journal record, whose size is limited. */
  readonly trimRows = 20 * KNOBS.segmentSize;
  readonly largeBytes = Number.POSITIVE_INFINITY;
  readonly shardTable: ShardTable;
  /** Runs at the end of `close`. */
  onClose = async (): Promise<void> => {};
  readonly checkpoints: TokenRangeWalk;
  readonly #keyspace: Keyspace;
  readonly #journal: Journal;
  readonly #large: LargeContent;
  readonly #buffer: RowBuffer;
  readonly #commits: RecordBatcher;
  readonly #writeBehind: WriteBehind;
  readonly #merger: PlaceholderMerger;
  #closing: Promise<void> | null = null;

  /** @param isTenantActive see `Environment.isTenantActive` */
  constructor(keyspace: Keyspace, journal: Journal, isTenantActive = () => false) {
    const { database, runtime } = keyspace;
    const writer = new TableWriter(keyspace, journal);
    keyspace.reads.isPaced = isTenantActive;
    this.#buffer = new RowBuffer(runtime.monotonic, keyspace.shards);
    this.description = database.name;
    this.shards = keyspace.shards;
    this.#keyspace = keyspace;
    this.#journal = journal;
    this.checkpoints = new TokenRangeWalk(keyspace, this.#buffer, this);
    this.#large = new LargeContent(writer, runtime);
    this.shardTable = new ShardTable(keyspace, journal, writer, () => this.#commit([], []));
    this.#merger = new PlaceholderMerger(database, writer, this.#buffer, this.shardTable);
    this.#writeBehind = new WriteBehind(keyspace, journal, writer, this.#buffer, isTenantActive);
    this.#commits = new RecordBatcher(runtime, journal, this.#buffer, this.#large, this.#writeBehind, () => {
      // Flushes once the buffer is a quarter full. A few large tasks could fill it before the regular write is due.
      const { bytes, retainedBytes } = this.#buffer;
      if (bytes > maxUnwrittenBytes() / 4 || retainedBytes > maxRetainedBytes() / 4) this.#writeBehind.writeNow();
      this.#writeBehind.schedule();
    });
  }

  now(): number {
    return this.#keyspace.clock.now();
  }

  readonly owns = (shard: number): boolean => this.shardTable.owns(shard);

  isFull(): boolean {
    return this.#buffer.bytes + this.#writeBehind.stalledBytes > maxUnwrittenBytes();
  }

  readonly isBehind = (): boolean => this.#writeBehind.isBehind;

  readonly hasNoRoomFor = ({ table, before, after }: Change): boolean => {
    const partition = this.#mayRead(table) ? undefined : this.#buffer.partition(table, (after ?? before)!);
    return partition !== undefined && this.#writeBehind.isStalled(partition);
  };

  async ping(): Promise<void> {
    const { database, breaker, clock } = this.#keyspace;
    if (this.#commits.fenced !== null) throw this.#commits.fenced;
    await database.read({ table: META, key: { name: 'schema' } });
    // A server that cannot read tasks cannot hand them out, so it is not ready.
    await this.#untilReadable('task');
    await breaker.checkTables(NOT_NEEDED_FOR_TASKS);
    if (!clock.isSure) {
      const why = 'the server does not know the time of the database, or its clock has jumped';
      throw new StoreUnavailableError(`${this.description}: ${why}`);
    }
  }

  /**
   * Reads rows by key. All returned rows are from one moment, because no `await` follows the final merge of the fetched
   * rows with the row buffer.
   */
  async read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]> {
    if (!this.#mayRead(table)) await this.#untilReadable(table);
    return this.#readContent(table, keys, async () => {
      const stored = new Map<string, Row | null>();
      for (;;) {
        // Takes each row from the buffer, or else from the rows fetched so far. The loop repeats until no row is
        // missing, because the buffer may evict a row while others are being fetched.
        const rows = keys.map((key) => {
          const unwritten = this.#buffer.find(table, key);
          if (unwritten !== undefined) return unwritten;
          const row = stored.get(fullName(table, key));
          return row && this.#keyspace.reader.checkContent(table, row);
        });
        const missing = keys.filter((_, index) => rows[index] === undefined);
        if (missing.length === 0) return rows as (Rows[T] | null)[];
        for (const key of missing) stored.set(fullName(table, key), null);
        for (const row of await this.#keyspace.reader.find(table, missing)) stored.set(fullName(table, row), row);
      }
    });
  }

  async readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
    endId = Number.POSITIVE_INFINITY,
  ): Promise<readonly Rows[T][]> {
    if (!this.#mayRead(table)) await this.#untilReadable(table);
    if (table === 'task') return (await this.#tasks(from as KeyOf<'task'>, limit, endId)) as readonly Rows[T][];
    return (await this.#range(table, from, limit)) as readonly Rows[T][];
  }

  /**
   * Runs a read of rows that may have large content. If chunks are missing, only the shard's owner reports damage. On
   * another server, the cause may be a deletion in progress, which only the owner's row buffer shows.
   * @throws QueueError `not-owner` if the read finds damage, but this server did not own the shard for the whole read
   */
  #readContent<T>(table: Table, keys: readonly object[], read: () => Promise<T>): Promise<T> {
    if (!hasParts(table)) return this.#buffer.during(table, keys, read);
    const isStillOwner = this.shardTable.watchOwnership(keys.map((key) => shardOfRow(table, key, this.shards)));
    return this.#buffer.during(table, keys, read).catch((error: unknown) => {
      throw error instanceof StoreDamagedError && !isStillOwner() ? new QueueError('not-owner') : error;
    });
  }

  #mayRead(table: Table): boolean {
    if (table !== 'task' && table !== 'delayed') return true;
    return this.#buffer.retainedBytes + this.#writeBehind.stalledBytes <= maxRetainedBytes();
  }

  #untilReadable(table: Table): Promise<void> {
    return this.#writeBehind.flush(() => this.#mayRead(table));
  }

  readonly readTaskHeads = (from: KeyOf<'task'>, limit: number): Promise<readonly Rows['task'][]> =>
    this.#tasks(from, limit, from.id + limit, HEAD_COLUMNS.task) as Promise<readonly Rows['task'][]>;

  /** Reads tasks of a log, from as many segments as needed. It reads no segment that begins at `endId` or later. */
  #tasks(
    { topic, tier, id }: KeyOf<'task'>,
    limit: number,
    endId: number,
    columns?: readonly string[],
  ): Promise<readonly Row[]> {
    return this.#readContent('task', [{ topic }], async () => {
      const segments: RangeRead[] = [];
      const found = () => segments.flatMap((segment) => segment.rows(limit));
      for (let next = id; ;) {
        const rows = found();
        if (rows.length >= limit) return rows.slice(0, limit);
        if (segments.at(-1)?.isEnd ?? true) {
          if (next >= endId) return rows;
          // A segment can be empty in the middle of a log, so only the checkpoint tells where the log ends.
          const [log] = segments.length === 0 ? [] : await this.read('checkpoint', [{ topic, tier }]);
          if (log !== undefined && (log?.nextId ?? 0) <= next) return found().slice(0, limit);
          segments.push(this.#rangeRead('task', '>=', { topic, tier, id: next }));
          next = (Math.floor(next / KNOBS.segmentSize) + 1) * KNOBS.segmentSize;
        }
        await segments.at(-1)!.fetch(limit - rows.length, columns);
      }
    });
  }

  readonly readDelayed = async (from: KeyOf<'delayed'>, limit: number, onlyHeads = false): Promise<DelayedPage> => {
    if (!this.#mayRead('delayed')) await this.#untilReadable('delayed');
    return this.#readContent('delayed', [from], async () => {
      const read = this.#rangeRead('delayed', '>=', from);
      await read.fetch(limit, onlyHeads ? HEAD_COLUMNS.delayed : undefined);
      const { rows, last } = read.page(limit);
      return { rows: rows as readonly Rows['delayed'][], next: last && delayedAfter(last as KeyOf<'delayed'>) };
    });
  };

  readPage<T extends Paged>(table: T, after: KeyOf<T> | null, limit: number): Promise<Page<T>> {
    return this.#buffer.during(table, null, async () => {
      const merge = this.#merger.beforeRead(table);
      const read = this.#rangeRead(table, '>', after);
      await read.fetch(limit, HEAD_COLUMNS[table]);
      if (!read.isEnd && read.rows(1).length === 0) {
        const run = await read.skipPlaceholders();
        if (run !== null) merge(run);
        await read.fetch(limit, HEAD_COLUMNS[table]);
      }
      return read.page(limit) as unknown as Page<T>;
    });
  }

  readActive(shard: number, lanes: readonly number[], from: string, limit: number): Promise<ActivePage> {
    return this.#buffer.during('checkpoint', null, async () => {
      const pages = await Promise.all(lanes.map((lane) => this.#keyspace.indexes.active(shard, lane, from, limit)));
      const entries = [...this.#buffer.checkpointsOf(shard)]
        .filter(({ lane, topic }) => lane !== null && lanes.includes(lane) && compareNames(topic, from) >= 0)
        .map(({ topic, listedAt }) => ({ topic, listedAt: listedAt! }));
      const first = firstSorted(entries, limit, (a, b) => compareNames(a.topic, b.topic));
      return mergeActivePages([...pages, activePage(first, limit)]);
    });
  }

  readTimers(shard: number, from: TimerEntry, limit: number): Promise<TimerPage> {
    return this.#buffer.during('checkpoint', null, async () => {
      const { entries, next } = await this.#keyspace.indexes.timers(shard, from, limit);
      const unwritten = [...this.#buffer.checkpointsOf(shard)]
        .flatMap(({ timerAt, topic }) => (timerAt === null ? [] : { timerAt, topic }))
        .filter((timer) => compareTimers(timer, from) >= 0 && compareTimers(timer, next!) < 0);
      const all = firstSorted([...entries, ...unwritten], limit + 1, compareTimers);
      return all.length > limit ? timerPage(all.slice(0, limit), limit) : { entries: all, next };
    });
  }

  /** Reads at most `limit` rows of one partition, starting at a key. */
  #range(table: Table, from: object, limit: number): Promise<readonly Row[]> {
    return this.#readContent(table, [from], async () => {
      const read = this.#rangeRead(table, '>=', from);
      for (;;) {
        await read.fetch(limit);
        const rows = read.rows(limit);
        if (read.isEnd || rows.length === limit) return rows;
      }
    });
  }

  #rangeRead(table: Table, operator: '>=' | '>', key: object | null): RangeRead {
    return new RangeRead(this.#keyspace.reader, this.#buffer, table, operator, key);
  }

  tolerateLostContent(): void {
    this.#keyspace.reader.toleratesLostContent = true;
  }

  /** Reads a page of a whole table. It flushes the row buffer first, because a scan reads only the tables. */
  async scan<T extends Scanned>(table: T, after: KeyOf<T> | null, limit: number): Promise<readonly Rows[T][]> {
    await this.#writeBehind.drain();
    return (await this.#keyspace.reader.scan(table, after, limit)) as unknown as readonly Rows[T][];
  }

  async readSegment(from: KeyOf<'task'>, limit: number): Promise<readonly Rows['task'][]> {
    if (!this.#mayRead('task')) await this.#untilReadable('task');
    return (await this.#range('task', from, limit)) as readonly Rows['task'][];
  }

  async *logsOfTasks(): AsyncGenerator<LogOfTasks> {
    await this.#writeBehind.drain();
    const { reader } = this.#keyspace;
    let last: LogOfTasks | null = null;
    for (const places of [reader.placesOf('task'), reader.placesOf('delayed')]) {
      for await (const page of places) {
        for (const place of page) {
          // Yields each segment of a log only once. Its tasks are adjacent in the scan, so comparing with `last` is
          // enough.
          if (place.topic !== last?.topic || place.tier !== last.tier || place.segment !== last.segment) yield place;
          last = place;
        }
      }
    }
  }

  commit(changes: readonly Change[], trimmed: readonly TrimmedRange[], onRefused = () => {}): Promise<void> {
    // An empty commit (a heartbeat) needs no trusted clock. Refusing it would make peers presume this server dead.
    const isOnTime = this.#keyspace.clock.vouch() || changes.length + trimmed.length === 0;
    if (isOnTime || this.#commits.fenced !== null) return this.#commit(changes, trimmed, onRefused);
    onRefused();
    const why = 'the machine was suspended, or a clock has jumped; the server is reading the time of the database';
    return Promise.reject(new StoreUnavailableError(`${this.description}: ${why}`));
  }

  #commit(changes: readonly Change[], trimmed: readonly TrimmedRange[], onRefused = () => {}): Promise<void> {
    if (this.#closing !== null) return Promise.reject(new StoreUnavailableError(`${this.description} is closed`));
    if (this.#commits.fenced !== null) return Promise.reject(this.#commits.fenced);
    const durable = this.#commits.add(this.#buffer.send(changes, trimmed), onRefused);
    // Writes prefix settings and API keys to the tables without the usual delay. A call that changes them waits until
    // the tables have the change (`cluster/until-written.ts`).
    for (const awaited of ['prefix', 'apiKey'] as const) {
      const partition = changes.some(({ table }) => table === awaited) && this.#buffer.partition(awaited, {});
      if (partition) durable.then(() => this.#writeBehind.writeNow(partition)).catch(() => {});
    }
    return durable;
  }

  readonly writeAhead = (changes: readonly Change[]): WriteAhead | null =>
    this.#large.writeAhead(changes, () => this.#journal.nextTime());

  /**
   * Checks that `ebbmark copy` has not sealed the keyspace. It reads no journal, because a copy flushes its seal to the
   * table `seal` before it starts.
   * @throws StoreSealedError
   */
  assertUnsealed(): Promise<void> {
    return assertUnsealed(this.description, this.#keyspace.reader);
  }

  /** The shards with rows whose writes to the tables are failing. These shards cannot move until the writes succeed. */
  get stalledShards(): ReadonlySet<number> {
    return this.#writeBehind.stalledShards;
  }

  /** Writes all rows of released shards to the tables. @throws StoreUnavailableError after `FLUSH_TIMEOUT_MS` */
  async flushShards(shards: readonly Shard[]): Promise<void> {
    await this.#commit([], []);
    const given = new Set(shards.map(({ shard }) => shard));
    const isGiven = (table: Table, key: object) => given.has(shardOfRow(table, key, this.shards));
    this.#large.invalidateAhead(isGiven);
    await this.#writeBehind.flush(() => !this.#buffer.has(isGiven));
  }

  /** Flushes the row buffer and closes the journal. If either fails, the next owner replays the journal. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    const { runtime } = this.#keyspace;
    const timedOut = (message: string) => new StoreUnavailableError(`${this.description}: ${message}`);
    try {
      await withTimeout(runtime, this.#commits.running ?? Promise.resolve(), FLUSH_TIMEOUT_MS, timedOut);
      if (this.#commits.fenced === null) {
        await this.#writeBehind.flush();
        await withTimeout(runtime, this.#journal.close(), FLUSH_TIMEOUT_MS, timedOut);
      }
    } catch (error) {
      this.#keyspace.log.warn({ err: error }, 'failed to close the journal; the next owner will recover it');
    }
    this.#writeBehind.stop();
    await this.onClose();
  }
}

const fullName = (table: Table, key: object): string => `${partitionName(table, key)}\n${rowName(table, key)}`;
