/**
 * Each topic with work is in memory, so the heap bounds the number of topics. The budget estimates how much they take, and
 * refuses new ones before the heap is full (Q10). It never refuses a lease or an ack, so workers can always make room.
 *
 * The last quarter of the budget is a reserve for small tenants. So one API key cannot take all of it.
 *
 * The estimate counts objects instead of asking V8. So it includes neither garbage nor the program that embeds the queue, and
 * it is the same after a restart.
 */
import { QueueError } from '../../core/errors.ts';
import type { State } from './state.ts';
import type { Topic } from './topic.ts';
import { tierIn } from './transitions.ts';

const MIB = 1024 * 1024;
/** V8's young generation, the code, and calls that are under way. */
const OTHER_BYTES = 96 * MIB;
/** The garbage collector needs the rest of the heap to work in short pauses. */
const USABLE = 0.75;
/** A Map of V8 has at most 2^24 entries. This many bytes are fewer topics than that. */
const MOST_TOPIC_BYTES = 10_000 * MIB;
/** The size of the row cache, unless the heap is small. */
export const MOST_ROW_BYTES = 64 * MIB;

const RESERVE = 0.25;
/** A tenant is small while it has less than one topic for this many bytes of the budget. */
const BYTES_PER_SMALL_TENANT_TOPIC = 20_000;
/** The timer of a schedule, with its name. */
const SCHEDULE_BYTES = 400;

export interface MemoryLimits {
  /** Memory for rows that the store has as well. */
  readonly cacheBytes: number;
  /** Memory for topics, prefixes and schedules. */
  readonly topicBytes: number;
}

/** Divides a heap. @param heapBytes V8's `heap_size_limit` */
export function memoryLimitsOf(heapBytes: number): MemoryLimits {
  const cacheBytes = Math.floor(Math.min(MOST_ROW_BYTES, heapBytes / 8));
  const left = Math.max(heapBytes / 10, (heapBytes - OTHER_BYTES - cacheBytes) * USABLE);
  return { cacheBytes, topicBytes: Math.floor(Math.min(MOST_TOPIC_BYTES, left)) };
}

export class MemoryBudget {
  readonly limitBytes: number;
  readonly #state: State;
  readonly #schedules: { readonly size: number };

  constructor(limitBytes: number, state: State, schedules: { readonly size: number }) {
    this.limitBytes = limitBytes;
    this.#state = state;
    this.#schedules = schedules;
  }

  get usedBytes(): number {
    return this.#state.topicBytes + this.#state.prefixes.bytes + this.#schedules.size * SCHEDULE_BYTES;
  }

  get isFull(): boolean {
    return this.usedBytes >= this.limitBytes;
  }

  /** Whether only the reserve is left. */
  get isTight(): boolean {
    return this.usedBytes >= this.limitBytes * (1 - RESERVE);
  }

  /**
   * Why a topic may not get its first task, or its first of another priority. Null: it may.
   * @param tenant the prefixes of the caller's API key. Absent: the caller may use all topics
   */
  refusalOfTopic(tenant?: readonly string[]): QueueError | null {
    if (!this.isTight) return null;
    if (this.isFull) return this.#refusal('new topics');
    const topics = tenant?.reduce((sum, prefix) => sum + this.#state.topics.countBelow(prefix), 0) ?? 0;
    if (topics * BYTES_PER_SMALL_TENANT_TOPIC < this.limitBytes) return null;
    return this.#refusal(`new topics of this API key, which has ${topics}`);
  }

  /** A task that gets another priority may need another log. @returns why it may not; null: it may */
  refusalOfPriority(topic: Topic, from: number, to: number): QueueError | null {
    if (from === to || !this.isTight || topic.find(tierIn(topic, to))?.isActive) return null;
    return this.#refusal('another priority in this topic');
  }

  /** For growth that must leave the reserve alone. @param what for example «new schedules» @throws QueueError `store-full` */
  checkRoom(what: string): void {
    if (this.isTight) throw this.#refusal(what);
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
