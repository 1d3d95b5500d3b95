import { RETENTION_MS } from '../world/deployment.ts';
import type { Running, ServerQueue } from '../world/servers.ts';
import { Client, type World } from './client.ts';

/** Each server refuses a revoked key after this time. The documentation promises five seconds. */
const REVOKED_MS = 5_000;
/** Each server applies a prefix's new settings, and accepts a new key, within this time after faults have ended. */
const SETTINGS_MS = 15_000;
/** A `maxWaiting` so high that no topic reaches it. So the history checker can ignore the calls that set it. */
const HUGE_QUOTA = 1_000_000;

/** An actor that works across topics: it manages API keys, configures prefixes, and makes the dashboard's queries. */
export class Administrator extends Client<World> {
  readonly violations: string[] = [];
  /** The current API key. It stays valid until the next `#rotateKey`, so that faults can occur while it exists. */
  #valid: { readonly id: string; readonly key: string } | null = null;
  /** The keys that were revoked at least `REVOKED_MS` ago. */
  readonly #revoked: string[] = [];
  readonly #keyChecks: Promise<unknown>[] = [];

  /** Runs until faults end. Keys rotate in their own loop, because `#read` can block during a network partition. */
  async run(): Promise<void> {
    await Promise.all([
      this.#repeat(200, () => (this.random.chance(0.85) ? this.#read() : this.#setPrefix())),
      this.#repeat(300, () => this.#rotateKey()),
    ]);
    await Promise.all(this.#keyChecks);
  }

  async #repeat(pauseMs: number, act: () => Promise<unknown>): Promise<void> {
    while (!this.world.quiet) {
      await this.pause(pauseMs);
      await act();
    }
  }

  /**
   * Checks that new settings of the prefix `*` reach all topics. Also checks that the dead-letter count of `*` is the
   * sum over all topics. Runs at the end of the simulation.
   */
  async checkPrefix(): Promise<void> {
    const { servers, loop, scenario } = this.world;
    const maxWaiting = HUGE_QUOTA + this.world.nextToken();
    await servers.direct((queue) => queue.configure('*', { maxWaiting }));
    const faults = await loop.until(SETTINGS_MS, async () => {
      const all = await servers.direct((queue) => queue.topic('*'));
      const { topics } = await servers.direct((queue) => queue.topics());
      const dead = topics.reduce((sum, { counts }) => sum + counts.dead, 0);
      const faults =
        all.counts.dead === dead ? [] : [`counts: * has ${all.counts.dead} dead letters, and its topics ${dead}`];
      for (const { name } of scenario.topics) {
        const { settings } = await servers.direct((queue) => queue.topic(name));
        if (settings.maxWaiting !== maxWaiting) faults.push(`settings: ${name} lacks the new settings of its prefix`);
      }
      return faults;
    });
    this.violations.push(...faults);
  }

  /** Checks that all servers list the same keys, and that each accepts a new key. Runs at the end. */
  async checkKey(): Promise<void> {
    const { servers, loop } = this.world;
    // Compares the lists before it creates a key. A new key makes each server reload all keys, which would hide a stale
    // list.
    const differences = await loop.until(SETTINGS_MS, async () => {
      const lists = await Promise.all(servers.running.map((one) => servers.direct(({ keys }) => keys.listKeys(), one)));
      const states = lists.map(({ keys }) => keys.map(({ id, revokedAt }) => `${id} ${revokedAt}`).join());
      return new Set(states).size > 1 ? ['keys: the servers list different keys'] : [];
    });
    const { key } = await servers.direct((queue) => queue.keys.createKey({ name: 'last', roles: ['produce'] }));
    const faults = await loop.until(SETTINGS_MS, async () => {
      const rows = await Promise.all(servers.running.map((one) => servers.direct(({ keys }) => keys.check(key), one)));
      return rows.includes(null) ? ['keys: a server refuses a valid key'] : [];
    });
    this.violations.push(...differences, ...faults);
  }

  #read() {
    const topic = this.random.pick(this.world.scenario.topics).name;
    const task = this.world.enqueued.findLast((one) => one.topic === topic);
    const reads: Readonly<Record<string, (queue: ServerQueue) => Promise<unknown>>> = {
      prefix: (queue) => queue.topic(this.random.pick(['*', 'a/*'])),
      drained: (queue) => queue.drained('*', { timeoutMs: 200 }),
      topics: (queue) => queue.topics({ limit: 2 }),
      topTopics: (queue) => queue.topTopics(),
      deadLetters: (queue) => queue.deadLetterSummary(),
      workers: (queue) => queue.workers(),
      servers: (queue) => queue.servers(),
      schedules: (queue) => queue.schedules(),
      why: (queue) => queue.why(topic, { ...(task && { task: task.id }) }),
      newest: (queue) => queue.tasks(topic, { order: 'newest', limit: 5 }),
      inspect: (queue) => queue.inspect(topic),
      overview: (queue) => queue.overview(),
      search: (queue) => queue.search({ text: task?.id ?? topic }),
      findTasks: (queue) => queue.findTasks(),
      scanTasks: (queue) => queue.scanTasks({ limit: 5 }),
      history: (queue) => queue.history('*', { span: '5m' }),
      trends: (queue) => queue.trends(),
      readiness: (queue) => queue.readiness(),
    };
    const what = this.random.pick(Object.keys(reads));
    return this.#ask(what, async (queue) => void (await reads[what]!(queue)));
  }

  /**
   * Changes settings of `*`. Some calls change `retentionMs`, to exercise the job that visits all topics of a prefix.
   * No task is affected, because each topic has its own `retentionMs`.
   */
  #setPrefix() {
    const token = this.world.nextToken();
    const patch = { maxWaiting: HUGE_QUOTA + token, ...(token % 2 === 0 && { retentionMs: RETENTION_MS + token }) };
    return this.#ask('configure *', async (queue) => void (await queue.configure('*', patch)));
  }

  /** Revokes the current key, and creates the next. */
  async #rotateKey(): Promise<void> {
    const { servers } = this.world;
    const old = this.#valid;
    if (old !== null && (await this.#ask('revokeKey', (queue) => this.#revoke(queue, old.id))) !== null) {
      this.#keyChecks.push(this.#checkRevocation(old.key));
    }
    const made = await this.#ask('createKey', (queue) => queue.keys.createKey({ name: 'key', roles: ['produce'] }));
    this.#valid = made;
    if (made === null) return;
    // Makes each server cache the new key, so that its revocation has to invalidate those caches.
    for (const { process, queue } of servers.running)
      process.receive(() => void queue.keys.check(made.key).catch(() => {}));
  }

  /** Revokes a key. `key-not-found` is a violation, because a server has confirmed the key's creation. */
  #revoke(queue: ServerQueue, id: string) {
    return queue.keys.revokeKey(id).catch((error: { readonly code?: string }) => {
      if (error.code === 'key-not-found') this.violations.push(`keys: the new key ${id} was not found`);
      throw error;
    });
  }

  /** Waits `REVOKED_MS`, then checks that each server refuses this key and all keys that were revoked earlier. */
  async #checkRevocation(key: string): Promise<void> {
    await this.sleep(REVOKED_MS);
    this.#revoked.push(key);
    const { running } = this.world.servers;
    await Promise.all(running.flatMap((server) => this.#revoked.map((one) => this.#tryRevokedKey(server, one))));
  }

  /** A server that reaches its database must refuse a revoked key, even if it reaches no peer. */
  async #tryRevokedKey({ process, queue }: Running, key: string): Promise<void> {
    const { loop } = this.world;
    const askedAt = loop.now;
    const row = await process.ask(() => queue.keys.check(key).catch(() => null));
    if (
      row === null ||
      process.faultPeriods.during(askedAt - 3 * REVOKED_MS, loop.now, ['process', 'stop', 'database'])
    )
      return;
    this.violations.push(`keys: server ${process.id} accepts a key that was revoked at least ${REVOKED_MS} ms ago`);
  }

  /** Makes a call that the history checker ignores. @returns null if it failed */
  async #ask<T>(what: string, invoke: (queue: ServerQueue) => Promise<T>): Promise<T | null> {
    const answer = await this.call('other', { what }, invoke);
    if (answer.kind === 'refused' && answer.code === 'invalid-input')
      this.violations.push(`${what} is refused as invalid`);
    return answer.kind === 'ok' ? (answer.value as T) : null;
  }
}
