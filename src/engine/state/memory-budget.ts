/**
 * The memory budget divides the heap (Q10). Topics and rows are caches, which evict what does not fit. This file bounds the
 * rest: topics with leases, the settings of prefixes, and the timers of schedules.
 *
 * The estimate counts objects instead of asking V8. So it excludes garbage and the embedding program, and is the same after a
 * restart.
 */
import { mayUse } from '../../core/api-key.ts';
import { PREFIX_DEPTH } from '../../core/bounds.ts';
import { QueueError } from '../../core/errors.ts';
import { roomInShare } from '../../core/quota.ts';
import type { Residents } from './residents.ts';

const MIB = 1024 * 1024;
/** The largest budget for topics. It keeps their number below 2^24, the maximum size of a Map in V8. */
const MAX_TOPIC_BYTES = 10_000 * MIB;
/** The maximum size of the row cache. */
export const MAX_CACHE_BYTES = 64 * MIB;
/** The minimum budget for state that cannot be evicted, however small the topic cache is. */
const MIN_PINNED_BYTES = MIB / 4;
/**
 * The share of the topic budget that prefix settings and schedules may use. A pause or a purge may use the `urgent`
 * share.
 */
const SETTINGS_SHARE = { usual: 0.75, urgent: 1 };
/**
 * The memory that one API key may use for the settings of prefixes: `bytes` (1,000 prefixes), but at most this `share`
 * of the budget.
 */
const KEY_PREFIX_SETTINGS = { bytes: 1_500_000, share: 1 / 32 };
/** The memory of a schedule's timer and name. */
const SCHEDULE_BYTES = 400;

export interface MemoryLimits {
  /** The budget of the row cache. */
  readonly cacheBytes: number;
  /** The budget for resident topics and their prefixes. */
  readonly topicBytes: number;
}

/** Derives both budgets from the size of the heap. @param heapBytes V8's `heap_size_limit` */
export const memoryLimitsOf = (heapBytes: number): MemoryLimits => ({
  cacheBytes: Math.floor(Math.min(MAX_CACHE_BYTES, heapBytes / 8)),
  topicBytes: Math.floor(Math.min(MAX_TOPIC_BYTES, heapBytes / 4)),
});

export class MemoryBudget {
  readonly #limitBytes: number;
  readonly #residents: Residents;
  readonly #schedules: { readonly size: number };

  constructor(residents: Residents, schedules: { readonly size: number }) {
    this.#limitBytes = Math.max(MIN_PINNED_BYTES, residents.limits.topicBytes);
    this.#residents = residents;
    this.#schedules = schedules;
  }

  /**
   * Whether topics with leases take half of the budget or more. Retries then move to new rows, because an open task
   * takes memory.
   */
  get isTight(): boolean {
    return this.#residents.pinnedBytes >= this.#limitBytes / 2;
  }

  /**
   * Checks that the topics with leases, which cannot be evicted, still fit into the budget.
   * @throws QueueError `busy`
   */
  checkRoomForLeases(): void {
    const { pinnedBytes, prefixes } = this.#residents;
    // A topic also pins its prefixes, which can take several times the topic's own memory.
    const bytes = pinnedBytes + Math.min(prefixes.bytes, PREFIX_DEPTH * pinnedBytes);
    if (bytes < this.#limitBytes) return;
    throw new QueueError('busy', `${this.#describe('more leases', bytes)}, or settle some leases`);
  }

  /**
   * Checks that the leases of an API key pin no more than the key's share. Otherwise one tenant could stop all leases for hours.
   * @param ownBytes the memory that this key's leases pin
   * @param totalBytes the same for all keys
   * @throws QueueError `busy`
   */
  checkKeyShare(share: number, ownBytes: number, totalBytes: number): void {
    if (ownBytes === 0 || roomInShare({ limit: this.#limitBytes, share }, ownBytes, totalBytes) > 0) return;
    throw new QueueError(
      'busy',
      `This key holds leases in so many topics that they use its share of the server's memory; settle some of them first, or give the server a larger heap (NODE_OPTIONS=--max-old-space-size=MIB)`,
    );
  }

  /**
   * Checks that one more schedule fits, or the settings of one more prefix.
   * @param isUrgent a pause or a purge may use a reserve, because an operator needs them most when memory is short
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
    if (tenant === null || prefixes.hasConfig(prefix)) return;
    const bytes = prefixes.configBytesOf((other) => mayUse(tenant, other));
    if (bytes < Math.min(KEY_PREFIX_SETTINGS.bytes, this.#limitBytes * KEY_PREFIX_SETTINGS.share)) return;
    const rule = 'a key with prefixes can configure or forget at most 1,000 prefixes, and fewer on a small heap';
    throw new QueueError('forbidden', `${prefix}: ${rule}; use a shorter prefix, or a key for all topics`);
  }

  #describe(what: string, usedBytes: number): string {
    const [used, limit] = [usedBytes, this.#limitBytes].map((bytes) => Math.round(bytes / MIB));
    return `the server has no memory for ${what}: ${used} of ${limit} MiB are in use. Give it a larger heap (NODE_OPTIONS=--max-old-space-size=MIB)`;
  }
}
