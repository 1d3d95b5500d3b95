/** One tenant's writes to a slow database make no call of another tenant fail (Q10). */
import { expect, test, vi } from 'vitest';
import type { Queue } from '../../src/api/queue.ts';
import { Semaphore } from '../../src/core/semaphore.ts';
import { Journal } from '../../src/storage/cassandra/journal.ts';
import { TableWriter } from '../../src/storage/cassandra/table-writer.ts';
import { fill, namesOf } from '../engine/support/parking.ts';
import { inCluster, ROOMY } from './story.ts';
import type { EventLoop } from './world/event-loop.ts';
import { setKnobs } from './world/knobs.ts';

const CLUSTER = {
  ...{ servers: 1, shards: 2, timeScale: 1_000, ...ROOMY },
  budgets: { ...ROOMY.budgets, isTenantActive: () => true },
};
const TOPICS = namesOf('evil/', 40);
const CONTENT = 'x'.repeat(10_000);

const leaseIds = async (queue: Queue, topic: string, max: number) =>
  (await queue.lease({ topics: [topic], max, maxPerTopic: max, leaseMs: 600_000 })).map(({ leaseId }) => ({ leaseId }));

/** Repeats `attack` for each of `TOPICS`, while `work` runs. */
async function beside<T>(
  loop: EventLoop,
  attack: (topic: string) => Promise<unknown>,
  work: () => Promise<T>,
): Promise<T> {
  let isOver = false;
  const attacks = TOPICS.map(async (topic) => {
    while (!isOver)
      await attack(topic).then(
        () => loop.sleep(1),
        () => loop.sleep(50),
      );
  });
  try {
    return await work();
  } finally {
    isOver = true;
    await Promise.all(attacks);
  }
}

/** Enqueues, leases and acks the tasks of another tenant. Throws if a call fails. */
async function workAsGood(queue: Queue, loop: EventLoop): Promise<void> {
  for (let round = 0; round < 20; round++) {
    await queue.enqueue('good/t', { payload: round % 2 === 0 ? 1 : CONTENT });
    const { ack } = await queue.settle({ ack: await leaseIds(queue, 'good/t', 1) });
    expect(ack).toMatchObject([{ ok: true }]);
    await loop.sleep(200);
  }
}

/** Makes the tables take one partition at a time, in `msPerRow` for each row. */
function slowDownTables(loop: EventLoop, msPerRow: number): void {
  const [{ write }, disk] = [TableWriter.prototype, new Semaphore(1)];
  vi.spyOn(TableWriter.prototype, 'write').mockImplementation(async function (this: TableWriter, rows, ...rest) {
    await disk.run(() => loop.sleep(Math.ceil(msPerRow * rows.size)));
    return write.call(this, rows, ...rest);
  });
}

function slowDownJournal(loop: EventLoop, ms: number): void {
  const { append } = Journal.prototype;
  vi.spyOn(Journal.prototype, 'append').mockImplementation(async function (this: Journal, ...record) {
    await loop.sleep(ms);
    return append.apply(this, record);
  });
}

let uniques = 0;
const FAILURE = { delayMs: 0, error: { name: 'Error', stack: 'x'.repeat(4_000) } };
const FLOODS: Readonly<Record<string, (queue: Queue, topic: string) => Promise<unknown>>> = {
  payloads: (queue, topic) => queue.enqueue(topic, Array(5).fill({ payload: CONTENT })),
  results: async (queue, topic) =>
    queue.settle({ ack: (await leaseIds(queue, topic, 5)).map((lease) => ({ ...lease, result: CONTENT })) }),
  histories: async (queue, topic) =>
    queue.settle({ nack: (await leaseIds(queue, topic, 20)).map((lease) => ({ ...lease, ...FAILURE })) }),
  receipts: (queue, topic) =>
    queue.enqueueMany(Array(100).fill({ topic, payload: 1, messageId: 'm' }), {
      producer: { id: `${uniques++}`, sequence: 0 },
    }),
  schedules: (queue, topic) => queue.setSchedule(`s${uniques++}`, { topic, pattern: '0 0 1 1 *', payload: CONTENT }),
  settings: (queue, topic) => queue.configure(`${topic}-${uniques++}`, { maxInFlight: 1 }),
};

test.each(Object.keys(FLOODS))('a flood of %s does not fill the row buffer', (name) => {
  setKnobs({ unwrittenBytes: 3_000_000, recordBytes: 100_000 });
  return inCluster(CLUSTER, async ({ queue, loop }) => {
    await fill(queue, TOPICS, 20);
    await loop.sleep(3_000);
    slowDownTables(loop, 5);
    await beside(
      loop,
      (topic) => FLOODS[name]!(queue, topic),
      () => workAsGood(queue, loop),
    );
  });
});

test('a flood of extensions does not delay commits until the store counts as down', () => {
  setKnobs({ recordBytes: 10_000 });
  return inCluster(CLUSTER, async ({ queue, loop }) => {
    await fill(queue, TOPICS, 20);
    const leases = new Map<string, readonly { readonly leaseId: string }[]>();
    for (const topic of TOPICS) leases.set(topic, await leaseIds(queue, topic, 20));
    slowDownJournal(loop, 200);
    const extend = (topic: string) => leases.get(topic)!.map((lease) => ({ ...lease, leaseMs: 600_000 }));
    await beside(
      loop,
      (topic) => queue.settle({ extend: extend(topic) }),
      () => workAsGood(queue, loop),
    );
  });
});

test('a lease succeeds behind late commits, while the store still confirms earlier ones', () =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    slowDownJournal(loop, 1_500);
    const work = async (index: number): Promise<void> => {
      await loop.sleep(200 * index);
      await Promise.all([leaseIds(queue, 'good/t', 1), queue.enqueue('evil/t', { payload: index })]);
    };
    await Promise.all(Array.from({ length: 30 }, (_, index) => work(index)));
  }));

test("another tenant's many small writes get their share of bytes beside a flood of large ones", () => {
  setKnobs({ unwrittenBytes: 6_000_000 });
  return inCluster(CLUSTER, async ({ queue, loop }) => {
    slowDownTables(loop, 0.25);
    const flood = (topic: string) => queue.enqueue(topic, Array(600).fill({ payload: 1 }));
    const enqueueSmall = async (index: number): Promise<number> => {
      await loop.sleep(5 * index);
      const begunAt = loop.now;
      await queue.enqueue('good/t', { payload: index });
      return loop.now - begunAt;
    };
    const work = () => Promise.all(Array.from({ length: 1_000 }, (_, index) => enqueueSmall(index)));
    expect(Math.max(...(await beside(loop, flood, work)))).toBeLessThan(3_000);
  });
});

test('a burst of new topics reaches the tables a few at a time', () =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    const { write } = TableWriter.prototype;
    let [underWay, most, written] = [0, 0, 0];
    vi.spyOn(TableWriter.prototype, 'write').mockImplementation(async function (this: TableWriter, ...args) {
      most = Math.max(most, ++underWay);
      await loop.sleep(2);
      await write.apply(this, args);
      [underWay, written] = [underWay - 1, written + 1];
    });
    await queue.enqueueMany(namesOf('evil/', 1_000).map((topic) => ({ topic, payload: 1 })));
    await loop.sleep(3_000);
    expect(written).toBeGreaterThanOrEqual(1_000);
    expect(most).toBeLessThan(100);
  }));

test("on a distant database, one tenant's extensions do not throttle the enqueues of another", () =>
  inCluster(CLUSTER, async ({ queue, loop }) => {
    const { write } = TableWriter.prototype;
    vi.spyOn(TableWriter.prototype, 'write').mockImplementation(function (this: TableWriter, ...args) {
      return loop.sleep(50).then(() => write.apply(this, args));
    });
    await queue.enqueueMany(namesOf('evil/', 1_000).map((topic) => ({ topic, payload: 1 })));
    const leases = await leaseIds(queue, 'evil/*', 1_000);
    const extendNext = async (): Promise<void> => {
      const some = leases.splice(0, 4);
      leases.push(...some);
      await queue.settle({ extend: some.map((lease) => ({ ...lease, leaseMs: 600_000 })) });
      await loop.sleep(100);
    };
    const longestEnqueue = async (): Promise<number> => {
      let longest = 0;
      for (let call = 0; call < 20; call++, await loop.sleep(250)) {
        const begunAt = loop.now;
        await queue.enqueue('good/t', Array(20).fill({ payload: CONTENT }));
        longest = Math.max(longest, loop.now - begunAt);
      }
      return longest;
    };
    expect(await beside(loop, extendNext, longestEnqueue)).toBeLessThan(500);
  }));

test('a pause does not wait behind the throttled enqueues of its topic', () => {
  setKnobs({ unwrittenBytes: 3_000_000, recordBytes: 100_000 });
  return inCluster(CLUSTER, async ({ queue, loop }) => {
    slowDownTables(loop, 5);
    const pause = async (): Promise<number> => {
      await loop.sleep(3_000);
      const begunAt = loop.now;
      await queue.pause('evil/t');
      return loop.now - begunAt;
    };
    expect(await beside(loop, () => FLOODS.payloads!(queue, 'evil/t'), pause)).toBeLessThan(1_000);
  });
});
