import { refused, show, textOfError } from './errors.ts';

/** A payload that is valid JSON text already. It is stored and forwarded without being parsed. */
export class JsonText {
  readonly [Symbol.toStringTag] = 'JsonText';
  readonly text: string;

  constructor(text: string) {
    this.text = text;
  }
}

/**
 * Returns the JSON text of a value. Throws if JSON would lose data: `JSON.stringify` writes NaN as null and a Map as
 * {}, and drops functions. A field with the value `undefined` counts as absent.
 *
 * @param path the JSON pointer of the value in the input, for errors
 * @param levels the most levels of nested arrays and objects
 * @throws QueueError `invalid-input`
 */
export function jsonText(value: unknown, path: string, levels = Number.POSITIVE_INFINITY): string {
  if (value instanceof JsonText) return value.text;
  let text: string | undefined;
  let fault: Fault | null = null;
  try {
    // JSON.stringify runs first because it throws on a cycle. `faultOf` would never return.
    text = JSON.stringify(value);
    fault = text !== undefined && nestsDeeper(text, levels) ? TOO_DEEP : faultOf(value);
  } catch (error) {
    const [message = ''] = textOfError(error).split('\n');
    // After a BigInt error, `faultOf` finds the BigInt's path. It cannot loop on a cycle: it visits values in the same
    // order as JSON.stringify, so it reaches the BigInt first.
    if (message.includes('BigInt')) fault = faultOf(value);
    if (fault === null) throw refused(path, `it cannot be written as JSON: ${message}; for example: {"n": 1}`);
  }
  if (fault === TOO_DEEP)
    throw refused(path, `it nests arrays and objects more than ${levels} levels deep; for example: ${fault.instead}`);
  if (fault !== null) {
    throw refused(path + fault.path, `${fault.what} is not a JSON value; for example: ${fault.instead}`);
  }
  if (text === undefined)
    throw refused(path, 'undefined is not a JSON value; for example: {"n": 1}, or null for nothing');
  return text;
}

/** A value that JSON cannot hold. */
interface Fault {
  /** JSON pointer into the value. */
  readonly path: string;
  readonly what: string;
  readonly instead: string;
}

const fault = (what: string, instead: string): Fault => ({ path: '', what, instead });
const TOO_DEEP = fault('a deep value', 'JSON.stringify(value), a string');

/** Whether JSON text has more than `levels` levels. Unlike the value, the text includes the results of `toJSON`. */
function nestsDeeper(text: string, levels: number): boolean {
  if (text.length <= 2 * levels || countOf(text, '{') + countOf(text, '[') <= levels) return false;
  let isInString = false;
  for (let at = 0, depth = 0; at < text.length; at++) {
    const char = text[at];
    if (char === '"') isInString = !isInString;
    else if (char === '\\') at++;
    else if (isInString) continue;
    else if (char === '}' || char === ']') depth--;
    else if ((char === '{' || char === '[') && ++depth > levels) return true;
  }
  return false;
}

/** Prepends a field to the path of a fault. */
const inside = (name: string | number, found: Fault): Fault => ({
  ...found,
  path: `/${String(name).replaceAll('~', '~0').replaceAll('/', '~1')}${found.path}`,
});

/**
 * The types whose content `JSON.stringify` drops, by their `Object.prototype.toString` tag. Unlike `instanceof`, the
 * tag also works for values from another realm, as in Jest.
 */
const LOST: Readonly<Record<string, Fault>> = {
  '[object Map]': fault('a Map', 'Object.fromEntries(map)'),
  '[object Set]': fault('a Set', '[...set]'),
  '[object Promise]': fault('a Promise', 'await promise'),
  '[object Blob]': fault('a Blob', 'await blob.text()'),
  '[object File]': fault('a File', 'await file.text()'),
  '[object FormData]': fault('a FormData', 'Object.fromEntries(form)'),
  '[object Headers]': fault('a Headers object', 'Object.fromEntries(headers)'),
  '[object URLSearchParams]': fault('a URLSearchParams object', 'String(params)'),
  '[object ArrayBuffer]': fault('an ArrayBuffer', 'Buffer.from(bytes).toString("base64")'),
  '[object SharedArrayBuffer]': fault('a SharedArrayBuffer', 'Buffer.from(bytes).toString("base64")'),
};

/** Returns the fault for a type tag such as `[object Map]`, or undefined if the tag has none. */
export const faultOfTag = (tag: string): Fault | undefined =>
  /Iterator|Generator/.test(tag) ? fault('an iterator', '[...iterator]') : LOST[tag];

/** Finds the first value that JSON cannot hold. The search takes about a fifth of the time of JSON.stringify. */
function faultOf(value: unknown): Fault | null {
  switch (typeof value) {
    case 'number':
      return Number.isFinite(value) ? null : fault(String(value), 'null');
    case 'bigint':
      // A BigInt is valid if the program has defined BigInt.prototype.toJSON.
      return 'toJSON' in BigInt.prototype ? null : fault(`${value}n`, `${show(String(value))}, a string`);
    case 'function':
    case 'symbol':
      return fault(`a ${typeof value}`, 'leave it out');
    case 'object':
      if (value === null) return null;
      return Array.isArray(value) ? faultOfItems(value) : faultOfObject(value);
    default:
      return null;
  }
}

function faultOfItems(items: readonly unknown[]): Fault | null {
  for (let at = 0; at < items.length; at++) {
    const found = faultOf(items[at]);
    if (found !== null) return inside(at, found);
  }
  return null;
}

function faultOfObject(value: object): Fault | null {
  const prototype: unknown = Object.getPrototypeOf(value);
  if (prototype !== Object.prototype && prototype !== null) {
    if (ArrayBuffer.isView(value)) return fault('binary data', 'Buffer.from(bytes).toString("base64")');
    const lost = faultOfTag(Object.prototype.toString.call(value));
    if (lost !== undefined) return lost;
  }
  if ('toJSON' in value && typeof value.toJSON === 'function') {
    return value instanceof Date && Number.isNaN(value.getTime()) ? fault('an invalid Date', 'null') : null;
  }
  for (const name in value) {
    const found = Object.hasOwn(value, name) ? faultOf((value as Readonly<Record<string, unknown>>)[name]) : null;
    if (found !== null) return inside(name, found);
  }
  return null;
}

/** A payload as the store has it: JSON text or bytes. */
export type Payload = string | Uint8Array;

/** Parses JSON from a store, which may be damaged. Null: the text is not JSON. */
export function parseStored(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/** V8 stores a string with one byte per character, unless a character lies beyond Latin-1. Then all take two. */
const TWO_BYTE = /[\u0100-\uffff]/;
/**
 * Up to this length, `heapBytesOf` assumes one byte per character. If the text really takes two, the error is small,
 * and the fixed overhead that is counted for each row covers it.
 */
const SHORT_TEXT = 256;

/** The memory that the characters or bytes of a value take. */
export function heapBytesOf(value: Payload | null): number {
  if (value === null) return 0;
  return typeof value === 'string' && value.length > SHORT_TEXT && TWO_BYTE.test(value)
    ? 2 * value.length
    : value.length;
}

/** An upper bound for the memory of the strings in a JSON text. An escape such as `\u20ac` can double their size. */
export const parsedStringBytes = (json: string): number => (json.includes('\\u') ? 2 * json.length : heapBytesOf(json));

/** The estimated overhead of `JSON.parse` in bytes: per array or object, per further item, and per integer key. */
const PARSED_BYTES = { container: 64, item: 24, integerKey: 320 };
/** Matches an integer key such as `"34"`, also if escaped. V8 allocates 34 array slots for such a key. */
const INTEGER_KEY = /"(?:\d|\\u003\d){1,10}"\s*:/g;

/**
 * Estimates how much more memory a value takes after parsing than as text. `[{},{},…]` grows 20 times, so a budget that
 * counts only the text does not bound the heap (Q10). The estimate also counts brackets and commas inside strings.
 */
export function parsingBytes(value: Payload | null): number {
  if (typeof value !== 'string') return 0;
  const { container, item, integerKey } = PARSED_BYTES;
  let bytes = container * (countOf(value, '{') + countOf(value, '[')) + item * countOf(value, ',');
  while (INTEGER_KEY.test(value)) bytes += integerKey;
  return bytes;
}

export function countOf(text: string, part: string): number {
  let count = 0;
  for (let at = text.indexOf(part); at >= 0; at = text.indexOf(part, at + 1)) count++;
  return count;
}
