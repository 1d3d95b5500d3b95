/**
 * The memory budget limits the heap that topics may take. Every active topic is resident, so the budget refuses new topics before
 * the heap is full (Q10). It never refuses a lease or an ack, so workers can always free memory.
 *
 * The last quarter of the budget is a reserve for small tenants, so one API key cannot take everything.
 *
 * The estimate counts objects instead of asking V8. So it excludes garbage and the embedding program, and is the same after a
 * restart.
 */
import { mayUse } from '../../core/api-key.ts';
import { QueueError } from '../../core/errors.ts';
import type { Residents } from './residents.ts';
import type { Topic } from './topic.ts';
import { tierIn } from './transitions.ts';

const MIB = 1024 * 1024;
/** The heap for V8's young generation, for code, and for calls in progress. */
const OTHER_BYTES = 96 * MIB;
/** The usable fraction of the remaining heap. The garbage collector needs the rest to keep its pauses short. */
const USABLE = 0.75;
/** This cap keeps the number of topics below 2^24, the maximum size of a Map in V8. */
const MAX_TOPIC_BYTES = 10_000 * MIB;
/** The size of the row cache. A small heap gets less. */
export const MAX_CACHE_BYTES = 64 * MIB;

const RESERVE = 0.25;
/**
 * A tenant counts as small if it has at most one topic for this many bytes of the budget. Only small tenants may use the
 * reserve.
 */
const BYTES_PER_SMALL_TENANT_TOPIC = 20_000;
/** Prefix settings are never evicted, so each API key has a quota for them: 1,000 prefixes, or fewer if the budget is small. */
const KEY_PREFIX_SETTINGS = { bytes: 1_500_000, share: 1 / 32 };
/** The memory of a schedule's timer and name. */
const SCHEDULE_BYTES = 400;

export interface MemoryLimits {
  /** The budget of the row cache. */
  readonly cacheBytes: number;
  /** The budget for topics, prefixes and schedules. */
  readonly topicBytes: number;
}

/** Derives both budgets from the size of the heap. @param heapBytes V8's `heap_size_limit` */
export function memoryLimitsOf(heapBytes: number): MemoryLimits {
  const cacheBytes = Math.floor(Math.min(MAX_CACHE_BYTES, heapBytes / 8));
  const left = Math.max(heapBytes / 10, (heapBytes - OTHER_BYTES - cacheBytes) * USABLE);
  return { cacheBytes, topicBytes: Math.floor(Math.min(MAX_TOPIC_BYTES, left)) };
}

export class MemoryBudget {
  readonly limitBytes: number;
  readonly #residents: Residents;
  readonly #schedules: { readonly size: number };

  constructor(limitBytes: number, residents: Residents, schedules: { readonly size: number }) {
    this.limitBytes = limitBytes;
    this.#residents = residents;
    this.#schedules = schedules;
  }

  get usedBytes(): number {
    return this.#residents.bytes + this.#residents.prefixes.bytes + this.#schedules.size * SCHEDULE_BYTES;
  }

  get isFull(): boolean {
    return this.usedBytes >= this.limitBytes;
  }

  /** Whether only the reserve is left. */
  get isTight(): boolean {
    return this.usedBytes >= this.limitBytes * (1 - RESERVE);
  }

  /**
   * Returns the error for a task that would make a log active. Null: there is room.
   * @param tenant the prefixes of the caller's API key. Absent: the caller may use all topics
   */
  refusalOfTopic(tenant?: readonly string[]): QueueError | null {
    if (!this.isTight) return null;
    if (this.isFull) return this.#refusal('new topics');
    const topics = tenant?.reduce((sum, prefix) => sum + this.#residents.topics.countBelow(prefix), 0) ?? 0;
    if (topics * BYTES_PER_SMALL_TENANT_TOPIC < this.limitBytes) return null;
    return this.#refusal(`new topics of this API key, which has ${topics}`);
  }

  /** Returns the error for a change of priority that would make another log active. Null: there is room. */
  refusalOfPriority(topic: Topic, from: number, to: number): QueueError | null {
    if (from === to || !this.isTight || topic.find(tierIn(topic, to))?.isActive) return null;
    return this.#refusal('another priority in this topic');
  }

  /** Throws if only the memory reserve is left. @param what for example «new schedules» @throws QueueError `store-full` */
  checkRoom(what: string): void {
    if (this.isTight) throw this.#refusal(what);
  }

  /**
   * Checks that the settings of one more prefix fit.
   * @param isUrgent a pause or a purge may use the reserve, because an operator needs them most when memory is short
   * @throws QueueError `store-full`
   */
  checkRoomForPrefix(isUrgent: boolean): void {
    if (isUrgent ? this.isFull : this.isTight) throw this.#refusal('the settings of more prefixes');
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
    if (bytes < Math.min(KEY_PREFIX_SETTINGS.bytes, this.limitBytes * KEY_PREFIX_SETTINGS.share)) return;
    const rule = 'a key with prefixes can configure or forget at most 1,000 prefixes, and fewer on a small heap';
    throw new QueueError('forbidden', `${prefix}: ${rule}; use a shorter prefix, or a key for all topics`);
  }

  #refusal(what: string): QueueError {
    const [used, limit] = [this.usedBytes, this.limitBytes].map((bytes) => Math.round(bytes / MIB));
    return new QueueError(
      'store-full',
      `the server has no memory for ${what}: topics use ${used} of ${limit} MiB. A topic leaves memory when its tasks ` +
        'are settled and their retentionMs is over. For more topics, give the server a larger heap ' +
        '(NODE_OPTIONS=--max-old-space-size=MIB)',
    );
  }
}
