/**
 * Reads the whole source, table after table.
 *
 * A table that is added to `storage/tables.ts` is copied unchanged, unless its key has a shard. The target may have
 * another number of shards, so such a table needs a converter in `reshard.ts`. Without one, the copy skips the table.
 */

import { KNOBS } from '../core/knobs.ts';
import type { Scanned } from '../storage/auditable-store.ts';
import { type KeyOf, TABLES, type Table } from '../storage/tables.ts';
import { cellsOf, type Item, keyOf, type Position, type TableRow } from './items.ts';
import { logItems, type Route } from './logs.ts';
import { CONVERTERS, type Converter } from './reshard.ts';

/** The tables that need no scan. `logs.ts` reads tasks and their content log by log. Each store keeps its own seal. */
const NOT_SCANNED: readonly Table[] = ['task', 'delayed', 'content', 'seal'];

const isOfShard = (table: Table): boolean => (TABLES[table].key as readonly string[]).includes('shard');

/**
 * The tables that a copy scans, in order. The cursors of background jobs are left out, because these jobs start afresh
 * in the target.
 */
export const COPIED = (Object.keys(TABLES) as Table[]).filter(
  (table) => !NOT_SCANNED.includes(table) && (!isOfShard(table) || table in CONVERTERS),
) as readonly Scanned[];

/** The page size of each table. The default suits rows of up to 100 KB. */
const PAGE_ROWS: { readonly [T in Table]?: number } = { message: 1_000, topic: 1_000 };
const DEFAULT_PAGE_ROWS = 100;

/** Yields all rows for the target. @param from null: from the beginning */
export async function* itemsOf(route: Route, from: Position | null): AsyncGenerator<Item> {
  for (const table of COPIED.slice(from === null ? 0 : COPIED.indexOf(from.table as Scanned))) {
    const start = table === from?.table ? from : { table, after: null };
    const converter = CONVERTERS[table] as Converter<object> | undefined;
    if (table === 'checkpoint') yield* logItems(route, start);
    else if (converter?.isUnchanged(route) === false) yield* reshardedItems(route, table, converter, start);
    else for await (const row of rowsOf(route, table, start.after)) yield itemOf(table, row);
  }
}

const itemOf = (table: Table, row: object): Item => ({
  rows: [{ table, row } as TableRow],
  position: { table, after: keyOf(table, row) },
});

async function* rowsOf({ source }: Route, table: Scanned, from: object | null): AsyncGenerator<object> {
  const limit = table === 'schedule' ? KNOBS.schedulePageRows : (PAGE_ROWS[table] ?? DEFAULT_PAGE_ROWS);
  for (let after = from; ;) {
    const page = await source.scan(table, after as KeyOf<Scanned> | null, limit);
    yield* page;
    if (page.length < limit) return;
    after = page.at(-1)!;
  }
}

/**
 * Converts a table's rows for the target's shards, and yields one item for each resulting row. An item must fit into
 * one commit. A producer has a row of up to 70 KB in each shard, so all its rows together might not fit.
 */
async function* reshardedItems(
  route: Route,
  table: Scanned,
  converter: Converter<object>,
  from: Position,
): AsyncGenerator<Item> {
  let { after } = from;
  const isWritten = (row: object): boolean =>
    from.written !== undefined && hasSameName(table, row, from.written) && shardIn(row) <= shardIn(from.written);
  for await (const { merged, last } of groupsOf(route, table, converter, after)) {
    for (const row of merged === null ? [] : converter.spread(merged, route)) {
      if (isWritten(row)) continue;
      yield { rows: [{ table, row } as TableRow], position: { table, after, written: keyOf(table, row) } };
    }
    after = keyOf(table, last);
  }
}

/** The source rows of one producer or prefix. A scan returns them together, because their keys begin with its name. */
interface Group {
  readonly merged: object | null;
  readonly last: object;
}

async function* groupsOf(
  route: Route,
  table: Scanned,
  converter: Converter<object>,
  after: object | null,
): AsyncGenerator<Group> {
  let group = null as Group | null;
  for await (const row of rowsOf(route, table, after)) {
    if (group !== null && !hasSameName(table, row, group.last)) {
      yield group;
      group = null;
    }
    group = { merged: converter.merge(group?.merged ?? null, row, route), last: row };
  }
  if (group !== null) yield group;
}

function hasSameName(table: Table, one: object, other: object): boolean {
  const column = TABLES[table].key[0]!;
  return cellsOf(one)[column] === cellsOf(other)[column];
}

const shardIn = (row: object): number => cellsOf(row).shard as number;
