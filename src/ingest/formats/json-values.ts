/** Parses JSON without rounding its numbers. */
import { getHeapStatistics } from 'node:v8';
import { invalid, show, textOfError } from '../../core/errors.ts';
import { endOfString, findInexactNumber, isInteger, keepsDigits } from '../../core/json-numbers.ts';
import { BadRecord } from './record-format.ts';

export interface NumberOptions {
  /**
   * Converts the text of each number, such as `1.0`. `Number` rounds as `JSON.parse` does. By default, an integer
   * beyond 2^53 becomes a bigint, any other number that a float would round stays a string, and the rest become
   * numbers.
   */
  readonly parseNumber?: (text: string) => unknown;
}

/** Longer integers stay strings, because converting text to a bigint takes more than linear time. */
const BIGINT_DIGITS = 1_000;
/**
 * The limit of values in one JSON record, counted by its commas, colons and opening brackets. Without it, 16 MiB of
 * `[{},{},…]` would exhaust a heap of 512 MB. The process would crash on the same record after each restart.
 */
const MAX_VALUES = Math.floor(getHeapStatistics().heap_size_limit / 160);
/** A numeric key such as `"34"` counts as this many extra values, because V8 allocates an array for such keys. */
const INDEX_VALUES = 8;
/** Matches a numeric key and its colon, even if the digits are escaped. */
const INDEX_NAME = /"(?:\d|\\u003\d){1,10}"\s*:/y;

const isSafe = (text: string): boolean => (isInteger(text) ? Number.isSafeInteger(Number(text)) : keepsDigits(text));

function exact(text: string): unknown {
  if (isSafe(text)) return Number(text);
  return isInteger(text) && text.length <= BIGINT_DIGITS ? BigInt(text) : text;
}

/** Makes a parser that throws BadRecord. @throws QueueError `invalid-input` */
export function jsonParser({ parseNumber }: NumberOptions): (json: string) => unknown {
  if (parseNumber !== undefined && typeof parseNumber !== 'function') {
    throw invalid('/parseNumber', parseNumber, 'a function', '(text) => new Decimal(text)');
  }
  const convert = (text: string): unknown => {
    const number = (parseNumber ?? exact)(text);
    // Refuses `undefined`, because JSON.parse would silently drop the field.
    if (number === undefined)
      throw invalid('the result of parseNumber', number, 'a value', '(text) => new Decimal(text)');
    return number;
  };
  return (json) => {
    checkValueCount(json);
    try {
      if (parseNumber === undefined && !hasUnsafeNumber(json)) return JSON.parse(json);
      return JSON.parse(json, (_, value: unknown, context?: { readonly source: string }) =>
        typeof value === 'number' ? convert(context!.source) : value,
      );
    } catch (error) {
      const hint = /after JSON/.test(textOfError(error)) ? '; the format json reads values without line ends' : '';
      throw new BadRecord(`${textOfError(error)}: ${show(json.slice(0, 100))}${hint}`);
    }
  };
}

/** @throws BadRecord if the parsed record might not fit into memory */
export function checkValueCount(json: string): void {
  if (json.length <= MAX_VALUES / 2) return;
  let values = 0;
  for (let at = 0; at < json.length; at++) {
    const character = json[at];
    if (character === '"') {
      INDEX_NAME.lastIndex = at;
      if (INDEX_NAME.test(json)) values += INDEX_VALUES;
      at = endOfString(json, at + 1);
    } else if (character === ',' || character === ':' || character === '[' || character === '{') values++;
  }
  if (values <= MAX_VALUES) return;
  throw new BadRecord(
    `it takes the memory of ${values} values, and the heap allows ${MAX_VALUES}; raise it with NODE_OPTIONS=--max-old-space-size=4096`,
  );
}

const hasUnsafeNumber = (json: string): boolean => findInexactNumber(json, isSafe) !== null;
