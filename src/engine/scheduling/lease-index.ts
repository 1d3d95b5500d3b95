/**
 * The lease index lists the current leases by log, and counts them by API key. Without it, a query about leases would
 * read the rows of all open tasks.
 *
 * The index is only in memory, and is rebuilt from the rows when a topic is loaded. Each lease id contains the id of
 * its API key, so the counts can be rebuilt too.
 */
import { keyOfLease } from '../../core/lease-token.ts';
import type { TaskRow } from '../../storage/tables.ts';
import { assertLease } from '../state/invariants.ts';
import { LEASED_TASK_BYTES, type Log, type Topic } from '../state/topic.ts';

export interface Lease extends Pick<TaskRow, 'topic' | 'tier' | 'id' | 'worker'> {
  readonly leaseId: string;
  readonly leasedAt: number;
  /** The id of the API key that took the lease. Null: the caller had no key. */
  readonly key: string | null;
}

/** The leases of one API key. `bytes` is the memory of these leases and of the topics that they pin. */
interface Holdings {
  count: number;
  bytes: number;
}

/** A topic in which API keys have leases. Each of these keys is charged for the topic, and for its own leases. */
interface PinnedTopic {
  /** `Topic.maxPinnedBytes` at the last change of the topic. */
  bytes: number;
  /** The number of leases of each key. */
  readonly leases: Map<Holdings, number>;
}

export class LeaseIndex {
  /** The memory of all API keys' leases, plus that of their topics. A topic counts once, even if keys share it. */
  pinnedBytes = 0;
  readonly #byLog = new Map<Log, Map<number, Lease>>();
  readonly #byKey = new Map<string, Holdings>();
  readonly #pinned = new Map<Topic, PinnedTopic>();
  #size = 0;

  add(log: Log, row: TaskRow): void {
    assertLease(row);
    const { tier, id, worker, leaseId, leasedAt } = row;
    // Reuses the topic's name string. `row.topic` is a separate copy, which the lease would keep in memory.
    const lease = { topic: log.topic.name, tier, id, worker, leaseId, leasedAt, key: keyOfLease(leaseId) };
    const leases = this.#byLog.get(log) ?? new Map<number, Lease>();
    if (leases.size === 0) this.#byLog.set(log, leases);
    if (!leases.has(id)) this.#size++;
    leases.set(id, lease);
    this.#count(log.topic, lease, 1);
  }

  delete(log: Log, id: number): void {
    const leases = this.#byLog.get(log);
    const lease = leases?.get(id);
    if (leases === undefined || lease === undefined) return;
    leases.delete(id);
    this.#size--;
    if (leases.size === 0) this.#byLog.delete(log);
    this.#count(log.topic, lease, -1);
  }

  deleteTopic({ logs }: Topic): void {
    for (const log of logs) for (const id of this.#byLog.get(log)?.keys() ?? []) this.delete(log, id);
  }

  /** Updates the memory charged to each API key with leases in a topic. Call it after each change of the topic. */
  recharge(topic: Topic): void {
    const pinned = this.#pinned.get(topic);
    if (pinned === undefined) return;
    const growth = topic.maxPinnedBytes - pinned.bytes;
    if (growth === 0) return;
    pinned.bytes += growth;
    this.pinnedBytes += growth;
    for (const holdings of pinned.leases.keys()) holdings.bytes += growth;
  }

  has(log: Log | undefined, id: number, leaseId: string): boolean {
    return log !== undefined && this.#byLog.get(log)?.get(id)?.leaseId === leaseId;
  }

  isLeased(log: Log, id: number): boolean {
    return this.#byLog.get(log)?.has(id) ?? false;
  }

  countOf(key: string): number {
    return this.#byKey.get(key)?.count ?? 0;
  }

  /** An upper bound for the memory of a key's leases, and of their topics. */
  pinnedBytesOf(key: string): number {
    return this.#byKey.get(key)?.bytes ?? 0;
  }

  /**
   * Counts the leases, but no more than `mostPerKey` of each API key. Leases in topics that a new owner has not loaded
   * yet are not counted, because their API keys are unknown.
   */
  count(mostPerKey: number): number {
    return this.#size - (this.#size > mostPerKey ? this.#beyond('count', mostPerKey) : 0);
  }

  /** Sums the pinned bytes that each API key holds beyond `most`. With `most` 10, keys with 5 and 12 bytes give 2. */
  pinnedBytesBeyond(most: number): number {
    // `#beyond` counts a shared topic once for each key, so the result is capped by the excess of the real total.
    return this.pinnedBytes > most ? Math.min(this.pinnedBytes - most, this.#beyond('bytes', most)) : 0;
  }

  #beyond(what: keyof Holdings, most: number): number {
    let sum = 0;
    for (const holdings of this.#byKey.values()) sum += Math.max(0, holdings[what] - most);
    return sum;
  }

  *of({ logs }: Topic): Generator<Lease> {
    for (const log of logs) yield* this.#byLog.get(log)?.values() ?? [];
  }

  /** Yields all leases. The caller may `await` between them. The iteration ends even if new leases keep arriving. */
  *all(): Generator<Lease> {
    for (const leases of first(this.#byLog.values(), this.#byLog.size)) yield* first(leases.values(), leases.size);
  }

  #count(topic: Topic, { key }: Lease, by: 1 | -1): void {
    if (key === null) return;
    const holdings: Holdings = this.#byKey.get(key) ?? { count: 0, bytes: 0 };
    if (holdings.count === 0) this.#byKey.set(key, holdings);
    holdings.count += by;
    if (holdings.count === 0) this.#byKey.delete(key);
    holdings.bytes += by * LEASED_TASK_BYTES;
    this.pinnedBytes += by * LEASED_TASK_BYTES;
    const pinned = this.#pinned.get(topic) ?? this.#pin(topic);
    const before = pinned.leases.get(holdings) ?? 0;
    if (before + by > 0) pinned.leases.set(holdings, before + by);
    else pinned.leases.delete(holdings);
    if (before === 0 || before + by === 0) holdings.bytes += by * pinned.bytes;
    if (pinned.leases.size > 0) return;
    this.#pinned.delete(topic);
    this.pinnedBytes -= pinned.bytes;
  }

  #pin(topic: Topic): PinnedTopic {
    const pinned: PinnedTopic = { bytes: topic.maxPinnedBytes, leases: new Map() };
    this.#pinned.set(topic, pinned);
    this.pinnedBytes += pinned.bytes;
    return pinned;
  }
}

export function* first<T>(items: Iterable<T>, count: number): Generator<T> {
  let left = count;
  for (const item of items) {
    if (left-- === 0) return;
    yield item;
  }
}
