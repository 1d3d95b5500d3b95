/** The conformance suite of the outbox, for all databases. */
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { expect, onTestFinished, test, vi } from 'vitest';
import type { Client, Task } from '../../src/client/index.ts';
import type { LeasedTask, Queue } from '../../src/index.ts';
import type { OutboxDatabase } from '../../src/outbox/database.ts';
import { Outbox } from '../../src/outbox/index.ts';
import { clientFor } from '../client/support/queue.ts';
import { serverForTest } from '../http/support/server.ts';
import { memoryQueue } from '../support/memory-queue.ts';

export interface World<T> {
  readonly database: OutboxDatabase<T>;
  /** Runs `work` in an application transaction, and rolls back if it throws. */
  transaction(work: (transaction: T) => unknown): Promise<void>;
  /** Inserts a word into an application table. */
  note(transaction: T, word: string): unknown;
  notes(): Promise<readonly string[]>;
}

const WAIT = { timeout: 60_000, interval: 20 };

/** Runs a relay until the test is over. */
export const relay = <T>(outbox: Outbox<T>, queue: Queue | Client | string) => {
  const stop = new AbortController();
  const errors: unknown[] = [];
  const ended = outbox.relay(queue, { signal: stop.signal, onError: (error) => errors.push(error) });
  const end = async () => {
    stop.abort();
    await ended;
  };
  onTestFinished(end);
  return { errors, end };
};

export function outboxTests<T>(open: () => Promise<World<T>>): void {
  const start = async () => {
    const world = await open();
    const outbox = new Outbox(world.database);
    await outbox.prepare();
    await outbox.prepare();
    const queue = await memoryQueue();
    return { ...world, outbox, queue };
  };

  const take = async (queue: Queue, count: number): Promise<readonly LeasedTask[]> => {
    const tasks: LeasedTask[] = [];
    while (tasks.length < count) tasks.push(...(await queue.lease({ max: count - tasks.length, waitMs: 60_000 })));
    return tasks;
  };

  test('a task comes with its transaction, or not at all', async () => {
    const { outbox, queue, transaction, note, notes } = await start();
    relay(outbox, queue);
    const options = { priority: 7, messageId: 'order-1', metadata: { shop: 'north' } };
    await expect(
      transaction(async (open) => {
        await note(open, 'rolled back');
        await outbox.publish(open, 'mail/receipt', 'never');
        throw new Error('no money');
      }),
    ).rejects.toThrow('no money');
    await transaction(async (open) => {
      await note(open, 'committed');
      await outbox.publish(open, 'mail/receipt', { order: 1 }, options);
      await outbox.publish(open, 'images/resize', new Uint8Array([0, 1, 255]));
    });
    const tasks = await take(queue, 2);
    expect(tasks.find(({ topic }) => topic === 'mail/receipt')).toMatchObject({ payload: { order: 1 }, ...options });
    expect(tasks.find(({ topic }) => topic === 'images/resize')!.payload).toEqual(new Uint8Array([0, 1, 255]));
    expect(await notes()).toEqual(['committed']);
    expect(queue.status()).toMatchObject({ enqueued: 2 });
  });

  test('the tasks of a transaction keep their order, each once, over relays that fail', async () => {
    const { outbox, queue, transaction, database } = await start();
    for (let from = 0; from < 300; from += 100) {
      await transaction(async (open) => {
        for (let index = from; index < from + 100; index++) await outbox.publish(open, 'steps', index);
      });
    }
    // Simulate a relay that dies after its enqueue: the rows remain, and the next relay sends them again.
    let failures = 3;
    const remove = vi.spyOn(database, 'remove').mockImplementation(async (ids) => {
      if (failures-- > 0) throw new Error('the connection is gone');
      remove.mockRestore();
      await database.remove(ids);
    });
    const { errors } = relay(outbox, queue);
    relay(outbox, queue);
    const tasks = await take(queue, 300);
    expect(tasks.map(({ payload }) => payload)).toEqual(Array.from({ length: 300 }, (_, index) => index));
    await vi.waitFor(async () => expect(await database.waiting(10, [])).toEqual([]), WAIT);
    expect(errors.length).toBeLessThanOrEqual(3);
    expect(queue.status()).toMatchObject({ enqueued: 300, leased: 300, ready: 0 });
  });

  test('a task that the queue refuses, and a topic that is full, hold up no other', async () => {
    const { outbox, queue, transaction } = await start();
    await queue.configure('small', { maxWaiting: 1 });
    const { errors } = relay(outbox, queue);
    await transaction(async (open) => {
      for (let index = 0; index < 3; index++) await outbox.publish(open, 'small', index);
      await outbox.publish(open, 'steps', 'bad', { priority: 77 });
      await outbox.publish(open, 'steps', 'good');
    });
    const [good] = await queue.lease({ topics: ['steps'], waitMs: 60_000 });
    expect(good!.payload).toBe('good');
    await vi.waitFor(() => expect(String(errors)).toMatch(/invalid-input.*priority/), WAIT);
    const small: unknown[] = [];
    while (small.length < 3) {
      for (const { leaseId, payload } of await queue.lease({ topics: ['small'], waitMs: 60_000 })) {
        small.push(payload);
        await queue.settle({ ack: [{ leaseId }] });
      }
    }
    expect(small).toEqual([0, 1, 2]);
  });

  test('a small task does not overtake one that waits for room in an ordered topic', async () => {
    const { outbox, queue, transaction } = await start();
    await queue.configure('steps', { ordered: true, maxWaitingBytes: 3_000 });
    const steps = ['1'.repeat(2_000), '2'.repeat(2_000), '3'];
    await transaction(async (open) => {
      for (const step of steps) await outbox.publish(open, 'steps', step);
    });
    relay(outbox, queue);
    for (const step of steps) {
      const [task] = await take(queue, 1);
      expect(task!.payload).toBe(step);
      await queue.settle({ ack: [{ leaseId: task!.leaseId }] });
    }
  });

  test('the effects of a handler happen once', async () => {
    const { outbox, queue, note, notes } = await start();
    // The longest message id, which PostgreSQL cannot compress.
    await queue.enqueue('orders', { payload: 1, messageId: randomBytes(1_536).toString('base64url') });
    const [task] = await queue.lease();
    const handler = outbox.once(async ({ id }: LeasedTask, open) => {
      await note(open, id);
      return { charged: true };
    });
    await expect(handler(task!)).resolves.toEqual({ charged: true });
    // Simulate a worker that died before its ack: two other workers receive the task.
    await expect(Promise.all([handler(task!), handler(task!)])).resolves.toEqual([
      { charged: true },
      { charged: true },
    ]);
    expect(await notes()).toEqual([task!.id]);
    const failing = outbox.once(async (_: { topic: string; id: string }, open) => {
      await note(open, 'half');
      throw new Error('no');
    });
    await expect(failing({ topic: 'orders', id: 'other' })).rejects.toThrow('no');
    expect(await notes()).toEqual([task!.id]);
  });

  test.each<readonly [string, (task: Task) => unknown]>([
    ['snoozes its task', (task) => task.snooze(1)],
    ['releases its task without waiting', (task) => void task.release()],
    ['returns an Error', () => new Error('not yet')],
    ['fails its task', (task) => task.fail('not yet')],
    ['ignores that the queue refuses its snooze', (task) => task.snooze(1, { priority: 77 }).catch(() => {})],
    ['returns when its attempt is aborted', ({ signal }) => signal.aborted || once(signal, 'abort')],
    ['acknowledges before the commit', (task) => task.success().then(() => Promise.reject(new Error('crash')))],
    ['saves progress that a rollback would not undo', (task) => task.saveProgress(1)],
  ])('a handler that %s stores nothing, and runs again', async (name, leave) => {
    const { outbox, queue, note, notes } = await start();
    await queue.configure('orders', { backoffMs: 1 });
    await queue.enqueue('orders', { payload: 1 });
    const client = clientFor(queue, { onError() {} });
    let runs = 0;
    const handler = outbox.once(async (task: Task, open) => {
      await note(open, `run ${++runs}`);
      return runs === 1 ? ((await leave(task)) as undefined) : undefined;
    });
    const subscriber = client.subscriber('orders');
    void subscriber.run(handler);
    if (name.includes('aborted')) {
      await vi.waitFor(() => expect(runs).toBe(1), WAIT);
      await subscriber.drain({ timeoutMs: 0 }).catch(() => {});
      void client.subscriber('orders').run(handler);
    }
    expect(await queue.drained('orders', { timeoutMs: WAIT.timeout })).toBe(true);
    await client.drain();
    expect(await notes()).toEqual(['run 2']);
  });

  test('payloads arrive unchanged, through a client', async () => {
    const { outbox, transaction } = await start();
    const { queue, url } = await serverForTest();
    const client = clientFor(url);
    const payloads = ['a\0b', 'ab😀'.slice(0, 3), '\\u0000', '\\\udc00😀', 2 ** 60, 0.1 + 0.2, 'x'.repeat(900_000)];
    await transaction(async (open) => {
      for (const payload of payloads) await outbox.publish(open, 'odd', { payload });
    });
    relay(outbox, client);
    expect((await take(queue, payloads.length)).map(({ payload }) => payload)).toEqual(
      payloads.map((payload) => ({ payload })),
    );
  });

  test('a task that would arrive changed, twice or never stays in the outbox, and holds up no other', async () => {
    const { outbox, database, transaction } = await start();
    const { queue, url } = await serverForTest();
    const client = clientFor(url);
    const refused = [
      '"payload":{"id":1780921717355446273}',
      '"payload":12345678901234.56789',
      '"payload":1,"onDuplicate":"again"',
      '"bytes":"no base64!"',
    ];
    await transaction(async (open) => {
      for (const fields of refused) await database.add(open, `{"topic":"odd",${fields}}`);
      for (const mebibytes of [2, 15]) await outbox.publish(open, 'odd', 'x'.repeat(mebibytes * 2 ** 20));
      await database.add(open, '{"topic":"odd","payload":"last","messageId":null}');
    });
    // The relay has only some of the large tasks in memory at once.
    expect(await database.waiting(10, [])).toHaveLength(6);
    const { errors } = relay(outbox, client);
    expect(await take(queue, 1)).toMatchObject([{ payload: 'last' }]);
    expect(errors.filter((error) => String(error).includes('stays in ebbmark_outbox'))).toHaveLength(6);
  });

  test('the callbacks of a failed handler store nothing', async () => {
    const { outbox, note, notes } = await start();
    const late: Promise<unknown>[] = [];
    const { promise: hasFailed, resolve: goOn } = Promise.withResolvers<void>();
    const handler = outbox.once((_, open) => {
      late.push(hasFailed.then(() => note(open, 'late')));
      return Promise.all([note(open, 'early'), ...late, Promise.reject(new Error('no'))]);
    });
    await expect(handler({ topic: 'orders', id: '1' })).rejects.toThrow('no');
    goOn();
    await expect(late[0]).rejects.toThrow('the transaction has ended');
    expect(await notes()).toEqual([]);
  });

  test('a handler that hangs does not keep its task from the next worker', async () => {
    const { outbox, note, notes } = await start();
    const task = { topic: 'orders', id: '1' };
    await expect(outbox.once(() => new Promise(() => {}), { timeoutMs: 50 })(task)).rejects.toThrow(
      /took longer|timeout/,
    );
    await outbox.once(async (_, open) => void (await note(open, 'second')))(task);
    expect(await notes()).toEqual(['second']);
  });

  test('a relay that ends lets the next one begin at once', async () => {
    const { outbox, queue, database } = await start();
    const first = relay(outbox, queue);
    await vi.waitFor(async () => expect(await database.lead('another', 1)).toBe(false), WAIT);
    await first.end();
    expect(await database.lead('another', 1)).toBe(true);
  });

  test('a second step of once for the same task fails aloud, also after a redelivery', async () => {
    const { outbox, note, notes } = await start();
    const step = (word: string) => outbox.once(async (_, open) => void (await note(open, word)));
    const [reserve, confirm] = [step('reserved'), step('confirmed')];
    for (const task of [1, 2].map(() => ({ topic: 'orders', id: '1' }))) {
      await reserve(task);
      await expect(confirm(task)).rejects.toThrow('only one step');
    }
    expect(await notes()).toEqual(['reserved']);
  });
}
