import { isDeepStrictEqual } from 'node:util';
import type { TaskInput } from '../../../src/api/queue.ts';
import { DAY_MS, type Deployment, RETENTION_MS, WRITE_BEHIND_MS } from '../world/deployment.ts';
import { FAILOVER_MS, type Running, type ServerQueue } from '../world/servers.ts';
import { Client, type World } from './client.ts';

export const BACKLOG_TOPIC = 'backlog';
/** The length of an absence, in which all servers are frozen. It exceeds Cassandra's ten-day tombstone grace. */
const ABSENCE_MS = 12 * DAY_MS;
/** How long servers may take after a freeze to hand out the tasks that fell due meanwhile. */
const CAUGHT_UP_MS = 60_000;

/** A schedule that never fires: it is due in July, and simulated time runs from November for a few months at most. */
export const IDLE_SCHEDULE = { topic: BACKLOG_TOPIC, pattern: '0 0 1 7 *', payload: 'scheduled' };

/** The options of the tasks that are enqueued before the first absence, by message id. `run` cancels the last two. */
const WAITING: Readonly<Record<string, Partial<TaskInput>>> = {
  ready: {},
  'due in the first absence': { delayMs: ABSENCE_MS / 2 },
  'due in the second absence': { delayMs: ABSENCE_MS * 1.5 },
  expiring: { ttlMs: ABSENCE_MS / 2 },
  cancelled: {},
  'cancelled while delayed': { delayMs: ABSENCE_MS / 2 },
};

/**
 * An actor that stores a schedule and a task in each state, and then freezes all servers for weeks. It checks that no
 * live data expires, and no deleted data returns. It runs alone, after the faults have ended.
 */
export class Backlog extends Client<World> {
  /** Pads each payload in half of the runs, so that the store may split it into chunks. */
  readonly #filler = this.random.pick(['', '😀'.repeat(300)]);
  #frozen: Running | null = null;

  /** @throws the first violation */
  async run(deployment: Deployment): Promise<void> {
    const settings = {
      retentionMs: RETENTION_MS,
      deadRetentionMs: 4 * ABSENCE_MS,
      dedupWindowMs: null,
      maxAttempts: 2,
    };
    await this.#ask((queue) => queue.configure(BACKLOG_TOPIC, settings));
    await this.#enqueue({ done: {}, dead: {}, leased: {} });
    const leaseOf = await this.#lease(['done', 'dead', 'leased']);
    const [ack, nack] = [[{ leaseId: leaseOf.done! }], [{ leaseId: leaseOf.dead!, dead: true }]];
    await this.#ask((queue) => queue.settle({ ack, nack }));
    const ids = (await this.#enqueue(WAITING)).map(({ id }) => id!);
    for (const name of ['kept', 'deleted']) await this.#ask((queue) => queue.setSchedule(name, IDLE_SCHEDULE));
    if (this.world.servers.running.length > 1 && this.random.chance(0.7)) await this.#freezeOne();
    for (const id of ids.slice(-2)) await this.#ask((queue) => queue.cancel(BACKLOG_TOPIC, id));
    await this.#ask((queue) => queue.deleteSchedule('deleted'));

    await this.#stayAway(deployment);
    await this.#complete(['leased', 'ready', 'due in the first absence']);
    await this.#stayAway(deployment);
    await this.#ask((queue) => queue.redrive(BACKLOG_TOPIC, {}));
    await this.#complete(['dead', 'due in the second absence']);
    const again = await this.#enqueue({ done: {}, dead: {}, ready: {} });
    if (!again.every((result) => 'deduplicated' in result && result.deduplicated))
      throw new Error(`backlog: a message id was forgotten: ${JSON.stringify(again)}`);
    const names = (await this.#ask((queue) => queue.schedules())).schedules.map(({ name }) => name);
    if (!isDeepStrictEqual(names, ['kept'])) throw new Error(`backlog: the schedules are ${JSON.stringify(names)}`);
  }

  #enqueue(tasks: typeof WAITING) {
    const inputs = Object.entries(tasks).map(([messageId, options]) => ({
      ...{ messageId, payload: messageId + this.#filler },
      ...options,
    }));
    return this.#ask((queue) => queue.enqueue(BACKLOG_TOPIC, inputs));
  }

  /**
   * Freezes one server, and waits for the failover. Its write-behind buffer may still hold rows. `#stayAway` resumes
   * the server.
   */
  async #freezeOne(): Promise<void> {
    this.#frozen = this.world.servers.pick(this.random)!;
    this.#frozen.process.pause();
    await this.sleep(FAILOVER_MS);
  }

  async #stayAway(deployment: Deployment): Promise<void> {
    const { servers } = this.world;
    // Waits until the deletions of `run` have reached the tables. Their tombstones then age during the freeze, so that
    // `compact` can purge them.
    if (this.#frozen !== null) await this.sleep(WRITE_BEHIND_MS);
    await servers.freezeAll(ABSENCE_MS, this.random.chance(0.5));
    deployment.compact?.();
    this.#frozen?.process.resume();
    this.#frozen = null;
    // Gives the resumed servers time to notice if they were presumed dead.
    await this.sleep(2_000);
    await servers.untilHealthy();
    if (this.random.chance(0.3)) await servers.crash(this.random);
  }

  async #complete(messageIds: readonly string[]): Promise<void> {
    const ack = Object.values(await this.#lease(messageIds)).map((leaseId) => ({ leaseId }));
    await this.#ask((queue) => queue.settle({ ack }));
  }

  /** Leases all ready tasks, and checks that their message ids equal `messageIds`. Returns the leases by message id. */
  async #lease(messageIds: readonly string[]): Promise<Record<string, string>> {
    const leases: Record<string, string> = {};
    const payloads: unknown[] = [];
    const wanted = messageIds.map((messageId) => messageId + this.#filler).sort();
    const faults = await this.world.loop.until(CAUGHT_UP_MS, async () => {
      const tasks = await this.#ask((queue) =>
        queue.lease({ topics: [BACKLOG_TOPIC], max: 100, leaseMs: 2 * CAUGHT_UP_MS }),
      );
      for (const { messageId, leaseId, payload } of tasks) {
        leases[messageId!] = leaseId;
        payloads.push(payload);
      }
      if (isDeepStrictEqual(payloads.sort(), wanted)) return [];
      return [`backlog: got ${JSON.stringify(payloads).replace(/😀+/gu, '…')} instead of ${messageIds.join(', ')}`];
    });
    if (faults.length > 0) throw new Error(faults[0]);
    return leases;
  }

  #ask<T>(invoke: (queue: ServerQueue) => Promise<T>): Promise<T> {
    const { servers } = this.world;
    return servers.direct(invoke, this.random.pick(servers.running.filter((server) => server !== this.#frozen)));
  }
}
