/** Database-specific table definitions, from which both drivers generate their `CREATE TABLE` statements. */

/** A column's name, its SQL or CQL type, and its description. */
export type ColumnDefinition = readonly [name: string, type: string, about: string];

export interface TableDefinition {
  readonly name: string;
  readonly about: string;
  readonly columns: readonly ColumnDefinition[];
  /** The text between the parentheses of `PRIMARY KEY`. */
  readonly key: string;
  /** The text after the list of columns. */
  readonly options: string;
}

const COMMENT_COLUMN = 38;

/**
 * Prints the `CREATE TABLE` statement of a table.
 * @param target the text between `CREATE TABLE` and the columns
 * @param isExplained adds the description of each column, for readers of `schema/`
 */
export function createTable(target: string, { columns, key, options }: TableDefinition, isExplained = false): string {
  const lines = columns.map(([name, type, about]) => {
    const column = `  ${name} ${type},`;
    return isExplained ? `${column.padEnd(COMMENT_COLUMN)} -- ${about}` : column;
  });
  return `CREATE TABLE ${target} (\n${lines.join('\n')}\n  PRIMARY KEY (${key})\n) ${options}`;
}
