const [QUOTE, BACKSLASH] = [0x22, 0x5c];
export const byteSet = (characters: string): ReadonlySet<number> => new Set(Buffer.from(characters));
const [SPACE, OPENING, CLOSING] = [byteSet(' \t\r\n'), byteSet('[{'), byteSet(']}')];
export const PUNCTUATION = byteSet('[]{}:,');

/** Finds the end of the next token: white space, a punctuation mark, or a whole value. It does not validate. */
export class Scanner {
  /** Whether the latest token is white space. */
  isSpace = false;
  /** The byte after the latest token. Undefined at the end of the file. */
  following: number | undefined;
  /** True if the latest token ended exactly at the end of a chunk, so that `following` is not known yet. */
  #awaitsFollowing = false;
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
    const end = this.#awaitsFollowing ? from : this.#endOfToken(chunk, from, isValue);
    this.#awaitsFollowing = end === chunk.length;
    this.following = chunk[end];
    return this.#awaitsFollowing ? -1 : end;
  }

  #endOfToken(chunk: Buffer, from: number, isValue: boolean): number {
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
