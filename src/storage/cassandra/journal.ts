/**
 * A journal is one server's write-ahead log: a small partition with a header row and 64 records, which are overwritten
 * in turn. A change is durable as soon as a record has it.
 *
 * This is the queue's conditional update. A commit is one conditional batch that writes a record and raises the
 * header's revision. The batch applies only if the journal is open, and has the revision that this server wrote last.
 * So commits are ordered, and closing the journal fences the server. The condition names only the header, because
 * Cassandra reads all columns of each row in a condition.
 *
 * The header also names the oldest record that the tables still need. A failover skips older records. They could
 * restore rows whose tombstones Cassandra has since purged.
 *
 * Each record has a random id. After a time-out, the id tells whether Cassandra applied the batch (`conditional.ts`).
 *
 * Conditional-update preemption happens here: one conditional append stores all claims of a commit. Only the owner's append can
 * succeed, so two workers never win the same task.
 */
import { randomUUID } from 'node:crypto';
import { FencedError } from '../store.ts';
import type { Cluster, Row, Statement } from './client.ts';
import { numberOf, numberOrNull } from './client.ts';
import { writeIf } from './conditional.ts';
import { fromRecord, type Write } from './record.ts';

/** The number of record slots in a journal. Kept low, so that a failover can read them all quickly. */
export const RECORDS = 64;
const HEADER = -1;
/** The page size for reading a journal. Eight records have a few megabytes. */
const PAGE_RECORDS = 8;

export class Journal {
  readonly name = randomUUID();
  readonly #cluster: Cluster;
  readonly #now: () => number;
  /** The revision that this server wrote last. */
  #revision = 0;
  /** The latest time that `nextTime` returned, in microseconds. */
  lastTime = 0;
  /** The number of records that this server has written. */
  count = 0;

  private constructor(cluster: Cluster, now: () => number) {
    this.#cluster = cluster;
    this.#now = now;
  }

  /** Creates a new, open journal. @param now returns milliseconds since 1970 */
  static async open(cluster: Cluster, now: () => number): Promise<Journal> {
    const journal = new Journal(cluster, now);
    journal.#revision = journal.nextTime();
    const query = `INSERT INTO ${cluster.keyspace}.journal (server, slot, revision, open) VALUES (?, ?, ?, true) IF NOT EXISTS`;
    // The name is random, so a refusal can only mean that an earlier attempt succeeded.
    await writeIf(cluster, [{ query, params: [journal.name, HEADER, journal.#revision] }]);
    return journal;
  }

  /**
   * The timestamp for the next commit, in microseconds since 1970. It exceeds all earlier timestamps, also those of
   * former owners. It follows the clock, so that a manual deletion or a restored table cannot shadow later writes.
   */
  nextTime(): number {
    this.lastTime = Math.max(Math.floor(this.#now() * 1_000), this.lastTime + 2);
    return this.lastTime;
  }

  /** Makes `nextTime` return values above `time`. */
  advancePast(time: number): void {
    this.lastTime = Math.max(this.lastTime, time);
  }

  /**
   * Makes a record durable. A null record only raises the revision, which proves that the journal is open.
   * @param needed the number of the oldest record with a change that the tables lack
   * @throws FencedError if the journal is closed
   * @throws StoreUnavailableError if Cassandra has not applied the write, and never will
   */
  async append(record: string | null, time: number, needed: number): Promise<void> {
    const table = `${this.#cluster.keyspace}.journal`;
    const [id, slot] = [randomUUID(), this.count % RECORDS];
    const header: Statement = {
      query: `UPDATE ${table} SET revision = ?, number = ? WHERE server = ? AND slot = ? IF revision = ? AND open = true`,
      params: [time, Math.min(needed, this.count), this.name, HEADER, this.#revision],
    };
    const body: Statement = {
      query: `UPDATE ${table} SET id = ?, number = ?, record = ? WHERE server = ? AND slot = ?`,
      params: [id, this.count, record, this.name, slot],
    };
    const wasApplied = () => (record === null ? this.#hasRevision(time) : this.#hasRecord(slot, id));
    const isApplied = await writeIf(this.#cluster, record === null ? [header] : [header, body], wasApplied);
    if (!isApplied) throw new FencedError('another server has taken the shards of this one');
    this.#revision = time;
    if (record !== null) this.count++;
  }

  /** Closes the journal and deletes its records. Call it only when the tables have all of its rows. */
  async close(): Promise<void> {
    const table = `${this.#cluster.keyspace}.journal`;
    await writeIf(this.#cluster, [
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

  async #hasRevision(time: number): Promise<boolean> {
    const header = await this.#read(HEADER);
    return header?.open === true && numberOrNull(header.revision) === time;
  }

  async #hasRecord(slot: number, id: string): Promise<boolean> {
    return (await this.#read(slot))?.id === id;
  }

  async #read(slot: number): Promise<Row | undefined> {
    const query = `SELECT id, revision, open FROM ${this.#cluster.keyspace}.journal WHERE server = ? AND slot = ?`;
    return (await this.#cluster.rows(query, [this.name, slot], { serial: true }))[0];
  }
}

/** Fences a server by closing its journal. A missing journal counts as closed, because no server recreates one. */
export async function closeJournal(cluster: Cluster, name: string): Promise<void> {
  const query = `UPDATE ${cluster.keyspace}.journal SET open = false WHERE server = ? AND slot = ? IF open = true`;
  await writeIf(cluster, [{ query, params: [name, HEADER] }]);
}

/** The revision of each named journal that is open. */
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
