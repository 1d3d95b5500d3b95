/** Formats in which each line is a record. */
import { isUtf8 } from 'node:buffer';
import { UnrecoverableError } from '../../client/errors.ts';
import { invalid, show } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import type { Step } from '../ports.ts';
import type { Content } from '../readers/content.ts';
import { type Format, RECORD_BYTES } from './format.ts';

export interface LinesOptions {
  /** Default: `utf8`. `latin1` accepts any bytes, for example in access logs. */
  readonly encoding?: 'utf8' | 'latin1';
}

export interface NdjsonOptions<R> {
  /**
   * Called for a line that is not JSON. It returns the record, or `undefined` to skip the line. Default: the input is
   * marked as dead at that line.
   */
  readonly invalid?: (line: string, error: Error) => R | undefined;
}

const NEWLINE = 10;
const BYTE_ORDER_MARK = 0xfeff;

/** Lines as strings, without line breaks. */
export function lines(options: LinesOptions = {}): Format<string> {
  checkFields(options, '', 'options of lines', new Set(['encoding']), '{"encoding": "latin1"}');
  const { encoding = 'utf8' } = options;
  if (encoding !== 'utf8' && encoding !== 'latin1') throw invalid('/encoding', encoding, 'utf8 or latin1', 'latin1');
  return byLine((line) => line, encoding);
}

/** A JSON value on each line, also called JSON Lines. Empty lines are skipped. */
export function ndjson<R = unknown>(options: NdjsonOptions<R> = {}): Format<R> {
  checkFields(options, '', 'options of ndjson', new Set(['invalid']), '{"invalid": (line) => undefined}');
  return byLine((line) => {
    if (line.trim() === '') return undefined;
    try {
      return JSON.parse(line) as R;
    } catch (error) {
      if (options.invalid !== undefined) return options.invalid(line, error as Error);
      throw new UnrecoverableError(`${(error as Error).message}: ${show(line)}`, { cause: error });
    }
  }, 'utf8');
}

/** Makes a format with one record per line. `parse` returns the record, or undefined to skip the line. */
const byLine = <R>(parse: (line: string) => R | undefined, encoding: 'utf8' | 'latin1'): Format<R> =>
  async function* (content) {
    for await (const { block, at } of blocksOf(content)) {
      const steps: Step<R>[] = [];
      const isDecodable = encoding === 'latin1' || isUtf8(block);
      for (let start = 0; start < block.length; ) {
        const newline = block.indexOf(NEWLINE, start);
        const end = newline === -1 ? block.length : newline + 1;
        try {
          const line = block.subarray(start, newline === -1 ? end : newline);
          if (!isDecodable && !isUtf8(line)) throw new UnrecoverableError('it is not UTF-8');
          const record = parse(withoutMarks(line.toString(encoding), at + start));
          if (record !== undefined) steps.push({ record, next: content.position(at + end), bytes: end - start });
        } catch (error) {
          // Yields the valid records before the bad line first, so that they are committed.
          if (steps.length > 0) yield steps;
          if (!(error instanceof UnrecoverableError)) throw error;
          throw new UnrecoverableError(`The line at byte ${at + start} cannot be read: ${error.message}`, {
            cause: error,
          });
        }
        start = end;
      }
      if (steps.length > 0) yield steps;
    }
  };

function withoutMarks(line: string, at: number): string {
  const start = at === 0 && line.charCodeAt(0) === BYTE_ORDER_MARK ? 1 : 0;
  return line.slice(start, line.endsWith('\r') ? -1 : undefined);
}

/** Yields blocks of whole lines. */
async function* blocksOf(content: Content): AsyncGenerator<{ readonly block: Buffer; readonly at: number }> {
  let at = content.from;
  let begun: Buffer[] = [];
  let begunBytes = 0;
  for await (const chunk of content.bytes(at)) {
    const end = chunk.lastIndexOf(NEWLINE) + 1;
    if (end > 0) {
      const block = begun.length === 0 ? chunk.subarray(0, end) : Buffer.concat([...begun, chunk.subarray(0, end)]);
      yield { block, at };
      at += block.length;
      begun = [];
      begunBytes = 0;
    }
    if (end === chunk.length) continue;
    begun.push(chunk.subarray(end));
    begunBytes += chunk.length - end;
    if (begunBytes > RECORD_BYTES) {
      throw new UnrecoverableError(`The line at byte ${at} is longer than ${RECORD_BYTES} bytes.`);
    }
  }
  if (begunBytes > 0) yield { block: Buffer.concat(begun), at };
}
