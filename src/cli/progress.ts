import { count, duration, size } from '../core/text.ts';

/** The minimum interval between two redraws. */
const REDRAW_MS = 100;

/** A line on the terminal that changes while a command works. Prints nothing if standard error is not a terminal. */
class Line {
  readonly #startedAt = performance.now();
  #drawnAt = Number.NEGATIVE_INFINITY;
  #shown = false;

  /** Redraws the line, at most once in REDRAW_MS. `textAfter` builds the text from the elapsed milliseconds. */
  draw(textAfter: (ms: number) => string): void {
    const now = performance.now();
    if (!process.stderr.isTTY || now - this.#drawnAt < REDRAW_MS) return;
    this.#drawnAt = now;
    this.#shown = true;
    process.stderr.write(`\r\u001b[K${textAfter(Math.max(1, now - this.#startedAt))}`);
  }

  end(): void {
    if (this.#shown) process.stderr.write('\r\u001b[K');
    this.#shown = false;
  }
}

/** Shows a count and its rate, for work whose total is unknown. */
export class Progress extends Line {
  readonly #what: string;

  constructor(what: string) {
    super();
    this.#what = what;
  }

  show(done: number): void {
    this.draw((ms) => `${count(done)} ${this.#what}, ${count(Math.round((done * 1000) / ms))}/s`);
  }
}

const BAR_CELLS = 30;

/** Shows a bar and the remaining time, for work whose total is known. */
export class ProgressBar extends Line {
  readonly #format: (amount: number) => string;

  /** @param format writes an amount of work with its unit. Default: bytes */
  constructor(format = size) {
    super();
    this.#format = format;
  }

  readonly show = (done: number, of: number): void =>
    this.draw((ms) => {
      const cells = Math.floor((BAR_CELLS * done) / Math.max(1, of));
      const left = (ms * (of - done)) / Math.max(1, done);
      const bar = `${'█'.repeat(cells)}${'░'.repeat(BAR_CELLS - cells)}`;
      const format = this.#format;
      return `${bar}  ${format(done)} of ${format(of)}, ${format((done * 1000) / ms)}/s, ${duration(left)} left`;
    });
}
