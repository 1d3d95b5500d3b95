/** Counts open leases by API key. The id of a lease names its key, so a restart or a take-over finds the same counts. */
import { keyOfLease } from '../../core/lease-token.ts';
import type { TaskRow } from '../../storage/tables.ts';

interface Counts {
  total: number;
  readonly byTopic: Map<string, number>;
}

export class LeasesByKey {
  readonly #byKey = new Map<string, Counts>();

  /** The ids of the keys that hold leases. */
  keys(): readonly string[] {
    return [...this.#byKey.keys()];
  }

  totalOf(key: string): number {
    return this.#byKey.get(key)?.total ?? 0;
  }

  topicsOf(key: string): readonly string[] {
    return [...(this.#byKey.get(key)?.byTopic.keys() ?? [])];
  }

  count({ status, leaseId, topic }: TaskRow, by: 1 | -1): void {
    const key = status === 'leased' ? keyOfLease(leaseId!) : null;
    if (key !== null) this.#add(key, topic, by);
  }

  /** Drops the counts of a topic that has moved to another server. */
  forget(topic: string): void {
    for (const [key, { byTopic }] of this.#byKey) this.#add(key, topic, -(byTopic.get(topic) ?? 0));
  }

  #add(key: string, topic: string, by: number): void {
    const counts = this.#byKey.get(key) ?? { total: 0, byTopic: new Map<string, number>() };
    const ofTopic = (counts.byTopic.get(topic) ?? 0) + by;
    counts.total += by;
    if (ofTopic === 0) counts.byTopic.delete(topic);
    else counts.byTopic.set(topic, ofTopic);
    if (counts.byTopic.size === 0) this.#byKey.delete(key);
    else this.#byKey.set(key, counts);
  }
}
