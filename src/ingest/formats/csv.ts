import { finished } from 'node:stream/promises';
import { type InfoRecord, type Options, parse } from 'csv-parse';
import { UnrecoverableError } from '../../client/errors.ts';
import { invalid } from '../../core/errors.ts';
import type { Step } from '../ports.ts';
import type { Content } from '../readers/content.ts';
import { type Format, RECORD_BYTES } from './format.ts';

/** The options of csv-parse that this reader reserves for itself. */
type Reserved =
  | 'bom'
  | 'from'
  | 'from_line'
  | 'info'
  | 'max_record_size'
  | 'objname'
  | 'on_record'
  | 'raw'
  | 'to'
  | 'to_line';

/**
 * Options of [csv-parse](https://csv.js.org/parse/options/), such as `delimiter`, `columns` and `relax_column_count`.
 * By default, the first line has the names of the columns, and empty lines are skipped.
 */
export type CsvOptions = Omit<Options, Reserved>;

type Columns = NonNullable<Options['columns']>;

const RESERVED: ReadonlySet<string> = new Set<Reserved>([
  'bom',
  'from',
  'from_line',
  'info',
  'max_record_size',
  'objname',
  'on_record',
  'raw',
  'to',
  'to_line',
]);

/**
 * Comma-separated values. Each record is an object with the columns as fields. Quoted values can contain line breaks.
 */
export function csv<R = Record<string, string>>(options: CsvOptions = {}): Format<R> {
  for (const name of Object.keys(options)) {
    if (RESERVED.has(name)) throw invalid(`/${name}`, name, 'an option of csv()', '{"delimiter": ";"}');
  }
  const settings: Options = {
    columns: true,
    skip_empty_lines: true,
    // Fixes the line endings, because auto-detection could choose others when reading resumes in the middle of a file.
    record_delimiter: ['\r\n', '\n'],
    encoding: 'utf8',
    ...options,
  };
  return async function* (content) {
    let { columns = true } = settings;
    const hasHeader = columns === true || typeof columns === 'function';
    // A reader that continues in the middle of a file must read the header first.
    if (hasHeader && content.from > 0) columns = await headerOf(content, settings);
    yield* recordsOf<R>(content, content.from, { ...settings, columns });
  };
}

async function headerOf(content: Content, settings: Options): Promise<Columns> {
  const { columns = true } = settings;
  for await (const [first] of recordsOf<string[]>(content, 0, { ...settings, columns: false, cast: false })) {
    if (first !== undefined) return typeof columns === 'function' ? columns(first.record) : first.record;
  }
  return columns;
}

async function* recordsOf<R>(content: Content, from: number, settings: Options): AsyncGenerator<readonly Step<R>[]> {
  let steps: Step<R>[] = [];
  let at = from;
  const parser = parse(<Options>{
    ...settings,
    bom: from === 0,
    max_record_size: RECORD_BYTES,
    on_record: (record: R, { bytes }: InfoRecord) => {
      const end = from + bytes;
      steps.push({ record, next: content.position(end), bytes: end - at });
      at = end;
      // Null drops the record from the parser's own output, because `steps` already has it.
      return null;
    },
  });
  parser.on('error', () => {}).resume();
  const taken = (): readonly Step<R>[] => {
    const all = steps;
    steps = [];
    return all;
  };
  const check = (): void => {
    if (parser.errored === null) return;
    // Removes the line number, which is wrong if reading resumed in the middle of the file.
    const reason = parser.errored.message.replace(/ (?:on|at) line \d+/, '');
    throw new UnrecoverableError(`The record at byte ${at} cannot be read: ${reason}`, { cause: parser.errored });
  };
  const decoder = settings.encoding === 'utf8' ? new TextDecoder('utf-8', { fatal: true }) : null;
  for await (const chunk of content.bytes(from)) {
    checkUtf8(decoder, chunk, at);
    parser.write(chunk);
    if (steps.length > 0) yield taken();
    check();
  }
  await finished(parser.end()).catch(() => {});
  if (steps.length > 0) yield taken();
  check();
}

/** Rejects invalid UTF-8, which the parser would silently replace. */
function checkUtf8(decoder: InstanceType<typeof TextDecoder> | null, chunk: Buffer, at: number): void {
  try {
    decoder?.decode(chunk, { stream: true });
  } catch (cause) {
    throw new UnrecoverableError(`After byte ${at} comes text that is not UTF-8; is it { encoding: 'latin1' }?`, {
      cause,
    });
  }
}
