/** A probe is a topic with one task in a chosen shard. Leasing all probes shows when each shard is served again. */
import type { QueueCalls } from '../../../../src/client/http-queue.ts';
import { shardOf } from '../../../../src/core/message-keys.ts';
import { until } from '../../../support/server-process.ts';

/** The default number of shards in a keyspace. */
const SHARDS = 32;
const everyNth = (step: number) => Array.from({ length: SHARDS / step }, (_, index) => index * step);
const LEASE_MS = 300_000;
const WAIT_MS = 1_000;
/** The maximum number of concurrent enqueue calls. */
const AT_ONCE = 32;

type Leasing = Pick<QueueCalls, 'enqueue' | 'lease' | 'settle'>;

export interface Served {
  /** The time until the first probe was leased. `lastMs` is the time until the last one. */
  readonly firstMs: number;
  readonly lastMs: number;
  readonly leaseIds: readonly string[];
}

export class Probes {
  readonly topics: readonly string[];

  /**
   * @param prefix the prefix of the topic names
   * @param shards the shards to probe, or a number of evenly spaced shards
   */
  constructor(prefix: string, shards: number | readonly number[] = SHARDS) {
    const step = typeof shards === 'number' ? SHARDS / shards : 1;
    const missing = new Set(typeof shards === 'number' ? everyNth(step) : shards);
    if (missing.size === 0) throw new Error('there is no shard to probe');
    const topics: string[] = [];
    for (let n = 0; missing.size > 0; n++) {
      if (missing.delete(shardOf(`${prefix}${n}`, SHARDS))) topics.push(`${prefix}${n}`);
    }
    this.topics = topics;
  }

  /** Enqueues a task into each probe topic. */
  async put(queue: Leasing): Promise<void> {
    for (let at = 0; at < this.topics.length; at += AT_ONCE) {
      const some = this.topics.slice(at, at + AT_ONCE);
      await Promise.all(some.map((topic) => queue.enqueue(topic, [{ payload: topic, maxAttempts: 1_000 }])));
    }
  }

  /** Leases each probe's task, and measures the time. Throws after `timeoutMs`. */
  async lease(queue: Leasing, timeoutMs: number): Promise<Served> {
    const began = performance.now();
    const left = new Set(this.topics);
    const leaseIds: string[] = [];
    let [firstMs, lastMs] = [0, 0];
    while (left.size > 0) {
      const topics = [...left];
      const asked = { topics, max: topics.length, waitMs: WAIT_MS, leaseMs: LEASE_MS };
      const { value: tasks } = await until(timeoutMs, () => queue.lease(asked));
      lastMs = performance.now() - began;
      if (leaseIds.length === 0) firstMs = lastMs;
      for (const { topic, leaseId } of tasks) {
        left.delete(topic);
        leaseIds.push(leaseId);
      }
      if (lastMs > timeoutMs && left.size > 0) {
        throw new Error(`${left.size} shards do not serve after ${timeoutMs} ms: ${topics.slice(0, 3).join(', ')}`);
      }
    }
    return { firstMs, lastMs, leaseIds };
  }

  /** Leases and acks each probe's task. `settled` counts the accepted acks. */
  async serve(queue: Leasing, timeoutMs: number): Promise<Served & { readonly settled: number }> {
    const served = await this.lease(queue, timeoutMs);
    const { value } = await until(timeoutMs, () =>
      queue.settle({ ack: served.leaseIds.map((leaseId) => ({ leaseId })) }),
    );
    return { ...served, settled: value.ack!.filter(({ ok }) => ok).length };
  }
}
