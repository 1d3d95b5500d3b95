import type { Message, QueuePort } from '../../../src/ingest/ports.ts';
import type { SeededRandom } from '../../../src/testing/seeded-random.ts';
import type { Timeline } from '../../../src/testing/timeline.ts';
import type { Host } from './host.ts';

interface Held {
  readonly id: string;
  readonly payload: string;
  visibleAt: number;
  receipt: string;
  attempts: number;
  lostAcknowledgements: number;
  /** All processes that have received the message. */
  readonly hosts: Host[];
  /** The process that holds the message, and since when. Null if no process holds it. */
  holder: { readonly host: Host; readonly since: number } | null;
}

/** The probability of each fault. */
export interface QueueFaults {
  /** An answer to `receive` is lost, with the messages in it. */
  readonly lostReceive: number;
  /** An acknowledgement does not arrive, or its answer is lost. */
  readonly lostAcknowledgement: number;
  /** Any call other than these two fails. */
  readonly failure: number;
  /** The queue delivers a message although it is hidden. */
  readonly leak: number;
}

/** How long a call waits for messages. */
const POLL_MS = 60_000;

/** A queue that delivers at least once, in any order, with every fault that SQS admits. */
export class SimulatedQueue {
  readonly #time: Timeline;
  readonly #random: SeededRandom;
  readonly #messages = new Map<string, Held>();
  readonly #complain: (what: string) => void;
  /** How long a message stays hidden beyond its deadline. */
  readonly #lateness: (payload: string) => number;
  faults: QueueFaults;
  #sent = 0;
  readonly #waiting = new Set<() => void>();

  constructor(
    time: Timeline,
    random: SeededRandom,
    faults: QueueFaults,
    complain: (what: string) => void,
    lateness: (payload: string) => number,
  ) {
    this.#time = time;
    this.#random = random;
    this.faults = faults;
    this.#complain = complain;
    this.#lateness = lateness;
  }

  get isEmpty(): boolean {
    return this.#messages.size === 0;
  }

  send(payload: string, delayMs: number): void {
    const id = `message ${++this.#sent}`;
    this.#messages.set(id, {
      id,
      payload,
      visibleAt: this.#time.now + delayMs,
      receipt: '',
      attempts: 0,
      lostAcknowledgements: 0,
      hosts: [],
      holder: null,
    });
    for (const wake of this.#waiting) wake();
    this.#waiting.clear();
  }

  /** Returns the connection of one process to the queue. */
  portOf(host: Host): QueuePort {
    const call = <A>(work: () => A, lost = this.faults.failure): Promise<A> =>
      host.call(this.#ms(), this.#ms(), () => {
        const how = this.#random.next();
        if (how < lost / 2) return fail(host);
        const answer = work();
        return how < lost ? fail(host) : answer;
      });
    const fail = (troubled: Host): never => {
      troubled.troubledAt = Math.max(troubled.troubledAt, this.#time.now);
      throw new Error('the queue does not answer');
    };
    return {
      receive: async (max, deadlineMs, signal) => {
        for (const until = this.#time.now + POLL_MS; ;) {
          const messages = await call(() => this.#receive(host, max, deadlineMs), this.faults.lostReceive);
          if (messages.length > 0 || signal.aborted || this.#time.now >= until) return messages;
          await this.#mayBeThere(host, until, signal);
        }
      },
      modifyDeadlines: (receipts, deadlineMs) =>
        call(() =>
          this.#change(receipts, (held) => {
            held.visibleAt = this.#time.now + deadlineMs;
          }),
        ),
      acknowledge: (receipts) => {
        const all = [...this.#messages.values()].filter(({ receipt }) => receipts.includes(receipt));
        // Limit the lost acks: a message that returns after its input was forgotten would count as new.
        const mayBeLost = all.every((held) => ++held.lostAcknowledgements <= 2);
        const end = () => this.#change(receipts, (held) => void this.#messages.delete(held.id));
        return call(end, mayBeLost ? this.faults.lostAcknowledgement : 0);
      },
      release: async (receipts, afterMs) => {
        await call(() =>
          this.#change(receipts, (held) => {
            held.visibleAt = this.#time.now + afterMs;
            held.holder = null;
          }),
        );
      },
    };
  }

  /** Resolves when a message may have become visible, or at `until`. */
  #mayBeThere(host: Host, until: number, signal: AbortSignal): Promise<void> {
    const next = Math.min(until, ...[...this.#messages.values()].map(({ visibleAt }) => visibleAt));
    return new Promise((resolve) => {
      const wake = (): void => {
        signal.removeEventListener('abort', wake);
        resolve();
      };
      signal.addEventListener('abort', wake, { once: true });
      this.#waiting.add(wake);
      // Wait at least a second, because a visible message may still be delayed.
      host.run(Math.max(1_000, next - this.#time.now), wake);
    });
  }

  #receive(host: Host, max: number, deadlineMs: number): readonly Message[] {
    const { now } = this.#time;
    const visible = [...this.#messages.values()].filter((held) => {
      if (held.visibleAt > now) return this.#random.next() < this.faults.leak;
      // Delay some redeliveries, but only if no worker can finish the input meanwhile. The sink could otherwise forget
      // it.
      const isAlone = [...this.#messages.values()].every((other) => other === held || other.payload !== held.payload);
      const isNeeded = isAlone && held.hosts.every(({ isDead }) => isDead);
      const lateMs = held.attempts > 0 && isNeeded ? this.#lateness(held.payload) : 0;
      if (lateMs > 0) held.visibleAt = now + lateMs;
      return lateMs === 0;
    });
    const taken: Message[] = [];
    while (taken.length < max && visible.length > 0) {
      const [held] = visible.splice(Math.floor(this.#random.next() * visible.length), 1);
      taken.push(this.#deliver(held!, host, now + deadlineMs));
    }
    return taken;
  }

  #deliver(held: Held, host: Host, until: number): Message {
    const { holder, visibleAt } = held;
    const isOver = visibleAt <= this.#time.now;
    if (isOver && holder !== null && !holder.host.isDead && holder.host.troubledAt < holder.since) {
      this.#complain(`${held.id} came again while a worker that is well had it`);
    }
    held.visibleAt = until;
    held.hosts.push(host);
    held.receipt = `${held.id} ${++held.attempts}`;
    held.holder = { host, since: this.#time.now };
    return { id: held.id, receipt: held.receipt, payload: held.payload, attempt: held.attempts, metadata: {} };
  }

  #change(receipts: readonly string[], change: (held: Held) => void): readonly string[] {
    const byReceipt = new Map([...this.#messages.values()].map((held) => [held.receipt, held]));
    return receipts.filter((receipt) => {
      const held = byReceipt.get(receipt);
      if (held !== undefined) change(held);
      return held === undefined;
    });
  }

  #ms(): number {
    return 1 + this.#random.next() * 30;
  }
}
