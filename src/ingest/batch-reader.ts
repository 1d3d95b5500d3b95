import { UnrecoverableError } from '../client/errors.ts';
import { invalid } from '../core/errors.ts';
import type { IngestEnvironment, Limits } from './context.ts';
import type { Step } from './ports.ts';

/** Records that are committed together. */
export interface ReadBatch<R> {
  readonly records: readonly R[];
  readonly bytes: number;
  /** The position after the last record. Null: there is no record. */
  readonly next: string | null;
  /** The reader's state after these records: it may have `more`, has reached the `end` of the input, or has failed. */
  readonly after: 'more' | 'end' | { readonly error: unknown };
}

type Chunk<R> = Step<R> | readonly Step<R>[];
type Result<R> = IteratorResult<Chunk<R>>;

const NEXT_CHARACTERS = 4_096;

/** Divides a reader's records into batches. It pulls the next chunk only when the previous one is used up. */
export class BatchReader<R> {
  readonly #iterator: AsyncIterator<Chunk<R>> | Iterator<Chunk<R>>;
  readonly #environment: IngestEnvironment;
  /** Aborts the wait for the next chunk when the worker stops. */
  readonly #stopping: AbortSignal;
  #chunk: readonly Step<R>[] = [];
  #at = 0;
  /** The pending read of the next chunk. It is kept if a batch times out first. */
  #asked: Promise<Result<R>> | null = null;
  #last: string | null;

  constructor(
    steps: AsyncIterable<Chunk<R>> | Iterable<Chunk<R>>,
    from: string | null,
    environment: IngestEnvironment,
    stopping: AbortSignal,
  ) {
    this.#iterator = Symbol.asyncIterator in steps ? steps[Symbol.asyncIterator]() : steps[Symbol.iterator]();
    this.#environment = environment;
    this.#stopping = stopping;
    this.#last = from;
  }

  /** Reads one batch. It waits without a limit for the first record, and then at most `ms` for more. */
  async fill({ records: max, bytes: maxBytes, ms }: Limits): Promise<ReadBatch<R>> {
    const records: R[] = [];
    const { monotonic } = this.#environment;
    const from = this.#last;
    let bytes = 0;
    let until = Number.POSITIVE_INFINITY;
    const filled = (after: ReadBatch<R>['after']): ReadBatch<R> => ({
      records,
      bytes,
      next: this.#last === from ? null : this.#last,
      after,
    });
    try {
      for (;;) {
        while (this.#at < this.#chunk.length) {
          if (records.length >= max || bytes >= maxBytes) return filled('more');
          const step = this.#chunk[this.#at++]!;
          this.#last = checkNext(step, this.#last);
          records.push(step.record);
          bytes += step.bytes ?? 0;
        }
        if (records.length > 0 && until === Number.POSITIVE_INFINITY) until = monotonic() + ms;
        const result = await this.#next(until);
        if (result === null) return filled('more');
        if (result.done === true) return filled('end');
        this.#chunk = Array.isArray(result.value) ? result.value : [result.value as Step<R>];
        this.#at = 0;
      }
    } catch (error) {
      return filled({ error });
    }
  }

  /** Ends the iteration, so that the reader can clean up. */
  async close(): Promise<void> {
    try {
      await this.#iterator.return?.();
    } catch {
      // The input's outcome is already decided, so an error in the clean-up changes nothing.
    }
  }

  /** Waits for the next chunk. @returns null if none arrives before `until` */
  #next(until: number): Promise<Result<R>> | Result<R> | Promise<Result<R> | null> {
    const asked = this.#asked ?? this.#iterator.next();
    if (!(asked instanceof Promise)) return asked;
    this.#asked = asked;
    return new Promise((resolve, reject) => {
      const { monotonic, timer } = this.#environment;
      let isOver = false;
      const end = (how: () => void): void => {
        if (isOver) return;
        isOver = true;
        cancel();
        this.#stopping.removeEventListener('abort', tooLate);
        how();
      };
      const tooLate = (): void => end(() => resolve(null));
      // A chunk that arrives too late is kept for the next batch.
      const arrived = (how: () => void): void =>
        end(() => {
          this.#asked = null;
          how();
        });
      const cancel = until === Number.POSITIVE_INFINITY ? () => {} : timer(until - monotonic(), tooLate);
      this.#stopping.addEventListener('abort', tooLate, { once: true });
      asked.then(
        (result) => arrived(() => resolve(result)),
        (error) => arrived(() => reject(error)),
      );
      if (this.#stopping.aborted) tooLate();
    });
  }
}

function checkNext<R>({ next }: Step<R>, last: string | null): string {
  const isGood = typeof next === 'string' && next !== last && next.length <= NEXT_CHARACTERS && !next.includes('\0');
  if (isGood) return next;
  const rule = `a text of up to ${NEXT_CHARACTERS} characters, other than that of the step before`;
  throw new UnrecoverableError(invalid('next of a step', next, rule, '{ record, next: String(offset) }').message);
}
