/**
 * A budget limits the connections, memory or tasks that the server holds at once. The server refuses a request over a
 * budget early, so that admitted requests stay fast.
 *
 * New work always leaves capacity for finishing old work:
 *
 * - Published payloads use at most three quarters of the memory.
 * - Answers use at most three quarters of the remaining memory. Otherwise the unread answers of slow clients could
 *   leave no memory for settlements.
 * - Enqueues use at most a quarter of the task budget, and almost none while lease calls lack capacity. Otherwise,
 *   under overload, tasks would pile up faster than workers can lease them.
 */

import { QueueError } from '../../core/errors.ts';
import { mostCountedOf } from '../../core/quota.ts';
import { REFUSAL_REASONS, type RefusalReason } from '../../core/refusals.ts';
import { type Account, Accounts, BUDGET_NAMES, type Holding } from './key-accounts.ts';
import type { BudgetLimits } from './sizing.ts';

export interface Usage {
  readonly now: number;
  readonly limit: number;
}

/** The current usage and the limit of each budget. */
export interface BudgetUsage {
  readonly connections: Usage;
  readonly tasks: Usage;
  /** The two memory pools, in bytes: `input` for published payloads, `rest` for other requests and for answers. */
  readonly memory: { readonly input: Usage; readonly rest: Usage };
  /** The number of refusals since the server started. */
  readonly refused: Readonly<Record<RefusalReason, number>>;
}

const INPUT_OF_MEMORY = 3 / 4;
const ANSWERS_OF_REST = 3 / 4;
/**
 * A request's estimated memory is capped at this fraction of its API key's share. So one large request leaves room for
 * the key's small calls.
 */
const ESTIMATE_OF_SHARE = 7 / 8;
const ENQUEUES_OF_TASKS = 1 / 4;
/**
 * The number of tasks that running enqueues may always hold together, if the task budget has room. While lease calls
 * lack capacity (see `SHORT_MS`), enqueues are throttled to this number.
 */
const ENQUEUES_AT_LEAST = 16;

/**
 * How long enqueues are throttled after a lease call lacked capacity. The throttle must expire by itself, because the
 * worker may never call again.
 */
const SHORT_MS = 1_000;
/** While other lease calls run, a lease call may reserve at most 1/PARTS of the free task budget. */
const PARTS = 8;

/** Returns the part of the memory budget that is for published payloads, in bytes. */
export const inputShareOf = (memoryBytes: number): number => Math.floor(memoryBytes * INPUT_OF_MEMORY);

/** Up to this fraction of the memory for answers, a reservation counts as small. See `fitsShare`. */
const SMALL_OF_REST = 1 / 8;
const TINY_ANSWER_BYTES = 4 * 1024;

/** One of the two pools of the memory budget, in bytes. */
export class MemoryPool {
  readonly reason: 'input' | 'rest';
  readonly limit: number;
  #now = 0;

  constructor(reason: MemoryPool['reason'], limit: number) {
    this.reason = reason;
    this.limit = limit;
  }

  get now(): number {
    return this.#now;
  }

  /** Reserves bytes. @returns false if they do not fit */
  take(bytes: number, limit = this.limit): boolean {
    if (this.#now + bytes > limit) return false;
    this.#now += bytes;
    return true;
  }

  /** Reserves bytes, even beyond the limit. */
  add(bytes: number): void {
    this.#now += bytes;
  }

  release(bytes: number): void {
    this.#now -= bytes;
  }
}

export class Budgets {
  readonly limits: BudgetLimits;
  readonly accounts: Accounts;
  /** Memory for published payloads. */
  readonly input: MemoryPool;
  /** Memory for other requests, and for answers. */
  readonly rest: MemoryPool;
  readonly #leasedCount: () => number;
  readonly #onRefusal: (reason: RefusalReason) => void;
  readonly #refused = Object.fromEntries(REFUSAL_REASONS.map((reason) => [reason, 0])) as Record<RefusalReason, number>;
  #connections = 0;
  #enqueued = 0;
  #awaited = 0;
  /** Tasks that running lease calls have reserved. */
  #reserved = 0;
  /** Leased tasks that are being released. */
  #returning = 0;
  /** The end time of the latest lease call, if the task budget cut that call short. Otherwise -Infinity. */
  #shortAt = Number.NEGATIVE_INFINITY;

  /**
   * Creates the budgets of one server.
   * @param leasedCount returns the number of leased tasks, with at most `mostPerKey` of each API key. It must be fast,
   * because each enqueue and lease calls it
   * @param refused called for each refusal
   */
  constructor(
    limits: BudgetLimits,
    leasedCount: (mostPerKey: number) => number,
    refused: (reason: RefusalReason) => void = () => {},
    accounts = new Accounts(false),
  ) {
    this.accounts = accounts;
    this.#onRefusal = refused;
    const inputBytes = inputShareOf(limits.memoryBytes);
    this.limits = limits;
    this.input = new MemoryPool('input', inputBytes);
    this.rest = new MemoryPool('rest', limits.memoryBytes - inputBytes);
    this.#leasedCount = () => leasedCount(mostCountedOf(limits.tasks));
  }

  usage(): BudgetUsage {
    const of = ({ now, limit }: MemoryPool): Usage => ({ now, limit });
    return {
      connections: { now: this.#connections, limit: this.limits.connections },
      tasks: { now: this.#tasks, limit: this.limits.tasks },
      memory: { input: of(this.input), rest: of(this.rest) },
      refused: { ...this.#refused },
    };
  }

  countRefusal(reason: RefusalReason): void {
    this.#refused[reason]++;
    this.#onRefusal(reason);
  }

  /** Makes the error for a key that has used up its share of a budget, and counts the refusal. */
  overShare(what: Holding, account?: Account): QueueError {
    this.countRefusal('key-share');
    const subject = account === this.accounts.peers ? 'Calls from other servers hold their' : 'This key holds its';
    return new QueueError('busy', `${subject} share of the ${BUDGET_NAMES[what]}; try again in a moment`);
  }

  /**
   * Whether a key may reserve `amount` more of a budget. Normally the amount must fit into the key's share. But a
   * request that is the key's only user of the budget may exceed the share, so that large requests can run. In the pool
   * `rest`, even that request must leave some memory for the answers of other keys.
   * @param own how much the request has reserved already
   */
  fitsShare(account: Account, what: 'input' | 'rest' | 'enqueued' | 'tasks', amount: number, own: number): boolean {
    const limit = what === 'tasks' ? this.#unleased : what === 'enqueued' ? this.#maxEnqueued : this[what].limit;
    if (amount <= account.room(what, what === 'rest' ? limit * ANSWERS_OF_REST : limit)) return true;
    if (account.holds(what) > own) return false;
    if (what !== 'rest') return true;
    const [others, most] = [this.rest.now - own, limit * ANSWERS_OF_REST];
    return (
      amount <= most * SMALL_OF_REST ||
      others <= most * SMALL_OF_REST ||
      this.rest.now + amount <= most * (1 - SMALL_OF_REST)
    );
  }

  // ── connections ───────────────────────────────────────────────────────────────────────────────────────────────

  /** Reserves a connection. @returns false at the limit */
  connect(): boolean {
    if (this.#connections >= this.limits.connections) return false;
    this.#connections++;
    return true;
  }

  disconnect(): void {
    this.#connections--;
  }

  // ── memory ────────────────────────────────────────────────────────────────────────────────────────────────────

  /**
   * Caps `bytes`, so that one request reserves less than its API key's share of `pool`. `fitsShare` is not enough,
   * because it admits a key's only request at any size. That request could then hold the whole pool (Q10).
   * @param own how much of the pool the request has reserved already
   */
  withinShare({ share }: Account, pool: MemoryPool, bytes: number, own: number): number {
    const limit = pool === this.rest && share < 1 ? pool.limit * ANSWERS_OF_REST : pool.limit;
    return Math.max(0, Math.min(bytes, Math.floor(share * limit * ESTIMATE_OF_SHARE) - own));
  }

  /** Reserves memory for a request. @throws QueueError `body-too-large` if it can never fit; `busy` */
  takeBytes(pool: MemoryPool, bytes: number, known = 0): void {
    if (known + bytes > pool.limit) {
      throw this.tooLarge(
        `The request has ${known + bytes} bytes, but the server has only ${pool.limit} for requests of this kind (EBBMARK_MAX_MEMORY_BYTES); send fewer tasks in one call`,
      );
    }
    if (pool.take(bytes)) return;
    this.countRefusal(pool.reason);
    const what = pool === this.input ? 'new tasks' : 'results and other requests';
    throw new QueueError('busy', `The memory for ${what} is in use (EBBMARK_MAX_MEMORY_BYTES); try again in a moment`);
  }

  /**
   * Reserves memory for an answer. Answers may normally fill the pool `rest` up to the fraction `ANSWERS_OF_REST`, and
   * tiny answers may fill all of it. If no other request uses the pool, an answer of any size is accepted.
   * @param own how much the answer's request has already reserved in the same pool
   * @returns false if the answer does not fit
   */
  takeAnswer(bytes: number, own: number): boolean {
    const { rest } = this;
    if (rest.now <= own) rest.add(bytes);
    else if (!rest.take(bytes, rest.limit * (bytes <= TINY_ANSWER_BYTES ? 1 : ANSWERS_OF_REST))) {
      this.countRefusal('rest');
      return false;
    }
    return true;
  }

  tooLarge(detail: string): QueueError {
    this.countRefusal('too-large');
    return new QueueError('body-too-large', detail);
  }

  // ── tasks ─────────────────────────────────────────────────────────────────────────────────────────────────────

  get #tasks(): number {
    return this.#enqueued + this.#awaited + this.#reserved + this.#leasedCount() - this.#returning;
  }

  /**
   * The task budget minus the leased tasks. An API key's share is a fraction of this number. Leased tasks are left out,
   * because the engine already limits the leases of each key.
   */
  get #unleased(): number {
    return this.limits.tasks - this.#leasedCount();
  }

  get #maxEnqueued(): number {
    return Math.max(ENQUEUES_AT_LEAST, this.limits.tasks * ENQUEUES_OF_TASKS);
  }

  /**
   * How many tasks a lease call may reserve within its API key's share of the task budget. If the key has other
   * reservations, the call gets only 1/PARTS of the free share, so that further calls still fit.
   */
  shareOfLeases(account: Account, tasks: number): number {
    const room = Math.max(0, account.room('tasks', this.#unleased));
    return Math.min(tasks, account.holds('tasks') === 0 ? room : Math.ceil(room / PARTS));
  }

  /** Reserves capacity for tasks to enqueue. @throws QueueError `busy`; `body-too-large` if they can never fit */
  enqueue(tasks: number, known = 0): void {
    const { tasks: limit } = this.limits;
    if (known + tasks > limit) {
      throw this.tooLarge(
        `The call has ${known + tasks} tasks, but the server handles at most ${limit} at once (EBBMARK_MAX_TASKS); send fewer tasks in one call`,
      );
    }
    // Limits the tasks of all running enqueues to `most`, to leave capacity for lease calls. An enqueue that runs alone
    // may exceed `most`, unless a lease call has recently lacked capacity (`isShort`).
    const isShort = performance.now() - this.#shortAt < SHORT_MS;
    const most = isShort ? ENQUEUES_AT_LEAST : this.#maxEnqueued;
    const isCrowded = (isShort || this.#enqueued > known) && this.#enqueued + tasks > most;
    if (isCrowded || this.#tasks + tasks > limit) throw this.tooManyTasks();
    this.#enqueued += tasks;
  }

  enqueueEnded(tasks: number): void {
    this.#enqueued -= tasks;
  }

  /** Reserves one unit of the task budget for a long poll. @throws QueueError `busy` */
  awaitResult(): void {
    this.refuseWhenFull();
    this.#awaited++;
  }

  awaitEnded(): void {
    this.#awaited--;
  }

  /** Refuses a call if the task budget is full. @throws QueueError `busy` */
  refuseWhenFull(): void {
    if (this.#tasks >= this.limits.tasks) throw this.tooManyTasks();
  }

  /** Returns how many of the requested tasks fit into the task budget. */
  roomForLeases(tasks: number): number {
    return Math.max(0, Math.min(tasks, this.limits.tasks - this.#tasks));
  }

  /** Reserves capacity for tasks to lease. @returns how many tasks fit */
  reserveLeases(tasks: number): number {
    // While other lease calls hold reservations, this call reserves at most 1/PARTS of the free capacity. Most calls
    // ask for more tasks than are ready, so reserving the full amount would needlessly starve the next call.
    const some = this.#reserved === 0 ? tasks : Math.min(tasks, Math.ceil(this.roomForLeases(tasks * PARTS) / PARTS));
    const room = this.roomForLeases(some);
    this.#reserved += room;
    return room;
  }

  /**
   * Releases the reservation of a lease call. From now on, its tasks count through `leasedCount`.
   * @param asked how many tasks the call wanted
   * @param room how many were reserved
   * @param got how many it leased
   */
  reservationEnded(asked: number, room: number, got: number): void {
    this.#reserved -= room;
    this.#shortAt = room < asked && got >= room ? performance.now() : Number.NEGATIVE_INFINITY;
  }

  /** How many of the tasks that a call has just leased exceed the budget. */
  excessOf(tasks: number): number {
    return Math.max(0, Math.min(tasks, this.#tasks - this.limits.tasks));
  }

  /** Runs `release`, and excludes the tasks that it releases from the task budget until it has finished. */
  async returning(leases: number, release: () => Promise<unknown>): Promise<void> {
    const held = this.#leasedCount();
    const released = release();
    // `pending` counts only the leases that have not ended yet. `release()` may end some leases synchronously, which
    // already lowers `#leasedCount()`. If `#returning` included those too, `#tasks` would subtract them twice.
    const pending = Math.max(0, leases - (held - this.#leasedCount()));
    this.#returning += pending;
    await released.finally(() => {
      this.#returning -= pending;
    });
  }

  tooManyTasks(): QueueError {
    this.countRefusal('tasks');
    return new QueueError(
      'busy',
      `The server has reached its limit of ${this.limits.tasks} tasks in progress (EBBMARK_MAX_TASKS); try again in a moment`,
    );
  }
}
