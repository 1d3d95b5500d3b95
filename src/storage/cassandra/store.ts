/**
 * The store in a Cassandra keyspace. To follow a change, read `commit` here, then `unwritten.ts`, `journal.ts` and, about a second
 * later, `tables.ts`.
 *
 * Commits that wait at the same time share one record of the journal. When the record is durable, their callers get the answers.
 * The rows go to the tables later. So if a task is settled soon, its row is written once.
 */
import { setImmediate, setTimeout as wait } from 'node:timers/promises';
import { backoffMs } from '../../core/backoff.ts';
import { SEGMENT_SIZE } from '../../core/bounds.ts';
import type { Scanned, ScannedStore } from '../scanned-store.ts';
import {
  type Change,
  type DelayedPage,
  delayedAfter,
  FencedError,
  type Listed,
  type Paged,
  StoreUnavailableError,
  type TrimmedRange,
} from '../store.ts';
import { type CheckpointRow, isActive, type KeyOf, type Rows, shardOfRow, type Table } from '../tables.ts';
import { compareLogs } from './active-logs.ts';
import { TokenRangeWalk } from './checkpoint-walk.ts';
import { type Journal, RECORDS } from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import { LargeContent } from './large-content.ts';
import { partitionName, type Row, rowName } from './layout.ts';
import { RangeRead } from './range-read.ts';
import { toRecord, type Write } from './record.ts';
import { type Draft, type Sent, WriteBehind } from './row-buffer.ts';
import { type Shard, Shards } from './shard-table.ts';
import { checkContent } from './table-reader.ts';

/** Commits share a record up to this size. A larger commit gets a record of its own. */
const RECORD_BYTES = 1024 * 1024;
/** Cassandra accepts at most 16 MiB in one write, including overhead. */
const MAX_RECORD_BYTES = 12 * 1024 * 1024;
/** Content of at least this size gets its own row. The bound is lower if the commit is large. */
const LARGE_BYTES = { inLargeRecord: 1024, else: 16 * 1024 };
/** Rows go to the tables after this time, or earlier if half of the journal is in use. */
const WRITE_AFTER_MS = 1_000;
/** Turns of the event loop: the client needs one to lease, the engine one to commit, and either may yield once. */
const TURNS_BETWEEN_RECORDS = 4;
const CHECK_MS = 250;
const RETRY = { backoffMs: 100, maxBackoffMs: 2_000 };
/** The store logs failed writes at most this often. */
const WARN_MS = 10_000;
/** The delay before the store checks again whether rows are written. */
const LINGER_MS = 10;
/** The store waits at most this time for the tables to take its rows, and at `close` for each step. */
const FLUSH_MS = 10_000;
/** The server refuses new tasks while more than this waits to be written to the tables. */
const MAX_UNWRITTEN_BYTES = 64 * 1024 * 1024;

interface Waiting {
  readonly sent: Sent;
  resolve(): void;
  reject(error: unknown): void;
}

export class CassandraStore implements ScannedStore {
  readonly description: string;
  readonly shards: number;
  readonly segmentSize = SEGMENT_SIZE;
  readonly file = null;
  readonly trimRows = Number.POSITIVE_INFINITY;
  readonly largeBytes = Number.POSITIVE_INFINITY;
  /** Which shards this server holds. */
  readonly shardTable: Shards;
  /** Called at the end of `close`. */
  onClose = async (): Promise<void> => {};
  readonly checkpoints: TokenRangeWalk;
  readonly #keyspace: Keyspace;
  readonly #journal: Journal;
  readonly #large: LargeContent;
  readonly #unwritten = new WriteBehind(() => performance.now());
  readonly #waiting: Waiting[] = [];
  #committing: Promise<void> | null = null;
  /** When the last commit began, by the monotonic clock. The times of the journal can be ahead of the database's clock. */
  #committedAt = Number.NEGATIVE_INFINITY;
  /** Set when another server has taken the shards. Then no more commits are possible. */
  #deposed: FencedError | null = null;
  readonly #timer: NodeJS.Timeout;
  #warnedAt = Number.NEGATIVE_INFINITY;
  /** Set at the end of `close`. Failed writes are not repeated after that. */
  #isClosed = false;
  #closing: Promise<void> | null = null;

  constructor(keyspace: Keyspace, journal: Journal) {
    this.description = keyspace.cluster.name;
    this.shards = keyspace.shards;
    this.#keyspace = keyspace;
    this.#journal = journal;
    this.checkpoints = new TokenRangeWalk(keyspace, this.#unwritten, this);
    this.#large = new LargeContent(keyspace.tables);
    this.shardTable = new Shards(keyspace, journal, () => this.commit([], []));
    this.#timer = setInterval(() => this.#writeBehind(performance.now() - WRITE_AFTER_MS), CHECK_MS).unref();
  }

  now(): number {
    return this.#keyspace.clock.now();
  }

  readonly owns = (shard: number): boolean => this.shardTable.holds(shard);

  isFull(): boolean {
    return this.#unwritten.bytes > MAX_UNWRITTEN_BYTES;
  }

  async ping(): Promise<void> {
    const { cluster, clock } = this.#keyspace;
    if (this.#deposed !== null) throw this.#deposed;
    await cluster.rows(`SELECT value FROM ${cluster.keyspace}.meta WHERE name = ?`, ['segmentSize']);
    if (!clock.isSure) {
      const why = 'the server does not know the time of the database, or its clock has jumped';
      throw new StoreUnavailableError(`${this.description}: ${why}`);
    }
  }

  /** Each read combines the tables with memory in one step, after its last wait. So it returns the state of that moment. */
  async read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]> {
    return this.#unwritten.during(async () => {
      const stored = new Map<string, Row | null>();
      for (;;) {
        // A row that was written before this read began can leave memory during the wait. The next round reads it.
        const rows = keys.map((key) => {
          const unwritten = this.#unwritten.find(table, key);
          if (unwritten !== undefined) return unwritten;
          const row = stored.get(fullName(table, key));
          return row && checkContent(table, row);
        });
        const missing = keys.filter((_, index) => rows[index] === undefined);
        if (missing.length === 0) return rows as (Rows[T] | null)[];
        for (const key of missing) stored.set(fullName(table, key), null);
        for (const row of await this.#keyspace.tables.find(table, missing)) stored.set(fullName(table, row), row);
      }
    });
  }

  async readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
  ): Promise<readonly Rows[T][]> {
    if (table === 'task') return (await this.#tasks(from as KeyOf<'task'>, limit)) as readonly Rows[T][];
    return (await this.#range(table, '>=', from, limit)) as readonly Rows[T][];
  }

  /** Reads tasks of a log, from as many segments as needed. */
  #tasks({ topic, tier, id }: KeyOf<'task'>, limit: number): Promise<readonly Row[]> {
    return this.#unwritten.during(async () => {
      const segments: RangeRead[] = [];
      const found = () => segments.flatMap((segment) => segment.rows());
      for (let next = id; ; ) {
        const rows = found();
        if (rows.length >= limit) return rows.slice(0, limit);
        if (segments.at(-1)?.isEnd ?? true) {
          // The row in `log` tells where the log ends.
          const [log] = segments.length === 0 ? [] : await this.read('checkpoint', [{ topic, tier }]);
          if (log !== undefined && (log?.nextId ?? 0) <= next) return found().slice(0, limit);
          segments.push(this.#rangeRead('task', '>=', { topic, tier, id: next }));
          next = (Math.floor(next / SEGMENT_SIZE) + 1) * SEGMENT_SIZE;
        }
        await segments.at(-1)!.fetch(limit - rows.length);
      }
    });
  }

  readonly readDelayed = (from: KeyOf<'delayed'>, limit: number): Promise<DelayedPage> =>
    this.#unwritten.during(async () => {
      const read = this.#rangeRead('delayed', '>=', from);
      await read.fetch(limit);
      const rows = read.rows() as readonly Rows['delayed'][];
      const last = rows.length > limit ? rows[limit - 1]! : (read.last as KeyOf<'delayed'> | null);
      return { rows: rows.slice(0, limit), next: last && delayedAfter(last) };
    });

  async readPage<T extends Paged>(
    table: T,
    shard: number,
    after: KeyOf<T> | null,
    limit: number,
  ): Promise<readonly Listed[T][]> {
    if (table === 'checkpoint')
      return (await this.#activeLogs(shard, after as KeyOf<'checkpoint'> | null, limit)) as never;
    if (shard !== 0) return [];
    return (await this.#range(table, '>', after, limit)) as unknown as readonly Listed[T][];
  }

  #activeLogs(
    shard: number,
    after: KeyOf<'checkpoint'> | null,
    limit: number,
  ): Promise<readonly KeyOf<'checkpoint'>[]> {
    return this.#unwritten.during(async () => {
      const keys = [...(await this.#keyspace.tables.active.page(shard, after, limit))];
      // The index may still lack some logs. All of these are in memory.
      for (const { latest } of this.#unwritten.of('checkpoint')) {
        const log = latest as CheckpointRow | null;
        if (log === null || !isActive(log) || shardOfRow('checkpoint', log, this.shards) !== shard) continue;
        if (after === null || compareLogs(log, after) > 0) keys.push(log);
      }
      return [...new Map(keys.map((key) => [`${key.tier}/${key.topic}`, key])).values()]
        .sort(compareLogs)
        .slice(0, limit);
    });
  }

  /** Rows of one partition. */
  #range(table: Table, than: '>=' | '>', key: object | null, limit: number): Promise<readonly Row[]> {
    return this.#unwritten.during(async () => {
      const read = this.#rangeRead(table, than, key);
      for (;;) {
        await read.fetch(limit);
        const rows = read.rows();
        if (read.isEnd || rows.length >= limit) return rows.slice(0, limit);
      }
    });
  }

  #rangeRead(table: Table, than: '>=' | '>', key: object | null): RangeRead {
    return new RangeRead(this.#keyspace.tables, this.#unwritten, table, than, key);
  }

  /** Reads the tables after all durable changes are in them. */
  async scan<T extends Scanned>(table: T, after: KeyOf<T> | null, limit: number): Promise<readonly Rows[T][]> {
    await this.#flush();
    return (await this.#keyspace.tables.scan(table, after, limit)) as unknown as readonly Rows[T][];
  }

  async *logsOfTasks(): AsyncGenerator<KeyOf<'checkpoint'>> {
    const { tables } = this.#keyspace;
    let last: KeyOf<'checkpoint'> | null = null;
    for (const places of [tables.placesOf('task'), tables.placesOf('delayed')]) {
      for await (const page of places) {
        for (const place of page) {
          // Tasks of the same log mostly come one after another. This drops most duplicates.
          if (place.topic !== last?.topic || place.tier !== last.tier) yield place;
          last = place;
        }
      }
    }
  }

  commit(changes: readonly Change[], trimmed: readonly TrimmedRange[]): Promise<void> {
    if (this.#closing !== null) return Promise.reject(new StoreUnavailableError(`${this.description} is closed`));
    if (this.#deposed !== null) return Promise.reject(this.#deposed);
    const sent = this.#unwritten.send(changes, trimmed);
    return new Promise((resolve, reject) => {
      this.#waiting.push({ sent, resolve, reject });
      this.#committing ??= this.#commitAll();
    });
  }

  async #commitAll(): Promise<void> {
    const journal = this.#journal;
    while (this.#waiting.length > 0) {
      const commits = this.#together();
      const time = journal.nextTime();
      this.#committedAt = performance.now();
      const sent = commits.map((commit) => commit.sent);
      let draft: Draft;
      try {
        await this.#writeLarge(sent, time);
        draft = this.#unwritten.draft(sent, time, journal.count - RECORDS);
        const record = draft.writes.length === 0 ? null : toRecord(draft.writes);
        // Cassandra would refuse this write every time.
        if (record !== null && record.length > MAX_RECORD_BYTES) {
          const most = `at most ${MAX_RECORD_BYTES} are possible`;
          throw new StoreUnavailableError(`${this.description}: a change takes ${record.length} bytes; ${most}`);
        }
        await journal.append(record, time, this.#unwritten.oldestRecord);
      } catch (error) {
        this.#refused([...commits, ...this.#waiting.splice(0)], error);
        continue;
      }
      this.#unwritten.confirm(draft, time, journal.count - 1);
      for (const { resolve } of commits) resolve();
      // A few large tasks must not fill the store for a second.
      if (this.#unwritten.bytes > MAX_UNWRITTEN_BYTES / 4) this.#writeBehind(Number.POSITIVE_INFINITY);
      // A worker that got its answer just now asks again within these turns. Otherwise it would miss the next record.
      for (let turn = 0; turn < TURNS_BETWEEN_RECORDS; turn++) await setImmediate();
    }
    this.#committing = null;
  }

  readonly writeAhead = (changes: readonly Change[]): Promise<unknown> | null =>
    this.#large.writeAhead(changes, this.#journal.lastTime);

  #writeLarge(commits: readonly Sent[], time: number): Promise<unknown> {
    const bytes = commits.reduce((sum, commit) => sum + commit.bytes, 0);
    return this.#large.writeOf(commits, bytes > RECORD_BYTES ? LARGE_BYTES.inLargeRecord : LARGE_BYTES.else, time);
  }

  /** Removes the next commits from the queue: as many as fit into one record. */
  #together(): readonly Waiting[] {
    let [count, bytes] = [0, 0];
    for (const { sent } of this.#waiting) {
      bytes += sent.bytes;
      if (count > 0 && bytes > RECORD_BYTES) break;
      count++;
    }
    return this.#waiting.splice(0, count);
  }

  #refused(commits: readonly Waiting[], error: unknown): void {
    if (error instanceof FencedError) this.#deposed = error;
    this.#unwritten.takeBack();
    for (const { reject } of commits) reject(error);
  }

  /** Commits if there was no commit for `idleMs`. Peers see from commits that this server is alive. */
  async showLife(idleMs: number): Promise<void> {
    if (this.#committing === null && performance.now() - this.#committedAt >= idleMs) await this.commit([], []);
  }

  /** Gives away shards that no longer change. Resolves when the tables have their rows and the new owner is named. */
  async give(shards: readonly Shard[], heir: string): Promise<void> {
    await this.commit([], []);
    const given = new Set(shards.map(({ shard }) => shard));
    const isGiven = (table: Table, key: object) => given.has(shardOfRow(table, key, this.shards));
    await this.#flush(() => !this.#unwritten.has(isGiven));
    await this.shardTable.give(shards, heir);
  }

  /** Writes to the tables until a condition holds. @throws StoreUnavailableError if that takes too long */
  async #flush(isDone = (): boolean => this.#unwritten.isEmpty): Promise<void> {
    for (const deadline = performance.now() + FLUSH_MS; !isDone(); await wait(LINGER_MS)) {
      if (performance.now() > deadline) {
        throw new StoreUnavailableError(`${this.description}: failed to write to the tables within ${FLUSH_MS} ms`);
      }
      this.#writeBehind(Number.POSITIVE_INFINITY);
    }
  }

  /** Starts to write the partitions that are due. */
  #writeBehind(changedBefore: number): void {
    for (const partition of this.#unwritten.due(changedBefore, this.#journal.count - RECORDS / 2)) {
      // It fails only after `close`. The journal still has the rows then.
      this.#unwritten.write(partition, (writes) => this.#write(writes)).catch(() => {});
    }
  }

  /** Repeats a write until it succeeds, or the store is closed. */
  async #write(writes: readonly Write[]): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await this.#keyspace.tables.write(writes);
      } catch (error) {
        if (this.#isClosed) throw error;
        if (performance.now() - this.#warnedAt >= WARN_MS) {
          this.#warnedAt = performance.now();
          const fields = { err: error, attempt, unwrittenBytes: this.#unwritten.bytes };
          this.#keyspace.log.warn(fields, 'failed to write rows from the journal to the tables; will retry');
        }
        await wait(backoffMs(attempt, RETRY, Math.random()), undefined, { ref: false });
      }
    }
  }

  /** Writes all durable changes to the tables, then closes the journal. The next start writes what is left. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    clearInterval(this.#timer);
    const inTime = (step: Promise<void> | null) =>
      Promise.race([
        step,
        wait(FLUSH_MS, null, { ref: false }).then(() => {
          throw new StoreUnavailableError(`${this.description}: no answer within ${FLUSH_MS} ms`);
        }),
      ]);
    try {
      await inTime(this.#committing);
      if (this.#deposed === null) {
        await this.#flush();
        await inTime(this.#journal.close());
      }
    } catch (error) {
      this.#keyspace.log.warn({ err: error }, 'failed to close the journal; the next owner will recover it');
    }
    this.#isClosed = true;
    await this.onClose();
  }
}

const fullName = (table: Table, key: object): string => `${partitionName(table, key)}\n${rowName(table, key)}`;
