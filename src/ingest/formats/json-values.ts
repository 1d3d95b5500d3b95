/** Parses JSON without changing a number. */
import { randomUUID } from 'node:crypto';
import { invalid, show, textOfError } from '../../core/errors.ts';
import { fitsFloat, isInteger, mayRound, numbersIn } from '../../core/json-numbers.ts';
import { BadRecord } from './format.ts';

export interface NumberOptions {
  /**
   * Converts the text of each number, such as `1.0`. `Number` rounds as `JSON.parse` does. By default, an integer
   * beyond 2^53 becomes a bigint, any other number that a float would round stays a string, and the rest become
   * numbers.
   */
  readonly parseNumber?: (text: string) => unknown;
}

/** Marks strings that stand for numbers. It is random, so no input can contain it. */
const MARK = randomUUID();
/** Longer integers stay strings, because converting text to a bigint takes more than linear time. */
const BIGINT_DIGITS = 1_000;

const isSafe = (text: string): boolean => (isInteger(text) ? Number.isSafeInteger(Number(text)) : fitsFloat(text));
const exact = (text: string): unknown => (isInteger(text) && text.length <= BIGINT_DIGITS ? BigInt(text) : text);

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
  const revive = (_: string, value: unknown): unknown =>
    typeof value === 'string' && value.startsWith(MARK) ? convert(value.slice(MARK.length)) : value;
  return (json) => {
    try {
      const value: unknown = JSON.parse(json);
      if (parseNumber === undefined && !mayRound(json)) return value;
      // On Node 20, a reviver cannot see a number's source text. So this wraps the numbers in marked strings, and
      // parses again.
      let [marked, from] = ['', 0];
      for (const { number, at } of numbersIn(json)) {
        if (parseNumber === undefined && isSafe(number)) continue;
        marked += `${json.slice(from, at)}"${MARK}${number}"`;
        from = at + number.length;
      }
      return from === 0 ? value : JSON.parse(marked + json.slice(from), revive);
    } catch (error) {
      const hint = /after JSON/.test(textOfError(error)) ? '; the format json reads values without line ends' : '';
      throw new BadRecord(`${textOfError(error)}: ${show(json.slice(0, 100))}${hint}`);
    }
  };
}
