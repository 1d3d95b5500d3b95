/**
 * A timer queue runs any number of timers on one *system timer*: a single callback of `env.timer`. Each key has at most
 * one timer. If a key's timer is set twice, the earlier time wins.
 */

import TinyQueue from 'tinyqueue';
import type { Environment } from '../../api/environment.ts';
import { KNOBS } from '../../core/knobs.ts';
import { isOverdue } from '../scanner-protocol.ts';

interface Timer<K> {
  readonly at: number;
  readonly key: K;
}

const byTime = <K>(a: Timer<K>, b: Timer<K>): number => a.at - b.at;

/** The part of a timer queue that the completion scanner checks. */
export type SystemTimer = Pick<TimerQueue<unknown>, 'overdueSystemTimer' | 'rearm'>;

export class TimerQueue<K> {
  readonly #env: Pick<Environment, 'now' | 'timer'>;
  readonly #onDue: (keys: readonly K[]) => void;
  readonly #timers = new Map<K, Timer<K>>();
  /** The heap also contains timers that were cleared or replaced. `#timers` says which are live. */
  #heap = new TinyQueue<Timer<K>>([], byTime);
  #cancel: (() => void) | null = null;
  #armedAt = Number.POSITIVE_INFINITY;
  #isStopped = false;

  /**
   * @param env the clock to which all times refer
   * @param onDue gets the keys whose timers have fired. Those timers are already cleared
   */
  constructor(env: Pick<Environment, 'now' | 'timer'>, onDue: (keys: readonly K[]) => void) {
    this.#env = env;
    this.#onDue = onDue;
  }

  get size(): number {
    return this.#timers.size;
  }

  /** Whether a timer is due, and about to fire. */
  get isDue(): boolean {
    return this.#armedAt <= this.#env.now();
  }

  has(key: K): boolean {
    return this.#timers.has(key);
  }

  /** Returns the timer of a key. It stays the same object until it fires, is cleared, or is set to an earlier time. */
  get(key: K): { readonly at: number } | undefined {
    return this.#timers.get(key);
  }

  /**
   * The identity of the system timer if it is overdue, otherwise null. If the rescuer sees the same one in two checks,
   * the timer is lost.
   */
  get overdueSystemTimer(): object | null {
    return isOverdue(this.#armedAt, this.#env.now()) ? this.#cancel : null;
  }

  /** Replaces the system timer, in case it was lost. */
  rearm(): void {
    if (!this.#isStopped) this.#arm(this.#env.now());
  }

  /** Sets the timer of a key, unless it is already set to an earlier time. */
  set(key: K, at: number): void {
    if (this.#isStopped || at >= (this.#timers.get(key)?.at ?? Number.POSITIVE_INFINITY)) return;
    const timer = { at, key };
    this.#timers.set(key, timer);
    this.#heap.push(timer);
    this.#compact();
    if (at < this.#armedAt) this.#arm(at);
  }

  clear(key: K): void {
    if (this.#timers.delete(key)) this.#compact();
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancel?.();
    this.#cancel = null;
    this.#timers.clear();
    this.#heap = new TinyQueue<Timer<K>>([], byTime);
  }

  #compact(): void {
    if (this.#heap.length > 2 * this.#timers.size + KNOBS.cancelledTimers) {
      this.#heap = new TinyQueue([...this.#timers.values()], byTime);
    }
  }

  #arm(at: number): void {
    this.#cancel?.();
    this.#armedAt = at;
    this.#cancel = this.#env.timer(Math.max(0, at - this.#env.now()), () => this.#fire(), { mayBeEarly: true });
  }

  #fire(): void {
    this.#cancel = null;
    this.#armedAt = Number.POSITIVE_INFINITY;
    const now = this.#env.now();
    const due: K[] = [];
    for (let next = this.#heap.peek(); next !== undefined; next = this.#heap.peek()) {
      const isLive = this.#timers.get(next.key) === next;
      if (isLive && (next.at > now || due.length === KNOBS.timersPerTurn)) {
        this.#arm(next.at);
        break;
      }
      this.#heap.pop();
      if (!isLive) continue;
      this.#timers.delete(next.key);
      due.push(next.key);
    }
    if (due.length > 0) this.#onDue(due);
  }
}
