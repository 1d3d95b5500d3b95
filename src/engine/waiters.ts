/** Lease calls that wait for a task. When a task becomes ready, they get it in the same commit. */
import type { CheckedLease } from '../queue/validate.ts';
import { note, unnote } from './ring.ts';
import type { Topic } from './topics.ts';

export interface Waiter {
  readonly request: CheckedLease;
  /** Tries to lease. @returns whether the call got something, and waits no longer */
  serve(): boolean;
  /** Answers with nothing. */
  end(): void;
}

export class Waiters {
  isStopped = false;
  readonly #all = new Set<Waiter>();
  readonly #byName = new Map<string, Set<Waiter>>();
  readonly #byPrefix = new Set<Waiter>();
  readonly #woken = new Set<Waiter>();
  readonly #wake: () => void;
  #isTaskLeft = false;

  /** @param wake called when there is somebody to serve */
  constructor(wake: () => void) {
    this.#wake = wake;
  }

  get size(): number {
    return this.#all.size;
  }

  /** Whether calls wait for the next commit to serve them. */
  get hasWoken(): boolean {
    return this.#woken.size > 0 || this.#isTaskLeft;
  }

  [Symbol.iterator](): IterableIterator<Waiter> {
    return this.#all.values();
  }

  add(waiter: Waiter): void {
    this.#all.add(waiter);
    for (const name of waiter.request.names ?? []) note(this.#byName, name, waiter);
    if (waiter.request.prefixes.length > 0) this.#byPrefix.add(waiter);
    if (this.isStopped) this.giveUp(waiter);
  }

  /** @returns whether it was still waiting */
  delete(waiter: Waiter): boolean {
    if (!this.#all.delete(waiter)) return false;
    for (const name of waiter.request.names ?? []) unnote(this.#byName, name, waiter);
    this.#byPrefix.delete(waiter);
    this.#woken.delete(waiter);
    return true;
  }

  /** The caller has gone, or its time is over. If the call was woken for a task, the others get the chance. */
  giveUp(waiter: Waiter): void {
    this.#isTaskLeft ||= this.#woken.has(waiter);
    if (this.delete(waiter)) waiter.end();
  }

  /** Calls that wait for a topic, among others. */
  *of(topic: string): Generator<Waiter> {
    const named = this.#byName.get(topic);
    if (named !== undefined) yield* named;
    for (const waiter of this.#byPrefix) {
      if (!named?.has(waiter) && waiter.request.prefixes.some((prefix) => topic.startsWith(prefix))) yield waiter;
    }
  }

  /** A topic has so many tasks to give: wakes as many calls as those are enough for. */
  offer(topic: Topic, ready: number): void {
    let left = ready;
    for (const waiter of this.of(topic.name)) {
      if (left <= 0) break;
      if (this.#woken.has(waiter) || !topic.hasReady(waiter.request.tiers)) continue;
      left -= Math.min(waiter.request.max, waiter.request.maxPerTopic);
      this.wake(waiter);
    }
  }

  /** There may be something for a call that waits. */
  wake(waiter: Waiter): void {
    if (!this.#all.has(waiter)) return;
    this.#woken.add(waiter);
    this.#wake();
  }

  wakeAll(): void {
    for (const waiter of this.#all) this.wake(waiter);
  }

  /** Ends all waits, also later ones. */
  stop(): void {
    this.isStopped = true;
    for (const waiter of [...this.#all]) this.giveUp(waiter);
  }

  /** Serves those that were woken, the first ones first. */
  serve(): void {
    if (this.#isTaskLeft) this.wakeAll();
    this.#isTaskLeft = false;
    for (const waiter of this.#woken) {
      this.#woken.delete(waiter);
      if (waiter.serve()) this.delete(waiter);
    }
  }
}
