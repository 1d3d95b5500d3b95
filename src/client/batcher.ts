import { type Context, context, ROOT_CONTEXT } from '@opentelemetry/api';
import { BATCH_BYTES, BATCH_ENTRIES } from '../core/bounds.ts';
import { callIn } from '../telemetry/spans.ts';
import { isOfAll, isRefusal } from './errors.ts';

/** How long an item waits for others while another call is under way, in milliseconds. */
const LINGER_MS = 3;

interface Waiting<I, O> {
  readonly item: I;
  readonly bytes: number;
  /** The trace context of the caller. */
  readonly context: Context;
  readonly resolve: (answer: O) => void;
  readonly reject: (error: unknown) => void;
}

/** Calls at the same time. More of them would make a slow server slower. */
const CALLS = 4;

/**
 * Combines items into calls. The first item goes out at the end of the current turn of the event loop, with all others of that
 * turn. While a call is running, new items wait until it is answered, until 3 ms have passed, or until there are enough for a
 * full call.
 *
 * If the server refuses a whole call, it has done nothing, and each item is sent again alone: one bad item must not affect the
 * others. There is one exception. Some reasons are the same for all items, such as a full topic (see `isOfAll`); those calls
 * are not repeated.
 */
export class Batcher<I, O> {
  readonly #send: (items: readonly I[]) => Promise<readonly O[]>;
  readonly #waiting: Waiting<I, O>[] = [];
  readonly #calls: number;
  #bytes = 0;
  #underWay = 0;
  #timer: NodeJS.Timeout | null = null;
  #soon: NodeJS.Immediate | null = null;

  /**
   * @param send makes the call, and returns an answer for each item in the same order
   * @param keepsOrder whether the server must get the items in their order. Then only one call runs at a time
   */
  constructor(send: (items: readonly I[]) => Promise<readonly O[]>, keepsOrder = false) {
    this.#send = send;
    this.#calls = keepsOrder ? 1 : CALLS;
  }

  get isIdle(): boolean {
    return this.#waiting.length === 0 && this.#underWay === 0;
  }

  /** @param bytes the approximate size of the item in a call */
  add(item: I, bytes: number): Promise<O> {
    return new Promise((resolve, reject) => {
      this.#waiting.push({ item, bytes, context: context.active(), resolve, reject });
      this.#bytes += bytes;
      if (this.#underWay >= this.#calls) return;
      if (this.#waiting.length >= BATCH_ENTRIES || this.#bytes >= BATCH_BYTES) this.#flush();
      else if (this.#underWay === 0) this.#soon ??= setImmediate(() => this.#flush());
      else this.#timer ??= setTimeout(() => this.#flush(), LINGER_MS);
    });
  }

  /** Whether an item can go into the call that begins with `first`. */
  protected canJoin(_first: I, _item: I): boolean {
    return true;
  }

  #flush(): void {
    if (this.#soon !== null) clearImmediate(this.#soon);
    if (this.#timer !== null) clearTimeout(this.#timer);
    this.#soon = null;
    this.#timer = null;
    if (this.#underWay >= this.#calls || this.#waiting.length === 0) return;
    this.#underWay++;
    void this.#carry(this.#nextBatch()).finally(() => {
      this.#underWay--;
      this.#flush();
    });
    if (this.#waiting.length > 0) this.#timer ??= setTimeout(() => this.#flush(), LINGER_MS);
  }

  #nextBatch(): readonly Waiting<I, O>[] {
    let count = 0;
    let bytes = 0;
    for (const waiting of this.#waiting) {
      // An item that is larger than a full call goes alone.
      if (count >= BATCH_ENTRIES || (count > 0 && bytes + waiting.bytes > BATCH_BYTES)) break;
      if (!this.canJoin(this.#waiting[0]!.item, waiting.item)) break;
      count++;
      bytes += waiting.bytes;
    }
    this.#bytes -= bytes;
    return this.#waiting.splice(0, count);
  }

  async #carry(batch: readonly Waiting<I, O>[]): Promise<void> {
    try {
      // A call with several items belongs to none of their traces.
      const of = batch.length === 1 ? batch[0]!.context : ROOT_CONTEXT;
      const answers = await callIn(of, () => this.#send(batch.map(({ item }) => item)));
      for (const [at, { resolve }] of batch.entries()) resolve(answers[at]!);
    } catch (error) {
      if (batch.length === 1 || !isRefusal(error) || isOfAll(error)) for (const { reject } of batch) reject(error);
      else if (this.#calls === 1) for (const one of batch) await this.#carry([one]);
      else await Promise.all(batch.map((one) => this.#carry([one])));
    }
  }
}
