/** The simulated Cassandra cluster: its data, node clocks, outages, and late writes. */
import type { ConditionalMutation, WideTable } from '../../../../src/storage/cassandra/wide-column.ts';
import { StoreUnavailableError } from '../../../../src/storage/store.ts';
import { type CASSANDRA_LIMITS, MemoryDatabase } from '../../wide-column/memory-database.ts';
import type { EventLoop } from '../event-loop.ts';
import type { Faults } from '../faults.ts';
import { EPOCH, type ServerProcess } from '../server-process.ts';
import { LaggingReplicas } from './lagging-replicas.ts';

/** How requests fail during an outage: at once, or by a time-out. */
export type Outage = 'refused' | 'silent';

interface Options {
  readonly limits: typeof CASSANDRA_LIMITS;
  readonly hasClockFaults: boolean;
  /** Runs after each conditional write that the database has applied. */
  onApplied(writer: ServerProcess, mutations: readonly ConditionalMutation[]): void;
}

export class SimulatedCassandra {
  readonly loop: EventLoop;
  readonly faults: Faults;
  readonly data: MemoryDatabase;
  readonly replicas: LaggingReplicas;
  readonly hasClockFaults: boolean;
  /** The error of each node's clock, in milliseconds. */
  readonly clockErrors = [0, 0, 0];
  /** The servers that cannot reach the database. The key null stands for all servers. */
  readonly outages = new Map<ServerProcess | null, Outage>();
  /**
   * How requests fail for a partition without a quorum. With `silent` they time out, as on a cluster that has not yet
   * noticed that replicas are down.
   */
  noQuorum: Outage = 'refused';
  /** The probability that a request to a table takes seconds, while other tables answer at once. */
  readonly slowTables = new Map<WideTable, number>();
  /** Listeners that run just before a server sends a request. `proposal` has the mutations of a conditional write. */
  readonly beforeRequest = new Set<(sender: ServerProcess, proposal?: readonly ConditionalMutation[]) => void>();
  readonly #onApplied: Options['onApplied'];
  /**
   * Conditional writes that Paxos has accepted but not committed. The next serial read or conditional write on the same
   * table finishes them.
   */
  readonly #proposals = new Map<() => void, WideTable>();

  constructor(loop: EventLoop, faults: Faults, { limits, hasClockFaults, onApplied }: Options) {
    this.loop = loop;
    this.faults = faults;
    this.data = new MemoryDatabase(() => this.now(), limits);
    this.replicas = new LaggingReplicas(this.data, faults.random);
    this.hasClockFaults = hasClockFaults;
    this.#onApplied = onApplied;
  }

  /** The time by the first node's clock. */
  now(): number {
    return EPOCH + this.loop.now + this.clockErrors[0]!;
  }

  clocks(): readonly number[] {
    return this.clockErrors.map((error) => EPOCH + this.loop.now + error);
  }

  outageFor(process: ServerProcess): Outage | null {
    return this.outages.get(null) ?? this.outages.get(process) ?? null;
  }

  writeIf(writer: ServerProcess, mutations: readonly ConditionalMutation[]): boolean {
    this.finishProposals(mutations[0]!.table);
    const isApplied = this.replicas.writeIf(mutations);
    if (isApplied) this.#onApplied(writer, mutations);
    return isApplied;
  }

  finishProposals(table: WideTable): void {
    for (const [finish, of] of this.#proposals) if (of === table) finish();
    this.replicas.catchUp(table);
  }

  /**
   * Executes a write within `ms`, without answering its sender.
   * @param conditionalOn the table, if the write is conditional
   */
  executeLate(ms: number, run: () => unknown, conditionalOn?: WideTable): void {
    const { faults } = this;
    const execute = (): void => {
      cancel();
      this.#proposals.delete(execute);
      faults.late--;
      try {
        run();
      } catch (error) {
        if (!(error instanceof StoreUnavailableError)) throw error;
      }
    };
    faults.late++;
    faults.count('late');
    const cancel = this.loop.after(ms, execute);
    // A late conditional write is in one of two states, each with the same chance:
    // - Paxos has accepted it (`#proposals`). The table's next serial read or conditional write applies it first.
    // - It is still in the network, so later requests overtake it.
    if (conditionalOn !== undefined && faults.random.chance(0.5)) this.#proposals.set(execute, conditionalOn);
  }
}
