import { checkValueCount } from './json-values.ts';

const [QUOTE, ZERO, BACKSLASH] = [0x22, 0x30, 0x5c];
export const byteSet = (characters: string): ReadonlySet<number> => new Set(Buffer.from(characters));
export const [SPACE, OPENING, PUNCTUATION] = [byteSet(' \t\r\n'), byteSet('[{'), byteSet('[]{}:,')];
const CLOSING = byteSet(']}');

/**
 * Finds the end of the next token: a punctuation mark or a whole value, with the white space after it. White space at
 * the start of a file is a token of its own. The scanner does not validate.
 */
export class Scanner {
  /** The byte after the latest token. Undefined at the end of the file. */
  following: number | undefined;
  #inside: 'nothing' | 'word' | 'value' | 'space' = 'nothing';
  #depth = 0;
  #isInString = false;
  #isEscaped = false;

  /**
   * Finds the end of the token that starts or continues at `from`.
   * @param isValue true: an opening bracket starts a token that spans the whole array or object. False: the bracket
   * alone is the token
   * @returns the index after the token, or -1 if the token may continue in the next chunk
   */
  end(chunk: Buffer, from: number, isValue: boolean): number {
    let at = from;
    if (this.#inside === 'nothing') {
      const first = chunk[at]!;
      if (first === QUOTE || (isValue && OPENING.has(first))) this.#inside = 'value';
      else if (PUNCTUATION.has(first)) at++;
      else this.#inside = 'word';
    }
    if (this.#inside === 'value') at = this.#endOfValue(chunk, at);
    else if (this.#inside === 'word') at = endOfWord(chunk, at);
    this.following = undefined;
    if (at === -1) return -1;
    while (SPACE.has(chunk[at]!)) at++;
    this.following = chunk[at];
    this.#inside = at < chunk.length ? 'nothing' : 'space';
    return at < chunk.length ? at : -1;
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

function endOfWord(chunk: Buffer, from: number): number {
  for (let at = from; at < chunk.length; at++) {
    const byte = chunk[at]!;
    if (SPACE.has(byte) || byte === QUOTE || PUNCTUATION.has(byte)) return at;
  }
  return -1;
}

/**
 * Checks only the punctuation of a JSON value: `[NaN]` passes, and `[1 2]` fails. A value that is too large to check
 * fails too.
 */
export function isWellFormed(value: Buffer): boolean {
  try {
    checkValueCount(value.toString('latin1'));
    JSON.parse(skeletonOf(value));
    return true;
  } catch {
    return false;
  }
}

/** Replaces strings with `""`, and numbers and bare words with `0`. It loops, as a regex would need too much memory. */
function skeletonOf(json: Buffer): string {
  const skeleton = Buffer.allocUnsafe(json.length);
  let length = 0;
  let [isInString, isInWord] = [false, false];
  for (let at = 0; at < json.length; at++) {
    const byte = json[at]!;
    if (byte === BACKSLASH) at++;
    if (byte === QUOTE) isInString = !isInString;
    else if (isInString) continue;
    const isWord = byte !== QUOTE && !SPACE.has(byte) && !PUNCTUATION.has(byte);
    if (!(isWord && isInWord)) skeleton[length++] = isWord ? ZERO : byte;
    isInWord = isWord;
  }
  return skeleton.toString('latin1', 0, length);
}
