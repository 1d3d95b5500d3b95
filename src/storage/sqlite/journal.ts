/**
 * The journal is a table of recent updates that have not reached their own tables yet. It saves page writes.
 *
 * SQLite writes a whole page for each changed row. With many topics, each commit would write a page for each task and
 * checkpoint. So a commit that updates many logs stores its updates as one record. A later commit writes the final
 * state of each row, together with its neighbours.
 *
 *     update ──commit──▶ record, and row in memory ──a later commit──▶ row in its table ──▶ record deleted
 *
 * The journal defers only updates of tasks and checkpoints. So the tables always have the right set of rows, and a read
 * only needs to swap in the deferred values. A WHERE clause still sees the old values. So `canWait` never defers a
 * change of an indexed column, or of a reference to the table `content`.
 *
 * A start replays all records. Each update is conditional on the row's version, so a repeated update changes nothing.
 */
import type { Database, Statement } from 'better-sqlite3';
import { heapBytesOf } from '../../core/json.ts';
import { hasSameEntries } from '../indexes.ts';
import { StoreDamagedError, type TrimmedRange } from '../store.ts';
import { type CheckpointRow, isContentRef, type Table, type TaskRow } from '../tables.ts';
import type { RowChange, TableRows, Update } from './table-rows.ts';

/**
 * A commit uses the journal only if it updates at least this many checkpoints. With one checkpoint per commit, a task
 * took 20 µs with the journal, and 18 µs without it.
 */
const RECORD_LOGS = 8;
/** The number of consecutive task ids whose deferred updates are written together. Such a group fills a few pages. */
const NEIGHBOURS = 64;
/** The maximum number of deferred rows. With 2,000 topics, each topic can defer its checkpoint and seven tasks. */
const MAX_ROWS = 16_000;
/** The maximum size of the content of deferred rows. Even a small update holds its row's payload in memory (Q10). */
const MAX_CONTENT = 16 * 1024 * 1024;
/** A deferred row is written to its table after at most this many commits. That bounds the next replay. */
const MAX_COMMITS = 1_000;
/** A deferred row is also written once the journal has grown by this length since the row was deferred. */
const MAX_LENGTH = 8 * 1024 * 1024;
/** The number of obsolete records that are deleted together, because each deletion writes several pages. */
const DELETED_TOGETHER = 64;
const LONG_COLUMNS = ['payload', 'metadata', 'messageId', 'history', 'progress', 'result', 'reason'] as const;

type Row = TaskRow | CheckpointRow;
type Deferred = { readonly table: Table; readonly before: Row; after: Row };

/** Deferred rows that one commit writes together: neighbouring tasks of a log, or one checkpoint. */
interface Group {
  readonly name: string;
  /** The number of the first record that changes a row of the group. */
  readonly since: number;
  /** The total length of the records before `since`. */
  readonly lengthBefore: number;
  /**
   * The value of `Journal.#content` when the group was created. `#content - contentBefore` is the size of the content
   * that was deferred since then.
   */
  readonly contentBefore: number;
  /** The deferred updates by task id. `before` is the row's state in the table. */
  readonly rows: Map<number, Deferred>;
}

/** One journal record: the bound values of its updates, grouped by table and changed columns (`Update.shape`). */
type JournalRecord = Record<Update['shape'], Update['values'][]>;

/** The changes of one commit that the journal does not defer, and the deferred rows that are due now. */
export interface Rest {
  /** The store must write these changes to the tables, in this order. */
  readonly changes: readonly RowChange[];
  /** Updates the journal's memory. The store calls it after the transaction has succeeded. */
  committed(): void;
}

export class Journal {
  /** The total length of all records since the start. */
  length = 0;
  readonly #tableOf: (table: Table) => TableRows<Table>;
  readonly #records: Statement<[], string>;
  readonly #append: Statement;
  readonly #deleteBefore: Statement;
  /** The groups by name, oldest first. */
  readonly #groups = new Map<string, Group>();
  #rows = 0;
  /** The total length of the content of all rows that were deferred since the start. */
  #content = 0;
  /** The number of the next commit, and of its record. */
  #next = 0;
  /** A lower bound for the numbers of the stored records. Null: the table is empty. */
  #first: number | null = null;

  constructor(db: Database, tableOf: (table: Table) => TableRows<Table>) {
    this.#tableOf = tableOf;
    this.#append = db.prepare('INSERT INTO journal (number, record) VALUES (?, ?)');
    this.#deleteBefore = db.prepare('DELETE FROM journal WHERE number < ?');
    this.#records = db.prepare<[], string>('SELECT record FROM journal ORDER BY number').pluck();
  }

  /**
   * Replays the records of the previous run. Call it inside a transaction, before the first write.
   * @throws StoreDamagedError
   */
  replay(): void {
    const records = this.#records.all();
    for (const record of records) this.#replay(record);
    if (records.length > 0) this.#deleteBefore.run(Number.MAX_SAFE_INTEGER);
  }

  /** Tests the disk: writes an empty record, padded to `bytes`, and deletes it again. Call it outside a transaction. */
  probe(bytes: number): void {
    this.#deleteBefore.run(0);
    this.#append.run(-1, '{}'.padEnd(bytes));
    this.#deleteBefore.run(0);
  }

  get isEmpty(): boolean {
    return this.#first === null;
  }

  /** Replaces a row from the table with its deferred state, if it has one. */
  latest<R>(table: Table, row: R): R {
    if (this.#rows === 0 || row === null || !mayWait(table)) return row;
    return (this.#groups.get(groupOf(row as Row))?.rows.get(idOf(row as Row))?.after as R) ?? row;
  }

  /**
   * Writes the updates that a commit can defer as one journal record. Call it inside the commit's transaction.
   * @returns what the store must write to the tables now. If `changes` and `trimmed` are empty, that is all deferred
   *   rows
   */
  write(changes: readonly RowChange[], trimmed: readonly TrimmedRange[]): Rest {
    const deferred = isScattered(changes) ? changes.filter(canWait) : [];
    const others = deferred.length === 0 ? changes : changes.filter((change) => !canWait(change));
    const due = new Set(changes.length + trimmed.length === 0 ? this.#groups.values() : this.#due(others));
    const record = deferred.length === 0 ? '' : this.#recordOf(deferred);
    if (record !== '') this.#append.run(this.#next, record);
    const first = this.#deleteRecords(due, deferred.length > 0);
    const late: unknown[] = [];
    for (const { rows } of due) for (const row of rows.values()) late.push(row);
    return {
      changes: late.length === 0 ? others : (late as RowChange[]).concat(others),
      committed: () => {
        for (const { name } of due) this.#groups.delete(name);
        this.#rows -= late.length;
        for (const update of deferred) this.#defer(update as unknown as Deferred);
        for (const range of trimmed) this.#dropTrimmed(range);
        this.#first = first;
        this.#next++;
        this.length += record.length;
      },
    };
  }

  /**
   * Yields the groups of deferred rows that must be written to their tables now:
   * - The oldest groups, until the remaining rows are within the limits of number, size and age.
   * - Each group in which `changes` writes a row directly.
   */
  *#due(changes: readonly RowChange[]): Generator<Group> {
    if (this.#groups.size === 0) return;
    let rows = this.#rows;
    for (const group of this.#groups.values()) {
      if (rows <= MAX_ROWS && this.#content - group.contentBefore <= MAX_CONTENT && this.#isRecent(group)) break;
      rows -= group.rows.size;
      yield group;
    }
    for (const { table, before } of changes) {
      const group = before !== null && mayWait(table) && this.#groups.get(groupOf(before as unknown as Row));
      if (group) yield group;
    }
  }

  #isRecent({ since, lengthBefore }: Group): boolean {
    return this.#next - since < MAX_COMMITS && this.length - lengthBefore < MAX_LENGTH;
  }

  /** Deletes the records that no deferred row needs after this commit. @returns the new value of `#first` */
  #deleteRecords(due: ReadonlySet<Group>, hasRecord: boolean): number | null {
    let needed = hasRecord ? this.#next : null;
    for (const group of this.#groups.values()) {
      if (due.has(group)) continue;
      needed = group.since;
      break;
    }
    if (this.#first === null) return needed;
    if (needed !== null && needed < this.#first + DELETED_TOGETHER) return this.#first;
    this.#deleteBefore.run(needed ?? this.#next);
    return needed;
  }

  #defer({ table, before, after }: Deferred): void {
    const name = groupOf(after);
    let group = this.#groups.get(name);
    if (group === undefined) {
      group = { name, since: this.#next, lengthBefore: this.length, contentBefore: this.#content, rows: new Map() };
      this.#groups.set(name, group);
    }
    const known = group.rows.get(idOf(after));
    if (known !== undefined) known.after = after;
    else {
      group.rows.set(idOf(after), { table, before, after });
      this.#rows++;
    }
    if (!('uid' in before && 'uid' in after)) return;
    // Adds the row's old and new content to `#content`, which `MAX_CONTENT` limits. `MAX_LENGTH` alone would not bound
    // the memory of new content: a record stores a value once, even if many rows get it.
    for (const column of LONG_COLUMNS) {
      if (known === undefined) this.#content += heapBytesOf(before[column]);
      if (after[column] !== before[column]) this.#content += heapBytesOf(after[column]);
    }
  }

  #dropTrimmed({ topic, tier, from, to }: TrimmedRange): void {
    for (let id = from - (from % NEIGHBOURS); id < to && this.#rows > 0; id += NEIGHBOURS) {
      const rows = this.#groups.get(groupOf({ topic, tier, id }))?.rows;
      for (const one of rows?.keys() ?? []) if (one >= from && one < to && rows!.delete(one)) this.#rows--;
    }
  }

  #recordOf(updates: readonly RowChange[]): string {
    const record: JournalRecord = {};
    for (let at = 0; at < updates.length;) {
      const { shape, values, count } = this.#tableOf(updates[at]!.table).updateAt(updates, at);
      record[shape] ??= [];
      record[shape].push(values);
      at += count;
    }
    return JSON.stringify(record);
  }

  #replay(text: string): void {
    let record: JournalRecord;
    try {
      record = JSON.parse(text);
    } catch (cause) {
      throw new StoreDamagedError('a record of the journal is not JSON', { cause });
    }
    for (const [shape, updates] of Object.entries(record)) {
      const [table, ...columns] = shape.split(',');
      updates.forEach(this.#tableOf(table as Table).updater(columns));
    }
  }
}

function isScattered(changes: readonly RowChange[]): boolean {
  let logs = 0;
  for (const { table, before } of changes) if (table === 'checkpoint' && before !== null) logs++;
  return logs >= RECORD_LOGS;
}

const mayWait = (table: Table): boolean => table === 'task' || table === 'checkpoint';

function canWait({ table, before, after }: RowChange): boolean {
  if (before === null || after === null || !mayWait(table)) return false;
  // The indexes are built from the table, so a change of their entries must be written at once.
  if (table === 'checkpoint') return hasSameEntries(before as never, after as never);
  return (
    fits(before.payload, after.payload) && fits(before.result, after.result) && fits(before.progress, after.progress)
  );
}

/**
 * Whether a change of content can be deferred to the journal. Two kinds of change cannot:
 * - The new value is binary, because a record is JSON.
 * - The old or new value refers to the table `content`. A trim finds the content to delete by reading these references
 *   in the table `task`, so they must be up to date there.
 */
const fits = (before: unknown, after: unknown): boolean =>
  after === before || !(after instanceof Uint8Array || isContentRef(before as string) || isContentRef(after as string));

/** The id of a task. A checkpoint has no id, and counts as -1. */
const idOf = (row: { readonly tier: number; readonly id?: number }): number => row.id ?? -1;

const groupOf = (row: Pick<Row, 'topic' | 'tier'> & { readonly id?: number }): string =>
  `${row.tier}/${Math.floor(idOf(row) / NEIGHBOURS)}/${row.topic}`;
