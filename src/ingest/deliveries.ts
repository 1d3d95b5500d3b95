import type { InputOutcome, Requester } from './active-input.ts';
import { sizeOf } from './messages/decode-payload.ts';
import type { Settings } from './pipeline-context.ts';
import type { Message } from './ports.ts';

/**
 * A delivery is a message that this worker has received. It ends when all its inputs have ended:
 *
 *      received ──▶ acknowledged   all inputs are done or dead, or there were none
 *          ├──────▶ released       an input is unfinished. The queue delivers the message again after a delay
 *          └──────▶ left           a part is malformed, or cannot be opened. It times out as a failed attempt
 */
export class Delivery implements Requester {
  readonly message: Message;
  readonly bytes: number;
  /** The queue refused to extend the deadline, so another worker may have the message now. */
  isGone = false;
  /** The deadline, on this process's monotonic clock. After it, the queue delivers the message again. */
  until: number;
  /** The number of unfinished inputs. It starts at 1, so the delivery cannot end before its inputs are known. */
  #left = 1;
  #hasFailed = false;
  #afterMs: number | null = null;
  readonly #onEnded: (delivery: Delivery, how: Disposition) => void;

  constructor(message: Message, until: number, onOver: (delivery: Delivery, how: Disposition) => void) {
    this.message = message;
    this.bytes = sizeOf(message.payload);
    this.until = until;
    this.#onEnded = onOver;
  }

  get metadata(): Readonly<Record<string, string>> {
    return this.message.metadata;
  }

  expect(inputs: number): void {
    this.#left += inputs;
  }

  /** Keeps the message from being acknowledged. After its last attempt, the queue moves it to the dead letters. */
  fail(): void {
    this.#hasFailed = true;
  }

  ended(outcome: InputOutcome): void {
    if (outcome.is === 'open') this.#afterMs = Math.max(this.#afterMs ?? 0, outcome.afterMs);
    if (--this.#left > 0) return;
    this.#onEnded(
      this,
      this.#afterMs !== null ? { releaseAfterMs: this.#afterMs } : this.#hasFailed ? 'leave' : 'acknowledge',
    );
  }
}

type Disposition = 'acknowledge' | 'leave' | { readonly releaseAfterMs: number };

/** Release delays are rounded up to a multiple of this, because each distinct delay needs its own call to the queue. */
const RELEASE_STEP_MS = 1_000;

/**
 * Tracks a worker's deliveries, and extends their deadlines.
 *
 * The queue hides a received message for 2 × `commitTimeoutMs`. A worker's claim on an input expires after the same
 * time. So if a worker dies, its message reappears about when another worker can claim the input.
 *
 * The worker extends a deadline when less than 1.5 × `commitTimeoutMs` remains. That leaves time for a commit.
 */
export class Deliveries {
  readonly #context: Settings;
  readonly #active = new Set<Delivery>();
  readonly #hiddenMs: number;
  #bytes = 0;
  #acknowledging: Delivery[] = [];
  #releasing = new Map<number, Delivery[]>();
  #flushing: Promise<void> | null = null;

  constructor(context: Settings) {
    this.#context = context;
    this.#hiddenMs = 2 * context.commitTimeoutMs;
  }

  get size(): number {
    return this.#active.size;
  }

  /** The size of all payloads. */
  get bytes(): number {
    return this.#bytes;
  }

  async receive(max: number, signal: AbortSignal): Promise<readonly Delivery[]> {
    const { queue, environment, metrics } = this.#context;
    const until = environment.monotonic() + this.#hiddenMs;
    const messages = await queue.receive(max, this.#hiddenMs, signal);
    metrics.count('received', messages.length);
    return messages.map((message) => {
      const delivery = new Delivery(message, until, this.#onEnded);
      this.#active.add(delivery);
      this.#bytes += delivery.bytes;
      return delivery;
    });
  }

  /** Extends the deadlines of messages that are about to expire. Call this four times per commit time-out. */
  async extend(): Promise<void> {
    const { queue, environment, commitTimeoutMs, log, name } = this.#context;
    const now = environment.monotonic();
    const due = [...this.#active].filter(({ isGone, until }) => !isGone && until - now < 1.5 * commitTimeoutMs);
    if (due.length === 0) return;
    try {
      const refused = new Set(await queue.modifyDeadlines(due.map(receiptOf), this.#hiddenMs));
      for (const delivery of due) {
        if (refused.has(receiptOf(delivery))) delivery.isGone = true;
        else delivery.until = now + this.#hiddenMs;
      }
    } catch (error) {
      log.warn({ err: error, pipeline: name }, 'failed to extend the deadlines of messages; will retry');
    }
  }

  /** Waits until all pending acknowledgements and releases are sent. */
  async flushed(): Promise<void> {
    while (this.#flushing !== null) await this.#flushing;
  }

  readonly #onEnded = (delivery: Delivery, how: Disposition): void => {
    this.#active.delete(delivery);
    this.#bytes -= delivery.bytes;
    if (how === 'leave' || (how !== 'acknowledge' && delivery.isGone)) return;
    if (how === 'acknowledge') this.#acknowledging.push(delivery);
    else {
      const afterMs = Math.ceil(how.releaseAfterMs / RELEASE_STEP_MS) * RELEASE_STEP_MS;
      this.#releasing.set(afterMs, [...(this.#releasing.get(afterMs) ?? []), delivery]);
    }
    // Batches acknowledgements and releases until the next microtask, or until the running request has ended.
    this.#flushing ??= Promise.resolve().then(() => this.#flush());
  };

  async #flush(): Promise<void> {
    while (this.#acknowledging.length > 0 || this.#releasing.size > 0) {
      const [acknowledging, releasing] = [this.#acknowledging, this.#releasing];
      [this.#acknowledging, this.#releasing] = [[], new Map()];
      await Promise.all([
        this.#acknowledge(acknowledging),
        ...[...releasing].map(([afterMs, deliveries]) => this.#release(deliveries, afterMs)),
      ]);
    }
    this.#flushing = null;
  }

  /** Acknowledges messages. A failure is harmless: after the redelivery, the database shows the inputs as done. */
  async #acknowledge(deliveries: readonly Delivery[]): Promise<void> {
    if (deliveries.length === 0) return;
    const { queue, metrics, log, name } = this.#context;
    try {
      const refused = await queue.acknowledge(deliveries.map(receiptOf));
      metrics.count('acknowledged', deliveries.length - refused.length);
    } catch (error) {
      log.warn({ err: error, pipeline: name }, 'failed to acknowledge messages; the queue will deliver them again');
    }
  }

  async #release(deliveries: readonly Delivery[], afterMs: number): Promise<void> {
    const { queue, metrics, log, name } = this.#context;
    try {
      await queue.release(deliveries.map(receiptOf), afterMs);
      metrics.count('released', deliveries.length);
    } catch (error) {
      log.warn({ err: error, pipeline: name }, 'failed to release messages; the queue will deliver them again');
    }
  }
}

const receiptOf = ({ message }: Delivery): string => message.receipt;
