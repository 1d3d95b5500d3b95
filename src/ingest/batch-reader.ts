import { UnrecoverableError } from '../client/errors.ts';
import { invalid } from '../core/errors.ts';
import { whenOver } from '../core/runtime.ts';
import type { Settings } from './pipeline-context.ts';
import type { BadStep, Chunk, Input, Reader, Step } from './ports.ts';

/** Records that are committed together. */
export interface ReadBatch<R> {
  /** The records with their positions. Includes unreadable records only if `badRecords` is `reject`. */
  readonly steps: readonly (Step<R> | BadStep)[];
  readonly bytes: number;
  /**
   * The reader's state after these records. `more`: it may have more records. `end`: the input has ended. `stalled`: it
   * has yielded nothing within the call time-out. An object: it has failed.
   */
  readonly after: 'more' | 'end' | 'stalled' | { readonly error: unknown };
}

type ReadContext<R> = Settings & { readonly reader: Reader<R> };
type Result<R> = IteratorResult<Chunk<R>>;

const NEXT_CHARACTERS = 4_096;
/** The abort reason for readers. It is shared, because creating an error for each input is slow. */
const READ_CANCELLED = new Error('no more of this input is wanted');

/** Divides a reader's records into batches. It pulls the next chunk only when the previous one is used up. */
export class BatchReader<R> {
  readonly #context: ReadContext<R>;
  readonly #input: Input;
  readonly #cancellation = new AbortController();
  /** Aborts the wait for the next chunk when the worker stops. */
  readonly #stopping: AbortSignal;
  #iterator: AsyncIterator<Chunk<R>> | Iterator<Chunk<R>> | null = null;
  #chunk: readonly (Step<R> | BadStep)[] = [];
  #at = 0;
  /** The pending read of the next chunk. If `fill` stops waiting for it, the next `fill` awaits the same read. */
  #asked: Promise<Result<R>> | null = null;
  /** Positions in the input: the latest batch begins at `#before`, and ends at `#last`. */
  #before: string | null = null;
  #last: string | null;
  /** The `after` value of the final batch. Null: the reader has neither ended nor failed. */
  #ending: ReadBatch<R>['after'] | null = null;

  constructor(context: ReadContext<R>, input: Input, from: string | null, stopping: AbortSignal) {
    this.#context = context;
    this.#input = input;
    this.#last = from;
    this.#stopping = stopping;
  }

  /**
   * Reads a batch of at most `max` records. After the first one, it waits at most `batch.ms` for more. Never rejects.
   */
  async fill(max: number): Promise<ReadBatch<R>> {
    const { batch, environment, callTimeoutMs, badRecords } = this.#context;
    const steps: (Step<R> | BadStep)[] = [];
    let bytes = 0;
    let until: number | null = null;
    this.#before = this.#last;
    try {
      for (;;) {
        for (; this.#at < this.#chunk.length; this.#at++) {
          const step = this.#chunk[this.#at]!;
          const size = isBad(step) ? step.data.length : (step.bytes ?? 0);
          if (steps.length >= max || (steps.length > 0 && bytes + size > batch.bytes))
            return { steps, bytes, after: 'more' };
          if (isBad(step) && badRecords === 'dead') throw new UnrecoverableError(step.error);
          this.#last = checkNext(step, this.#last);
          steps.push(step);
          bytes += size;
        }
        if (this.#ending !== null) return { steps, bytes, after: this.#ending };
        if (steps.length > 0) until ??= environment.monotonic() + batch.ms;
        const result = await this.#next(until === null ? callTimeoutMs : until - environment.monotonic());
        if (result === null)
          return { steps, bytes, after: until !== null || this.#stopping.aborted ? 'more' : 'stalled' };
        this.#asked = null;
        if (result.done === true) this.#ending = 'end';
        else [this.#chunk, this.#at] = [Array.isArray(result.value) ? result.value : [result.value as Step<R>], 0];
      }
    } catch (error) {
      [this.#chunk, this.#at, this.#ending] = [[], 0, { error }];
      return { steps, bytes, after: this.#ending };
    }
  }

  /**
   * Puts the latest batch back, so that `fill` returns its records again. Reopening the input instead could require
   * decompressing it from the start.
   */
  unread({ steps }: ReadBatch<R>): void {
    [this.#chunk, this.#at, this.#last] = [[...steps, ...this.#chunk.slice(this.#at)], 0, this.#before];
  }

  /** Ends the iteration, so that the reader can clean up. */
  async close(): Promise<void> {
    this.#cancellation.abort(READ_CANCELLED);
    try {
      await this.#iterator?.return?.();
    } catch {
      // The input's outcome is already decided, so an error in the clean-up changes nothing.
    }
  }

  #open(): AsyncIterator<Chunk<R>> | Iterator<Chunk<R>> {
    const { signal } = this.#cancellation;
    const chunks = this.#context.reader.read(this.#input, this.#last, signal) as
      | AsyncIterable<Chunk<R>>
      | Iterable<Chunk<R>>;
    return Symbol.asyncIterator in chunks ? chunks[Symbol.asyncIterator]() : chunks[Symbol.iterator]();
  }

  /** Waits for the next chunk. @returns null if none arrives within `ms`, or if the worker stops first */
  #next(ms: number): Result<R> | Promise<Result<R> | null> {
    this.#iterator ??= this.#open();
    const asked = this.#asked ?? this.#iterator.next();
    if (!(asked instanceof Promise)) return asked;
    this.#asked = asked;
    let cancel = (): void => {};
    return new Promise<Result<R> | null>((resolve, reject) => {
      cancel = whenOver(this.#context.environment, Math.max(0, ms), this.#stopping, () => resolve(null));
      asked.then(resolve, reject);
    }).finally(cancel);
  }
}

export const isBad = <R>(step: Step<R> | BadStep): step is BadStep => !('record' in step);

function checkNext({ next }: { readonly next: string }, last: string | null): string {
  const isGood = typeof next === 'string' && next !== last && next.length <= NEXT_CHARACTERS && !next.includes('\0');
  if (isGood) return next;
  const rule = `a text of up to ${NEXT_CHARACTERS} characters, other than that of the step before`;
  throw new UnrecoverableError(invalid('next of a step', next, rule, '{ record, next: String(offset) }').message);
}
