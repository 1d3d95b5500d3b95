/**
 * The ledger tracks the rows that the servers' journals have made durable. It applies each journal record at the moment
 * when the database stores it. So it knows what Cassandra's tables must hold in the end, whichever server writes them.
 */
import { isDeepStrictEqual } from 'node:util';
import {
  CONTENTS,
  partitionName,
  rowName,
  SETTINGS_TIER,
  STORED,
} from '../../../src/storage/cassandra/partition-layout.ts';
import { fromRecord, shardOfWrite, type Write } from '../../../src/storage/cassandra/record.ts';
import type { Cells, ConditionalMutation } from '../../../src/storage/cassandra/wide-column.ts';
import { ACTIVE, JOURNAL, SHARD, TIMER, wideTableOf } from '../../../src/storage/cassandra/wide-tables.ts';
import { MemoryTables } from '../../../src/storage/memory.ts';
import type { Change, TrimmedRange } from '../../../src/storage/store.ts';
import { type CheckpointRow, columnsOf, expires, type Table, type TaskRow } from '../../../src/storage/tables.ts';
import type { MemoryDatabase } from '../wide-column/memory-database.ts';
import type { CommitChecker } from './commit-checker.ts';
import { isLive } from './rows.ts';

/**
 * The shortest retention in the simulator. If a journal stalls for about this long, one record can both settle a task
 * and delete it. The ledger sees only the deletion, as if a live task were lost. So `follow` allows such a deletion
 * shortly after a stall.
 */
const RETENTION_MS = 300_000;
/**
 * A gap longer than this between two writes of a journal counts as a stall. The value is the shortest time for which
 * the nemesis freezes all servers (the fault `suspend`). `RETENTION_MS` would be too high a threshold, because several
 * shorter freezes in a row can add up to a whole retention.
 */
const STALL_MS = 100_000;
const ALL = Number.POSITIVE_INFINITY;

type RowWrite = Exclude<Write, { readonly kind: 'trimmed' }>;

export interface Difference {
  /** The row, content or index entry. */
  readonly subject: string;
  readonly fault: string;
}

export class Ledger {
  readonly tables = new MemoryTables();
  readonly #checker: CommitChecker;
  readonly #shards: number;
  readonly #onMoved: (shard: number) => void;
  /** The owner of each shard, by the shard table. */
  readonly #owners = new Map<number, string>();
  /** The timestamp of the last write of each row. */
  readonly #times = new Map<string, number>();
  /** The names of all large content that a durable row has referred to. */
  readonly #committedChunks = new Set<string>();
  /** For each journal, the time of its last write, and the end of its last stall (a gap of over `STALL_MS`). */
  readonly #journals = new Map<string, { readonly writtenAt: number; readonly stalledAt: number }>();

  /** @param onMoved runs when a shard gets another owner */
  constructor(checker: CommitChecker, shards: number, onMoved: (shard: number) => void) {
    this.#onMoved = onMoved;
    this.#checker = checker;
    this.#shards = shards;
  }

  /** Applies a conditional write to the ledger. @returns the rows that the write has changed */
  follow(mutations: readonly ConditionalMutation[], now: number): readonly Change[] {
    const puts = mutations.flatMap((mutation) => (mutation.kind === 'put' ? [mutation.cells] : []));
    const { table } = mutations[0]!;
    for (const { part, shard, owner } of table === SHARD ? puts : []) {
      if (part !== 'all' || this.#owners.get(shard as number) === owner) continue;
      this.#owners.set(shard as number, owner as string);
      this.#onMoved(shard as number);
    }
    if (table !== JOURNAL) return [];
    const [{ server, revision }, body] = puts as [{ server: string; revision: number }, Cells?];
    const { writtenAt, stalledAt } = this.#journals.get(server) ?? { writtenAt: now, stalledAt: 0 };
    this.#journals.set(server, { writtenAt: now, stalledAt: now - writtenAt > STALL_MS ? now : stalledAt });
    if (body === undefined) return [];
    // Keeps only the new writes. A record also repeats older writes that have not reached the tables yet.
    const writes = fromRecord(body.record as string).filter(({ time }) => time >= revision - 1);
    const foreign = writes.find((write) => this.#owners.get(shardOfWrite(write, this.#shards)) !== server);
    if (foreign !== undefined)
      this.#checker.report(`Q2: a server wrote to another's shard: ${JSON.stringify(foreign)}`);
    const changing = writes.filter((write): write is RowWrite => write.kind === 'row' || write.kind === 'gone');
    // Keeps one write per row. A record may delete a row twice: once for itself, and once for its chunks.
    const rows = [...new Map(changing.map((write) => [nameOf(write.table, write.cells), write])).values()];
    for (const { cells } of rows) for (const name of chunkNames(cells)) this.#committedChunks.add(name);
    // Sorts the task rows by id, because `OrderChecker` needs that order. The record lists them grouped by columns.
    const idOf = ({ table, cells }: RowWrite): number => (table === 'task' ? (cells.id as number) : -1);
    const changes = rows.sort((a, b) => idOf(a) - idOf(b)).flatMap((write) => this.#changeOf(write));
    this.tables.apply(changes);
    const trimmed = writes.flatMap((write) => (write.kind === 'trimmed' ? this.#trim(write.range) : []));
    const hasStalled = now - this.#journals.get(server)!.stalledAt < RETENTION_MS / 5;
    const unseen = trimmed.filter((row) => hasStalled && isLive(row));
    const ended = unseen.map(
      (before): Change => ({ table: 'task', before, after: { ...before, status: 'cancelled' } }),
    );
    this.#checker.committed(
      [...ended, ...changes],
      trimmed.filter((row) => !unseen.includes(row)),
      now,
    );
    return changes;
  }

  /** Compares the wide tables with the ledger. They agree when no server has unwritten rows. */
  differences(database: MemoryDatabase, now: number): readonly Difference[] {
    const isKept = (table: Table, { keepUntil }: Cells): boolean =>
      !expires(table) || keepUntil === null || (keepUntil as number) > now;
    const faults = STORED.filter((table) => table !== 'scanner').flatMap((table) => {
      const byName = (rows: readonly Cells[]) =>
        new Map(rows.filter((row) => isKept(table, row)).map((row) => [nameOf(table, row), pick(table, row)]));
      const expected = byName(this.tables.page(table, null, ALL) as unknown as readonly Cells[]);
      const found = byName(database.rowsOf(wideTableOf(table)).filter((row) => isRowOf(table, row)));
      return [...new Set([...expected.keys(), ...found.keys()])]
        .filter((name) => !isDeepStrictEqual(expected.get(name), found.get(name)))
        .map((name) => ({
          subject: name,
          fault: `is ${JSON.stringify(found.get(name))}, not ${JSON.stringify(expected.get(name))}`,
        }));
    });
    for (const table of ['task', 'delayed'] as const) {
      const rows = database.rowsOf(wideTableOf(table));
      const stored = new Set(
        rows.flatMap(({ part, version }) => (part && version !== 0 ? (part as string).replace(/\/\d+$/, '') : [])),
      );
      for (const name of rows.flatMap(chunkNames))
        if (!stored.delete(name)) faults.push({ subject: `the content ${name}`, fault: 'is missing' });
      for (const name of stored)
        if (this.#committedChunks.has(name)) faults.push({ subject: `the former content ${name}`, fault: 'remains' });
    }
    const listed = new Set(
      database
        .rowsOf(ACTIVE)
        .filter(({ listedAt }) => listedAt !== -1)
        .map(({ topic, tier, lane }) => `${topic}/${tier}/${lane}`),
    );
    const timers = new Set(database.rowsOf(TIMER).map(({ topic, timerAt }) => `${topic}/${timerAt}`));
    for (const { topic, tier, lane, timerAt } of this.tables.page(
      'checkpoint',
      null,
      ALL,
    ) as readonly CheckpointRow[]) {
      if (lane !== null && !listed.has(`${topic}/${tier}/${lane}`))
        faults.push({ subject: `the active log ${topic}/${tier}`, fault: 'is not in the index' });
      if (timerAt !== null && !timers.has(`${topic}/${timerAt}`))
        faults.push({ subject: `the timer of ${topic}/${tier}`, fault: 'is not in the index' });
    }
    return faults;
  }

  #changeOf({ kind, table, cells, time }: RowWrite): readonly Change[] {
    const name = nameOf(table, cells);
    const before = this.tables.find(table, cells);
    if (time <= (this.#times.get(name) ?? 0)) this.#checker.report(`Q1: a write of ${name} is not newer than the last`);
    this.#times.set(name, time);
    if (kind === 'gone') return before === null ? [] : [{ table, before, after: null } as Change];
    // Merges the written cells into the old row. If the table's rows can expire, ignores the old row, because Cassandra
    // may have dropped it already. A write to such a table must therefore carry all non-null columns.
    const after = { ...pick(table, expires(table) ? {} : ((before ?? {}) as Cells)), ...cells };
    if ((table === 'task' || table === 'checkpoint') && (after.version as number) <= (before?.version ?? 0)) {
      this.#checker.report(`Q2: a server changed ${name} from an outdated copy`);
    }
    return [{ table, before, after } as unknown as Change];
  }

  #trim(range: TrimmedRange): readonly TaskRow[] {
    const { topic, tier, from, to } = range;
    const rows = this.tables.from('task', { topic, tier, id: from }, to - from) as readonly TaskRow[];
    this.tables.trim(range);
    return rows.filter(({ id }) => id < to);
  }
}

/** The names of the large content that a row refers to. */
const chunkNames = (row: Cells): readonly string[] =>
  CONTENTS.flatMap((column) => (row.part || !String(row[column]).startsWith('@') ? [] : String(row[column]).slice(1)));

const nameOf = (table: Table, key: Cells): string => `${rowName(table, key)} in ${partitionName(table, key)}`;

/** The columns of a table, with null for each missing one. */
function pick(table: Table, cells: Cells): Cells {
  const row: Record<string, Cells[string]> = {};
  for (const column in columnsOf(table)) row[column] = cells[column] ?? null;
  return row;
}

/**
 * Whether a Cassandra row belongs to `table`. Placeholders (`version` 0) and chunks of large content (`part`) belong to
 * no table. Rows at `SETTINGS_TIER` belong to `topic`.
 */
const isRowOf = (table: Table, { version, tier, part }: Cells): boolean =>
  version !== 0 && !part && (tier === SETTINGS_TIER) === (table === 'topic');
