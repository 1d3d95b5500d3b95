/** A server's connection to the simulated Cassandra. It implements the wide-column port, with latency and faults. */
import type { Warn } from '../../../../src/core/throttled-warnings.ts';
import type {
  Cells,
  ClockReading,
  ConditionalMutation,
  Mutation,
  Outcome,
  RangeQuery,
  RowsQuery,
  ScanQuery,
  WideColumnDatabase,
  WideTable,
} from '../../../../src/storage/cassandra/wide-column.ts';
import {
  PartitionTimeoutError,
  PartitionUnavailableError,
  StoreUnavailableError,
} from '../../../../src/storage/store.ts';
import type { Pages } from '../../wide-column/memory-database.ts';
import type { ServerProcess } from '../server-process.ts';
import type { SimulatedCassandra } from './cassandra.ts';

/** The driver's time-out for one request. */
const REQUEST_MS = 6_000;
/** A request that takes longer than this counts as a fault. */
const SLOW_MS = 50;
/** The longest extra latency of a request to a slow table. */
const SLOW_TABLE_MS = 3_500;
/** A read of a slow table times out with the probability `slowTables.get(table) * SLOW_TABLE_TIMEOUTS`. */
const SLOW_TABLE_TIMEOUTS = 0.25;

/** A request has timed out. The database may have executed it, or may execute it later. */
class TimeoutError extends StoreUnavailableError {}

/** How long a node waits for silent replicas, by Cassandra's defaults, and the error that follows. */
const replicaTimeout = (isWrite: boolean): [ms: number, Error] =>
  isWrite ? [2_000, new TimeoutError('write time-out')] : [5_000, new PartitionTimeoutError('read time-out')];

export class SimulatedConnection implements WideColumnDatabase {
  readonly name = 'simulated Cassandra';
  readonly warn: Warn;
  isClosed = false;
  readonly #process: ServerProcess;
  readonly #cassandra: SimulatedCassandra;

  constructor(process: ServerProcess, cassandra: SimulatedCassandra, warn: Warn) {
    this.#process = process;
    this.#cassandra = cassandra;
    this.warn = warn;
  }

  async read(query: RowsQuery): Promise<readonly Cells[]> {
    const { data, replicas } = this.#cassandra;
    if (query.serial) await this.#request(query.table, false, () => this.#cassandra.finishProposals(query.table));
    const rows = await this.#readPages(query.table, data.read(query));
    return query.serial ? rows : replicas.mix(query, rows);
  }

  readRange(query: RangeQuery): Promise<readonly Cells[]> {
    return this.#readPages(query.table, this.#cassandra.data.readRange(query));
  }

  scan(query: ScanQuery): Promise<readonly Cells[]> {
    return this.#readPages(query.table, this.#cassandra.data.scan(query));
  }

  write(mutations: readonly Mutation[]): Promise<void> {
    const { data, faults } = this.#cassandra;
    return this.#request(mutations[0]!.table, true, (isAnswered) => {
      // A batch that times out may reach only some of its partitions.
      if (!data.write(mutations, () => isAnswered || faults.random.chance(0.7)))
        throw new PartitionUnavailableError('no quorum');
    });
  }

  async writeIf(mutations: readonly ConditionalMutation[]): Promise<Outcome> {
    const { table } = mutations[0]!;
    try {
      const run = (): boolean => this.#cassandra.writeIf(this.#process, mutations);
      const isApplied = await this.#request(table, true, run, mutations);
      this.#cassandra.replicas.catchUp(table);
      return { kind: isApplied ? 'applied' : 'refused' };
    } catch (error) {
      if (error instanceof TimeoutError) return { kind: 'unknown', error };
      throw error;
    }
  }

  async readClocks(): Promise<readonly ClockReading[]> {
    const { monotonic } = this.#process.environment;
    const sentAt = monotonic();
    const { times, readAt } = await this.#request(null, false, () => ({
      times: this.#cassandra.clocks(),
      readAt: monotonic(),
    }));
    // Without clock faults, reports a round trip of zero. All servers then agree on the time, and checks can be exact.
    const bounds = this.#cassandra.hasClockFaults
      ? { sentAt, answeredAt: monotonic() }
      : { sentAt: readAt, answeredAt: readAt };
    return times.map((theirs) => ({ theirs, ...bounds }));
  }

  async close(): Promise<void> {
    this.isClosed = true;
  }

  async #readPages(table: WideTable, pages: Pages): Promise<readonly Cells[]> {
    for (let rows: readonly Cells[] = []; ;) {
      const { value, done } = await this.#request(table, false, () => pages.next());
      rows = rows.length === 0 ? value : [...rows, ...value];
      if (done) return rows;
    }
  }

  /**
   * Sends one request.
   * @param run executes it in the database. Its argument says whether the server will get the answer
   * @param proposal the mutations of a conditional write
   */
  #request<T>(
    table: WideTable | null,
    isWrite: boolean,
    run: (isAnswered: boolean) => T,
    proposal?: readonly ConditionalMutation[],
  ): Promise<T> {
    const [process, cassandra] = [this.#process, this.#cassandra];
    const { loop, faults } = cassandra;
    return new Promise((resolve, reject) => {
      if (this.isClosed) throw new StoreUnavailableError(`${this.name} is closed`);
      for (const listener of cassandra.beforeRequest) listener(process, proposal);
      if (!process.alive) return;
      if (process.paused) return process.receive(() => resolve(this.#request(table, isWrite, run, proposal)));
      faults.calls++;
      const outage = cassandra.outageFor(process);
      const fault = outage === null ? faults.draw(isWrite) : outage === 'refused' ? 'unavailable' : this.#drawSilence();
      const [thereMs, backMs] = this.#drawLatency(table);
      if (fault === 'crash-before') return faults.crash(process, 0);
      if (fault === 'crash-after') faults.crash(process, faults.random.between(0, 2 * thereMs));
      const fail = (ms: number, error: Error): void => {
        this.#recordFault(ms);
        process.after(ms, () => reject(error));
      };
      if (fault === 'none' && !isWrite && this.#drawReadTimeout(table)) return fail(...replicaTimeout(false));
      if (fault === 'none' || fault === 'crash-after') {
        if (thereMs + backMs > SLOW_MS) this.#recordFault(thereMs + backMs);
        loop.after(thereMs, () => {
          try {
            const value = run(true);
            const deadline = loop.now + backMs + REQUEST_MS;
            process.after(backMs, () => {
              // If the process was frozen past the deadline, both the answer and the driver's time-out are pending.
              // Either can run first.
              if (loop.now > deadline && faults.random.chance(0.5)) fail(0, new TimeoutError('time-out in a freeze'));
              else resolve(value);
            });
          } catch (error) {
            if (error instanceof PartitionUnavailableError && cassandra.noQuorum === 'silent')
              fail(...replicaTimeout(isWrite));
            else fail(backMs, error as Error);
          }
        });
        return;
      }
      if (fault === 'unavailable') {
        faults.count('unavailable');
        return fail(backMs, new StoreUnavailableError('simulated'));
      }
      faults.count('unknown');
      const timeoutMs =
        outage === null ? Math.min(REQUEST_MS, faults.random.exponential(faults.rates.laterMs)) : REQUEST_MS;
      fail(thereMs + timeoutMs, new TimeoutError('simulated time-out'));
      if (!isWrite || fault === 'unknown-before') return;
      const laterMs = fault === 'unknown-after' ? 0 : timeoutMs + faults.random.exponential(faults.rates.laterMs);
      cassandra.executeLate(thereMs + laterMs, () => run(false), proposal?.[0]?.table);
    });
  }

  #drawLatency(table: WideTable | null): [thereMs: number, backMs: number] {
    const { faults, slowTables } = this.#cassandra;
    const [thereMs, backMs] = [faults.delay(), faults.delay()];
    const probability = table === null ? undefined : slowTables.get(table);
    if (probability === undefined || !faults.random.chance(probability)) return [thereMs, backMs];
    const extraMs = faults.random.between(0, SLOW_TABLE_MS);
    return faults.random.chance(0.5) ? [thereMs + extraMs, backMs] : [thereMs, backMs + extraMs];
  }

  #drawReadTimeout(table: WideTable | null): boolean {
    const { faults, slowTables } = this.#cassandra;
    const probability = table === null ? undefined : slowTables.get(table);
    return probability !== undefined && faults.random.chance(probability * SLOW_TABLE_TIMEOUTS);
  }

  /** Records that a slow or failing request will end in `ms`. */
  #recordFault(ms: number): void {
    this.#process.faultPeriods.add('database', ms);
    this.#cassandra.faults.inFlightFor(ms);
  }

  /** Draws the fault of a request during a silent outage: a lost request, a lost answer, or a late arrival. */
  #drawSilence() {
    return this.#cassandra.faults.random.weighted({ 'unknown-before': 4, 'unknown-after': 1, 'unknown-later': 1 });
  }
}
