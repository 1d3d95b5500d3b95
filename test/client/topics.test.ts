/** Topics with the types of their payloads; what is wrong in types is checked by tsc. */
import type { StandardSchemaV1 } from '@standard-schema/spec';
import { describe, expect, expectTypeOf, it } from 'vitest';
import { z } from 'zod';
import {
  type BatchOptions,
  Client,
  defineTopics,
  type Publisher,
  type SubscriberOptions,
} from '../../src/client/index.ts';
import { onBoth, untilState } from './support/queue.ts';

const topics = defineTopics({
  'mail.welcome': z.object({ to: z.string().includes('@'), copies: z.number().int().default(1) }),
  'mail.bill': z.object({ cents: z.number().int() }),
  'crawl/*': z.object({ url: z.string() }),
  'crawl/slow/*': z.object({ url: z.string(), after: z.string().transform((text) => new Date(text)) }),
});

interface Mail {
  to: string;
}
interface Receipt {
  sent: string;
}
interface Types {
  'mail/welcome': { payload: Mail; result: Receipt };
  'mail/bill': { payload: { cents: number }; result: number };
  'crawl/*': { payload: string };
  'crawl/slow/*': { payload: string[] };
}

/** Nothing but what the standard asks for. */
const even: StandardSchemaV1<number, number> = {
  '~standard': {
    version: 1,
    vendor: 'test',
    validate: async (value) =>
      typeof value === 'number' && value % 2 === 0 ? { value } : { issues: [{ message: `${value} is not even` }] },
  },
};

onBoth('typed topics', (it) => {
  it('give the worker the payload as the schema has parsed it', async ({ connect, queue }) => {
    const client = connect({ topics });
    const publisher = client.publisher();
    const welcome = await publisher.publish('mail.welcome', { to: 'ada@example.org' });
    const slow = await publisher.publish('crawl/slow/example.org', { url: '/', after: '2026-01-01T00:00:00Z' });
    // As it was given, on the way.
    expect((await queue.task('mail.welcome', welcome.id)).payload).toEqual({ to: 'ada@example.org' });
    void client.subscriber('mail.welcome').run((task) => {
      expectTypeOf(task.payload).toEqualTypeOf<{ to: string; copies: number }>();
      expectTypeOf(task.topic).toEqualTypeOf<'mail.welcome'>();
      return task.payload;
    });
    void client.subscriber('crawl/slow/*').run((task) => task.payload.after.getTime());
    expect(await welcome.result()).toEqual({ to: 'ada@example.org', copies: 1 });
    expect(await slow.result()).toBe(Date.parse('2026-01-01'));
  });

  it('check a payload in the form that the worker gets', async ({ connect }) => {
    const schemas = { date: z.date(), coerced: z.coerce.date(), bytes: z.instanceof(Uint8Array) };
    const publisher = connect({ topics: schemas }).publisher();
    await expect(publisher.publish('date', new Date())).rejects.toThrow('expected date, received string');
    await publisher.publish('coerced', new Date());
    await publisher.publish('bytes', new Uint8Array(1));
  });

  it('refuse an invalid payload before sending it, with each issue', async ({ connect, queue }) => {
    const publisher = connect({ topics }).publisher();
    const refused = publisher.publish('mail.welcome', { to: 'nobody', copies: 1.5 });
    await expect(refused).rejects.toMatchObject({
      code: 'invalid-input',
      issues: [{ path: '/payload/to' }, { path: '/payload/copies' }],
    });
    await expect(refused).rejects.toThrow(
      /The payload does not fit mail.welcome: \/payload\/to: .*; \/payload\/copies: /,
    );
    // @ts-expect-error not the type of this topic
    await expect(publisher.publish('mail.bill', { to: 'ada@example.org' })).rejects.toThrow(/does not fit mail.bill/);
    // @ts-expect-error no such topic
    await expect(publisher.publish('mail.other', 1)).rejects.toThrow(
      /"mail.other" is not a topic that this client defines; for example: mail.welcome, mail.bill, crawl\/slow\/\*/,
    );
    expect(queue.status().enqueued).toBe(0);
  });

  it('make an invalid payload a dead letter without running the handler', async ({ connect, queue }) => {
    const client = connect({ topics });
    const misfit = await connect().publisher().publish('mail.bill', { cents: 'many' });
    const good = await client.publisher().publish('mail.bill', { cents: 7 });
    const seen = Promise.withResolvers<unknown>();
    void client.subscriber('mail.bill').run((task) => seen.resolve(task.payload));
    expect(await seen.promise).toEqual({ cents: 7 });
    await good.result();
    expect(await untilState(queue, 'mail.bill', misfit.id, 'dead')).toMatchObject({
      attempt: 1,
      reason: expect.stringMatching(/^The payload does not fit mail.bill: \/payload\/cents: /),
    });
  });

  it('of several names are told apart by the topic', async ({ connect }) => {
    const client = connect({ topics });
    const publisher = client.publisher();
    void client
      .subscriber(['mail.welcome', 'mail.bill'])
      .run((task) => (task.topic === 'mail.bill' ? task.payload.cents : task.payload.to));
    const bill = await publisher.publish('mail.bill', { cents: 3 });
    const welcome = await publisher.publish('mail.welcome', { to: 'a@b' });
    expect([await bill.result(), await welcome.result()]).toEqual([3, 'a@b']);
  });

  it('below a prefix are all that its subscriber takes', async ({ connect, queue }) => {
    const client = connect({ topics: defineTopics({ 'mail/a': z.string(), 'mail/b': z.number() }) });
    await queue.enqueue('mail/new', { payload: 1 });
    void client.subscriber('mail/*').run((task) => (task.topic === 'mail/a' ? task.payload.length : task.payload));
    expect(await (await client.publisher().publish('mail/a', 'four')).result()).toBe(4);
    expect((await queue.topic('mail/new')).counts.ready).toBe(1);
  });

  it('in a union need a payload that fits each', async ({ connect }) => {
    const client = connect<Types>();
    for (const topic of ['mail/welcome', 'mail/bill'] as const) {
      // @ts-expect-error not the payload of mail/bill
      await client.publisher().publish(topic, { to: 'ada' });
      const { id } = await client.publisher().publish(topic, { to: 'ada', cents: 1 });
      expectTypeOf((await client.task(topic, id)).payload).toEqualTypeOf<Mail | { cents: number }>();
    }
  });

  it('reach a prefix with any separator, and the tasks of a page', async ({ connect, client: untyped }) => {
    const client = connect<{ 'user:new': { payload: Mail }; 'user:gone': { payload: number } }>();
    await client.publisher().publish('user:new', { to: 'ada' });
    expectTypeOf((await client.tasks('user:new')).tasks[0]!.payload).toEqualTypeOf<Mail>();
    expect((await untyped.tasks('user:new')).tasks[0]!.payload.to).toBe('ada');
    void client.subscriber('user:*').run((task) => void expectTypeOf(task.payload).toEqualTypeOf<Mail | number>());
    await client.drained('user:new');
  });

  it('are optional, also for a generic name', async ({ publisher }) => {
    const send = <N extends string>(topic: N, payload: unknown) => publisher.publish(topic, payload);
    expect(await send('t', 1)).toMatchObject({ topic: 't' });
  });

  it('let a typed client pass as an untyped one', async ({ connect }) => {
    const typed = connect<Types>();
    const untyped: Client = typed;
    const publisher: Publisher = typed.publisher();
    const { id } = await publisher.publish('other', { any: 'thing' });
    expectTypeOf((await untyped.task('other', id)).payload).toBeAny();
    // @ts-expect-error a task needs a topic, also without types
    await expect(publisher.publishMany([{ payload: 1 }])).rejects.toThrow('/topic');
    void untyped.subscriber('oth*').run((task) => {
      expectTypeOf(task.payload).toBeAny();
      return task.payload.any;
    });
    expect(await untyped.result('other', id)).toBe('thing');
  });

  it('need no schemas', async ({ connect }) => {
    const client = connect<Types>();
    const publisher = client.publisher();
    const mail: Mail = { to: 'ada' };
    void client.subscriber('mail/*').run(async (task) => {
      expectTypeOf(task.payload).toEqualTypeOf<Mail | { cents: number }>();
      return task.topic === 'mail/welcome' ? { sent: task.payload.to } : task.payload.cents;
    });
    const handle = await publisher.publish('mail/welcome', mail);
    expectTypeOf(await handle.result()).toEqualTypeOf<Receipt>();
    expectTypeOf(await client.result('mail/welcome', handle.id)).toEqualTypeOf<Receipt>();
    expectTypeOf((await client.task('mail/welcome', handle.id)).payload).toEqualTypeOf<Mail>();
    expect((await handle.result()).sent).toBe('ada');
    await publisher.publishMany([
      { topic: 'crawl/a', payload: '/' },
      { topic: 'crawl/slow/a', payload: ['/'] },
    ]);
    // @ts-expect-error the longer prefix applies
    await publisher.publish('crawl/slow/a', '/');
    // @ts-expect-error the payload of another topic
    await publisher.publishMany([{ topic: 'mail/bill', payload: mail }]);
    // @ts-expect-error no such topic
    await publisher.publish('mail/other', mail);
    const yearly = { pattern: '0 8 1 1 *', payload: mail };
    await client.setSchedule('s', { ...yearly, topic: 'mail/welcome', ttlMs: '1h' });
    // @ts-expect-error the payload of another topic
    await client.setSchedule('s', { ...yearly, topic: 'mail/bill' });
    // @ts-expect-error no such topic
    await client.setSchedule('s', { ...yearly, topic: 'mail/other' });
    // @ts-expect-error the result of another topic
    void client.subscriber('mail/bill').run(() => ({ sent: 'ada' }));
  });

  it('compile with unset options, durations, an optional result and a returned Error', async ({ connect }) => {
    const client = connect<{ t: { payload: number; result?: number } }>({ key: undefined });
    const options: SubscriberOptions = { leaseMs: '30s', worker: undefined, order: undefined };
    expectTypeOf({ waitMs: '1s' } as const).toExtend<BatchOptions>();
    void client.subscriber('t', options).run(({ payload }) => payload || new Error('zero'), { concurrency: undefined });
    const task = await client.publisher().publish('t', 1, { messageId: undefined, delayMs: undefined });
    expectTypeOf(await task.result({ signal: undefined, timeoutMs: undefined })).toEqualTypeOf<number | null>();
    expect((await client.tasks('t', { after: undefined, state: undefined })).tasks).toMatchObject([{ result: 1 }]);
    await client.drain({ timeoutMs: undefined });
  });

  it('follow any library of the standard, also one that takes its time', async ({ connect }) => {
    const publisher = connect({ topics: defineTopics({ even }) }).publisher();
    await publisher.publish('even', 2);
    await expect(publisher.publish('even', 3)).rejects.toThrow('/payload: 3 is not even');
  });

  it.for(['task', 'subscriber'])(
    'whose schema hangs fail at the time-out of the %s, and free the slot',
    async (of, { connect, queue }) => {
      const client = connect({ topics: { t: z.number().refine(async (n) => n > 0 || new Promise(() => {})) } });
      const limit = { maxRunMs: 300 };
      const hanging = await queue.enqueue('t', { payload: 0, maxAttempts: 1, ...(of === 'task' && limit) });
      const next = await client.publisher().publish('t', 1);
      void client.subscriber('t', of === 'task' ? {} : limit).run(() => 'done');
      expect(await next.result()).toBe('done');
      expect((await untilState(queue, 't', hanging.id!, 'dead')).attempts).toMatchObject([{ outcome: 'timed-out' }]);
    },
  );

  it('keep their order across the publishers of a client', async ({ connect, queue }) => {
    const client = connect({ topics: { t: z.number() } });
    const [first, second] = [client.publisher(), client.publisher()];
    await Promise.all([first, first, first, second].map((publisher, n) => publisher.publish('t', n)));
    expect((await queue.lease({ max: 9 })).map(({ payload }) => payload)).toEqual([0, 1, 2, 3]);
  });

  it('whose schema fails itself fail the task, not for good', async ({ connect, queue }) => {
    let looks = 0;
    const client = connect({
      topics: defineTopics({
        odd: {
          '~standard': {
            version: 1,
            vendor: 'test',
            validate: (value) => {
              if (looks++ === 0) throw new Error('the registry is away');
              return { value };
            },
          },
        } satisfies StandardSchemaV1,
      }),
    });
    await queue.configure('odd', { backoffMs: 0 });
    const handle = await connect().publisher().publish('odd', 1);
    void client.subscriber('odd').run((task) => `attempt ${task.attempt}`);
    expect(await handle.result()).toBe('attempt 2');
  });
});

describe('definitions', () => {
  it('refuse invalid names and schemas', () => {
    expect(() => defineTopics({ 'a\tb': even })).toThrow(/is not free of control characters; for example/);
    // @ts-expect-error no schema
    expect(() => defineTopics({ mail: { to: 'string' } })).toThrow(
      /\/mail: {"to":"string"} is not a Standard Schema; for example: z\.object/,
    );
    // @ts-expect-error as above
    expect(() => new Client('http://127.0.0.1:1', { topics: { mail: null } })).toThrow(/is not a Standard Schema/);
  });

  it('are all that a subscriber may ask for', () => {
    const client = new Client('http://127.0.0.1:1', { topics });
    client.subscriber('crawl/example.org');
    client.subscriber(['crawl/*', 'crawl/slow/*', 'mail.bill']);
    // @ts-expect-error no definition begins so
    expect(() => client.subscriber('post/*')).toThrow(/"post\/\*" is not a topic that this client defines/);
    // @ts-expect-error not defined
    expect(() => client.subscriber('male.bill')).toThrow(/"male.bill" is not a topic that this client defines/);
    client.close();
  });
});
