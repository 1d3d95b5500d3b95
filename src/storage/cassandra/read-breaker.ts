/**
 * A circuit breaker for the reads of each partition (https://martinfowler.com/bliki/CircuitBreaker.html).
 *
 * If the replicas of a partition hang, each read takes seconds to fail. Lease calls would spend all their time on such
 * reads, and starve the healthy topics (Q8). So one time-out *opens* the partition's breaker: further reads of it fail
 * at once. A probe repeats the latest refused read in the background. When the probe no longer times out, the breaker
 * closes.
 */

import { KNOBS } from '../../core/knobs.ts';
import { pause } from '../../core/runtime.ts';
import { PartitionTimeoutError } from '../store.ts';
import type { Cells, Connection, RangeQuery, RowsQuery, WideTable } from './wide-column.ts';

/** A breaker also closes if no read has asked for its partition for this long. */
const UNUSED_MS = 60_000;
const PROBE_PAUSE_MS = 100;
/** How many partitions `#checkTable` probes. With fewer, a few dead nodes could make a whole table look unreadable. */
const PROBED_PARTITIONS = 8;

type Read = () => Promise<readonly Cells[]>;

interface OpenBreaker {
  readonly error: PartitionTimeoutError;
  /**
   * The read that tests whether the partition answers again. A refused single-partition read replaces it, because the
   * read that timed out may just be too heavy ever to succeed.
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
   * Throws if all partitions of some table seem unreadable. It probes only the tables in `#suspects`, where a read has
   * failed.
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

/**
 * Returns the key of a partition that is always empty. No real key holds a text such as `*0`, or a negative number such
 * as -2.
 */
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
