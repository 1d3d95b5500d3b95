import type { LeasedTask } from '../../../src/api/queue.ts';
import { WAIT_MS } from '../../../src/core/bounds.ts';
import type { QueueError } from '../../../src/core/errors.ts';
import { RETENTION_MS } from '../world/deployment.ts';
import { Client, type World } from './client.ts';

/** The deadline for the worker to get its task. It allows for a 6 s time-out, and then a back-off of 4 s. */
const WOKEN_MS = 10_000;
/** Replaces `WOKEN_MS` if a connection may have been dropped silently (docs/cassandra.md). */
const WOKEN_AFTER_CUT_MS = 25_000;

/**
 * A worker that waits on an empty topic throughout the faults. Afterwards, it must get the topic's first task. This
 * catches a long poll that is stuck at a former owner, or on a dead connection.
 */
export class IdleWorker extends Client<World> {
  readonly #prefix = `idle/${this.world.nextToken()}/`;
  readonly #topic = `${this.#prefix}topic`;
  readonly #leased = this.#poll(this.random.pick([this.#topic, `${this.#prefix}*`]));

  /** Enqueues the task. @returns a violation, unless the worker gets it in time */
  async checkWakeUp(): Promise<readonly string[]> {
    const { servers, loop, scenario } = this.world;
    const ms = scenario.keyspaceFaults.includes('link') ? WOKEN_AFTER_CUT_MS : WOKEN_MS;
    await servers.direct((queue) => queue.configure(this.#topic, { retentionMs: RETENTION_MS }));
    await this.#enqueue();
    const isWoken = await loop.within(ms, this.#leased);
    const { leaseId } = await this.#leased;
    await servers.direct((queue) => queue.settle({ ack: [{ leaseId }] }));
    return isWoken
      ? []
      : [`liveness: a worker that has waited through the faults sleeps beside a task of ${this.#topic}`];
  }

  /**
   * Enqueues the task. If the run has lowered the knob `unwrittenBytes`, the write-behind buffer may still be full
   * after the faults. The method then retries on `store-full`, for up to `WOKEN_MS`.
   */
  async #enqueue(): Promise<unknown> {
    const { servers, loop, scenario } = this.world;
    const fullUntil = loop.now + (scenario.knobs.unwrittenBytes === undefined ? 0 : WOKEN_MS);
    for (; ; await this.sleep(200)) {
      try {
        return await servers.direct((queue) => queue.enqueue(this.#topic, { payload: 'wake up' }));
      } catch (error) {
        if ((error as QueueError).code !== 'store-full' || loop.now >= fullUntil) throw error;
      }
    }
  }

  async #poll(selected: string): Promise<LeasedTask> {
    for (; ; await this.sleep(200)) {
      const server = this.world.servers.pick(this.random);
      const tasks = await server?.process
        .ask(() => server.queue.lease({ topics: [selected], waitMs: WAIT_MS }))
        .catch(() => null);
      if (tasks?.[0] !== undefined) return tasks[0];
    }
  }
}
