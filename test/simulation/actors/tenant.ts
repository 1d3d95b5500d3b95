import { isDeepStrictEqual } from 'node:util';
import type { LeasedTask, SettingsPatch } from '../../../src/api/queue.ts';
import { nullIf } from '../../../src/core/errors.ts';
import { type Deployment, RETENTION_MS } from '../world/deployment.ts';
import type { ServerQueue } from '../world/servers.ts';
import { Client, type World } from './client.ts';

const PREFIX = 'tenant/';
const ALL = `${PREFIX}*`;
/** Each server applies a prefix's new settings within this time. */
const SETTINGS_MS = 5_000;
/** How long `#expect` waits for a lease or a query to give the wanted answer. */
const SEEN_MS = 15_000;
/** A retention longer than any run. No settled task is deleted until `run` shortens the retention. */
const LONG_RETENTION_MS = 300 * 86_400_000;
/**
 * The lease quota of both test keys. Of 8 leases, a key may hold half of those that the other key does not hold. So the
 * first key gets 4, and the second gets 2.
 */
const KEY = { share: 0.5, limit: 8 };
const [HOSTILE, HONEST] = ['aaaaaaaaaaaa', 'bbbbbbbbbbbb'];

/**
 * An actor that configures its topics through their prefix. It runs alone, after the faults have ended, so it knows the
 * exact answer to each call. Between some steps, it may kill a server.
 */
export class Tenant extends Client<World> {
  readonly violations: string[] = [];
  readonly #topics = Array.from({ length: this.random.int(2, 7) }, (_, index) => `${PREFIX}${index}`);

  /** Runs all checks, then shortens the retention. `Deployment.checkEnd` later verifies that the tasks are deleted. */
  async run(deployment: Deployment): Promise<void> {
    await this.#configure({ retentionMs: LONG_RETENTION_MS, maxAttempts: 1, leaseMs: 600_000, ordered: false });
    for (const topic of this.#topics)
      await this.#ask((queue) => queue.enqueue(topic, [{ payload: 1 }, { payload: 2 }]));
    await this.#configure({ ordered: true });
    const failed = await this.#leaseOneOfEach(1);
    const nack = failed.map(({ leaseId }) => ({ leaseId, reason: 'broken' }));
    await this.#ask((queue) => queue.settle({ nack }));
    await this.#mayKill();
    const ack = (await this.#leaseOneOfEach(2)).map(({ leaseId }) => ({ leaseId }));
    await this.#ask((queue) => queue.settle({ ack }));
    await this.#checkQueries(failed);
    await this.#mayKill();
    const limit = failed.length - 1;
    const { redriven } = await this.#ask((queue) => queue.redrive(ALL, { limit }));
    await this.#expect('the redriven dead letters', limit, async () => redriven);
    const { discarded } = await this.#ask((queue) => queue.discardDeadLetters({ prefix: PREFIX, reason: 'broken' }));
    await this.#expect('the discarded dead letters', 1, async () => discarded);
    await this.#hoard();
    await this.#forget();
    await this.#leaseByPriority();
    await this.#endLeases(deployment);
    await this.#configure({ retentionMs: RETENTION_MS });
  }

  /** Q10: a hostile key gets only its share of the leases, also after a failover. Another key still gets tasks. */
  async #hoard(): Promise<void> {
    const topic = this.random.pick(this.#topics);
    await this.#ask((queue) => queue.configure(topic, { ordered: false }));
    await this.#ask((queue) => queue.enqueue(topic, Array(KEY.limit).fill({ payload: 3 })));
    const ack: { readonly leaseId: string }[] = [];
    const leaseAll = async (id: string): Promise<number> => {
      const key = { ...KEY, id };
      const before = ack.length;
      // Leases until the server refuses the key with `busy`. One call is not enough: it may return only some tasks, or
      // none while the server does not yet know the topic's new owner.
      await this.#expect("the owner's refusal", true, async (queue) => {
        const tasks = await (queue.onBehalfOf?.(key) ?? queue)
          .lease({ topics: [topic], max: 100, key })
          .catch(nullIf('busy'));
        ack.push(...(tasks ?? []).map(({ leaseId }) => ({ leaseId })));
        return tasks === null;
      });
      return ack.length - before;
    };
    const first = await leaseAll(HOSTILE);
    await this.#mayKill();
    const counts = [first, await leaseAll(HOSTILE), await leaseAll(HONEST)];
    if (!isDeepStrictEqual(counts, [4, 0, 2])) this.violations.push(`Q10: two keys got ${counts.join(', ')} leases`);
    await this.#ask((queue) => queue.settle({ ack }));
  }

  /** A purge of the prefix with `forget` frees the message ids of all its topics, also after a failover. */
  async #forget(): Promise<void> {
    const tasks = this.#topics.map((topic) => ({ topic, payload: 4, messageId: 'm' }));
    for (const forget of [true, false]) {
      const results = await this.#ask((queue) => queue.enqueueMany(tasks));
      if (!results.every((result) => 'deduplicated' in result && !result.deduplicated))
        this.violations.push(`prefix: a free message id was refused: ${JSON.stringify(results)}`);
      await this.#ask((queue) => queue.purge(ALL, { forget }));
      await this.#mayKill();
    }
  }

  /** `order: 'priority'` gives the most urgent task first, whichever server has it. */
  async #leaseByPriority(): Promise<void> {
    await this.#configure({ ordered: false });
    // Avoids priority 5 if the run has lowered `indexPageTopics`. Earlier tasks had that default priority, and have
    // left stale index entries. A lease call reads only a limited number of entries (docs/promises.md), so it could
    // miss a task behind the stale ones.
    const isSearchShort = this.world.scenario.knobs.indexPageTopics !== undefined;
    const priorities = [0, 1, 2, 3, 4, 5, 6, 7].filter((priority) => priority !== 5 || !isSearchShort);
    const tasks = this.#topics.map((topic, index) => ({ topic, payload: 5, priority: priorities[index]! }));
    await this.#ask((queue) => queue.enqueueMany(tasks));
    for (const { priority } of tasks.toReversed()) {
      const [task] = await this.#ask((queue) => queue.lease({ topics: [ALL], order: 'priority' }));
      if (task?.priority !== priority)
        this.violations.push(`Q7: got priority ${task?.priority} instead of ${priority}`);
    }
    await this.#ask((queue) => queue.purge(ALL));
  }

  /** `endLeases` ends one worker's leases at all owners, and spares those of other workers. */
  async #endLeases(deployment: Deployment): Promise<void> {
    await this.#ask((queue) => queue.enqueueMany(this.#topics.map((topic) => ({ topic, payload: 6 }))));
    for (const [index, topic] of this.#topics.entries()) {
      const request = { topics: [topic], worker: index === 0 ? 'alive' : 'dead' };
      await this.#expect('the leased tasks', 1, async (queue) => (await queue.lease(request)).length);
    }
    await this.#mayKill();
    // `endLeases` spares leases that began after the call. Sleeps for longer than the clock error, so that the leases
    // above look older than the call on every server's clock.
    await this.sleep(deployment.clockErrorMs + 1);
    await this.#expect('endLeases', undefined, (queue) => queue.endLeases('dead').catch(nullIf('busy')));
    await this.#expect('the remaining leases', 1, async (queue) => (await queue.topic(ALL)).counts.leased);
    await this.#ask((queue) => queue.purge(ALL));
  }

  async #configure(patch: SettingsPatch): Promise<void> {
    await this.#ask((queue) => queue.configure(ALL, patch));
    await this.#mayKill();
    await this.sleep(SETTINGS_MS);
  }

  /** Leases from all ordered topics, and checks that each gives exactly one task, with this payload. */
  async #leaseOneOfEach(payload: number): Promise<readonly LeasedTask[]> {
    const tasks: LeasedTask[] = [];
    const wanted = this.#topics.map((topic) => `${topic}: ${payload}`);
    await this.#expect('the leased tasks', wanted, async (queue) => {
      tasks.push(...(await queue.lease({ topics: [ALL], max: 100, maxPerTopic: 1 })));
      return tasks.map((task) => `${task.topic}: ${task.payload}`).sort();
    });
    const further = await this.#ask((queue) => queue.lease({ topics: [ALL], max: 100 }));
    if (further.length > 0) this.violations.push(`prefix: an ordered topic gave a second task, ${further[0]!.id}`);
    return tasks;
  }

  /** Checks that the dashboard's queries find the dead letters. */
  async #checkQueries(dead: readonly LeasedTask[]): Promise<void> {
    const idsOf = (tasks: readonly { readonly id: string }[]) => tasks.map(({ id }) => id).sort();
    const request = { prefix: PREFIX, state: 'dead' } as const;
    await this.#expect('scanTasks', idsOf(dead), async (queue) => {
      let page = await queue.scanTasks({ ...request, limit: 2 });
      const tasks = [...page.tasks];
      while (page.after !== undefined) {
        page = await queue.scanTasks({ ...request, limit: 2, after: page.after });
        tasks.push(...page.tasks);
      }
      return idsOf(tasks);
    });
    await this.#expect('findTasks', idsOf(dead), async (queue) => {
      const { tasks, isComplete } = await queue.findTasks(request);
      // An incomplete answer may omit tasks, but must contain no unexpected task. So compares the union of the answer
      // and the expected tasks (`dead`) with the expected tasks.
      return isComplete ? idsOf(tasks) : [...new Set(idsOf([...tasks, ...dead]))];
    });
    await this.#expect(
      'overview',
      dead.length,
      async (queue) => (await queue.overview({ prefix: PREFIX })).counts.dead,
    );
    const { id, topic } = this.random.pick(dead);
    await this.#expect('search', [id], async (queue) => idsOf((await queue.search({ text: id, prefix: topic })).tasks));
  }

  /** Repeats a call until it gives the wanted answer. Records a violation if it never does. */
  async #expect<T>(what: string, wanted: T, invoke: (queue: ServerQueue) => Promise<T>): Promise<void> {
    const faults = await this.world.loop.until(SEEN_MS, async () => {
      const found = await this.#ask(invoke);
      if (isDeepStrictEqual(found, wanted)) return [];
      return [`prefix: ${what} gave ${JSON.stringify(found)} instead of ${JSON.stringify(wanted)}`];
    });
    this.violations.push(...faults);
  }

  async #mayKill(): Promise<void> {
    if (!this.random.chance(0.15)) return;
    const { servers } = this.world;
    // Sleeps briefly, so that the crash can interrupt a background job that the last call has started.
    await this.sleep(this.random.exponential(10));
    await servers.crash(this.random);
  }

  #ask<T>(invoke: (queue: ServerQueue) => Promise<T>): Promise<T> {
    return this.world.servers.direct(invoke);
  }
}
