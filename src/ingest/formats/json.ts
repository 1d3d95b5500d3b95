/** JSON whose records are not lines: values one after the other, or the elements of arrays. Only one record is in memory at a time. */
import { UnrecoverableError } from '../../client/errors.ts';
import { invalid, show, textOfError } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { BadRecord, checkUtf8, type Format, unreadable } from './format.ts';
import { type Framing, framed } from './frames.ts';
import { byteSet, PUNCTUATION, Scanner } from './json-scanner.ts';
import { jsonParser, type NumberOptions } from './json-values.ts';

export interface JsonOptions extends NumberOptions {
  /**
   * Takes the records from arrays. `true`: each value of the file is an array. A name, such as CloudTrail's `Records`: each value
   * is an object with an array in that field, and its other fields are skipped. Default: each value is a record.
   */
  readonly array?: true | string;
}

/** JSON values with any white space between them, or none, as Firehose writes them. */
export function json<R = unknown>(options: JsonOptions = {}): Format<R> {
  checkFields(options, '', 'options of json', new Set(['array', 'parseNumber']), '{"array": "Records"}');
  const { array } = options;
  if (array !== undefined && array !== true && typeof array !== 'string') {
    throw invalid('/array', array, 'true, or the name of a field', '"Records"');
  }
  const parseJson = jsonParser(options);
  const parse = (bytes: Buffer): R => {
    checkUtf8(bytes);
    return parseJson(bytes.toString()) as R;
  };
  return async function* (content) {
    if (array === undefined) return yield* framed(content, new Values(parse));
    const elements = new Elements(array, parse, content.from > 0);
    yield* framed(content, elements);
    if (!elements.isComplete) throw new UnrecoverableError(`The file cannot be read to its end: ${CUT_OFF}`);
  };
}

const CUT_OFF = 'the JSON ends too early; an array or an object is not closed';
const FRAGMENT = 'it is a part of a damaged record';
const UNCLOSED = 'it is not closed, so it includes the rest of the file';

/** The bytes that may follow a record. Any other byte shows that the value is a part of a damaged record. */
const [AFTER_VALUE, AFTER_ELEMENT] = [byteSet(' \t\r\n{["'), byteSet(' \t\r\n,]')];
/**
 * Matches two bytes whose second one begins a record, even in damaged JSON: a line end and an opening bracket, or `}{`.
 */
const BOUNDARY = /^(?:[\r\n][[{]|\}\{)$/;

/**
 * Frames a sequence of JSON values. After a syntax error, brackets and quotes no longer show where a value ends, so its
 * fields could be mistaken for records. So a damaged value extends to the next BOUNDARY.
 */
class Values<R> implements Framing<R> {
  readonly #scanner = new Scanner();
  readonly #parse: (bytes: Buffer) => R;
  /** True while `end` searches for the end of a damaged value. */
  goesOn = false;
  #isDamaged = false;
  /** The last byte of the previous chunk. */
  #lastByte = 0;

  constructor(parse: (bytes: Buffer) => R) {
    this.#parse = parse;
  }

  end(chunk: Buffer, from: number): number {
    const end = this.goesOn ? this.#endOfDamage(chunk, from) : this.#scanner.end(chunk, from, true);
    if (end === -1) this.#lastByte = chunk.at(-1)!;
    else this.goesOn = false;
    return end;
  }

  parse(frame: () => Buffer, at: number): R | undefined {
    const { isSpace, isOpen, following } = this.#scanner;
    if (isSpace) return undefined;
    if (isOpen) {
      wholeFrame(frame, at, UNCLOSED);
      throw new BadRecord(UNCLOSED);
    }
    if (this.#isDamaged) {
      this.#isDamaged = false;
      return this.#parse(wholeFrame(frame, at, 'it is damaged up to the next line that begins with a bracket'));
    }
    const bytes = frame();
    try {
      const record = this.#parse(bytes);
      if (following === undefined || AFTER_VALUE.has(following)) return record;
      // A number or a word may follow a bracket without a space.
      if (PUNCTUATION.has(bytes[0]!) && !PUNCTUATION.has(following)) return record;
      throw new BadRecord(FRAGMENT);
    } catch (error) {
      [this.goesOn, this.#isDamaged] = [true, true];
      throw error;
    }
  }

  #endOfDamage(chunk: Buffer, from: number): number {
    for (let at = from; at < chunk.length; at++) {
      if (BOUNDARY.test(String.fromCharCode(chunk[at - 1] ?? this.#lastByte, chunk[at]!))) return at;
    }
    return -1;
  }
}

/**
 * Returns the bytes of a damaged frame, which may include good records. If the frame is too long, this ends the input,
 * because a truncated reject would lose those records.
 */
function wholeFrame(frame: () => Buffer, at: number, reason: string): Buffer {
  try {
    return frame();
  } catch (error) {
    throw unreadable(at, `${reason}, and ${textOfError(error)}`);
  }
}

/** The token that must come next, named as in an error. */
type Expected = '{' | 'a name' | ':' | 'a value' | ', or }' | '[' | 'a record or ]' | 'a record' | ', or ]';

/**
 * Frames the elements of arrays, and checks the JSON around them. A stored position is always just after a record, so a
 * resumed reader expects `, or ]`.
 */
class Elements<R> implements Framing<R> {
  readonly #scanner = new Scanner();
  readonly #field: string | true;
  readonly #parse: (bytes: Buffer) => R;
  readonly #start: Expected;
  #expected: Expected;
  #name: unknown = null;
  /** Whether the current object has the field. */
  #hasField: boolean;

  constructor(field: string | true, parse: (bytes: Buffer) => R, isResumed: boolean) {
    this.#field = field;
    this.#parse = parse;
    this.#start = field === true ? '[' : '{';
    this.#expected = isResumed ? ', or ]' : this.#start;
    this.#hasField = isResumed;
  }

  get isComplete(): boolean {
    return this.#expected === this.#start;
  }

  end(chunk: Buffer, from: number): number {
    return this.#scanner.end(chunk, from, this.#expected === 'a value' || this.#expected.startsWith('a record'));
  }

  parse(frame: () => Buffer, at: number): R | undefined {
    if (this.#scanner.isSpace) return undefined;
    // A truncated file ends the input. Its last bytes cannot become one reject, because they may hold many records.
    if (this.#scanner.isUnfinished) throw unreadable(at, CUT_OFF);
    const expected = this.#expected;
    if (expected.startsWith('a record')) {
      this.#expected = ', or ]';
      const bytes = frame();
      if (bytes.length > 1 || !PUNCTUATION.has(bytes[0]!)) {
        const { following } = this.#scanner;
        if (following !== undefined && !AFTER_ELEMENT.has(following)) throw unreadable(at, FRAGMENT);
        return this.#parse(bytes);
      }
      this.#expected = expected;
    }
    // An error outside a record ends the input, because reading can resume only directly after a record.
    try {
      const token = frame().toString();
      const next = this.#after(token);
      if (next === null) throw new Error(`${show(token.slice(0, 100))} stands where ${expected} must be`);
      this.#expected = next;
      return undefined;
    } catch (error) {
      throw unreadable(at, textOfError(error));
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
