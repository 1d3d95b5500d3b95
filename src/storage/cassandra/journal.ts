/**
 * The journal of one server: a small partition of its own, with a header row and a ring of records. What a record holds is
 * durable, whether or not the tables have it yet.
 *
 * A commit is one conditional batch. It writes a record and raises the revision in the header. The condition: the journal is
 * open, and the revision is the one that this server wrote last. So commits are in order, and none follows the closing of the
 * journal. The condition names only the header, because Cassandra reads every column of a row that a condition names.
 *
 * Each commit also notes the oldest record that the tables still need. A take-over skips older records: they could bring
 * back rows whose tombstones Cassandra has purged since.
 *
 * If a write has no clear answer, the server repeats exactly the same write. If the repetition is refused, the id of the record
 * tells whether the first attempt was applied.
 */
import { randomUUID } from 'node:crypto';
import { FencedError } from '../store.ts';
import type { Cluster, Row, Statement } from './client.ts';
import { definite } from './conditional.ts';
import { fromRecord, type Write } from './record.ts';
import { bigint, numberOf, numberOrNull } from './values.ts';

/** The number of records. It is small, so that another server can read them all quickly. */
export const RECORDS = 64;
const HEADER = -1;
/** Records in one page of a read: a few megabytes at most. */
const PAGE_RECORDS = 8;

export class Journal {
  readonly name = randomUUID();
  readonly #cluster: Cluster;
  readonly #now: () => number;
  /** The revision that this server wrote last. */
  #revision = 0;
  /** The latest time that `nextTime` returned, in microseconds. */
  lastTime = 0;
  /** Records written so far. */
  count = 0;

  private constructor(cluster: Cluster, now: () => number) {
    this.#cluster = cluster;
    this.#now = now;
  }

  /** @param now milliseconds since 1970 */
  static async open(cluster: Cluster, now: () => number): Promise<Journal> {
    const journal = new Journal(cluster, now);
    journal.#revision = journal.nextTime();
    const query = `INSERT INTO ${cluster.keyspace}.journal (server, slot, revision, open) VALUES (?, ?, ?, true) IF NOT EXISTS`;
    // If this is refused, an earlier attempt has succeeded: no other server has this name.
    await definite(cluster, [{ query, params: [journal.name, HEADER, bigint(journal.#revision)] }]);
    return journal;
  }

  /**
   * The time for the rows of the next commit, in microseconds since 1970. It is later than all earlier times, also
   * those of former owners. It follows the clock. Otherwise a manual deletion or a restored table could hide later
   * writes.
   */
  nextTime(): number {
    this.lastTime = Math.max(Math.floor(this.#now() * 1_000), this.lastTime + 2);
    return this.lastTime;
  }

  /** Makes all later times greater than this one. */
  advancePast(time: number): void {
    this.lastTime = Math.max(this.lastTime, time);
  }

  /**
   * Makes a record durable. With null, it only checks that the journal is still open.
   * @param needed the number of the oldest record with a change that the tables lack
   * @throws FencedError if the journal is closed
   * @throws StoreUnavailableError if nothing was written, and nothing will be
   */
  async append(record: string | null, time: number, needed: number): Promise<void> {
    const table = `${this.#cluster.keyspace}.journal`;
    const [id, slot] = [randomUUID(), this.count % RECORDS];
    const header: Statement = {
      query: `UPDATE ${table} SET revision = ?, number = ? WHERE server = ? AND slot = ? IF revision = ? AND open = true`,
      params: [bigint(time), bigint(Math.min(needed, this.count)), this.name, HEADER, bigint(this.#revision)],
    };
    const body: Statement = {
      query: `UPDATE ${table} SET id = ?, number = ?, record = ? WHERE server = ? AND slot = ?`,
      params: [id, bigint(this.count), record, this.name, slot],
    };
    const isThere = () => (record === null ? this.#isAt(time) : this.#has(slot, id));
    const isApplied = await definite(this.#cluster, record === null ? [header] : [header, body], isThere);
    if (!isApplied) throw new FencedError('another server has taken the shards of this one');
    this.#revision = time;
    if (record !== null) this.count++;
  }

  /** Closes the journal and deletes its records. Call it only when the tables have all of its rows. */
  async close(): Promise<void> {
    const table = `${this.#cluster.keyspace}.journal`;
    await definite(this.#cluster, [
      {
        query: `UPDATE ${table} SET open = false WHERE server = ? AND slot = ? IF open = true`,
        params: [this.name, HEADER],
      },
      ...Array.from({ length: Math.min(this.count, RECORDS) }, (_, slot) => ({
        query: `DELETE FROM ${table} WHERE server = ? AND slot = ?`,
        params: [this.name, slot],
      })),
    ]);
  }

  /** Whether an empty commit was applied. */
  async #isAt(time: number): Promise<boolean> {
    const header = await this.#read(HEADER);
    return header?.open === true && numberOrNull(header.revision) === time;
  }

  async #has(slot: number, id: string): Promise<boolean> {
    return (await this.#read(slot))?.id === id;
  }

  async #read(slot: number): Promise<Row | undefined> {
    const query = `SELECT id, revision, open FROM ${this.#cluster.keyspace}.journal WHERE server = ? AND slot = ?`;
    return (await this.#cluster.rows(query, [this.name, slot], { serial: true }))[0];
  }
}

/**
 * Closes a journal, so that no commit can follow. A missing journal counts as closed, because nothing creates it again.
 */
export async function closeJournal(cluster: Cluster, name: string): Promise<void> {
  const query = `UPDATE ${cluster.keyspace}.journal SET open = false WHERE server = ? AND slot = ? IF open = true`;
  await definite(cluster, [{ query, params: [name, HEADER] }]);
}

/** The revisions of the open journals among these. */
export async function readRevisions(cluster: Cluster, names: readonly string[]): Promise<ReadonlyMap<string, number>> {
  const query = `SELECT server, revision, open FROM ${cluster.keyspace}.journal WHERE server IN ? AND slot = ${HEADER}`;
  const rows = names.length === 0 ? [] : await cluster.rows(query, [names]);
  return new Map(
    rows.flatMap(({ server, revision, open }) => (open === true ? [[server as string, numberOrNull(revision)!]] : [])),
  );
}

/** Reads the records of a closed journal that the tables may lack, and its last revision. */
export async function readJournal(
  cluster: Cluster,
  name: string,
): Promise<{ readonly revision: number; readonly writes: readonly Write[] }> {
  const query = `SELECT slot, revision, number, record FROM ${cluster.keyspace}.journal WHERE server = ?`;
  const rows = await cluster.rows(query, [name], { pageRows: PAGE_RECORDS });
  const header = rows.find(({ slot }) => slot === HEADER);
  const needed = numberOrNull(header?.number) ?? 0;
  const records = rows.flatMap(({ number, record }) =>
    record == null || numberOf(number) < needed ? [] : [record as string],
  );
  return { revision: numberOrNull(header?.revision) ?? 0, writes: records.flatMap(fromRecord) };
}
