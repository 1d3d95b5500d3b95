/**
 * Lease calls that wait for a task. When a task becomes ready, they get it in the same commit.
 *
 * A topic wakes only as many calls as its tasks are enough for. But a woken call may take fewer tasks than it asked for, take
 * them from another topic, or leave. So the topic is offered again after the calls that it has woken.
 */

import type { CheckedLease } from '../../api/validate.ts';
import { minimalPrefixes } from '../../core/api-key.ts';
import type { Topic } from '../state/topic.ts';
import { note, unnote } from '../util/set-index.ts';

export interface Waiter {
  readonly request: CheckedLease;
  /** The call only tells a peer of ready tasks. The peer leases them later. */
  readonly isPeer: boolean;
  /** Tries to lease. @returns whether the call got something, and waits no longer */
  serve(): boolean;
  /** Answers with nothing. */
  end(): void;
}

interface WaiterEvents {
  /** There are calls to serve. */
  woken(): void;
  /** The topic may have tasks left for other calls. */
  offerAgain(topic: Topic): void;
}

export class LeaseWaiters {
  isStopped = false;
  readonly #all = new Set<Waiter>();
  readonly #byName = new Map<string, Set<Waiter>>();
  readonly #byPrefix = new Map<string, Set<Waiter>>();
  /** How many prefixes there are of each length. */
  readonly #lengths = new Map<number, number>();
  /** Each woken call, with the topic that has woken it. */
  readonly #woken = new Map<Waiter, Topic | null>();
  /** The calls that `serve` has tried in its present run. */
  readonly #tried = new Set<Waiter>();
  /** Topics that are offered again when all woken calls are served. An offer after each call would take quadratic time. */
  #later: Set<Topic> | null = null;
  readonly #on: WaiterEvents;

  constructor(on: WaiterEvents) {
    this.#on = on;
  }

  get size(): number {
    return this.#all.size;
  }

  /** Whether calls wait for the next commit to serve them. */
  get hasWoken(): boolean {
    return this.#woken.size > 0;
  }

  [Symbol.iterator](): IterableIterator<Waiter> {
    return this.#all.values();
  }

  add(waiter: Waiter): void {
    this.#all.add(waiter);
    for (const name of waiter.request.names ?? []) note(this.#byName, name, waiter);
    for (const prefix of minimalPrefixes(waiter.request.prefixes)) {
      if (note(this.#byPrefix, prefix, waiter)) this.#countLength(prefix, 1);
    }
    if (this.isStopped) this.giveUp(waiter);
  }

  /** The caller has gone, or its time is over. */
  giveUp(waiter: Waiter): void {
    const topic = this.#woken.get(waiter);
    if (this.#delete(waiter)) waiter.end();
    if (topic != null && !this.isStopped) this.#on.offerAgain(topic);
  }

  /** Calls that wait for a topic, among others. */
  *of(topic: string): Generator<Waiter> {
    const named = this.#byName.get(topic);
    if (named !== undefined) yield* named;
    for (const length of this.#lengths.keys()) {
      if (length > topic.length) continue;
      for (const waiter of this.#byPrefix.get(topic.slice(0, length)) ?? []) if (!named?.has(waiter)) yield waiter;
    }
  }

  /** A topic has so many tasks to give: wakes as many calls as those are enough for. */
  offer(topic: Topic, ready: number): void {
    if (this.#later !== null) {
      this.#later.add(topic);
      return;
    }
    let left = ready;
    for (const waiter of this.of(topic.name)) {
      if (left <= 0) break;
      if (this.#woken.has(waiter) || this.#tried.has(waiter) || !topic.hasReady(waiter.request.tiers)) continue;
      left -= Math.min(waiter.request.max, waiter.request.maxPerTopic);
      this.wake(waiter, topic);
    }
  }

  /** There may be something for a call that waits. */
  wake(waiter: Waiter, by: Topic | null = null): void {
    if (!this.#all.has(waiter)) return;
    this.#woken.set(waiter, by ?? this.#woken.get(waiter) ?? null);
    this.#on.woken();
  }

  wakeAll(): void {
    for (const waiter of this.#all) this.wake(waiter);
  }

  /** Ends all waits, also later ones. */
  stop(): void {
    this.isStopped = true;
    for (const waiter of [...this.#all]) this.giveUp(waiter);
  }

  /** Serves the woken calls, in the order in which they were woken. */
  serve(): void {
    if (this.#woken.size === 0) return;
    while (this.#woken.size > 0) {
      const later = new Set<Topic>();
      this.#later = later;
      for (const [waiter, topic] of this.#woken) {
        this.#woken.delete(waiter);
        this.#tried.add(waiter);
        const isServed = waiter.serve();
        if (isServed) this.#delete(waiter);
        if (topic !== null && !(isServed && waiter.isPeer)) later.add(topic);
      }
      this.#later = null;
      for (const topic of later) this.#on.offerAgain(topic);
    }
    this.#tried.clear();
  }

  /** @returns whether the call was still waiting */
  #delete(waiter: Waiter): boolean {
    if (!this.#all.delete(waiter)) return false;
    for (const name of waiter.request.names ?? []) unnote(this.#byName, name, waiter);
    for (const prefix of waiter.request.prefixes) {
      if (unnote(this.#byPrefix, prefix, waiter)) this.#countLength(prefix, -1);
    }
    this.#woken.delete(waiter);
    return true;
  }

  #countLength({ length }: string, by: 1 | -1): void {
    const count = (this.#lengths.get(length) ?? 0) + by;
    if (count > 0) this.#lengths.set(length, count);
    else this.#lengths.delete(length);
  }
}
