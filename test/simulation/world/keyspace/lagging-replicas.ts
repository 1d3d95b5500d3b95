/**
 * Models a conditional batch that has reached only some replicas. A plain read may then return any mix of its new rows
 * and the former ones, because Cassandra's read repair copies only the rows that a read has asked for. Once a read has
 * returned a new row, all later reads return it too (Cassandra's documentation, "Read repair").
 */
import type {
  Cells,
  ConditionalMutation,
  RowsQuery,
  WideTable,
} from '../../../../src/storage/cassandra/wide-column.ts';
import type { Random } from '../../random.ts';
import { allOf, type MemoryDatabase } from '../../wide-column/memory-database.ts';

/** The rows that a batch has overwritten, by `nameOf`. Null: the row did not exist. */
type FormerRows = Map<string, Cells | null>;

export class LaggingReplicas {
  readonly #data: MemoryDatabase;
  readonly #random: Random;
  readonly #formerRows = new Map<WideTable, FormerRows>();

  constructor(data: MemoryDatabase, random: Random) {
    this.#data = data;
    this.#random = random;
  }

  /** Runs a conditional write. Reads may miss its rows until `catchUp`. @returns whether its conditions held */
  writeIf(mutations: readonly ConditionalMutation[]): boolean {
    const { table } = mutations[0]!;
    const keys = mutations.flatMap((mutation) => (mutation.kind === 'put' ? [keyOf(table, mutation.cells)] : []));
    if (keys.length < 2) return this.#data.writeIf(mutations);
    const former = keys.map((key) => [nameOf(key), allOf(this.#data.read({ table, key }))[0] ?? null] as const);
    const isApplied = this.#data.writeIf(mutations);
    if (isApplied) this.#formerRows.set(table, new Map(former));
    return isApplied;
  }

  /** Ends the lag: a quorum of replicas now has the table's last conditional batch, so every read sees its rows. */
  catchUp(table: WideTable): void {
    this.#formerRows.delete(table);
  }

  /**
   * Returns the rows that a plain read sees. Each lagging row appears at random in its former or its new version. A row
   * that appears in its new version stops lagging, as after a read repair.
   */
  mix({ table, key }: RowsQuery, rows: readonly Cells[]): readonly Cells[] {
    const formerRows = this.#formerRows.get(table);
    if (formerRows === undefined) return rows;
    return rows.flatMap<Cells>((row) => {
      const name = nameOf(keyOf(table, { ...(key as Cells), ...row }));
      const former = formerRows.get(name);
      if (former !== undefined && this.#random.chance(0.5))
        return former === null ? [] : pick(former, Object.keys(row));
      formerRows.delete(name);
      return row;
    });
  }
}

const pick = (row: Cells, columns: readonly string[]): Cells =>
  Object.fromEntries(columns.map((column) => [column, row[column]!]));

const keyOf = ({ partition, clustering }: WideTable, row: Cells): Cells => pick(row, [...partition, ...clustering]);

const nameOf = (key: Cells): string => Object.values(key).join('\n');
