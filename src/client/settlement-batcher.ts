import { type Context, context, ROOT_CONTEXT } from '@opentelemetry/api';
import { BATCH_BYTES, BATCH_ENTRIES } from '../core/bounds.ts';
import { halvesOf } from '../core/halves.ts';
import { callIn } from '../telemetry/spans.ts';
import { isBatchWide, isRefusal } from './errors.ts';

/**
 * How long an item waits for its batch to fill while another call is in flight. With `CALLS` calls in flight, it waits
 * until one returns.
 */
const LINGER_MS = 3;

interface Waiting<I, O> {
  readonly item: I;
  readonly bytes: number;
  /** The trace context of the caller. */
  readonly context: Context;
  readonly resolve: (answer: O | Promise<O>) => void;
  readonly reject: (error: unknown) => void;
}

/** The maximum number of concurrent calls. More would add load to a server that is already slow. */
const CALLS = 4;

/**
 * A batcher combines single items into batch calls.
 *
 * An idle batcher sends at the end of the current event loop iteration. While a call is in flight, new items wait until
 * it returns, 3 ms have passed, or a batch is full. With `CALLS` calls in flight, they always wait for one to return.
 *
 * If the server rejects a whole batch, the batcher resends each half. So one bad or oversized item does not fail the
 * others. It does not split the batch if the error applies to every item, as `unauthenticated` does.
 */
export class SettlementBatcher<I, O> {
  readonly #send: (items: readonly I[]) => Promise<readonly (O | Promise<O>)[]>;
  readonly #waiting: Waiting<I, O>[] = [];
  readonly #onRoom: (() => void)[] = [];
  #bytes = 0;
  #inFlight = 0;
  #timer: NodeJS.Timeout | null = null;
  #soon: NodeJS.Immediate | null = null;

  /**
   * @param send makes the call, and returns one result for each item, in the same order. A result that is a promise
   * does not hold up later batches
   */
  constructor(send: (items: readonly I[]) => Promise<readonly (O | Promise<O>)[]>) {
    this.#send = send;
  }

  /** Adds an item to the next batch, and returns its result. @param bytes the approximate encoded size of the item */
  add(item: I, bytes: number): Promise<O> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ item, bytes, context: context.active(), resolve, reject });
      this.#bytes += bytes;
      if (this.#inFlight >= CALLS) return;
      if (this.#waiting.length >= BATCH_ENTRIES || this.#bytes >= BATCH_BYTES) this.#flush();
      else if (this.#inFlight === 0) this.#soon ??= setImmediate(() => this.#flush());
      else this.#timer ??= setTimeout(() => this.#flush(), LINGER_MS);
    });
  }

  /**
   * Returns null if less than `BATCH_BYTES` is unsent. Otherwise returns a promise that resolves when there is room.
   */
  untilRoom(): Promise<void> | null {
    return this.#bytes < BATCH_BYTES ? null : new Promise((resolve) => this.#onRoom.push(resolve));
  }

  #flush(): void {
    if (this.#soon !== null) clearImmediate(this.#soon);
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#soon = null;
    this.#timer = null;
    if (this.#inFlight >= CALLS || this.#waiting.length === 0) return;
    this.#inFlight++;
    void this.#sendBatch(this.#nextBatch()).finally(() => {
      this.#inFlight--;
      this.#flush();
    });
    if (this.#waiting.length > 0) this.#timer ??= setTimeout(() => this.#flush(), LINGER_MS);
  }

  #nextBatch(): readonly Waiting<I, O>[] {
    let count = 0;
    let bytes = 0;
    for (const waiting of this.#waiting) {
      // An item above the size limit gets a batch of its own.
      if (count >= BATCH_ENTRIES || (count > 0 && bytes + waiting.bytes > BATCH_BYTES)) break;
      count++;
      bytes += waiting.bytes;
    }
    this.#bytes -= bytes;
    if (this.#bytes < BATCH_BYTES) for (const resolve of this.#onRoom.splice(0)) resolve();
    return this.#waiting.splice(0, count);
  }

  async #sendBatch(batch: readonly Waiting<I, O>[]): Promise<void> {
    try {
      // A batch of several items has no single parent span.
      const of = batch.length === 1 ? batch[0]!.context : ROOT_CONTEXT;
      const answers = await callIn(of, () => this.#send(batch.map(({ item }) => item)));
      for (const [at, { resolve }] of batch.entries()) resolve(answers[at]!);
    } catch (error) {
      if (batch.length === 1 || !isRefusal(error) || isBatchWide(error)) for (const { reject } of batch) reject(error);
      else for (const half of halvesOf(batch)) await this.#sendBatch(half);
    }
  }
}
