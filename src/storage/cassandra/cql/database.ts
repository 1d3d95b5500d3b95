/** The wide-column port on Cassandra. Reads and plain writes use a quorum, and conditional writes use Paxos. */
import type { Warn } from '../../../core/throttled-warnings.ts';
import { StoreUnavailableError } from '../../store.ts';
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
} from '../wide-column.ts';
import type { CqlClient, Statement } from './client.ts';
import { storeError, verdictOf } from './driver-errors.ts';
import { readClocks } from './node-checks.ts';
import { cellsOf, Statements } from './statements.ts';

export class CqlDatabase implements WideColumnDatabase {
  readonly name: string;
  readonly warn: Warn;
  readonly #client: CqlClient;
  readonly #statements: Statements;

  constructor(client: CqlClient) {
    this.name = client.name;
    this.warn = client.warn;
    this.#client = client;
    this.#statements = new Statements(client.keyspace);
  }

  get isClosed(): boolean {
    return this.#client.isClosed;
  }

  read(query: RowsQuery): Promise<readonly Cells[]> {
    return this.#select(query, this.#statements.rows(query));
  }

  readRange(query: RangeQuery): Promise<readonly Cells[]> {
    return this.#select(query, this.#statements.range(query));
  }

  scan(query: ScanQuery): Promise<readonly Cells[]> {
    return this.#select(query, this.#statements.scan(query));
  }

  write(mutations: readonly Mutation[]): Promise<void> {
    return this.#client.write(mutations.map((mutation) => this.#statements.write(mutation)));
  }

  async writeIf(mutations: readonly ConditionalMutation[]): Promise<Outcome> {
    try {
      const [row] = await this.#client.conditional(mutations.map((mutation) => this.#statements.conditional(mutation)));
      return { kind: row?.['[applied]'] === true ? 'applied' : 'refused' };
    } catch (error) {
      if (!(error instanceof StoreUnavailableError) && verdictOf(error) === 'unknown')
        return { kind: 'unknown', error };
      throw storeError(error, this.name);
    }
  }

  readClocks(): Promise<readonly ClockReading[]> {
    return readClocks(this.#client);
  }

  close(): Promise<void> {
    return this.#client.close();
  }

  async #select(query: Omit<RowsQuery, 'key'>, statement: Statement): Promise<readonly Cells[]> {
    return cellsOf(query, await this.#client.rows(statement.query, statement.params, query));
  }
}
