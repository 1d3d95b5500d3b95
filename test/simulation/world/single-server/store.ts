/**
 * The simulated store models SQLite. It keeps its tables in memory and injects faults. It applies a commit as soon as
 * the server sends it, so later reads see it. After a crash or a refusal, it rolls back all commits that are not
 * durable.
 *
 * A commit is sent, arrives, becomes durable, and is answered. A refusal also rejects all later commits.
 */
import { afterTopic, type CheckpointWalk, wholeTopics } from '../../../../src/storage/checkpoint-walk.ts';
import type { ActivePage, TimerEntry, TimerPage } from '../../../../src/storage/indexes.ts';
import { MemoryTables } from '../../../../src/storage/memory.ts';
import {
  type Change,
  type Page,
  type Paged,
  pageOf,
  type Store,
  StoreUnavailableError,
  type TrimmedRange,
} from '../../../../src/storage/store.ts';
import type { KeyOf, MessageRow, Rows, Table, TaskRow } from '../../../../src/storage/tables.ts';
import type { CommitChecker } from '../../store-checks/commit-checker.ts';
import type { EventLoop } from '../event-loop.ts';
import { describeChange, type Faults, type Trace } from '../faults.ts';
import type { ServerProcess } from '../server-process.ts';

/** Multiplies the fault rates. The engine makes few store calls, so the base rates would inject too few faults. */
const FAULT_FACTOR = 4;
/** The number of commits between two sweeps for expired rows. */
const SWEEP_EVERY = 20;

/** `writeAhead` pretends that a write of new rows is large, with a probability of 1 / `AHEAD_EVERY`. */
const AHEAD_EVERY = 20;

interface Commit {
  readonly changes: readonly Change[];
  readonly trimmed: readonly TaskRow[];
  isDurable: boolean;
  resolve(): void;
  reject(error: Error): void;
}

/** The data that survives the crash of a server. */
export class Database {
  readonly tables = new MemoryTables();
  readonly checker: CommitChecker;
  /** The store that opened the database last. The servers of all earlier stores are dead. */
  owner: SimulatedStore | null = null;
  /**
   * The delay before each page that the completion scanner reads. `checkEnd` raises it, so that the scanner uses few
   * simulation steps during a long wait.
   */
  walkDelayMs = 0;

  constructor(checker: CommitChecker) {
    this.checker = checker;
  }

  /** Copies the tables, so that a second server can start on them. */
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
  /** A small number, so that trimming takes several steps. */
  readonly trimRows = 7;
  readonly largeBytes = 20;
  readonly segmentSize: number;
  readonly #loop: EventLoop;
  readonly #process: ServerProcess;
  readonly #database: Database;
  readonly #faults: Faults;
  readonly #trace: Trace;
  /** Unanswered commits, oldest first. */
  readonly #sent: Commit[] = [];
  /** Commits that have not reached the database yet. */
  readonly #inFlight: Commit[] = [];
  #arrivesAt = 0;
  #reads = 0;
  #commits = 0;
  /** True from a refusal until the server learns of it. Commits that arrive meanwhile are refused too. */
  #isRefusing = false;
  /** Turns off delays and faults, while a check queries the server. */
  isInstant = false;
  /** The number of commits that have changed a task. */
  taskCommits = 0;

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
    if (database.owner !== null) database.owner.#rollBack();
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

  readPage<T extends Paged>(table: T, after: KeyOf<T> | null, limit: number): Promise<Page<T>> {
    const { tables } = this.#database;
    return this.#read(`readPage ${table}`, () => pageOf(tables.page(table, after, limit) as readonly Rows[T][], limit));
  }

  readActive(_shard: number, lanes: readonly number[], from: string, limit: number): Promise<ActivePage> {
    return this.#read('readActive', () => this.#database.tables.active(lanes, from, limit));
  }

  readTimers(_shard: number, from: TimerEntry, limit: number): Promise<TimerPage> {
    return this.#read('readTimers', () => this.#database.tables.timers(from, limit));
  }

  readonly checkpoints: CheckpointWalk = {
    page: async (_slice, after, limit) => {
      await new Promise<void>((resolve) => this.#process.after(this.#database.walkDelayMs, resolve));
      return this.#read('walk checkpoints', () => {
        const rows = this.#database.tables.page('checkpoint', afterTopic(after), limit);
        return wholeTopics(rows as readonly Rows['checkpoint'][], limit);
      });
    },
    unindexed: () => this.#read('check the index', () => []),
    reindex: () => this.#read('reindex', () => {}),
  };

  #read<T>(what: string, run: () => T): Promise<T> {
    if (this.isInstant) return Promise.resolve(run());
    return new Promise((resolve, reject) => {
      const process = this.#process;
      if (!process.alive) return;
      const faults = this.#faults;
      faults.calls++;
      const fault = faults.draw(false, undefined, FAULT_FACTOR);
      const [requestMs, back] = [faults.delay(), faults.delay()];
      if (fault === 'crash-before' || fault === 'crash-after') {
        this.#trace(() => `server ${process.id}: crashes at ${what}`);
        faults.crash(process, fault === 'crash-before' ? 0 : requestMs * 2);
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
        faults.count('unavailable');
        faults.inFlightFor(back);
        answer(() => reject(new StoreUnavailableError('simulated')));
        return;
      }
      this.#loop.after(requestMs, () => {
        const found = run();
        answer(() => resolve(found));
      });
    });
  }

  /**
   * Pretends at random that a new row has a large payload, which must be written before the commit. This tests that the
   * engine rolls the decision back, waits for `written`, and decides again.
   */
  readonly writeAhead = (changes: readonly Change[]) => {
    const isNew = ({ table, before }: Change): boolean =>
      before === null && ['task', 'delayed', 'content'].includes(table);
    const isLarge = !this.isInstant && changes.some(isNew) && this.#faults.random.chance(1 / AHEAD_EVERY);
    return isLarge ? { written: this.#read('writeAhead', () => null), release() {} } : null;
  };

  commit(changes: readonly Change[], trimmed: readonly TrimmedRange[]): Promise<void> {
    return new Promise((resolve, reject) => {
      const process = this.#process;
      if (!process.alive) return;
      const faults = this.#faults;
      const { isInstant } = this;
      faults.calls++;
      const fault = isInstant ? 'none' : faults.draw(true, undefined, FAULT_FACTOR);
      if (fault === 'crash-before') faults.crash(process, 0);
      if (!process.alive) return;
      const commit: Commit = { ...this.#apply(changes, trimmed), isDurable: isInstant, resolve, reject };
      this.#trace(
        () =>
          `server ${process.id}: commit ${changes.map(describeChange).join(', ')} ${trimmed.length} trimmed — ${fault}`,
      );
      this.#sent.push(commit);
      if (changes.some(({ table }) => table === 'task')) this.taskCommits++;
      if (isInstant) {
        this.#answer(commit);
        return;
      }
      this.#inFlight.push(commit);
      let requestMs = faults.delay();
      if (fault === 'crash-after') faults.crash(process, faults.random.between(0, requestMs * 2));
      // A real driver retries until it knows the outcome, so the engine never sees an unknown one. Therefore
      // `unknown-after` and `unknown-later` only delay the commit, and `unknown-before` becomes a refusal.
      if (fault === 'unknown-after' || fault === 'unknown-later') {
        faults.count('unknown');
        requestMs += Math.min(MAX_UNKNOWN_MS, faults.random.exponential(faults.rates.laterMs));
      }
      const isRefused = fault === 'unavailable' || fault === 'unknown-before';
      if (isRefused) faults.count('unavailable');
      this.#arrivesAt = Math.max(this.#arrivesAt, this.#loop.now + requestMs);
      faults.inFlightFor(this.#arrivesAt - this.#loop.now);
      this.#loop.after(this.#arrivesAt - this.#loop.now, () => this.#arrive(isRefused));
    });
  }

  get #isOwner(): boolean {
    return this.#database.owner === this;
  }

  /** Handles the arrival of the oldest commit in flight. */
  #arrive(isRefused: boolean): void {
    const commit = this.#inFlight.shift()!;
    // Ignores a commit that follows a refused one. `#refuse` has rejected it already, or is about to.
    if (this.#isRefusing || !this.#sent.includes(commit)) return;
    const back = this.#faults.delay();
    this.#faults.inFlightFor(back);
    if (isRefused || !this.#isOwner) {
      this.#isRefusing = true;
      this.#process.after(back, () => this.#refuse());
      return;
    }
    commit.isDurable = true;
    this.#process.after(back, () => this.#answer(commit));
  }

  /** Resolves this commit and all earlier ones. */
  #answer(commit: Commit): void {
    const index = this.#sent.indexOf(commit);
    for (const { resolve } of this.#sent.splice(0, index + 1)) resolve();
  }

  /** Rejects the first commit that is not durable, and all later ones. */
  #refuse(): void {
    this.#rollBack();
    this.#isRefusing = false;
    for (const { isDurable, resolve, reject } of this.#sent.splice(0)) {
      if (isDurable) resolve();
      else reject(new StoreUnavailableError('simulated'));
    }
  }

  #rollBack(): void {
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
      checker.report(`the engine's rows differ from the store's: ${(error as Error).message}`);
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

  /** Deletes expired message rows, as Cassandra's time to live does. */
  #sweep(now: number): void {
    const { tables } = this.#database;
    const rows = tables.page('message', null, Number.POSITIVE_INFINITY) as readonly MessageRow[];
    const over = rows.filter(({ keepUntil }) => keepUntil !== null && keepUntil <= now);
    tables.apply(over.map((before) => ({ table: 'message', before, after: null })));
  }
}

const MAX_UNKNOWN_MS = 10_000;
