/**
 * The store of the simulator, on which things go wrong. Rows stand in tables in memory as soon as a commit was sent, so
 * reads see them. What was not durable when a server died, or when the store refused a commit, is taken back.
 *
 *     sent ──arrives──▶ durable ──▶ answered
 *       └── refused, with all that was sent after it: rows as before ──▶ answered
 */
import { MemoryTables } from '../../../src/storage/memory.ts';
import {
  type Change,
  FencedError,
  type Listed,
  type Paged,
  type Store,
  StoreUnavailableError,
  type TrimmedRange,
} from '../../../src/storage/store.ts';
import type { KeyOf, MessageRow, Rows, Table, TaskRow } from '../../../src/storage/tables.ts';
import type { CommitChecker } from '../store-checks/commit-checker.ts';
import type { EventLoop } from './event-loop.ts';
import type { Faults, Trace } from './faults.ts';
import type { ServerProcess } from './server-process.ts';

/** The engine calls its store seldom, so each call goes wrong so many times as often. */
const TROUBLE = 4;
/** Between two times at which the database drops rows whose time is over, in commits. */
const SWEEP_EVERY = 20;

/** One in so many decisions with new tasks writes ahead. */
const AHEAD_EVERY = 20;

interface Commit {
  readonly changes: readonly Change[];
  readonly trimmed: readonly TaskRow[];
  isDurable: boolean;
  resolve(): void;
  reject(error: Error): void;
}

/** What outlives the servers. */
export class Database {
  readonly tables = new MemoryTables();
  readonly checker: CommitChecker;
  /** The last server that opened it; commits of others are refused. */
  owner: SimulatedStore | null = null;

  constructor(checker: CommitChecker) {
    this.checker = checker;
  }

  /** A copy, on which another server can be started. */
  copy(topics: readonly string[]): MemoryTables {
    const copy = new MemoryTables();
    const rows = (
      ['task', 'delayed', 'message', 'content', 'topic', 'prefix', 'prefixCount', 'schedule'] as const
    ).flatMap((table) =>
      this.tables.page(table, null, Number.POSITIVE_INFINITY).map((after) => ({ table, before: null, after })),
    );
    const logs = topics.flatMap((topic) =>
      this.tables
        .from('checkpoint', { topic, tier: 0 }, Number.POSITIVE_INFINITY)
        .map((after) => ({ table: 'checkpoint', before: null, after })),
    );
    copy.apply([...rows, ...logs] as readonly Change[]);
    return copy;
  }
}

export class SimulatedStore implements Store {
  readonly description = 'simulated';
  readonly shards = 1;
  readonly file = null;
  /** Few, so that what is deleted goes in several steps. */
  readonly trimRows = 7;
  readonly largeBytes = 20;
  readonly segmentSize: number;
  readonly #loop: EventLoop;
  readonly #process: ServerProcess;
  readonly #database: Database;
  readonly #faults: Faults;
  readonly #trace: Trace;
  /** Commits that were not answered yet, the first one first. */
  readonly #sent: Commit[] = [];
  /** Those of them that are still on their way. */
  readonly #onTheWay: Commit[] = [];
  #arrivesAt = 0;
  #reads = 0;
  #commits = 0;
  /** A commit was refused, and the server has not heard of it: what it sends meanwhile is refused as well. */
  #isRefusing = false;
  /** Answers at once, and nothing goes wrong: the server is asked what it knows. */
  isInstant = false;

  constructor(
    process: ServerProcess,
    database: Database,
    options: { readonly loop: EventLoop; readonly faults: Faults; readonly trace: Trace; readonly segmentSize: number },
  ) {
    this.#loop = options.loop;
    this.#process = process;
    this.#database = database;
    this.#faults = options.faults;
    this.#trace = options.trace;
    this.segmentSize = options.segmentSize;
    if (database.owner !== null) database.owner.#undo();
    database.owner = this;
  }

  get isIdle(): boolean {
    return this.#sent.length === 0 && this.#reads === 0;
  }

  now(): number {
    return this.#process.environment.now();
  }

  isFull(): boolean {
    return false;
  }

  async ping(): Promise<void> {
    await this.#read('ping', () => null);
  }

  async close(): Promise<void> {}

  read<T extends Table>(table: T, keys: readonly KeyOf<T>[]): Promise<readonly (Rows[T] | null)[]> {
    const { tables } = this.#database;
    return this.#read(`read ${table}`, () => keys.map((key) => tables.find(table, key) as Rows[T] | null));
  }

  readRange<T extends 'task' | 'delayed' | 'checkpoint'>(
    table: T,
    from: KeyOf<T>,
    limit: number,
  ): Promise<readonly Rows[T][]> {
    const { tables } = this.#database;
    return this.#read(`readRange ${table}`, () => tables.from(table, from, limit) as readonly Rows[T][]);
  }

  readPage<T extends Paged>(
    table: T,
    _shard: number,
    after: KeyOf<T> | null,
    limit: number,
  ): Promise<readonly Listed[T][]> {
    const { tables } = this.#database;
    return this.#read(`readPage ${table}`, () => tables.page(table, after, limit) as readonly Rows[T][]);
  }

  #read<T>(what: string, run: () => T): Promise<T> {
    if (this.isInstant) return Promise.resolve(run());
    return new Promise((resolve, reject) => {
      const process = this.#process;
      if (!process.alive) return;
      const faults = this.#faults;
      faults.calls++;
      const fault = faults.draw(false, undefined, TROUBLE);
      const [there, back] = [faults.delay(), faults.delay()];
      if (fault === 'crash-before' || fault === 'crash-after') {
        this.#crashAfter(fault === 'crash-before' ? 0 : there * 2, what);
        if (!process.alive) return;
      }
      this.#reads++;
      const answer = (tell: () => void): void => {
        process.after(back, () => {
          this.#reads--;
          tell();
        });
      };
      if (fault === 'unavailable') {
        faults.counts.unavailable++;
        answer(() => reject(new StoreUnavailableError('simulated')));
        return;
      }
      this.#loop.after(there, () => {
        // The rows of the server that has taken over would not fit to what this one remembers.
        if (!this.#isHolder) {
          answer(() => reject(new FencedError('simulated')));
          return;
        }
        const found = run();
        answer(() => resolve(found));
      });
    });
  }

  /** Now and then, a new row counts as large. Its decision is undone, and made again after a call of the store. */
  readonly writeAhead = (changes: readonly Change[]): Promise<unknown> | null => {
    const isNew = ({ table, before }: Change): boolean =>
      before === null && ['task', 'delayed', 'content'].includes(table);
    const isLarge = !this.isInstant && changes.some(isNew) && this.#faults.random.chance(1 / AHEAD_EVERY);
    return isLarge ? this.#read('writeAhead', () => null) : null;
  };

  commit(changes: readonly Change[], trimmed: readonly TrimmedRange[]): Promise<void> {
    return new Promise((resolve, reject) => {
      const process = this.#process;
      if (!process.alive) return;
      const faults = this.#faults;
      const isCalm = this.isInstant;
      faults.calls++;
      const fault = isCalm ? 'none' : faults.draw(true, undefined, TROUBLE);
      if (fault === 'crash-before') this.#crashAfter(0, 'commit');
      if (!process.alive) return;
      const commit: Commit = this.#isHolder
        ? { ...this.#apply(changes, trimmed), isDurable: isCalm, resolve, reject }
        : { changes: [], trimmed: [], isDurable: false, resolve, reject };
      this.#trace(
        () => `server ${process.id}: commit ${changes.map(shown).join(', ')} ${trimmed.length} trimmed — ${fault}`,
      );
      this.#sent.push(commit);
      if (isCalm) {
        this.#answer(commit);
        return;
      }
      this.#onTheWay.push(commit);
      let there = faults.delay();
      if (fault === 'crash-after') this.#crashAfter(faults.random.between(0, there * 2), 'a commit that was sent');
      // The driver tries to find out what has become of it, and does not answer before.
      if (fault === 'unknown-after' || fault === 'unknown-later') {
        faults.counts.unknown++;
        there += Math.min(MOST_DOUBT_MS, faults.random.exponential(faults.rates.laterMs));
      }
      const isRefused = fault === 'unavailable' || fault === 'unknown-before';
      if (isRefused) faults.counts.unavailable++;
      this.#arrivesAt = Math.max(this.#arrivesAt, this.#loop.now + there);
      this.#loop.after(this.#arrivesAt - this.#loop.now, () => this.#arrive(isRefused));
    });
  }

  get #isHolder(): boolean {
    return this.#database.owner === this;
  }

  /** The next commit on the way has come to the database. */
  #arrive(isRefused: boolean): void {
    const commit = this.#onTheWay.shift()!;
    // It was refused, or will be with the one before.
    if (this.#isRefusing || !this.#sent.includes(commit)) return;
    const back = this.#faults.delay();
    this.#faults.inFlightUntil = Math.max(this.#faults.inFlightUntil, this.#loop.now + back);
    if (isRefused || !this.#isHolder) {
      this.#isRefusing = true;
      this.#process.after(back, () => this.#refuse());
      return;
    }
    commit.isDurable = true;
    this.#process.after(back, () => this.#answer(commit));
  }

  /** Answers all commits up to this one. */
  #answer(commit: Commit): void {
    const index = this.#sent.indexOf(commit);
    for (const { resolve } of this.#sent.splice(0, index + 1)) resolve();
  }

  /** Tells the server that commits were refused: the first one that is not durable, and all that followed. */
  #refuse(): void {
    const isHolder = this.#isHolder;
    if (isHolder) this.#undo();
    this.#isRefusing = false;
    for (const { isDurable, resolve, reject } of this.#sent.splice(0)) {
      if (isDurable) resolve();
      else reject(isHolder ? new StoreUnavailableError('simulated') : new FencedError('simulated'));
    }
  }

  #undo(): void {
    const { tables, checker } = this.#database;
    for (const { isDurable, changes, trimmed } of this.#sent.toReversed()) {
      if (isDurable) break;
      const back = changes.map(({ table, before, after }) => ({ table, before: after, after: before }) as Change);
      const rows = trimmed.map((after): Change => ({ table: 'task', before: null, after }));
      tables.apply(rows);
      tables.apply(back.reverse());
      checker.rolledBack(changes);
    }
  }

  #apply(changes: readonly Change[], ranges: readonly TrimmedRange[]): Pick<Commit, 'changes' | 'trimmed'> {
    const { tables, checker } = this.#database;
    const now = this.now();
    if (++this.#commits % SWEEP_EVERY === 0 && this.#sent.every(({ isDurable }) => isDurable)) this.#sweep(now);
    const found = changes.flatMap((change): readonly Change[] => {
      const { table, before, after } = change;
      const isGone = before !== null && 'keepUntil' in before && tables.find(table, before) === null;
      if (!isGone || before.keepUntil === null || before.keepUntil > now) return [change];
      return after === null ? [] : [{ table, before: null, after } as Change];
    });
    try {
      tables.apply(found);
    } catch (error) {
      checker.report(`the store has other rows than the engine: ${(error as Error).message}`);
      return { changes: [], trimmed: [] };
    }
    const trimmed = ranges.flatMap(({ topic, tier, from, to }) => {
      const rows = tables.from('task', { topic, tier, id: from }, to - from) as readonly TaskRow[];
      return rows.filter(({ id }) => id < to);
    });
    for (const range of ranges) tables.trim(range);
    checker.committed(found, trimmed, now);
    return { changes: found, trimmed };
  }

  /** Drops message ids whose time is over. */
  #sweep(now: number): void {
    const { tables } = this.#database;
    const rows = tables.page('message', null, Number.POSITIVE_INFINITY) as readonly MessageRow[];
    const over = rows.filter(({ keepUntil }) => keepUntil !== null && keepUntil <= now);
    tables.apply(over.map((before) => ({ table: 'message', before, after: null })));
  }

  #crashAfter(ms: number, what: string): void {
    const process = this.#process;
    this.#faults.counts.crash++;
    const crash = (): void => {
      if (process.alive) this.#trace(() => `server ${process.id}: crashes at ${what}`);
      process.crash();
    };
    if (ms === 0) crash();
    else this.#loop.after(ms, crash);
  }
}

const MOST_DOUBT_MS = 10_000;

const shown = ({ table, before, after }: Change): string => {
  const row = (after ?? before)! as Partial<TaskRow> & { readonly key?: string };
  const what = [row.topic, row.tier, row.id ?? row.key ?? row.dueAt].filter((part) => part !== undefined).join('/');
  return `${table} ${what} ${before === null ? 'new ' : ''}${after === null ? 'deleted' : (row.status ?? '')}`.trim();
};
