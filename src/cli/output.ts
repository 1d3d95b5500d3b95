/** The output of commands: data goes to standard output, and everything else to standard error. */

import type { QueueLogger } from '../api/logger.ts';
import type { TaskPayload } from '../api/queue.ts';
import { definedFields } from '../core/fields.ts';
import { shellWord } from '../core/shell-word.ts';
import { columns, count, safeText, time } from '../core/text.ts';

export interface OutputOptions {
  /** Whether to print JSON instead of tables. */
  readonly json?: boolean;
  /** Whether to print whole values, even if a table gets wider than the terminal. */
  readonly wide?: boolean;
}

/** Prints a value as JSON, or as text for people. */
export function print(options: OutputOptions, value: unknown, text: () => string): void {
  const out = options.json ? JSON.stringify(value, bytesAsBase64, 2) : text();
  if (out !== '') process.stdout.write(`${out}\n`);
}

/** Prints a message for the user to standard error. */
export const note = (text: string): void => void process.stderr.write(`${asCalled(text)}\n`);

/** A logger for commands that open a store. It prints warnings at once, before the result. */
export const WARNINGS: QueueLogger = { info() {}, warn: (_fields, message) => note(`Warning: ${message}`), error() {} };

/** The command that starts this program. Under npm or npx, `ebbmark` is not on the user's PATH. */
const CALL = process.env.npm_lifecycle_event === undefined ? 'ebbmark' : 'npx ebbmark';

/** Replaces `ebbmark` in suggested commands with `npx ebbmark` if needed, so that the user can copy and run them. */
export const asCalled = (text: string): string => text.replace(/(?<![\w/.:=-]|npx )ebbmark(?= [a-zA-Z-])/g, CALL);

/** Quotes a name for a shell command that the user may copy. */
export const word = (name: string): string => shellWord(safeText(name, 600));

export type Cell = string | number | null;

interface Table {
  /** The text to print if there are no rows. */
  readonly nothing: string;
  readonly heads: readonly string[];
  /** The headings of the columns that may be truncated to make the table fit. */
  readonly cut?: readonly string[];
  readonly rows: readonly (readonly Cell[])[];
}

/** The width of a table, in characters, if the output is not a terminal. */
const WIDTH = 100;
/** The minimum width of a truncated column. */
const LEAST = 10;
const GAP = 2;

/** A table that fits the terminal, without the columns that would be empty. */
export function table({ nothing, heads, cut = [], rows }: Table, { wide = false }: OutputOptions): string {
  if (rows.length === 0) return nothing;
  const shown = heads.flatMap((_, at) => (rows.some((row) => row[at] !== null && row[at] !== '') ? [at] : []));
  const widths = new Map(shown.map((at) => [at, Math.max(heads[at]!.length, ...rows.map((row) => widthOf(row[at]!)))]));
  const flexible = wide ? [] : shown.filter((at) => cut.includes(heads[at]!));
  let excess = [...widths.values()].reduce((sum, width) => sum + width + GAP, -GAP) - (process.stdout.columns ?? WIDTH);
  for (; excess > 0; excess--) {
    const widest = flexible.reduce((a, b) => (widths.get(b)! > widths.get(a)! ? b : a), flexible[0] ?? -1);
    if ((widths.get(widest) ?? 0) <= LEAST) break;
    widths.set(widest, widths.get(widest)! - 1);
  }
  const fitted = (cell: Cell, at: number): Cell =>
    typeof cell === 'string' && flexible.includes(at) ? shortened(cell, widths.get(at)!) : cell;
  return columns(
    shown.map((at) => heads[at]!),
    rows.map((row) => shown.map((at) => fitted(row[at]!, at))),
  );
}

export type PageRequest = { readonly limit: number; readonly after?: string };
export type ListOptions = OutputOptions & PageRequest;

/**
 * Reads the pages of a list up to `--limit`, and prints them as one.
 * @param name the field of a page that has the items
 */
export async function printList<
  Name extends string,
  Page extends Record<Name, readonly unknown[]> & { after?: string },
>(
  name: Name,
  options: ListOptions,
  readPage: (request: PageRequest) => Promise<Page>,
  tableOf: (items: readonly Page[Name][number][]) => Table,
): Promise<void> {
  const items: Page[Name][number][] = [];
  let { after } = options;
  do {
    const page = await readPage({ limit: Math.min(options.limit - items.length, 1000), ...definedFields({ after }) });
    items.push(...page[name]);
    after = page.after;
  } while (after !== undefined && items.length < options.limit);
  print(options, { [name]: items, after }, () => table(tableOf(items), options));
  if (after !== undefined && !options.json) note(`There are more ${name}: --limit N, or --after ${word(after)}`);
}

const widthOf = (cell: Cell): number =>
  cell === null ? 1 : Array.from(typeof cell === 'number' ? count(cell) : cell).length;

function shortened(text: string, width: number): string {
  const characters = Array.from(text);
  return characters.length <= width ? text : `${characters.slice(0, width - 1).join('')}…`;
}

/** Formats names and values as two aligned columns. */
export function facts(entries: readonly (readonly [string, string | number | null])[]): string {
  const width = Math.max(...entries.map(([name]) => name.length));
  return entries.map(([name, value]) => `${name.padEnd(width)}  ${value ?? '–'}`).join('\n');
}

/** Formats a payload on one line, truncated to `max` characters. */
export function brief(value: TaskPayload, max: number): string {
  if (value instanceof Uint8Array) return `${value.length} bytes`;
  return safeText(JSON.stringify(value), max);
}

/** A time to the second, for tables. */
export const shortTime = (at: number | null): string | null => (at === null ? null : time(at).replace(/\.\d+Z$/, 'Z'));

/** A JSON replacer that writes bytes as base64. By default, JSON would show them as an object of numbers. */
const bytesAsBase64 = (_key: string, value: unknown): unknown =>
  value instanceof Uint8Array ? { base64: Buffer.from(value).toString('base64') } : value;
