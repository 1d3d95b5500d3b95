/** JSON whose records are not lines: values one after the other, or the elements of arrays. Only one record is in memory at a time. */
import { UnrecoverableError } from '../../client/errors.ts';
import { invalid, show, textOfError } from '../../core/errors.ts';
import { checkFields } from '../../core/fields.ts';
import { BadRecord, checkUtf8, type Format, unreadable } from './format.ts';
import { type Framing, framed } from './frames.ts';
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
    const scanner = new Scanner();
    if (array === undefined) {
      return yield* framed(content, {
        end: (chunk, from) => scanner.end(chunk, from, true),
        parse(bytes, at) {
          if (scanner.isOpen) refuseUnclosed(bytes, at);
          return scanner.isSpace ? undefined : parse(bytes());
        },
      });
    }
    const elements = new Elements(scanner, array, parse, content.from > 0);
    yield* framed(content, elements);
    if (!elements.isComplete) throw new UnrecoverableError(`The file cannot be read to its end: ${CUT_OFF}`);
  };
}

const CUT_OFF = 'the JSON ends too early; an array or an object is not closed';
const UNCLOSED = 'it is not closed, so it includes the rest of the file';

/** A value without an end may include good records. It can be a reject only if the reject keeps all its bytes. */
function refuseUnclosed(bytes: () => Buffer, at: number): never {
  try {
    bytes();
  } catch (error) {
    throw unreadable(at, `${UNCLOSED}, and ${textOfError(error)}`);
  }
  throw new BadRecord(UNCLOSED);
}

const [QUOTE, BACKSLASH] = [0x22, 0x5c];
const byteSet = (characters: string): ReadonlySet<number> => new Set(Buffer.from(characters));
const [SPACE, OPENING, CLOSING, PUNCTUATION] = [byteSet(' \t\r\n'), byteSet('[{'), byteSet(']}'), byteSet('[]{}:,')];

/** Finds the end of the next token: white space, a punctuation mark, or a whole value. It does not validate. */
class Scanner {
  /** Whether the latest token is white space. */
  isSpace = false;
  #inside: 'nothing' | 'space' | 'word' | 'value' = 'nothing';
  #depth = 0;
  #isInString = false;
  #isEscaped = false;

  /** Whether the latest token is a value that has not ended. */
  get isOpen(): boolean {
    return this.#inside === 'value';
  }

  /** Whether the latest token may go on. At the end of a file, `23` can be the beginning of `234`. */
  get isUnfinished(): boolean {
    return this.#inside !== 'nothing';
  }

  /** @param isValue whether a bracket begins a value, instead of being a token by itself */
  end(chunk: Buffer, from: number, isValue: boolean): number {
    if (this.#inside === 'nothing') {
      const first = chunk[from]!;
      this.isSpace = SPACE.has(first);
      if (first === QUOTE || (isValue && OPENING.has(first))) this.#inside = 'value';
      else if (PUNCTUATION.has(first)) return from + 1;
      else this.#inside = this.isSpace ? 'space' : 'word';
    }
    const end = this.#inside === 'value' ? this.#endOfValue(chunk, from) : this.#endOfRun(chunk, from);
    if (end !== -1) this.#inside = 'nothing';
    return end;
  }

  #endOfRun(chunk: Buffer, from: number): number {
    for (let at = from; at < chunk.length; at++) {
      const byte = chunk[at]!;
      if (SPACE.has(byte) !== this.isSpace || byte === QUOTE || PUNCTUATION.has(byte)) return at;
    }
    return -1;
  }

  #endOfValue(chunk: Buffer, from: number): number {
    for (let at = from; at < chunk.length; at++) {
      const byte = chunk[at]!;
      if (this.#isEscaped) this.#isEscaped = false;
      else if (byte === QUOTE) this.#isInString = !this.#isInString;
      else if (this.#isInString) this.#isEscaped = byte === BACKSLASH;
      else if (OPENING.has(byte)) this.#depth++;
      else if (CLOSING.has(byte)) this.#depth--;
      if (this.#depth === 0 && !this.#isInString) return at + 1;
    }
    return -1;
  }
}

/** The token that must come next, named as in an error. */
type Expected = '{' | 'a name' | ':' | 'a value' | ', or }' | '[' | 'a record or ]' | 'a record' | ', or ]';

/** Walks through the JSON around the records. Each position lies after a record, so a reader resumes at `, or ]`. */
class Elements<R> implements Framing<R> {
  readonly #scanner: Scanner;
  readonly #field: string | true;
  readonly #parse: (bytes: Buffer) => R;
  readonly #start: Expected;
  #expected: Expected;
  #name: unknown = null;
  /** Whether the current object has the field. */
  #hasField: boolean;

  constructor(scanner: Scanner, field: string | true, parse: (bytes: Buffer) => R, isResumed: boolean) {
    this.#scanner = scanner;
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
    // The rest of a truncated file is neither a record nor a reject: it may be a part of one record, or hide many.
    if (this.#scanner.isUnfinished) throw unreadable(at, CUT_OFF);
    const expected = this.#expected;
    if (expected.startsWith('a record')) {
      this.#expected = ', or ]';
      const bytes = frame();
      if (bytes.length > 1 || !PUNCTUATION.has(bytes[0]!)) return this.#parse(bytes);
      this.#expected = expected;
    }
    // An error outside a record ends the input, because no position could resume there.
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
        // Validates the skipped value. With unbalanced brackets, it could contain records.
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
