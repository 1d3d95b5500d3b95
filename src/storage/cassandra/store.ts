/**
 * The store in a Cassandra keyspace. To follow a change, read `commit` here, then `unwritten.ts`, `journal.ts` and, about a second
 * later, `tables.ts`.
 *
 * Commits that wait at the same time share one record of the journal. When the record is durable, their callers get the answers.
 * The rows go to the tables later. So if a task is settled soon, its row is written once.
 */
import { setImmediate, setTimeout as wait } from 'node:timers/promises';
import { SEGMENT_SIZE } from '../../core/bounds.ts';
import type { Scanned, ScannedStore } from '../scan.ts';
import {
  type Change,
  DeposedError,
  type Listed,
  type Paged,
  StoreUnavailableError,
  type TrimmedRange,
} from '../store.ts';
import { isActive, type KeyOf, type LogRow, type Rows, shardOfRow, type Table } from '../tables.ts';
import { atMost } from './at-most.ts';
import { type Journal, RECORDS } from './journal.ts';
import type { Keyspace } from './keyspace.ts';
import { LargeContent } from './large.ts';
import { compareRows, LAYOUT, partitionName, type Row, rowName, valueIn } from './layout.ts';
import { type Shard, Shards } from './shards.ts';
import { AT_ONCE } from './tables.ts';
import { together } from './together.ts';
import { type Draft, isWithin, type Partition, type Sent, Unwritten } from './unwritten.ts';
import { toRecord, type Write } from './writes.ts';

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
const RETRY_MS = 500;
/** The delay before the store checks again whether rows are written. */
const LINGER_MS = 10;
/** A smaller index of active logs is not rewritten. */
const INDEX_ROWS = 10_000;
/** One batch writes at most this many partitions, if each has few changes. Cassandra warns about larger batches. */
const PARTITIONS = 10;
const FEW_WRITES = 10;
/** `close` waits at most this time for a database that does not answer. */
const CLOSE_MS = 10_000;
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
  readonly #keyspace: Keyspace;
  readonly #journal: Journal;
  readonly #large: LargeContent;
  readonly #unwritten = new Unwritten(() => performance.now());
  readonly #waiting: Waiting[] = [];
  #committing: Promise<void> | null = null;
  /** Set when another server has taken the shards. Then no more commits are possible. */
  #deposed: DeposedError | null = null;
  /** The shard whose index of active logs is being rewritten. */
  #rewritten: number | null = null;
  readonly #timer: NodeJS.Timeout;
  readonly #inTurn = atMost(AT_ONCE);
  readonly #writeFew: (writes: readonly Write[]) => Promise<void>;
  #closing: Promise<void> | null = null;

  constructor(keyspace: Keyspace, journal: Journal) {
    this.description = keyspace.cluster.name;
    this.shards = keyspace.shards;
    this.#keyspace = keyspace;
    this.#journal = journal;
    this.#large = new LargeContent(keyspace.tables);
    this.shardTable = new Shards(keyspace, journal, () => this.commit([], []));
    this.#writeFew = together(PARTITIONS, (some) => this.#inTurn(() => keyspace.tables.write(some.flat())));
    this.#timer = setInterval(() => void this.#writeBehind(performance.now() - WRITE_AFTER_MS), CHECK_MS).unref();
  }

  now(): number {
    return this.#keyspace.clock.now();
  }

  readonly holds = (shard: number): boolean => this.shardTable.holds(shard);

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

  async read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]> {
    return this.#unwritten.during(async () => {
      const missing = keys.filter((key) => this.#unwritten.find(table, key) === undefined);
      const found = new Map(
        (await this.#keyspace.tables.find(table, missing)).map((row) => [fullName(table, row), row]),
      );
      return keys.map((key) => {
        const unwritten = this.#unwritten.find(table, key);
        return (unwritten === undefined ? (found.get(fullName(table, key)) ?? null) : unwritten) as Rows[T] | null;
      });
    });
  }

  async readRange<T extends 'task' | 'delayed' | 'log'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
  ): Promise<readonly Rows[T][]> {
    const rows = await this.#range(table, '>=', from, limit);
    if (table !== 'task') return rows as unknown as readonly Rows[T][];
    // A task log can have more segments. Its row in `log` tells where it ends.
    const { topic, tier, id } = from as KeyOf<'task'>;
    for (let next = this.#segmentBehind(id); rows.length < limit; next = this.#segmentBehind(next)) {
      const [log] = await this.read('log', [{ topic, tier }]);
      if (log === null || log!.nextId <= next) break;
      rows.push(...(await this.#range(table, '>=', { topic, tier, id: next }, limit - rows.length)));
    }
    return rows as unknown as readonly Rows[T][];
  }

  readonly #segmentBehind = (id: number): number => (Math.floor(id / SEGMENT_SIZE) + 1) * SEGMENT_SIZE;

  async readPage<T extends Paged>(
    table: T,
    shard: number,
    after: KeyOf<T> | null,
    limit: number,
  ): Promise<readonly Listed[T][]> {
    if (table === 'log') return (await this.#activeLogs(shard, after as KeyOf<'log'> | null, limit)) as never;
    if (shard !== 0) return [];
    return (await this.#range(table, '>', after, limit)) as unknown as readonly Listed[T][];
  }

  async #activeLogs(shard: number, after: KeyOf<'log'> | null, limit: number): Promise<readonly KeyOf<'log'>[]> {
    const { active } = this.#keyspace;
    // The index may still lack some logs. All of these are in memory.
    const unwritten = [...this.#unwritten.of('log')]
      .filter(({ latest }) => latest !== null && isActive(latest as LogRow))
      .map(({ key }) => key as KeyOf<'log'>)
      .filter(
        (key) => shardOfRow('log', key, this.shards) === shard && (after === null || active.compare(key, after) > 0),
      );
    const keys = [...(await active.page(shard, after, limit)), ...unwritten];
    return [...new Map(keys.map((key) => [`${key.tier}/${key.topic}`, key])).values()]
      .sort(active.compare)
      .slice(0, limit);
  }

  /** Rows of one partition, including changes that the tables lack. */
  async #range(table: Table, than: '>=' | '>', key: object | null, limit: number): Promise<Row[]> {
    const place = key ?? {};
    return this.#unwritten.during(async () => {
      const all: Row[] = [];
      for (let [how, from, isEnd] = [than, key, false]; !isEnd && all.length < limit; how = '>') {
        const found = await this.#keyspace.tables.range(table, place, how, from, limit - all.length);
        isEnd = found.isEnd;
        const last = found.rows.at(-1);
        const isInside = (row: object): boolean => {
          if (!agree(table, row, place)) return false;
          const distance = from === null ? 1 : compareRows(table, row, from);
          return (distance > 0 || (distance === 0 && how === '>=')) && (isEnd || compareRows(table, row, last!) <= 0);
        };
        all.push(...merge(table, found.rows, this.#unwritten.partition(table, place), isInside));
        from = last ?? from;
      }
      return all.slice(0, limit);
    });
  }

  /** Reads the tables after all durable changes are in them. */
  async scan<T extends Scanned>(table: T, after: KeyOf<T> | null, limit: number): Promise<readonly Rows[T][]> {
    while (!this.#unwritten.isEmpty) await this.#writeBehind(Number.POSITIVE_INFINITY);
    return (await this.#keyspace.tables.scan(table, after, limit)) as unknown as readonly Rows[T][];
  }

  async *logsOfTasks(): AsyncGenerator<KeyOf<'log'>> {
    const { tables } = this.#keyspace;
    let last: KeyOf<'log'> | null = null;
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
        await journal.append(record, time);
      } catch (error) {
        this.#refused([...commits, ...this.#waiting.splice(0)], error);
        continue;
      }
      this.#unwritten.confirm(draft, time, journal.count - 1);
      for (const { resolve } of commits) resolve();
      // A few large tasks must not fill the store for a second.
      if (this.#unwritten.bytes > MAX_UNWRITTEN_BYTES / 4) void this.#writeBehind(Number.POSITIVE_INFINITY);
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
    if (error instanceof DeposedError) this.#deposed = error;
    this.#unwritten.takeBack();
    for (const { reject } of commits) reject(error);
  }

  /** Commits if there was no commit for `idleMs`. Peers see from commits that this server is alive. */
  async showLife(idleMs: number): Promise<void> {
    if (this.#committing === null && this.now() - this.#journal.lastTime / 1_000 >= idleMs) await this.commit([], []);
  }

  /** Gives away shards that no longer change. Resolves when the tables have their rows and the new holder is named. */
  async give(shards: readonly Shard[], heir: string): Promise<void> {
    await this.commit([], []);
    const given = new Set(shards.map(({ shard }) => shard));
    const isGiven = (table: Table, key: object) => given.has(shardOfRow(table, key, this.shards));
    while (this.#unwritten.has(isGiven)) {
      await this.#writeBehind(Number.POSITIVE_INFINITY);
      if (this.#unwritten.has(isGiven)) await wait(LINGER_MS);
    }
    await this.shardTable.give(shards, heir);
  }

  /**
   * Rewrites the index of active logs of a shard, if most logs in it have come to rest.
   * @param read returns the active logs
   */
  async tidyIndex(shard: number, read: () => Promise<readonly KeyOf<'log'>[]>): Promise<void> {
    const { active } = this.#keyspace;
    if (active.rowsOf(shard) < INDEX_ROWS || this.#rewritten !== null) return;
    // From now on, each write of an active log also adds it to the index, because the rewrite may miss it.
    this.#rewritten = shard;
    try {
      await active.renew(shard, async () => {
        const logs = await read();
        for (const isWritten = this.#unwritten.mark(); !isWritten(); await wait(LINGER_MS)) {
          await this.#writeBehind(Number.POSITIVE_INFINITY);
        }
        return logs;
      });
    } finally {
      this.#rewritten = null;
    }
  }

  /** @returns when each partition was tried once. Writes that fail are repeated until they succeed. */
  async #writeBehind(changedBefore: number): Promise<void> {
    const { tables, active } = this.#keyspace;
    const firstAttempts: Promise<void>[] = [];
    for (const partition of this.#unwritten.due(changedBefore, this.#journal.count - RECORDS / 2)) {
      let tried = (): void => {};
      firstAttempts.push(new Promise((resolve) => (tried = resolve)));
      const writing = this.#unwritten.write(partition, async (writes, states) => {
        const logs = states.flatMap(([{ table, written }, row]) =>
          table === 'log' ? this.#newlyActive(written, row) : [],
        );
        for (let isAlone = writes.length > FEW_WRITES; ; isAlone = true) {
          try {
            const written = isAlone ? this.#inTurn(() => tables.write(writes)) : this.#writeFew(writes);
            await Promise.all([written, ...logs.map((log) => active.add(log))]);
            return;
          } catch (error) {
            tried();
            if (this.#closing !== null) throw error;
            await wait(RETRY_MS, undefined, { ref: false });
          }
        }
      });
      writing.then(tried, tried);
    }
    await Promise.all(firstAttempts);
  }

  #newlyActive(before: Row | null, after: Row | null): readonly LogRow[] {
    if (after === null || !isActive(after as LogRow)) return [];
    const isThere = before !== null && isActive(before as LogRow);
    const isRewritten = shardOfRow('log', after, this.shards) === this.#rewritten;
    return isThere && !isRewritten ? [] : [after as LogRow];
  }

  /** Writes all durable changes to the tables, then closes the journal. The next start writes what is left. */
  close(): Promise<void> {
    this.#closing ??= this.#close();
    return this.#closing;
  }

  async #close(): Promise<void> {
    clearInterval(this.#timer);
    const isDone = await Promise.race([
      this.#committing?.then(() => true) ?? true,
      wait(CLOSE_MS, false, { ref: false }),
    ]);
    if (isDone && this.#deposed === null) {
      await this.#writeBehind(Number.POSITIVE_INFINITY);
      const isClosed = this.#unwritten.isEmpty ? this.#journal.close().catch(() => {}) : null;
      await Promise.race([isClosed, wait(CLOSE_MS, null, { ref: false })]);
    }
    await this.onClose();
  }
}

/** Replaces rows of the tables with their newer state in memory. */
function merge(
  table: Table,
  found: readonly Row[],
  unwritten: Partition | undefined,
  isInside: (row: object) => boolean,
): readonly Row[] {
  if (unwritten === undefined) return found;
  const rows = new Map(found.map((row) => [rowName(table, row), row]));
  for (const [name, entry] of unwritten.entries) {
    if (entry.latest === null) rows.delete(name);
    else if (entry.table === table && isInside(entry.key)) rows.set(name, entry.latest);
  }
  return [...rows.values()]
    .filter((key) => !unwritten.trims.some(({ range }) => isWithin(range, { table, key })))
    .sort((a, b) => compareRows(table, a, b));
}

const fullName = (table: Table, key: object): string => `${partitionName(table, key)}\n${rowName(table, key)}`;

/** Whether two rows belong to the same range. */
const agree = (table: Table, a: object, b: object): boolean =>
  LAYOUT[table].within.every((column) => valueIn(table, a, column) === valueIn(table, b, column));
