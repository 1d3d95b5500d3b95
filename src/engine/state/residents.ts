/**
 * A resident topic is a topic in memory. An active topic has tasks, or rows to delete, and stays resident while this server owns
 * it. An idle topic has neither. It stays only as a cache entry, because many idle topics are soon used again.
 */

import { NameIndex } from './name-index.ts';
import { Prefixes } from './prefixes.ts';
import { RowCache } from './row-cache.ts';
import type { Topic } from './topic.ts';

export interface ResidentLimits {
  readonly shards: number;
  readonly cacheBytes: number;
  readonly idleTopics: number;
}

export class Residents {
  readonly topics = new NameIndex();
  readonly prefixes: Prefixes;
  readonly cache: RowCache;
  /** The estimated memory of all resident topics, without their cached rows. */
  bytes = 0;
  /** How often this server has handed over shards. A read that spans a handover may return outdated rows. */
  handovers = 0;
  /** The idle topics, the oldest first. Each maps to the number of the last commit that may change it. */
  readonly #idle = new Map<Topic, number>();
  readonly #maxIdle: number;
  readonly #onEvicted: (topic: Topic) => void;

  constructor({ shards, cacheBytes, idleTopics }: ResidentLimits, onEvicted: (topic: Topic) => void) {
    this.prefixes = new Prefixes(shards);
    this.cache = new RowCache(this.topics, cacheBytes);
    this.#maxIdle = idleTopics;
    this.#onEvicted = onEvicted;
  }

  get activeCount(): number {
    return this.topics.size - this.#idle.size;
  }

  isActive(topic: Topic): boolean {
    return !this.#idle.has(topic);
  }

  /** Registers a loaded topic. If its shard has returned to this server, the copy from before the handover is evicted first. */
  add(topic: Topic): void {
    const outdated = this.topics.handedOver(topic.name);
    if (outdated !== undefined) this.#evict(outdated);
    this.topics.set(topic.name, topic);
  }

  /** Updates the size of a topic that was loaded or changed, and whether it is idle. */
  update(topic: Topic): void {
    const bytes = topic.estimatedBytes;
    this.bytes += bytes - topic.countedBytes;
    topic.countedBytes = bytes;
    this.#idle.delete(topic);
    if (topic.isIdle) this.#idle.set(topic, this.cache.commits + 1);
  }

  /**
   * Evicts the oldest idle topics and the oldest rows, until both are within their limits.
   * @param commitsInFlight a topic stays until its changes are durable, because a rollback would need it
   * @param isTight memory is short, so no idle topic may stay
   */
  evict(commitsInFlight: number, isTight: boolean): void {
    const maxIdle = isTight ? 0 : this.#maxIdle;
    const durable = this.cache.commits - commitsInFlight;
    const evictableUpTo = Math.min(durable, this.cache.oldestPin?.commits ?? durable);
    for (const [topic, lastCommit] of this.#idle) {
      if (this.#idle.size <= maxIdle || lastCommit > evictableUpTo) break;
      this.#evict(topic);
    }
    this.cache.evict();
  }

  /**
   * Hides the topics of shards that another server owns from now on. The caller must have sent all changes.
   * @returns the work of evicting those topics. Each step checks `topicsPerStep` resident topics
   */
  handOver(isLost: (shard: number) => boolean, topicsPerStep: number): Iterator<void> {
    this.handovers++;
    this.prefixes.handOver(isLost);
    // Evicts all non-task rows, also those of shards that stay. Reading them again is simpler than finding each row's shard.
    this.cache.evictAllButTasks();
    return this.#evictHandedOver(topicsPerStep);
  }

  *#evictHandedOver(topicsPerStep: number): Generator<void> {
    let checked = 0;
    for (const topic of this.topics.values()) {
      if (topic.isHandedOver) this.#evict(topic);
      if (++checked % topicsPerStep === 0) yield;
    }
  }

  #evict(topic: Topic): void {
    this.#idle.delete(topic);
    this.topics.delete(topic.name);
    this.bytes -= topic.countedBytes;
    this.#onEvicted(topic);
    this.prefixes.removeTopic(topic.prefix);
    this.cache.evictTasksOf(topic);
  }
}
