/**
 * The memory budget limits the state that cannot be evicted (Q10): topics with leases, the settings of prefixes, and
 * the timers of schedules. Other topics and cached rows are evicted when memory is short.
 *
 * Memory use is estimated by counting objects, not by asking V8. So the estimate excludes garbage and the program that
 * embeds the queue, and it is the same after a restart.
 */
import { mayUse } from '../../core/api-key.ts';
import { QueueError } from '../../core/errors.ts';
import { KNOBS } from '../../core/knobs.ts';
import { mostCountedOf, roomInShare } from '../../core/quota.ts';
import type { Residents } from './residents.ts';

const MIB = 1024 * 1024;
/** The largest budget for topics. It keeps their number below 2^24, the maximum size of a Map in V8. */
export const MAX_TOPIC_BYTES = 10_000 * MIB;
/** The maximum size of the row cache. */
export const MAX_CACHE_BYTES = 64 * MIB;
/** The minimum budget for state that cannot be evicted, however small the topic cache is. */
const MIN_PINNED_BYTES = MIB / 4;
/**
 * The share of the topic budget that prefix settings and schedules may use together. The higher share, `urgent`,
 * applies to a call that pauses or purges a prefix.
 */
const SETTINGS_SHARE = { usual: 0.75, urgent: 1 };
/**
 * The limit on the memory for one API key's prefix settings. It is the smaller of `bytes`, which suffices for 1,000
 * prefixes, and `share` of the budget.
 */
const KEY_PREFIX_SETTINGS = { bytes: 1_500_000, share: 1 / 32 };
/**
 * Memory is *overfull* when resident topics take more than this multiple of their budget. The engine may then delay or
 * refuse loads of topics (`loading/backpressure.ts`). `skippable` applies to the loads of background jobs, and
 * `needed` to those of calls.
 */
const OVERFULL_SHARE = { skippable: 1.25, needed: 1.5 };
/**
 * Overfull memory triggers backpressure only if topics with due work take at least this share of the budget. The share
 * is low, because it excludes the prefixes of those topics, which can take six times as much.
 */
const DUE_SHARE = 1 / 16;
/** The memory of a schedule's timer and name. */
const SCHEDULE_BYTES = 400;

export interface MemoryLimits {
  /** The budget of the row cache. */
  readonly cacheBytes: number;
  /** The budget for resident topics and their prefixes. */
  readonly topicBytes: number;
}

/** Derives both budgets from the size of the heap. @param heapBytes see `heapSize` */
export const memoryLimitsOf = (heapBytes: number): MemoryLimits => ({
  cacheBytes: Math.floor(Math.min(MAX_CACHE_BYTES, heapBytes / 8)),
  topicBytes: Math.floor(Math.min(MAX_TOPIC_BYTES, heapBytes / 4)),
});

/** The memory that is pinned by the leases of API keys. See `LeaseIndex`. */
interface KeyLeases {
  readonly pinnedBytes: number;
  pinnedBytesOf(key: string): number;
  pinnedBytesBeyond(most: number): number;
}

export class MemoryBudget {
  readonly #limitBytes: number;
  readonly #residents: Residents;
  readonly #schedules: { readonly size: number };
  readonly #leases: KeyLeases;

  constructor(residents: Residents, schedules: { readonly size: number }, leases: KeyLeases) {
    this.#leases = leases;
    this.#limitBytes = Math.max(MIN_PINNED_BYTES, residents.limits.topicBytes);
    this.#residents = residents;
    this.#schedules = schedules;
  }

  /**
   * Whether resident topics take at least half of the budget. If so, an unordered topic keeps at most one retry as an
   * open task, and moves further retries to new rows. Open tasks take memory, and each load of the topic must read
   * them.
   */
  get isTight(): boolean {
    return this.#residents.bytes >= this.#limitBytes / 2;
  }

  /** Whether topics with leases take at least half of the budget. If so, their lists of trim marks stop growing. */
  get isTightOnLeases(): boolean {
    return this.#residents.pinnedBytes >= this.#limitBytes / 2;
  }

  /** Whether topics with due work take at least half of the budget. A few topics with many open tasks can do so. */
  get isTightOnDueWork(): boolean {
    return this.#residents.dueBytes >= this.#limitBytes / 2;
  }

  /** Whether resident topics exceed their budget so far that a load should wait for an eviction. */
  isOverfull(maySkip = false): boolean {
    const { bytes, leavingBytes } = this.#residents;
    return bytes + leavingBytes > this.#overfullBytes(maySkip);
  }

  /**
   * Whether memory is overfull because many topics wait for a service (see `DUE_SHARE`). Only then does it help to
   * delay the loading of more topics, until the services have caught up.
   */
  get isOverfullOfDueWork(): boolean {
    return this.isOverfull(true) && this.#residents.dueBytes >= this.#limitBytes * DUE_SHARE;
  }

  /**
   * Checks that the topics with leases, which cannot be evicted, leave room for more leases. One API key counts only up
   * to a cap (`mostCountedOf`), so that it cannot block the others, unless memory is overfull.
   * @throws QueueError `busy`
   */
  checkRoomForLeases(): void {
    const bytes = this.#residents.pinnedBytes;
    if (bytes < Math.min(this.#limitBytes + this.#uncountedBytes, this.#overfullBytes(true))) return;
    throw new QueueError('busy', `${this.#describe('more leases', bytes)}, or settle some leases`);
  }

  /**
   * Like `isOverfull`, but counts only topics with leases. They can exceed the budget when this server takes over
   * shards, because it inherits their leases.
   */
  isOverfullOfLeases(maySkip = false): boolean {
    // A lease call that has passed `checkRoomForLeases` may still add `KNOBS.stepBytes`, so the limit allows for that.
    return this.#residents.pinnedBytes > this.#overfullBytes(maySkip) + KNOBS.stepBytes;
  }

  get #uncountedBytes(): number {
    return this.#leases.pinnedBytesBeyond(mostCountedOf(this.#limitBytes));
  }

  #overfullBytes(maySkip: boolean): number {
    return this.#limitBytes * OVERFULL_SHARE[maySkip ? 'skippable' : 'needed'];
  }

  /**
   * Whether the topics in which an API key holds leases fit into the key's share of the budget. The share keeps one
   * tenant from using up the budget, which would block the leases of all others.
   */
  fitsKeyShare({ id, share }: { readonly id: string; readonly share: number }): boolean {
    const [ownBytes, totalBytes] = [this.#leases.pinnedBytesOf(id), this.#leases.pinnedBytes - this.#uncountedBytes];
    return ownBytes === 0 || roomInShare({ limit: this.#limitBytes, share }, ownBytes, totalBytes) > 0;
  }

  /**
   * Checks that one more schedule fits, or the settings of one more prefix.
   * @param isUrgent true for a pause or a purge. These get a higher limit, because an operator needs them most when
   * memory is short
   * @throws QueueError `store-full`
   */
  checkRoom(what: 'new schedules' | 'the settings of more prefixes', isUrgent = false): void {
    const bytes = this.#residents.prefixes.configBytes + this.#schedules.size * SCHEDULE_BYTES;
    if (bytes >= this.#limitBytes * SETTINGS_SHARE[isUrgent ? 'urgent' : 'usual'])
      throw new QueueError('store-full', this.#describe(what, bytes));
  }

  /**
   * Checks that an API key may add the settings of a prefix.
   * @param tenant the prefixes of the key. Null: the key may use all topics, and has no quota
   * @throws QueueError `forbidden`
   */
  checkPrefixQuota(prefix: string, tenant: readonly string[] | null): void {
    const { prefixes } = this.#residents;
    if (tenant === null || prefixes.rowOf(prefix) !== null) return;
    const bytes = prefixes.configBytesOf((other) => mayUse(tenant, other));
    if (bytes < Math.min(KEY_PREFIX_SETTINGS.bytes, this.#limitBytes * KEY_PREFIX_SETTINGS.share)) return;
    const rule = 'a key with prefixes can configure or forget at most 1,000 prefixes, and fewer on a small heap';
    throw new QueueError(
      'forbidden',
      `${prefix}: ${rule}; use a shorter prefix or a key for all topics, or reset the settings of another prefix and wait a minute`,
    );
  }

  #describe(what: string, usedBytes: number): string {
    const [used, limit] = [usedBytes, this.#limitBytes].map((bytes) => Math.round(bytes / MIB));
    return `the server has no memory for ${what}: ${used} of ${limit} MiB are in use. Give it a larger heap (NODE_OPTIONS=--max-old-space-size=MIB)`;
  }
}
