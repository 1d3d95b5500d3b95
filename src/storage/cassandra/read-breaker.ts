/**
 * A circuit breaker for the reads of each partition (https://martinfowler.com/bliki/CircuitBreaker.html).
 *
 * If the replicas of a partition hang, each read takes seconds to fail. Lease calls would spend all their time on such
 * reads, and starve the healthy topics (Q8). So after one time-out, reads of that partition fail at once. A probe
 * repeats the latest of them in the background, and closes the breaker when it no longer times out.
 */

import { KNOBS } from '../../core/knobs.ts';
import { pause } from '../../core/runtime.ts';
import { PartitionTimeoutError } from '../store.ts';
import type { Cells, Connection, RangeQuery, RowsQuery, WideTable } from './wide-column.ts';

/** A breaker also closes if no read has asked for its partition for this long. */
const UNUSED_MS = 60_000;
const PROBE_PAUSE_MS = 100;
/** A table counts as unreadable if this many partitions fail. Fewer could all lie on the same dead nodes. */
const PROBED_PARTITIONS = 8;

type Read = () => Promise<readonly Cells[]>;

interface OpenBreaker {
  readonly error: PartitionTimeoutError;
  /**
   * The read that tests whether the partition answers again. It is always the latest refused read. Repeating the first
   * read could keep the breaker open for ever, if that query is just too heavy.
   */
  probe: Read;
  /** When a read last asked for the partition, by the monotonic clock. */
  askedAt: number;
}

export class ReadBreaker {
  readonly #connection: Connection;
  readonly #open = new Map<string, OpenBreaker>();
  /** The tables in which a read has failed since their last `#checkTable`. */
  readonly #suspects = new Set<WideTable>();

  constructor(connection: Connection) {
    this.#connection = connection;
  }

  read(query: RowsQuery): Promise<readonly Cells[]> {
    return this.#guard(query, () => this.#connection.database.read(query));
  }

  readRange(query: RangeQuery): Promise<readonly Cells[]> {
    return this.#guard(query, () => this.#connection.database.readRange(query));
  }

  /**
   * Tests whether any whole table is unreadable. It tests only those in which a read has failed since their last test.
   * @param ignored tables that are not tested
   * @throws the error of a read from an unreadable table
   */
  async checkTables(ignored: ReadonlySet<WideTable>): Promise<void> {
    await Promise.all([...this.#suspects.difference(ignored)].map((table) => this.#checkTable(table)));
  }

  /** Probes `PROBED_PARTITIONS` unused partition keys. @throws the first probe's error, if all probes fail */
  async #checkTable(table: WideTable): Promise<void> {
    const probe = (_: unknown, index: number) =>
      this.#connection.database.read({ table, key: unusedPartitionOf(table, index) });
    await Promise.any(Array.from({ length: PROBED_PARTITIONS }, probe)).catch(({ errors }: AggregateError) => {
      throw errors[0];
    });
    this.#suspects.delete(table);
  }

  async #guard(query: RowsQuery, read: Read): Promise<readonly Cells[]> {
    if (this.#open.size > 0) this.#refuseIfOpen(partitionsOf(query), read);
    try {
      return await read();
    } catch (error) {
      this.#suspects.add(query.table);
      const [partition, other] = partitionsOf(query);
      // Opens a breaker only after a single-partition read. With several partitions, it is unknown which one hangs.
      if (error instanceof PartitionTimeoutError && other === undefined) void this.#trip(partition!, error, read);
      throw error;
    }
  }

  #refuseIfOpen(partitions: readonly string[], read: Read): void {
    const [breaker] = partitions.flatMap((partition) => this.#open.get(partition) ?? []);
    if (breaker === undefined) return;
    breaker.askedAt = this.#connection.runtime.monotonic();
    if (partitions.length === 1) breaker.probe = read;
    throw breaker.error;
  }

  /** Opens a partition's breaker, and resolves when it has closed again. */
  async #trip(partition: string, error: PartitionTimeoutError, probe: Read): Promise<void> {
    if (this.#open.has(partition) || this.#open.size >= KNOBS.openBreakers) return;
    const { runtime } = this.#connection;
    const breaker = { error, probe, askedAt: runtime.monotonic() };
    this.#open.set(partition, breaker);
    while (runtime.monotonic() - breaker.askedAt < UNUSED_MS) {
      const outcome = await breaker.probe().catch((failure: unknown) => failure);
      if (!(outcome instanceof PartitionTimeoutError)) break;
      await pause(runtime, PROBE_PAUSE_MS);
    }
    this.#open.delete(partition);
  }
}

/** The key of a partition without rows. No topic's name begins with a star, and no number in a key is so low. */
const unusedPartitionOf = ({ partition, columns }: WideTable, index: number): Cells =>
  Object.fromEntries(
    columns.slice(0, partition.length).map(([name, type]) => [name, type === 'text' ? `*${index}` : -2 - index]),
  );

/** A name for each partition that a query reads. One column of its key may have a list of values. */
const partitionsOf = ({ table, key }: RowsQuery): readonly string[] =>
  table.partition.reduce(
    (names, column) => names.flatMap((name) => [key[column]].flat().map((value) => `${name}\n${value}`)),
    [table.name],
  );
