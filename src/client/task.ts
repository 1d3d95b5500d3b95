import type { LeasedTask, SettleItem, TaskChange, TaskPayload } from '../api/queue.ts';
import { REASON_BYTES } from '../core/bounds.ts';
import { isInstance, QueueError, textOfError } from '../core/errors.ts';
import { isFromKey } from '../core/message-keys.ts';
import { type SettleName, settling, tracer } from '../telemetry/spans.ts';
import { handled, isLeaseLost, isRefusal, RetryAfterError, refusalOf, UnrecoverableError } from './errors.ts';
import { ActiveLease, type LeaseKeeper, type LeaseListener } from './lease-keeper.ts';
import type { Nack, Settlements } from './settlements.ts';
import type { SchemaRegistry } from './topic-schemas.ts';
import type { NameOf, ParsedPayloadOf, ResultOf, Selected } from './topic-types.ts';

/** A task that a worker has leased. The client extends the lease until the task is settled. */
export interface Task<P = unknown, N extends string = string, R = unknown> {
  readonly topic: N;
  readonly id: string;
  /** The publisher's own id for the task. Null: none. */
  readonly messageId: string | null;
  readonly payload: P;
  readonly metadata: Readonly<Record<string, string>>;
  readonly priority: number;
  /** 1 for the first attempt. */
  readonly attempt: number;
  /** The position that an earlier attempt saved with `saveProgress`, or null. */
  readonly progress: TaskPayload;
  /** When the task was enqueued, in milliseconds since 1970, on the clock of the queue. */
  readonly enqueuedAt: number;
  /**
   * Aborted when the worker loses its lease, or the subscriber is closed. Pass it to `fetch` and other long calls, so that they
   * stop: another worker may have the task.
   */
  readonly signal: AbortSignal;
  /**
   * Completes the task. A handler need not call this: it can return the result.
   *
   * @param result any JSON value, or bytes. The publisher gets it from `result()`.
   * @throws QueueError `lease-lost`: another worker may have the task. `result-too-large`, `invalid-input`: the result was refused,
   *   but the worker keeps its lease, and can try again. `task-settled`: this worker has already settled the task.
   */
  success(result?: R): Promise<void>;
  /**
   * Fails this attempt. The queue tries the task again after the topic's backoff. If no attempts are left, the task becomes a dead
   * letter. A handler need not call this: it can throw the reason.
   *
   * @param reason an error or a text, for people to read. The queue keeps the first 1,024 characters. An `UnrecoverableError` makes
   *   the task a dead letter at once, and a `RetryAfterError` chooses when it is tried again.
   * @param change a new payload or priority for the next attempt
   * @throws QueueError `lease-lost`, `task-settled`
   */
  fail(reason: unknown, change?: TaskChange): Promise<void>;
  /**
   * Returns the task to the queue at once. The attempt does not count.
   *
   * @param change a new payload or priority
   * @throws QueueError `lease-lost`, `task-settled`
   */
  release(change?: TaskChange): Promise<void>;
  /**
   * Saves progress. If this attempt fails, the next one finds it in `progress`.
   *
   * @param position any JSON value, at most 64 KiB
   * @throws QueueError `lease-lost`, `result-too-large`, `invalid-input`
   */
  saveProgress(position: TaskPayload): Promise<void>;
}

/** The type of the tasks of some topics: a union, discriminated by `topic`. */
export type TaskOf<T, N, Name = Selected<T, N>> = Name extends string
  ? Task<ParsedPayloadOf<T, Name>, NameOf<Name>, ResultOf<T, Name>>
  : never;

/** The result that a handler gives for a task. */
export type TaskResult<K> = K extends { success(result?: infer R): Promise<void> } ? R : never;

/** The parts of a subscriber that a delivery uses. */
export interface DeliveryHost {
  readonly settlements: Settlements;
  readonly leases: LeaseKeeper;
  extensionFailed(error: unknown, delivery: Delivery): void;
  /** Called once, when the task is settled or its lease is lost. @param error set if the settlement failed */
  ended(delivery: Delivery, error?: unknown): void;
}

/**
 * A delivery is one attempt at a task. It implements `Task`, and lasts until the task is settled or the lease is lost.
 */
export class Delivery implements Task, LeaseListener {
  readonly topic: string;
  readonly id: string;
  readonly messageId: string | null;
  readonly metadata: Readonly<Record<string, string>>;
  readonly priority: number;
  readonly attempt: number;
  readonly progress: TaskPayload;
  readonly enqueuedAt: number;
  readonly #lease: ActiveLease;
  readonly #host: DeliveryHost;
  #payload: unknown;
  #isSettled = false;
  #hasEnded = false;

  constructor(leased: LeasedTask, host: DeliveryHost) {
    const { leaseId, leaseUntil, messageId } = leased;
    this.topic = leased.topic;
    this.id = leased.id;
    this.messageId = messageId === null || isFromKey(messageId) ? null : messageId;
    this.metadata = leased.metadata;
    this.priority = leased.priority;
    this.attempt = leased.attempt;
    this.progress = leased.progress;
    this.enqueuedAt = leased.enqueuedAt;
    this.#payload = leased.payload;
    this.#host = host;
    this.#lease = new ActiveLease(host.leases, this, leaseId, leaseUntil);
  }

  get payload(): unknown {
    return this.#payload;
  }

  get signal(): AbortSignal {
    return this.#lease.signal;
  }

  /** Whether the lease is lost, or the work cancelled. */
  get isAborted(): boolean {
    return this.#lease.isAborted;
  }

  /** Whether this worker has settled the task, or is doing so. */
  get isSettled(): boolean {
    return this.#isSettled;
  }

  /** Parses the payload with the schema of its topic. @throws QueueError `invalid-input` if it does not fit */
  async parse(topics: SchemaRegistry): Promise<void> {
    this.#payload = await topics.parse(this.topic, this.#payload);
  }

  extensionFailed(error: unknown): void {
    this.#host.extensionFailed(error, this);
  }

  leaseLost(): void {
    this.#end();
  }

  /** Aborts the task's signal without settling it. The task returns to the queue when its lease expires. */
  abandon(reason: unknown): void {
    this.#lease.abort(reason);
    this.#end();
  }

  success(result?: TaskPayload): Promise<void> {
    return handled(this.#settle('ack', () => this.#host.settlements.ack(this.#lease.leaseId, result)));
  }

  fail(reason: unknown, change: TaskChange = {}): Promise<void> {
    // Truncates the reason: the server would reject an oversized request, and the task would stay leased.
    const nack = { reason: textOfError(reason).slice(0, REASON_BYTES), ...retryPolicyOf(reason), ...change };
    return handled(this.#settle('nack', () => this.#host.settlements.nack(this.#lease.leaseId, nack)));
  }

  release(change: TaskChange = {}): Promise<void> {
    return handled(this.#settle('release', () => this.#host.settlements.release(this.#lease.leaseId, change)));
  }

  saveProgress(position: TaskPayload): Promise<void> {
    return handled(this.#save(position));
  }

  #end(error?: unknown): void {
    if (this.#hasEnded) return;
    this.#hasEnded = true;
    this.#host.ended(this, error);
  }

  async #save(position: TaskPayload): Promise<void> {
    const answer = await this.#host.settlements.progress(this.#lease.leaseId, position);
    if (!answer.ok) throw refusalOf(answer);
  }

  #traced(name: SettleName, send: () => Promise<SettleItem>): Promise<SettleItem> {
    const by = tracer();
    if (by === null) return send();
    const about = { name, topics: [this.topic], count: null, tasks: [this] };
    return settling(by, about, send, (item) => (item.ok ? { id: this.id } : { id: this.id, error: item.code }));
  }

  async #settle(name: SettleName, send: () => Promise<SettleItem>): Promise<void> {
    if (this.#isSettled) throw new QueueError('task-settled', 'This worker has already settled the task');
    this.#isSettled = true;
    this.#lease.drop();
    let refusal: QueueError;
    try {
      const answer = await this.#traced(name, send);
      if (answer.ok) {
        this.#end();
        return;
      }
      refusal = refusalOf(answer);
    } catch (error) {
      if (!isRefusal(error)) {
        this.#end(error);
        throw error;
      }
      refusal = error;
    }
    if (isLeaseLost(refusal.code)) this.#end();
    else {
      this.#isSettled = false;
      this.#lease.keep();
    }
    throw refusal;
  }
}

function retryPolicyOf(reason: unknown): Nack {
  if (isInstance(reason, UnrecoverableError)) return { dead: true };
  return isInstance(reason, RetryAfterError) ? { delayMs: reason.ms } : {};
}
