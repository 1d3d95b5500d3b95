/**
 * A journal is one server's write-ahead log: a small partition with a header row and 64 records, which are overwritten
 * in turn. A change is durable as soon as a record has it.
 *
 * Conditional-update preemption happens here. A commit is one conditional write that stores a record, with all its
 * claims of tasks, and raises the header's revision. It applies only if the journal is open, and has the revision that
 * this server wrote last. So commits are ordered, closing the journal fences the server, and two workers never win the
 * same task.
 *
 * The header also names the oldest record that the tables still need. A failover skips older records, because replaying
 * them could restore rows whose tombstones Cassandra has since purged.
 *
 * Each record has a random id. After a time-out, the id tells whether the database applied the write
 * (`conditional.ts`).
 */
import { KNOBS } from '../../core/knobs.ts';
import { within } from '../../core/runtime.ts';
import { FencedError, OutcomeUnknownError, PartitionUnavailableError } from '../store.ts';
import { replayPartBytes } from './buffer-limits.ts';
import { writeIf } from './conditional.ts';
import { fromRecord, type Write } from './record.ts';
import type { Cells, Connection } from './wide-column.ts';
import { JOURNAL } from './wide-tables.ts';

const HEADER = -1;
/**
 * How long `whileOpen` allows writes after the journal was last seen open. It must be far below `GRACE_S`: once
 * tombstones are purged, a fenced server's write could restore deleted rows.
 */
const TRUSTED_MS = 3_600_000;
/**
 * The TTL of a new journal, until its first commit. A server may die or give up before it registers in the table
 * `server`. No peer knows of its journal then, so only the TTL removes it.
 */
const UNUSED_TTL_S = 86_400;
/**
 * How long `readAvailableRevisions` waits for a slow journal. It may wait twice, and must end before this server's
 * heartbeat is overdue.
 */
const STRAGGLER_MS = 1_500;
const FENCED = 'another server has taken the shards of this one';

/**
 * Builds a conditional update of a journal's header. A journal write never puts a condition on a record, because
 * Cassandra would read that whole record to check the condition.
 */
const updateHeader = (server: string, cells: Cells, expect: Cells) => ({
  kind: 'put' as const,
  table: JOURNAL,
  cells: { server, slot: HEADER, ...cells },
  expect,
});

export class Journal {
  readonly name: string;
  readonly #connection: Connection;
  readonly #now: () => number;
  /** The revision that this server wrote last. */
  #revision = 0;
  /** The latest time that `nextTime` returned, in microseconds. */
  #lastTime = 0;
  /** The wall-clock time until which `whileOpen` assumes that the journal is open. */
  #trustedUntil = Number.NEGATIVE_INFINITY;
  /** The running read of the header, which all waiting writes share. */
  #checking: Promise<void> | null = null;
  /** Whether the journal has had a commit, which clears its time to live (`UNUSED_TTL_S`). */
  #isUsed = false;
  /** The number of records that this server has written. */
  count = 0;

  private constructor(connection: Connection, now: () => number) {
    this.name = connection.runtime.token();
    this.#connection = connection;
    this.#now = now;
  }

  /** Creates a new, open journal. @param now returns milliseconds since 1970 */
  static async open(connection: Connection, now: () => number): Promise<Journal> {
    const journal = new Journal(connection, now);
    journal.#revision = journal.nextTime();
    const header = updateHeader(journal.name, { revision: journal.#revision, open: true }, { revision: null });
    // Ignores the result. The journal's name is random, so an existing header comes from an earlier attempt of this
    // write.
    await writeIf(connection, [{ ...header, ttlS: UNUSED_TTL_S }]);
    return journal;
  }

  /**
   * Returns the timestamp for the next commit, in microseconds since 1970. The timestamp is:
   * - above all earlier ones, also those of former owners, because the highest timestamp wins in the tables.
   * - never behind the clock. Otherwise an operator's earlier DELETE could win over a new write.
   * - even, because `ShardTable` marks a fenced shard with an odd number.
   */
  nextTime(): number {
    this.#lastTime = Math.max(Math.floor(this.#now() * 1_000), this.#lastTime + 2);
    this.#lastTime += this.#lastTime % 2;
    return this.#lastTime;
  }

  /** Makes `nextTime` return values above `time`. */
  advancePast(time: number): void {
    this.#lastTime = Math.max(this.#lastTime, time);
  }

  /**
   * Makes a record durable. A null record only raises the revision, which proves that the journal is open.
   * @param needed the number of the oldest record with a change that the tables lack
   * @throws FencedError if the journal is closed
   * @throws StoreUnavailableError if the database has not applied the write, and never will
   * @throws OutcomeUnknownError if the write got no answer, and a peer has deleted the journal since
   */
  async append(record: string | null, time: number, needed: number): Promise<void> {
    const [id, slot] = [this.#connection.runtime.token(), this.count % KNOBS.journalRecords];
    const header = updateHeader(
      this.name,
      // Writes `open` again, to clear the time to live that `Journal.open` has set.
      { revision: time, open: true, number: Math.min(needed, this.count) },
      { revision: this.#revision, open: true },
    );
    const cells = { server: this.name, slot, id, number: this.count, bytes: Buffer.byteLength(record ?? ''), record };
    const mutations = record === null ? [header] : [header, { kind: 'put', table: JOURNAL, cells } as const];
    const wasApplied = () => (record === null ? this.#hasRevision(time) : this.#hasRecord(slot, id));
    const sentAt = this.#connection.runtime.wall();
    const isApplied = await writeIf(this.#connection, mutations, wasApplied, () => this.#hasRevision(this.#revision));
    if (!isApplied) throw new FencedError(FENCED);
    this.#trustedUntil = sentAt + TRUSTED_MS;
    this.#revision = time;
    this.#isUsed = true;
    if (record !== null) this.count++;
  }

  /**
   * Runs `write`, a write to the tables, unless the journal is found closed. Without this check, a server that was
   * fenced days ago could restore deleted rows, once Cassandra has purged their tombstones.
   *
   * It usually assumes that the journal is still open. It reads the header to make sure in two cases:
   * - The journal was last seen open over `TRUSTED_MS` ago.
   * - A write has failed since then. The cause may be a long pause of the virtual machine, which its clocks do not
   *   show.
   * @throws FencedError if the journal is closed. The errors of `write`
   */
  async whileOpen(write: () => Promise<void>): Promise<void> {
    while (this.#connection.runtime.wall() >= this.#trustedUntil) {
      this.#checking ??= this.#checkOpen().finally(() => {
        this.#checking = null;
      });
      await this.#checking;
    }
    try {
      await write();
    } catch (error) {
      this.#trustedUntil = Number.NEGATIVE_INFINITY;
      throw error;
    }
  }

  async #checkOpen(): Promise<void> {
    const sentAt = this.#connection.runtime.wall();
    if ((await readRevisions(this.#connection, [this.name])).size === 0) throw new FencedError(FENCED);
    this.#trustedUntil = sentAt + TRUSTED_MS;
  }

  /** Closes the journal and deletes its records. Call it only when the tables have all of its rows. */
  async close(): Promise<void> {
    await writeIf(this.#connection, [
      { ...updateHeader(this.name, { open: false }, { open: true }), ...(!this.#isUsed && { ttlS: UNUSED_TTL_S }) },
      { kind: 'delete', table: JOURNAL, key: { server: this.name }, range: { from: 0, to: KNOBS.journalRecords } },
    ]);
  }

  /**
   * Fences this server, and leaves the records for the next owners.
   * @throws FencedError always, once the journal is closed
   */
  async abandon(): Promise<never> {
    this.#connection.log.warn({}, 'abandoning the journal, because the tables refuse more rows than it can carry');
    await closeJournal(this.#connection, this.name);
    throw new FencedError('this server has closed its journal, because the tables refuse its rows');
  }

  async #hasRevision(time: number): Promise<boolean> {
    const header = await this.#read(HEADER);
    return header?.open === true && header.revision === time;
  }

  async #hasRecord(slot: number, id: string): Promise<boolean> {
    if ((await this.#read(slot))?.id === id) return true;
    if ((await this.#read(HEADER))?.revision != null) return false;
    throw new OutcomeUnknownError('failed to learn the outcome of a commit, because a peer has deleted the journal');
  }

  async #read(slot: number): Promise<Cells | undefined> {
    const query = { table: JOURNAL, key: { server: this.name, slot }, columns: ['id', 'revision', 'open'] };
    return (await this.#connection.database.read({ ...query, serial: true }))[0];
  }
}

/** Fences a server by closing its journal. A missing journal counts as closed, because no server recreates one. */
export async function closeJournal(connection: Connection, name: string): Promise<void> {
  await writeIf(connection, [updateHeader(name, { open: false }, { open: true })]);
}

/** The revision of each named journal that is open. */
export async function readRevisions(
  { database }: Connection,
  names: readonly string[],
): Promise<ReadonlyMap<string, number>> {
  const query = { table: JOURNAL, key: { server: names, slot: HEADER }, columns: ['server', 'revision', 'open'] };
  const rows = names.length === 0 ? [] : await database.read(query);
  return new Map(rows.flatMap(({ server, revision, open }) => (open ? [[server as string, revision as number]] : [])));
}

/**
 * Reads the revision of each named journal, or null for a closed journal. It tries one query for all journals, and
 * falls back to one query for each. It omits slow or unavailable journals, so that one bad partition cannot hide the
 * heartbeats of all servers.
 * @param expectsStraggler true if the last call omitted a journal. The separate queries then start at once
 */
export async function readAvailableRevisions(
  connection: Connection,
  names: readonly string[],
  expectsStraggler: boolean,
): Promise<ReadonlyMap<string, number | null>> {
  const found = new Map<string, number | null>();
  const read = async (some: readonly string[]): Promise<void> => {
    const revisions = await readRevisions(connection, some);
    for (const name of some) found.set(name, revisions.get(name) ?? null);
  };
  const ignoreNoQuorum = (error: unknown): void => {
    if (!(error instanceof PartitionUnavailableError)) throw error;
  };
  const together = read(names);
  if (!expectsStraggler) await within(connection.runtime, STRAGGLER_MS, together.catch(ignoreNoQuorum), undefined);
  if (found.size === names.length) return found;
  const separate = names.map((name) => read([name]));
  // Waits for a first answer before it starts the `STRAGGLER_MS` time-out. Otherwise, when the whole database is slow,
  // the result would omit every journal.
  await Promise.any([together, ...separate]).catch(() => together);
  if (found.size < names.length) await within(connection.runtime, STRAGGLER_MS, Promise.allSettled(separate), []);
  return found;
}

/** Reads the last revision of a journal, also of a closed one. 0: the journal does not exist. */
export async function readLastRevision({ database }: Connection, name: string): Promise<number> {
  const [header] = await database.read({ table: JOURNAL, key: { server: name, slot: HEADER }, columns: ['revision'] });
  return Number(header?.revision ?? 0);
}

/**
 * Whether anything is left of a journal. Reading the header suffices: each commit writes it, so no record outlives it.
 */
export async function hasJournal({ database }: Connection, name: string): Promise<boolean> {
  const headers = await database.read({ table: JOURNAL, key: { server: name, slot: HEADER }, columns: ['open'] });
  return headers.length > 0;
}

/** The place and the size of a record in a journal. */
export interface RecordHead {
  readonly slot: number;
  readonly bytes: number;
}

/** Reads the last revision of a closed journal, and the heads of the records that the tables may lack. */
export async function readJournal(
  { database }: Connection,
  name: string,
): Promise<{ readonly revision: number; readonly heads: readonly RecordHead[] }> {
  const rows = await database.read({
    table: JOURNAL,
    key: { server: name },
    columns: ['slot', 'number', 'bytes', 'revision'],
    pageRows: KNOBS.journalPageRecords,
  });
  const header = rows.find(({ slot }) => slot === HEADER);
  const needed = Number(header?.number ?? 0);
  const heads = rows
    .filter(({ slot, number }) => slot !== HEADER && Number(number) >= needed)
    .map(({ slot, bytes }) => ({ slot: slot as number, bytes: bytes as number }));
  return { revision: Number(header?.revision ?? 0), heads };
}

/**
 * Reads the first records of `unread` from a closed journal, and removes them from that list. It reads as many as fit
 * into `replayPartBytes`, and at least one.
 */
export async function readRecords(
  { database }: Connection,
  name: string,
  unread: RecordHead[],
): Promise<readonly Write[]> {
  const slots: number[] = [];
  for (let bytes = 0; unread.length > 0; slots.push(unread.shift()!.slot)) {
    bytes += unread[0]!.bytes;
    if (bytes > replayPartBytes() && slots.length > 0) break;
  }
  const records: (readonly Write[])[] = [];
  while (slots.length > 0) {
    const key = { server: name, slot: slots.splice(0, KNOBS.journalPageRecords) };
    for (const { record } of await database.read({ table: JOURNAL, key, columns: ['record'] }))
      records.push(fromRecord(record as string));
  }
  return records.flat();
}
