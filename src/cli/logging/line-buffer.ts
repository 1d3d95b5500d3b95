/** Writes a text, and calls back with the error, if any. */
export type Sink = (bytes: string, done: (error?: Error | null) => void) => void;

/** The size limit of the buffer, excluding the chunk that is being written. */
const WAITING_BYTES = 512 * 1024;
const CHUNK_BYTES = 64 * 1024;
/** The delay before the next write after a failed one. A full disk usually stays full for a while. */
const AGAIN_MS = 1_000;

/**
 * A bounded write buffer for log lines. It never blocks the caller: when it is full, it drops new lines and counts
 * them. When writing succeeds again, `onResumed` receives the number of dropped lines.
 */
export class LineBuffer {
  readonly #sink: Sink;
  readonly #onResumed: (lines: number) => void;
  #lines: string[] = [];
  #bytes = 0;
  #isWriting = false;
  #dropped = 0;
  #unreported = 0;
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
    // Estimates the bytes by `length`, which is cheaper than counting them. The real size is at most three times that.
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
    this.#unreported += lines;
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
      setTimeout(() => this.#resume(), AGAIN_MS).unref();
      return;
    }
    // Waits until the buffer is half empty before it reports dropped lines. Otherwise the report could be dropped too.
    if (this.#unreported > 0 && this.#bytes <= WAITING_BYTES / 2) {
      const unreported = this.#unreported;
      this.#unreported = 0;
      // #isWriting is still true, so the report joins the buffer and starts no second write.
      this.#onResumed(unreported);
    }
    this.#resume();
  }

  #resume(): void {
    this.#isWriting = false;
    this.#next();
  }
}
