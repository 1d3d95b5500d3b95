/**
 * A model-based test: makes the same random calls on the engine and on a reference queue, and compares the results. It also
 * restarts the engine, copies the queue to another store, and audits the store.
 */
import { expect, test } from 'vitest';
import { LIST_ORDERS, TASK_STATES, type TaskInfo, type TaskInput } from '../../src/api/queue.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { copyStore } from '../../src/copy/copy.ts';
import type { QueueError } from '../../src/core/errors.ts';
import { MemoryStore, MemoryTables } from '../../src/storage/memory.ts';
import { Random } from '../simulation/random.ts';
import { allPages } from '../support/pages.ts';
import { Reference, SETTINGS, type Task } from './support/reference.ts';
import { Server } from './support/server.ts';

const SEEDS = Number(process.env.EBBMARK_TEST_SEEDS ?? 24);
const CALLS = 300;
const TOPIC = 'a/b';

const outcomeOf = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'ok',
    (error: QueueError) => error.code ?? Promise.reject(error),
  );

const shown = ({ id, state, payload, priority, attempt, maxAttempts, expiresAt }: Task | TaskInfo): string =>
  JSON.stringify({ id, state, priority, attempt, maxAttempts, expiresAt, payload }).replace(/字+/, '…');

class Comparison {
  readonly server = new Server();
  readonly reference: Reference;
  readonly random: Random;
  readonly #order: { readonly ordered: boolean; readonly stopAtDead: boolean };
  readonly #leaseIds = new Map<Task, string>();
  #payloads = 0;

  constructor(seed: number) {
    this.random = new Random(seed);
    this.#order = { ordered: seed % 2 === 1, stopAtDead: seed % 4 === 3 };
    this.reference = new Reference(this.server.clock.now, this.#order);
  }

  async start(): Promise<void> {
    await this.restart();
    await this.server.queue.configure(TOPIC, { ...SETTINGS, ...this.#order });
  }

  async restart(): Promise<void> {
    await this.server.queue?.stop();
    await this.server.start(this.random.chance(0.5) ? { cacheBytes: 1, spareTopics: 0 } : {});
  }

  /** Moves the queue to a store that keeps large content in its tasks, as Cassandra does, and from there to new tables. */
  async copy(): Promise<void> {
    const { server } = this;
    await server.queue.stop();
    const storeOn = (tables: MemoryTables) => new MemoryStore(tables, server.clock.environment.now);
    const inline = Object.assign(storeOn(new MemoryTables()), { largeBytes: Number.POSITIVE_INFINITY });
    expect((await copyStore(storeOn(server.tables), inline)).rules).toEqual([]);
    server.tables = new MemoryTables();
    expect((await copyStore(inline, storeOn(server.tables))).rules).toEqual([]);
    await server.start();
  }

  async enqueue(): Promise<void> {
    const inputs = Array.from(
      { length: this.random.pick([1, 1, 3]) },
      (): TaskInput => ({
        payload: this.#payload(),
        onDuplicate: this.random.pick(['keep', 'again', 'replace', 'replace'] as const),
        ...this.#maybe(0.8, 'messageId', ['a', 'b', 'c', 'd', 'é']),
        ...this.#maybe(0.3, 'priority', [0, 9]),
        ...this.#maybe(0.3, 'delayMs', [5_000, 30_000, 200_000]),
        ...this.#maybe(0.4, 'ttlMs', [10_000, 60_000, 600_000]),
        ...this.#maybe(0.3, 'maxAttempts', [1, 2]),
      }),
    );
    for (const [index, result] of (await this.server.queue.enqueue(TOPIC, inputs)).entries()) {
      const [outcome, task] = this.reference.enqueue(inputs[index]!);
      if (result.id === null) expect(result.code).toBe(outcome);
      else {
        const known = result.replaced ? 'replaced' : result.settled ? 'settled' : 'known';
        expect(result.deduplicated ? known : 'new').toBe(outcome);
        task!.id ||= result.id;
        expect(result.id).toBe(task!.id);
      }
    }
  }

  async lease(): Promise<void> {
    const leasable = this.reference.leasable();
    const [leased] = await this.server.queue.lease();
    if (leased === undefined) return expect(leasable.map(shown)).toEqual([]);
    expect(leasable.map(({ id }) => id)).toContain(leased.id);
    const task = leasable.find(({ id }) => id === leased.id)!;
    expect(leased.payload).toBe(task.payload);
    this.reference.lease(task);
    this.#leaseIds.set(task, leased.leaseId);
  }

  async settle(): Promise<void> {
    const { random, reference } = this;
    if (reference.in('leased').length === 0) return;
    const task = random.pick(reference.in('leased'));
    const leaseId = this.#leaseIds.get(task)!;
    const change = this.#maybe(0.3, 'payload', [this.#payload()]);
    const [delayMs, dead] = [random.pick([0, 15_000]), random.chance(0.4)];
    const kind = random.pick(['ack', 'nack', 'nack', 'release'] as const);
    const item = { ack: { result: this.#payload() }, nack: { delayMs, dead, ...change }, release: change }[kind];
    expect((await this.server.queue.settle({ [kind]: [{ leaseId, ...item }] }))[kind]).toMatchObject([{ ok: true }]);
    if (kind !== 'ack') Object.assign(task, change);
    if (kind === 'ack') reference.end(task, 'done');
    else if (kind === 'nack') reference.fail(task, delayMs, dead);
    else reference.release(task);
  }

  async cancel(): Promise<void> {
    for (const task of this.#some())
      expect(await outcomeOf(this.server.queue.cancel(TOPIC, task.id))).toBe(this.reference.cancel(task));
  }

  async reschedule(): Promise<void> {
    const change = this.random.pick([{ priority: 7 }, { delayMs: 0 }, { delayMs: 40_000, priority: 1 }]);
    for (const task of this.#some()) {
      const outcome = await outcomeOf(this.server.queue.reschedule(TOPIC, task.id, change));
      expect(outcome).toBe(this.reference.reschedule(task, change));
    }
  }

  async redrive(): Promise<void> {
    const byId = this.random.chance(0.5);
    const letters = byId ? this.#some() : this.reference.in('dead').sort((a, b) => a.position - b.position);
    const result = await this.server.queue.redrive(TOPIC, byId ? { ids: letters.map(({ id }) => id) } : {});
    const refused = letters.map((task) => this.reference.redrive(task)).filter((outcome) => outcome !== 'ok');
    expect(result.refused.map(({ code }) => code).sort()).toEqual(refused.sort());
    expect(result.redriven).toBe(letters.length - refused.length);
  }

  async purge(): Promise<void> {
    const forget = this.random.chance(0.5);
    await this.server.queue.purge(this.random.pick([TOPIC, 'a/*']), { forget });
    this.reference.purge(forget);
  }

  async pass(): Promise<void> {
    await this.server.pass(this.random.pick([1_000, 7_000, 7_000, 25_000, 130_000]));
  }

  /** Reads all tasks by their ids, and some through a list. */
  async compareTasks(): Promise<void> {
    const { random, reference, server } = this;
    for (const task of reference.tasks) {
      const found = await server.queue.task(TOPIC, task.id).then(shown, ({ code }: QueueError) => code);
      expect(found).toBe(reference.isKept(task) ? shown(task) : 'task-not-found');
    }
    const filter = { ...this.#maybe(0.6, 'state', TASK_STATES), ...this.#maybe(0.3, 'contains', ['no. 1']) };
    const request = { ...filter, order: random.pick(LIST_ORDERS), limit: random.pick([2, 100]) };
    const pages = await allPages((from) => server.queue.tasks(TOPIC, { ...request, ...from }));
    const listed = pages.flatMap((page) => page.tasks);
    const isAsked = ({ state, payload }: Task): boolean =>
      state === (filter.state ?? state) && String(payload).includes(filter.contains ?? '');
    const asked = reference.tasks.filter((task) => reference.isKept(task) && isAsked(task));
    expect(listed.map(shown).sort()).toEqual(asked.map(shown).sort());
    expect((await server.queue.workers()).leases).toHaveLength(reference.in('leased').length);
    expect((await auditStore(server.store)).rules).toEqual([]);
  }

  async compareCounts(): Promise<void> {
    await this.server.pass(0);
    this.reference.goTo(this.server.clock.now);
    const states = ['ready', 'delayed', 'leased', 'dead'] as const;
    const { counts } = await this.server.queue.topic(TOPIC);
    expect(states.map((state) => counts[state])).toEqual(states.map((state) => this.reference.in(state).length));
  }

  /** Picks one of the latest tasks. Returns an empty list if there is no task. */
  #some(): readonly Task[] {
    return this.reference.tasks.length === 0 ? [] : [this.random.pick(this.reference.tasks.slice(-8))];
  }

  /** Returns a unique payload. Some payloads are large enough for the content table. */
  #payload(): string {
    return `${'字'.repeat(this.random.pick([0, 0, 5_000]))}no. ${this.#payloads++}`;
  }

  #maybe<K extends string, V>(chance: number, name: K, values: readonly V[]): Partial<Record<K, V>> {
    return this.random.chance(chance) ? ({ [name]: this.random.pick(values) } as Record<K, V>) : {};
  }
}

test.each(Array.from({ length: SEEDS }, (_, seed) => seed))('seed %i', async (seed) => {
  const comparison = new Comparison(seed);
  await comparison.start();
  for (let index = 0; index < CALLS; index++) {
    const call = comparison.random.weighted({
      ...{ enqueue: 20, lease: 20, settle: 18, cancel: 4, reschedule: 7, redrive: 6 },
      ...{ purge: 1, pass: 12, restart: 3, copy: 1, compareTasks: 3 },
    });
    await comparison[call]();
    await comparison.compareCounts();
  }
  await comparison.compareTasks();
});
