/** A comparison makes the same random calls on a queue and on the reference queue. It throws if their answers differ. */
import { deepStrictEqual as equal, ok } from 'node:assert';
import { LIST_ORDERS, type Queue, TASK_STATES, type TaskInfo, type TaskInput } from '../../../src/api/queue.ts';
import type { QueueError } from '../../../src/core/errors.ts';
import { KNOBS } from '../../../src/core/knobs.ts';
import { PURGED_REASON } from '../../../src/engine/state/transitions.ts';
import type { Random } from '../../simulation/random.ts';
import { allPages } from '../../support/pages.ts';
import { Reference, SETTINGS, type Task } from './reference.ts';

/** All compared topics begin with this. */
export const COMPARED_PREFIX = 'reference/';

/** The weights of the calls that change the queue. */
export const CHANGES = {
  ...{ enqueue: 20, lease: 20, settle: 20 },
  ...{ cancel: 3, cancelTasks: 2, reschedule: 7, redrive: 6, purge: 1 },
};

export interface Compared {
  ask<T>(invoke: (queue: Queue) => Promise<T>): Promise<T>;
  /** The parent of the compared topic. Default: `COMPARED_PREFIX`. */
  readonly prefix?: string;
  /** Whether faults are injected. A lease may then miss a ready task, and a list may miss a purged one. */
  readonly hasFaults?: boolean;
  /** Whether unwritten rows may fill the store's buffer. A call that it refuses must then change nothing. */
  readonly mayBeFull?: boolean;
  readonly startsAt: number;
  /** Each delay and time to live is a multiple of this, and times are compared in this unit. */
  readonly unitMs: number;
  readonly order: { readonly ordered: boolean; readonly stopAtDead: boolean };
}

const MESSAGE_IDS = ['a', 'b', 'é', 'debounced0', 'debounced1'];
const ON_DUPLICATE = ['keep', 'again', 'replace', 'replace'] as const;

const codeOf = (error: QueueError) => error.code ?? Promise.reject(error);
const outcomeOf = (call: Promise<unknown>): Promise<string> => call.then(() => 'ok', codeOf);

export class Comparison {
  readonly reference: Reference;
  readonly topic: string;
  /** The topic and its prefix. Calls that accept both pick one at random. */
  readonly #names: readonly string[];
  readonly #random: Random;
  readonly #target: Compared;
  readonly #leaseIds = new Map<Task, string>();
  #payloads = 0;

  constructor(random: Random, target: Compared) {
    this.#random = random;
    this.#target = target;
    const { prefix = COMPARED_PREFIX } = target;
    this.topic = `${prefix}topic`;
    this.#names = [this.topic, `${prefix}*`];
    this.reference = new Reference(target.startsAt, target.order);
  }

  async configure(): Promise<void> {
    const name = this.#random.pick(this.#names);
    await this.#target.ask((queue) => queue.configure(name, { ...SETTINGS, ...this.#target.order }));
    // Creates the topic, so that reads find it.
    await this.#target.ask((queue) => queue.configure(this.topic, { weight: 2 }));
  }

  async enqueue(): Promise<void> {
    const inputs = Array.from({ length: this.#random.pick([1, 1, 3]) }, () => this.#input());
    const results = await this.#target.ask((queue) => queue.enqueue(this.topic, inputs));
    for (const [index, result] of results.entries()) {
      if (result.id === null && result.code === 'store-full' && this.#target.mayBeFull) continue;
      const [outcome, task] = this.reference.enqueue(inputs[index]!);
      if (result.id === null) equal(result.code, outcome);
      else {
        const known = result.replaced ? 'replaced' : result.settled ? 'settled' : 'known';
        equal(result.deduplicated ? known : 'new', outcome);
        task!.id ||= result.id;
        equal(result.id, task!.id);
      }
    }
  }

  async lease(): Promise<void> {
    const leasable = this.reference.leasable();
    const [leased] = await this.#target.ask((queue) => queue.lease({ topics: [this.topic] }));
    if (leased === undefined && this.#target.hasFaults) return;
    if (leased === undefined) return equal([], leasable.map(this.#shown));
    const task = leasable.find(({ id }) => id === leased.id);
    ok(task, `${leased.id} was leased instead of one of [${leasable.map(({ id }) => id)}]`);
    equal([leased.payload, leased.progress], [task.payload, task.progress]);
    this.reference.lease(task);
    this.#leaseIds.set(task, leased.leaseId);
  }

  async settle(): Promise<void> {
    const [random, reference] = [this.#random, this.reference];
    if (reference.in('leased').length === 0) return;
    const task = random.pick(reference.in('leased'));
    const leaseId = this.#leaseIds.get(task)!;
    const change = this.#maybe(0.3, 'payload', [this.#payload()]);
    const [delayMs, dead] = [this.#inUnits(random.pick([0, 15_000])), random.chance(0.4)];
    const kind = random.pick(['ack', 'nack', 'nack', 'release'] as const);
    const item = { ack: { result: this.#payload() }, nack: { delayMs, dead, ...change }, release: change }[kind];
    const progress = random.chance(0.3) ? [{ leaseId, position: this.#payloads++ }] : [];
    const answer = await this.#target.ask((queue) => queue.settle({ progress, [kind]: [{ leaseId, ...item }] }));
    task.progress = progress[0]?.position ?? task.progress;
    // A full store refuses a larger payload. The task then stays leased.
    const grows = kind !== 'ack' && Buffer.byteLength(change.payload ?? '') > Buffer.byteLength(String(task.payload));
    if (grows && this.#target.mayBeFull && answer[kind].some((one) => !one.ok && one.code === 'store-full')) return;
    equal(answer[kind], [{ leaseId, ok: true }]);
    if (kind !== 'ack') Object.assign(task, change);
    if (kind === 'ack') reference.end(task, 'done');
    else if (kind === 'nack') reference.fail(task, delayMs, dead);
    else reference.release(task);
  }

  async cancel(): Promise<void> {
    for (const task of this.#some()) {
      const outcome = await outcomeOf(this.#target.ask((queue) => queue.cancel(this.topic, task.id)));
      equal(outcome, this.reference.cancel(task));
    }
  }

  async cancelTasks(): Promise<void> {
    const tasks = [...this.#some(), ...this.#some()];
    if (tasks.length === 0) return;
    const ids = tasks.map(({ id }) => id);
    const { cancelled, refused } = await this.#target.ask((queue) => queue.cancelTasks(this.topic, { ids }));
    const codes = tasks.map((task) => this.reference.cancel(task)).filter((outcome) => outcome !== 'ok');
    equal([cancelled, refused.map(({ code }) => code)], [ids.length - codes.length, codes]);
  }

  async reschedule(): Promise<void> {
    const change = this.#random.pick([
      { priority: 7 },
      { delayMs: 0 },
      { delayMs: this.#inUnits(40_000), priority: 1 },
    ]);
    for (const task of this.#some()) {
      const outcome = await outcomeOf(this.#target.ask((queue) => queue.reschedule(this.topic, task.id, change)));
      if (outcome === 'store-full' && this.#target.mayBeFull) continue;
      equal(outcome, this.reference.reschedule(task, change));
    }
  }

  async redrive(): Promise<void> {
    const byId = this.#random.chance(0.5);
    const letters = byId ? this.#some() : this.reference.in('dead').sort((a, b) => a.position - b.position);
    const request = byId ? { ids: letters.map(({ id }) => id) } : {};
    const result = await this.#target.ask((queue) => queue.redrive(this.topic, request));
    const refused = letters.map((task) => this.reference.redrive(task)).filter((outcome) => outcome !== 'ok');
    equal(result.refused.map(({ code }) => code).sort(), refused.sort());
    equal(result.redriven, letters.length - refused.length);
  }

  async purge(): Promise<void> {
    const [forget, name] = [this.#random.chance(0.5), this.#random.pick(this.#names)];
    await this.#target.ask((queue) => queue.purge(name, { forget }));
    this.reference.purge(forget);
  }

  /** Reads all tasks by their ids, and some through a list. */
  async compareTasks(): Promise<void> {
    const [random, reference, shown, { ask }] = [this.#random, this.reference, this.#shown, this.#target];
    for (const task of reference.tasks) {
      const found = await ask((queue) => queue.task(this.topic, task.id)).then(shown, codeOf);
      equal(found, reference.isKept(task) ? shown(task) : 'task-not-found');
    }
    const filter = { ...this.#maybe(0.6, 'state', TASK_STATES), ...this.#maybe(0.3, 'contains', ['no. 1']) };
    const request = { ...filter, order: random.pick(LIST_ORDERS), limit: random.pick([2, 100]) };
    const list = async () =>
      (await allPages((from) => ask((queue) => queue.tasks(this.topic, { ...request, ...from })))).flatMap(
        ({ tasks }) => tasks,
      );
    const listed = await list();
    const isAsked = ({ state, payload }: Task): boolean =>
      state === (filter.state ?? state) && String(payload).includes(filter.contains ?? '');
    const asked = reference.tasks.filter((task) => reference.isKept(task) && isAsked(task));
    // After a fault, a purge ends in the background. It moves delayed tasks into their logs, perhaps behind the cursor
    // of the list. Each moves only once, so a second list must have it.
    if (this.#target.hasFaults && listed.length < asked.length) {
      const ids = new Set(listed.map(({ id }) => id));
      listed.push(...(await list()).filter(({ id, reason }) => reason === PURGED_REASON && !ids.has(id)));
    }
    equal(listed.map(shown).sort(), asked.map(shown).sort());
  }

  async compareCounts(): Promise<void> {
    const states = ['ready', 'delayed', 'leased', 'dead'] as const;
    const { counts } = await this.#target.ask((queue) => queue.topic(this.topic));
    equal(
      states.map((state) => `${counts[state]} ${state}`),
      states.map((state) => `${this.reference.in(state).length} ${state}`),
    );
  }

  readonly #inUnits = (ms: number): number => Math.ceil(ms / this.#target.unitMs) * this.#target.unitMs;

  readonly #shown = ({ id, state, payload, priority, attempt, maxAttempts, expiresAt }: Task | TaskInfo): string => {
    const expiry = expiresAt && Math.floor((expiresAt - this.#target.startsAt) / this.#target.unitMs);
    return JSON.stringify({ id, state, priority, attempt, maxAttempts, expiry, payload }).replace(/字+/, '…');
  };

  #input(): TaskInput {
    const { messageId } = this.#maybe(0.8, 'messageId', MESSAGE_IDS);
    // The audit (`audit.ts`) lets only a task whose id begins with `debounced` give that id away while it runs.
    const isDebounced = messageId?.startsWith('debounced') && this.#random.chance(0.7);
    // A task that waits for a running one gets no time to live, because no timer ends it before that task has ended.
    const ttlChance = this.reference.runningWith(messageId) === null ? 0.4 : 0;
    return {
      payload: this.#payload(),
      ...(messageId !== undefined && {
        messageId,
        onDuplicate: isDebounced ? 'debounce' : this.#random.pick(ON_DUPLICATE),
      }),
      ...this.#maybe(0.3, 'priority', [0, 9]),
      ...this.#maybe(0.3, 'delayMs', [0, 5_000, 30_000, 200_000].map(this.#inUnits)),
      ...this.#maybe(0.2, 'maxDelayMs', [0, 8_000, 50_000].map(this.#inUnits)),
      ...this.#maybe(ttlChance, 'ttlMs', [10_000, 60_000, 600_000].map(this.#inUnits)),
      ...this.#maybe(0.3, 'maxAttempts', [1, 2]),
    };
  }

  /** Picks one of the latest tasks. Returns an empty list if there is no task. */
  #some(): readonly Task[] {
    return this.reference.tasks.length === 0 ? [] : [this.#random.pick(this.reference.tasks.slice(-8))];
  }

  /** Returns a unique payload. Some payloads are large enough for the content table, and take a few of its chunks. */
  #payload(): string {
    return `${'字'.repeat(this.#random.pick([0, 0, Math.min(5_000, 5 * KNOBS.chunkCharacters)]))}no. ${this.#payloads++}`;
  }

  #maybe<K extends string, V>(chance: number, name: K, values: readonly V[]): Partial<Record<K, V>> {
    return this.#random.chance(chance) ? ({ [name]: this.#random.pick(values) } as Record<K, V>) : {};
  }
}
