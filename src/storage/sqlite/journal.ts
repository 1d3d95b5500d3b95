/**
 * Keeps the updates of a busy store in a journal, and writes them to the tables later.
 *
 * SQLite writes a whole page for each row that changes. Workers on many topics change a page for each task and each log, in
 * every commit. So a commit that updates many logs stores its updates as one record in the table `journal`. Later, the rows go
 * to their tables together with their neighbours, and only in their last state.
 *
 *     update ──commit──▶ record, and row in memory ──a later commit──▶ row in its table ──▶ record deleted
 *
 * Only updates of tasks and logs wait. So the tables know which rows exist, and a read only replaces the rows that it has found.
 * Statements that search a table see older rows. `canWait` lists the changes that they must not miss.
 *
 * A store that opens carries out the records that it finds. Each update names the version that it replaces, so an update that
 * the table already has changes nothing.
 */
import type { Database, Statement } from 'better-sqlite3';
import { StoreDamagedError, type TrimmedRange } from '../store.ts';
import { type CheckpointRow, isActive, isApart, type Table, type TaskRow } from '../tables.ts';
import type { RowChange, TableRows, Update } from './table-rows.ts';

/** A commit gets a record if it updates at least so many logs. For one log, a record saved nothing: 20 µs a task against 18. */
const RECORD_LOGS = 8;
/** Tasks of a log with so many consecutive ids go to the table together. They fill a few pages. */
const NEIGHBOURS = 64;
/** At most so many rows wait. With 2,000 topics, that is seven tasks for each page that is written. */
const MOST_ROWS = 16_000;
/** A row waits for at most so many commits, and records of this length. That bounds the work of the next start. */
const MOST_COMMITS = 1_000;
const MOST_LENGTH = 8 * 1024 * 1024;
/** Records are deleted in bulk, because each deletion writes several pages. */
const DELETED_TOGETHER = 64;

type Row = TaskRow | CheckpointRow;
type Waiting = { readonly table: Table; readonly before: Row; after: Row };

/** Rows that go to their table together: neighbours in a log, or the row of a log. */
interface Group {
  readonly name: string;
  /** The number of the first record that changes one of them. */
  readonly since: number;
  /** The length of all records before that one. */
  readonly lengthBefore: number;
  /** By id. `before` is the row in the table. */
  readonly rows: Map<number, Waiting>;
}

/** The values of each update, by its shape. */
type JournalRecord = Record<Update['shape'], Update['values'][]>;

/** The part of a commit that the journal has not kept. */
export interface Rest {
  /** The store has to write these changes to the tables, in this order. */
  readonly changes: readonly RowChange[];
  /** The store calls this if the transaction has succeeded. Until then, memory is unchanged. */
  committed(): void;
}

export class Journal {
  /** The length of all records so far. */
  length = 0;
  readonly #tableOf: (table: Table) => TableRows<Table>;
  readonly #records: Statement<[], string>;
  readonly #append: Statement;
  readonly #deleteBefore: Statement;
  /** The oldest first. */
  readonly #groups = new Map<string, Group>();
  #rows = 0;
  /** The number of the next commit, and of its record. */
  #nth = 0;
  /** The table has no record before this number. Null: it has none at all. */
  #first: number | null = null;

  constructor(db: Database, tableOf: (table: Table) => TableRows<Table>) {
    this.#tableOf = tableOf;
    this.#append = db.prepare('INSERT INTO journal (number, record) VALUES (?, ?)');
    this.#deleteBefore = db.prepare('DELETE FROM journal WHERE number < ?');
    this.#records = db.prepare<[], string>('SELECT record FROM journal ORDER BY number').pluck();
  }

  /**
   * Carries out the records that the file had when it was opened. Call it inside a transaction, before the first write.
   * @throws StoreDamagedError
   */
  replay(): void {
    const records = this.#records.all();
    for (const record of records) this.#replay(record);
    if (records.length > 0) this.#deleteBefore.run(Number.MAX_SAFE_INTEGER);
  }

  /** Commits and deletes a record without updates, to test the disk. Call it between two transactions. */
  probe(bytes: number): void {
    this.#deleteBefore.run(0);
    this.#append.run(-1, '{}'.padEnd(bytes));
    this.#deleteBefore.run(0);
  }

  get isEmpty(): boolean {
    return this.#first === null;
  }

  /** The last state of a row that was read from its table. */
  latest<R>(table: Table, row: R): R {
    if (this.#rows === 0 || row === null || !mayWait(table)) return row;
    return (this.#groups.get(groupOf(row as Row))?.rows.get(idOf(row as Row))?.after as R) ?? row;
  }

  /**
   * Writes the record of a commit, if it needs one. Call it inside the commit's transaction.
   * A commit without any change gets all rows that wait.
   */
  write(changes: readonly RowChange[], trimmed: readonly TrimmedRange[]): Rest {
    const kept = isScattered(changes) ? changes.filter(canWait) : [];
    const others = kept.length === 0 ? changes : changes.filter((change) => !canWait(change));
    const due = new Set(changes.length + trimmed.length === 0 ? this.#groups.values() : this.#due(others));
    const record = kept.length === 0 ? '' : this.#recordOf(kept);
    if (record !== '') this.#append.run(this.#nth, record);
    const first = this.#deleteRecords(due, kept.length > 0);
    const late: unknown[] = [];
    for (const { rows } of due) for (const row of rows.values()) late.push(row);
    return {
      changes: late.length === 0 ? others : (late as RowChange[]).concat(others),
      committed: () => {
        for (const { name } of due) this.#groups.delete(name);
        this.#rows -= late.length;
        for (const update of kept) this.#keep(update as unknown as Waiting);
        for (const range of trimmed) this.#forget(range);
        this.#first = first;
        this.#nth++;
        this.length += record.length;
      },
    };
  }

  /** The oldest groups, and those with a row that one of these changes expects in its table. */
  *#due(changes: readonly RowChange[]): Generator<Group> {
    if (this.#groups.size === 0) return;
    let rows = this.#rows;
    for (const group of this.#groups.values()) {
      if (rows <= MOST_ROWS && this.#isRecent(group)) break;
      rows -= group.rows.size;
      yield group;
    }
    for (const { table, before } of changes) {
      const group = before !== null && mayWait(table) && this.#groups.get(groupOf(before as unknown as Row));
      if (group) yield group;
    }
  }

  #isRecent({ since, lengthBefore }: Group): boolean {
    return this.#nth - since < MOST_COMMITS && this.length - lengthBefore < MOST_LENGTH;
  }

  /** Deletes records whose rows are all in the tables after this commit. @returns the first record that may be left */
  #deleteRecords(due: ReadonlySet<Group>, hasRecord: boolean): number | null {
    let needed = hasRecord ? this.#nth : null;
    for (const group of this.#groups.values()) {
      if (due.has(group)) continue;
      needed = group.since;
      break;
    }
    if (this.#first === null) return needed;
    if (needed !== null && needed < this.#first + DELETED_TOGETHER) return this.#first;
    this.#deleteBefore.run(needed ?? this.#nth);
    return needed;
  }

  #keep({ table, before, after }: Waiting): void {
    const name = groupOf(after);
    let group = this.#groups.get(name);
    if (group === undefined) {
      group = { name, since: this.#nth, lengthBefore: this.length, rows: new Map() };
      this.#groups.set(name, group);
    }
    const known = group.rows.get(idOf(after));
    if (known !== undefined) known.after = after;
    else {
      group.rows.set(idOf(after), { table, before, after });
      this.#rows++;
    }
  }

  #forget({ topic, tier, from, to }: TrimmedRange): void {
    for (let id = from - (from % NEIGHBOURS); id < to && this.#rows > 0; id += NEIGHBOURS) {
      const rows = this.#groups.get(groupOf({ topic, tier, id }))?.rows;
      for (const one of rows?.keys() ?? []) if (one >= from && one < to && rows!.delete(one)) this.#rows--;
    }
  }

  #recordOf(updates: readonly RowChange[]): string {
    const record: JournalRecord = {};
    for (let at = 0; at < updates.length; ) {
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
  // A start reads the index of active logs, which knows nothing of the journal.
  if (table === 'checkpoint') return isActive(before as never) === isActive(after as never);
  return (
    fits(before.payload, after.payload) && fits(before.result, after.result) && fits(before.progress, after.progress)
  );
}

/** A record is JSON, so it has no bytes. And a trim deletes the large content that the rows in the table refer to. */
const fits = (before: unknown, after: unknown): boolean =>
  after === before || !(after instanceof Uint8Array || isApart(before as string) || isApart(after as string));

/** The row of a log has no id. */
const idOf = (row: { readonly tier: number; readonly id?: number }): number => row.id ?? -1;

const groupOf = (row: Pick<Row, 'topic' | 'tier'> & { readonly id?: number }): string =>
  `${row.tier}/${Math.floor(idOf(row) / NEIGHBOURS)}/${row.topic}`;
