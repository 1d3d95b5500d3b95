/**
 * A newcomer is a topic that has joined the ready topics, and has had no turn since. If a crawler adds topics faster
 * than they are served, a newcomer waits behind all other ready topics. If the newcomer is evicted meanwhile, it waits
 * until the scan of the active index reaches it.
 *
 * To shorten that wait, each feed keeps a sample of newcomers, and queues a few for lease calls at each index read. The
 * sample is split fairly among prefixes, so one tenant's flood of topics cannot crowd out another tenant (Q10).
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
