/**
 * Parses JSON files whose records are not delimited by line breaks. By default, each top-level value is a record. With
 * the option `array`, each element of an array is a record, and the parser reads one element at a time.
 */
import { invalid, show, textOfError } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { type Framing, framed } from './frames.ts';
import { byteSet, isWellFormed, OPENING, PUNCTUATION, Scanner, SPACE } from './json-scanner.ts';
import { checkValueCount, jsonParser, type NumberOptions } from './json-values.ts';
import { BrokenSyntax, checkUtf8, type Format, unreadable } from './record-format.ts';

export interface JsonOptions extends NumberOptions {
  /**
   * Takes the records from arrays. `true`: each value of the file is an array. A name, such as CloudTrail's `Records`:
   * each value is an object with an array in that field, and its other fields are skipped. Default: each value is a
   * record.
   */
  readonly array?: true | string;
}

/** JSON objects or arrays with any white space between them, or none, as Firehose writes them. */
export function json<R = unknown>(options: JsonOptions = {}): Format<R> {
  checkFields(options, '', 'options of json', new Set(['array', 'parseNumber']), '{"array": "Records"}');
  const { array } = options;
  if (array !== undefined && array !== true && typeof array !== 'string') {
    throw invalid('/array', array, 'true, or the name of a field', '"Records"');
  }
  const parseJson = jsonParser(options);
  const parse = (bytes: Buffer): R => {
    try {
      checkUtf8(bytes);
      return parseJson(bytes.toString()) as R;
    } catch (error) {
      throw isWellFormed(bytes) ? error : new BrokenSyntax(textOfError(error));
    }
  };
  return (content) =>
    framed(content, array === undefined ? values(parse) : new Elements(array, parse, content.from > 0), parse);
}

const CUT_OFF = 'the JSON ends too early; an array or an object is not closed';
const AFTER_ELEMENT = byteSet(',]');

const misplaced = (following: number): BrokenSyntax =>
  new BrokenSyntax(`${show(String.fromCharCode(following))} follows it, so it may be a part of a damaged record`);

/** Returns the bytes of a JSON token. An oversized token throws BrokenSyntax, because its end cannot be verified. */
function bytesOf(frame: () => Buffer): Buffer {
  try {
    return frame();
  } catch (error) {
    throw new BrokenSyntax(textOfError(error));
  }
}

/**
 * Splits a sequence of top-level objects and arrays into records. A value counts only if `{`, `[` or the end of the
 * file follows; otherwise it may be a fragment of a damaged record. Top-level numbers and strings are refused, because
 * a line of plain text can look like them.
 */
function values<R>(parse: (bytes: Buffer) => R): Framing<R> {
  const scanner = new Scanner();
  return {
    end: (chunk, from) => scanner.end(chunk, from, true),
    parse(frame) {
      const bytes = bytesOf(frame);
      if (SPACE.has(bytes[0]!)) return undefined;
      if (!OPENING.has(bytes[0]!)) throw new BrokenSyntax('it is neither an object nor an array');
      const { following } = scanner;
      if (following !== undefined && !OPENING.has(following)) throw misplaced(following);
      return parse(bytes);
    },
  };
}

/** The token that must come next. Error messages quote these strings. */
type Expected = '{' | 'a name' | ':' | 'a value' | ', or }' | '[' | 'a record or ]' | 'a record' | ', or ]';

/**
 * Splits JSON arrays into records, and checks the syntax around the records. With `isResumed`, it first expects `,` or
 * `]`, because a position inside the file always lies just after a record.
 */
class Elements<R> implements Framing<R> {
  readonly #scanner = new Scanner();
  readonly #field: string | true;
  readonly #parse: (bytes: Buffer) => R;
  readonly #start: Expected;
  #expected: Expected;
  #name: unknown = null;
  /** Whether the array of records (`#field`) has been found in the current top-level object. */
  #hasField: boolean;

  constructor(field: string | true, parse: (bytes: Buffer) => R, isResumed: boolean) {
    this.#field = field;
    this.#parse = parse;
    this.#start = field === true ? '[' : '{';
    this.#expected = isResumed ? ', or ]' : this.#start;
    this.#hasField = isResumed;
  }

  end(chunk: Buffer, from: number): number {
    return this.#scanner.end(chunk, from, this.#expected === 'a value' || this.#expected.startsWith('a record'));
  }

  parse(frame: () => Buffer, at: number): R | undefined {
    const bytes = bytesOf(frame);
    const first = bytes[0]!;
    if (SPACE.has(first)) return undefined;
    const { following } = this.#scanner;
    if (this.#expected.startsWith('a record') && (OPENING.has(first) || !PUNCTUATION.has(first))) {
      if (following === undefined) throw new BrokenSyntax(CUT_OFF);
      if (!AFTER_ELEMENT.has(following)) throw misplaced(following);
      this.#expected = ', or ]';
      return this.#parse(bytes);
    }
    try {
      const token = bytes.toString().trimEnd();
      const next = this.#after(token);
      if (next === null) throw new Error(`${show(token.slice(0, 100))} stands where ${this.#expected} must be`);
      if (following === undefined && next !== this.#start) throw new Error(CUT_OFF);
      this.#expected = next;
      return undefined;
    } catch (error) {
      // Fails the whole input if the array of records has not been found yet. The option `array` may be wrong, so the
      // fields skipped so far may hold the records. `BrokenSyntax` would lose them: it saves only the rest of the file.
      throw this.#hasField ? new BrokenSyntax(textOfError(error)) : unreadable(at, textOfError(error));
    }
  }

  /** Consumes a token that is no record. @returns what must follow it, or null if it is not allowed here */
  #after(token: string): Expected | null {
    const afterArray = this.#field === true ? '[' : ', or }';
    switch (this.#expected) {
      case '{':
        this.#hasField = false;
        return token === '{' ? 'a name' : null;
      case 'a name':
        if (!token.startsWith('"')) return null;
        this.#name = JSON.parse(token);
        return ':';
      case ':':
        if (token !== ':') return null;
        return this.#name === this.#field ? '[' : 'a value';
      case 'a value':
        // Validates the skipped value. If its brackets are unbalanced, it may have swallowed records.
        checkValueCount(token);
        JSON.parse(token);
        return ', or }';
      case ', or }':
        if (token === '}' && !this.#hasField) throw new Error(`the object has no field ${show(this.#field)}`);
        return token === ',' ? 'a name' : token === '}' ? '{' : null;
      case '[':
        this.#hasField = true;
        return token === '[' ? 'a record or ]' : null;
      case 'a record or ]':
        return token === ']' ? afterArray : null;
      case 'a record':
        return null;
      case ', or ]':
        return token === ',' ? 'a record' : token === ']' ? afterArray : null;
    }
  }
}
