/** Compares leases by topic, prefix and priority with a simple reference model, while tasks come and go. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { TestQueue } from '../../src/testing/index.ts';

const NAMES = ['a/1', 'a/2', 'a/3', 'ab', 'b/1', 'b/2', 'c'] as const;
const SELECTIONS = [['a/*'], ['a*'], ['b/*', 'c'], ['c', 'a/1', 'x*'], ['*'], null] as const;

type Selection = (typeof SELECTIONS)[number];

/** The reference model: the ready tasks, and a round robin of their topics. */
class List {
  readonly #ready: { readonly topic: string; readonly priority: number }[] = [];
  /** When each topic, or one priority of a topic, last went to the back. */
  readonly #turns = new Map<string, number>();
  #clock = 0;

  put(topic: string, priority: number): void {
    if (!this.#ready.some((task) => task.topic === topic)) this.#turns.set(topic, ++this.#clock);
    this.#ready.push({ topic, priority });
  }

  #asked(selection: Selection) {
    const matches = (one: string, topic: string) =>
      one.endsWith('*') ? topic.startsWith(one.slice(0, -1)) : topic === one;
    return this.#ready.filter(({ topic }) => selection?.some((one) => matches(one, topic)) ?? true);
  }

  /** Returns the topic that the next lease must serve. @param only null: any priority */
  next(selection: Selection, only: number | null): string | null {
    const turnOf = ({ topic = '', priority = 0 }) =>
      Math.max(this.#turns.get(topic)!, this.#turns.get(`${topic} ${priority}`) ?? 0);
    const asked = this.#asked(selection).filter(({ priority }) => priority === (only ?? priority));
    return asked.sort((a, b) => turnOf(a) - turnOf(b))[0]?.topic ?? null;
  }

  highest(selection: Selection): number {
    return Math.max(...this.#asked(selection).map(({ priority }) => priority));
  }

  /** A lease for one priority leaves the other priorities of the topic in their place. */
  take(topic: string, priority: number, only: number | null): void {
    const own = this.#ready.filter((task) => task.topic === topic);
    this.#ready.splice(this.#ready.indexOf(own.find((task) => task.priority === priority)!), 1);
    const hasExcluded = only !== null && own.some((task) => task.priority !== only);
    this.#turns.set(hasExcluded ? `${topic} ${only}` : topic, ++this.#clock);
  }
}

const step = fc.oneof(
  fc.record({
    kind: fc.constant('put' as const),
    topic: fc.constantFrom(...NAMES),
    priority: fc.integer({ min: 4, max: 6 }),
  }),
  fc.record({ kind: fc.constant('fair' as const), selection: fc.constantFrom(...SELECTIONS) }),
  fc.record({ kind: fc.constant('highest' as const), selection: fc.constantFrom(...SELECTIONS) }),
  fc.record({
    kind: fc.constant('tier' as const),
    selection: fc.constantFrom(...SELECTIONS),
    tier: fc.integer({ min: 4, max: 6 }),
  }),
  // Wait long enough for an idle topic to be evicted.
  fc.record({ kind: fc.constant('rest' as const) }),
);

test('a lease serves the selected topic that has waited longest, or the highest tier', async () => {
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 80, size: 'max' }), async (steps) => {
      const queue = await TestQueue.start();
      const list = new List();
      // These topics have a short retention, so the wait also deletes their settled tasks.
      for (const topic of ['a/1', 'b/2']) await queue.configure(topic, { retentionMs: 300_000 });
      for (const one of steps) {
        if (one.kind === 'rest') {
          await queue.advance(420_000);
          continue;
        }
        if (one.kind === 'put') {
          await queue.enqueue(one.topic, { payload: 1, priority: one.priority });
          list.put(one.topic, one.priority);
          continue;
        }
        const topics = one.selection === null ? {} : { topics: one.selection };
        const order = one.kind === 'highest' ? { order: 'priority' as const } : {};
        const priorities = one.kind === 'tier' ? { priorities: [one.tier] } : {};
        const [task] = await queue.lease({ ...topics, ...order, ...priorities });
        const only = one.kind === 'tier' ? one.tier : one.kind === 'highest' ? list.highest(one.selection) : null;
        expect(task?.topic ?? null).toBe(list.next(one.selection, only));
        if (task === undefined) continue;
        if (only !== null) expect(task.priority).toBe(only);
        list.take(task.topic, task.priority, only);
        await queue.settle({ ack: [{ leaseId: task.leaseId }] });
      }
      await queue.stop();
    }),
    { numRuns: 300 },
  );
});

test('more than a thousand different selections are all served', async () => {
  const queue = await TestQueue.start();
  const topics = Array.from({ length: 1_200 }, (_, index) => `t${index}/x`);
  for (let round = 0; round < 2; round++) {
    for (const topic of topics) await queue.enqueue(topic, { payload: round });
    for (const topic of topics) {
      const [task] = await queue.lease({ topics: [`${topic.slice(0, -1)}*`] });
      expect(task).toMatchObject({ topic, payload: round });
      await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    }
  }
  await queue.stop();
});
