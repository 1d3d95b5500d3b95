/**
 * A newcomer is a topic that has joined the ready topics, and has not had its first turn yet. That can take long if
 * topics arrive faster than workers serve them, as in a crawl. The newcomer waits behind all other ready topics. If it
 * is evicted meanwhile, it must wait until a feed finds it in the active index.
 *
 * To shorten the wait, each feed remembers a sample of newcomers. When an index read finds a leasable topic, the feed
 * also adds a few newcomers to its queue, from which lease calls take topics. The sample is split fairly among
 * prefixes, so one tenant's flood of topics cannot crowd out another tenant (Q10).
 */
import { inFairOrder } from '../../core/fair-line.ts';
import { KNOBS } from '../../core/knobs.ts';

export class Newcomers {
  #names = new Set<string>();

  get size(): number {
    return this.#names.size;
  }

  add(name: string): void {
    if (this.#names.add(name).size >= 2 * KNOBS.newcomers) this.#names = new Set(this.#first(KNOBS.newcomers));
  }

  delete(name: string): void {
    this.#names.delete(name);
  }

  /** Removes and returns up to `count` names. */
  take(count: number): readonly string[] {
    const names = this.#first(this.#names.size);
    this.#names = new Set(names.splice(count));
    return names;
  }

  #first(count: number): string[] {
    return inFairOrder([...this.#names], String, count);
  }
}
