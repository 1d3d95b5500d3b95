/**
 * A newcomer is a topic that has joined the ready topics, and has had no turn since. If a crawler adds topics faster
 * than they are served, all newcomers wait behind the whole cache, or are evicted and wait for a whole round.
 *
 * So each feed keeps a sample of its newcomers, and queues a few for lease calls at each index read. The sample is
 * split fairly among prefixes, so one tenant's flood of topics cannot crowd out another tenant (Q10).
 */
import { inFairOrder } from '../../core/fair-line.ts';
import { KNOBS } from '../../core/knobs.ts';

export class Newcomers {
  #names = new Set<string>();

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
