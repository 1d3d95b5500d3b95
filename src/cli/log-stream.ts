/** Writes a text, and calls back with the error, if any. */
export type Sink = (bytes: string, done: (error?: Error | null) => void) => void;

/** Most bytes that wait. The chunk that is being written comes on top. */
const WAITING_BYTES = 512 * 1024;
const CHUNK_BYTES = 64 * 1024;
/** Pause after a failed write: a full disk stays full for a while. */
const AGAIN_MS = 1_000;

/**
 * Writes lines without making the caller wait. If too many lines wait already, it drops and counts the new one. One write
 * runs at a time. After the first write that succeeds again, `onResumed` gets the number of dropped lines.
 */
export class LogStream {
  readonly #sink: Sink;
  readonly #onResumed: (lines: number) => void;
  #lines: string[] = [];
  #bytes = 0;
  #isWriting = false;
  #dropped = 0;
  #untold = 0;
  readonly #whenIdle = new Set<() => void>();

  constructor(sink: Sink, onResumed: (lines: number) => void) {
    this.#sink = sink;
    this.#onResumed = onResumed;
  }

  /** Lines dropped since the start. */
  get dropped(): number {
    return this.#dropped;
  }

  write(line: string): void {
    // Counts UTF-16 units. That costs nothing, and the number of bytes is at most three times as large.
    if (this.#bytes + line.length > WAITING_BYTES) {
      this.#drop(1);
      return;
    }
    this.#lines.push(line);
    this.#bytes += line.length;
    this.#next();
  }

  /** Resolves when all lines are written, or after `ms`. */
  async flush(ms: number): Promise<void> {
    if (!this.#isWriting) return;
    await new Promise<void>((resolve) => {
      const done = (): void => {
        clearTimeout(timer);
        this.#whenIdle.delete(done);
        resolve();
      };
      const timer = setTimeout(done, ms);
      this.#whenIdle.add(done);
    });
  }

  #drop(lines: number): void {
    this.#dropped += lines;
    this.#untold += lines;
  }

  #next(): void {
    if (this.#isWriting) return;
    if (this.#lines.length === 0) {
      for (const done of [...this.#whenIdle]) done();
      return;
    }
    let count = 0;
    let bytes = 0;
    while (count < this.#lines.length && (count === 0 || bytes + this.#lines[count]!.length <= CHUNK_BYTES)) {
      bytes += this.#lines[count++]!.length;
    }
    const chunk = this.#lines.splice(0, count);
    this.#bytes -= bytes;
    this.#isWriting = true;
    this.#sink(chunk.join(''), (error) => this.#written(count, error ?? null));
  }

  #written(lines: number, error: Error | null): void {
    if (error !== null) {
      this.#drop(lines);
      setTimeout(() => this.#goOn(), AGAIN_MS).unref();
      return;
    }
    // Only when there is room for that line, and for some more.
    if (this.#untold > 0 && this.#bytes <= WAITING_BYTES / 2) {
      const untold = this.#untold;
      this.#untold = 0;
      // #isWriting is still true, so the new line waits with the others.
      this.#onResumed(untold);
    }
    this.#goOn();
  }

  #goOn(): void {
    this.#isWriting = false;
    this.#next();
  }
}
