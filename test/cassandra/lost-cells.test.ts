/** On Cassandra, any cell can be lost. A lost or garbled cell harms no other topic, and crashes no call and no audit. */
import { expect, test } from 'vitest';
import { silentLogger } from '../../src/api/logger.ts';
import { auditStore } from '../../src/audit/audit.ts';
import { nullIf, QueueError } from '../../src/core/errors.ts';
import { pause } from '../../src/core/runtime.ts';
import { EngineQueue } from '../../src/engine/engine-queue.ts';
import { startKeyspace } from '../../src/storage/cassandra/keyspace.ts';
import { takeKeyspace } from '../../src/storage/cassandra/open-store.ts';
import { STORED } from '../../src/storage/cassandra/partition-layout.ts';
import type { Cells, WideTable } from '../../src/storage/cassandra/wide-column.ts';
import { wideTableOf } from '../../src/storage/cassandra/wide-tables.ts';
import { StoreDamagedError } from '../../src/storage/store.ts';
import { VirtualClock } from '../../src/testing/virtual-clock.ts';
import { MemoryDatabase } from '../simulation/wide-column/memory-database.ts';
import { connectTo } from './memory-keyspace.ts';

const [DAMAGED, HEALTHY] = ['p/a', 'q/b'];
const KEY = { name: 'worker', roles: ['consume'] } as const;
const SCHEDULE = { topic: DAMAGED, pattern: '*/30 * * * * *', payload: 1 };
const PRODUCER = { producer: { id: 'producer-of-this-test', sequence: 1 } };

/** A keyspace in memory, on a virtual clock. */
class Keyspace {
  readonly clock = new VirtualClock(1_700_000_000_000, 1);
  readonly #env = { ...this.clock.environment, wall: () => this.clock.now, soon: queueMicrotask };
  readonly data = new MemoryDatabase(this.#env.now);
  /** The errors that servers have logged. */
  readonly logged: unknown[] = [];

  /** Moves the clock until the work has ended. */
  async run<T>(work: Promise<T>): Promise<T> {
    let hasEnded = false;
    work.catch(() => {}).finally(() => (hasEnded = true));
    const deadline = this.clock.now + 600_000;
    for (await this.clock.turn(); !hasEnded; await this.clock.goTo(this.clock.nextAt!, () => this.clock.turn()))
      if (this.clock.nextAt === null || this.clock.now > deadline) throw new Error('the work hangs');
    return work;
  }

  sleep(ms: number): Promise<void> {
    return pause(this.#env, ms);
  }

  async #open() {
    const { now, monotonic } = this.#env;
    const readClocks = async () => [{ theirs: now(), sentAt: monotonic(), answeredAt: monotonic() }];
    const connection = { database: { ...connectTo(this.data), readClocks }, runtime: this.#env, log: silentLogger };
    return takeKeyspace(await startKeyspace(connection, { shards: 1, consistency: 'global', isNew: true }));
  }

  async start(): Promise<EngineQueue> {
    const note = (fields: object) => void ('err' in fields && this.logged.push(fields.err));
    const options = { ...this.#env, recordsHistory: true, scanner: { intervalMs: 20_000 } };
    return EngineQueue.start(await this.#open(), options, { info() {}, warn: note, error: note });
  }

  /** Overwrites cells while no server runs. The write is later than all earlier ones, and earlier than all next ones. */
  damage(table: WideTable, cells: Cells): Promise<void> {
    this.data.write([{ kind: 'put', table, cells, time: (this.clock.now + 1) * 1_000 }]);
    return this.sleep(100);
  }

  async repair(): Promise<void> {
    const store = await this.#open();
    await auditStore(store, { repair: true }).finally(() => store.close());
  }
}

/** Fills all tables. The topic `DAMAGED` gets a task in each state. */
async function fill(keyspace: Keyspace): Promise<void> {
  const queue = await keyspace.start();
  await queue.configure('p/*', { retentionMs: 300_000 });
  await queue.configure(DAMAGED, { leaseMs: 20_000 });
  await queue.keys.createKey(KEY);
  await queue.setSchedule('often', SCHEDULE);
  const names = ['done', 'leased', 'dead', 'retry', 'ready', 'delayed'];
  const tasks = names.map((name) => ({ payload: name, messageId: name, delayMs: name === 'delayed' ? 20_000 : 0 }));
  await queue.enqueueMany(
    tasks.map((task) => ({ ...task, topic: DAMAGED })),
    PRODUCER,
  );
  const [done, , dead, retry] = (await queue.lease({ max: 4 })).map(({ leaseId }) => ({ leaseId }));
  const nack = [
    { ...dead!, dead: true },
    { ...retry!, delayMs: 5_000 },
  ];
  await queue.settle({ ack: [done!], nack });
  await queue.enqueue(HEALTHY, [{ payload: 1 }, { payload: 2, delayMs: 25_000 }]);
  await queue.setSchedule('rare', { topic: HEALTHY, pattern: '14 22 * * *', payload: 3 });
  await keyspace.sleep(12_000);
  await queue.stop();
}

/** Whether an error is neither a refusal nor a report of damage, but a bug such as a TypeError. */
const isCrash = (error: unknown): boolean =>
  error instanceof QueueError
    ? error.code === 'internal' && isCrash(error.cause)
    : !(error instanceof StoreDamagedError);

/** Runs a server under a worker and an operator. Expects all tasks of `HEALTHY`, and no crash. */
async function expectUsable(keyspace: Keyspace): Promise<void> {
  const queue = await keyspace.start();
  const [payloads, errors] = [[] as unknown[], [] as unknown[]];
  const note = (error: unknown) => {
    errors.push(error);
    return [];
  };
  const calls = [
    () => queue.tasks(DAMAGED, {}),
    () => queue.why(DAMAGED),
    () => queue.taskByMessageId(DAMAGED, 'ready'),
    () => queue.enqueueMany([{ topic: DAMAGED, payload: 'done', messageId: 'done', delayMs: 0 }], PRODUCER),
    () => queue.enqueue(DAMAGED, { payload: 'again', messageId: 'ready' }),
    () => queue.topics({}),
    () => queue.scanTasks(),
    () => queue.workers(),
    () => queue.schedules({}),
    () => queue.cursors(HEALTHY),
    () => queue.keys.listKeys(),
    () => queue.keys.hasAny(),
    () => queue.history('*'),
    () => queue.deadLetterSummary({}),
    () => queue.overview(),
  ];
  for (const call of calls) await call().catch(note);
  for (let round = 0; round < 8; round++) {
    const tasks = await queue.lease({ max: 10 }).catch(note);
    for (const { topic, payload } of tasks) if (topic === HEALTHY) payloads.push(payload);
    await queue.settle({ ack: tasks.map(({ leaseId }) => ({ leaseId })) }).catch(note);
    await keyspace.sleep(8_000);
  }
  await queue.setSchedule('often', SCHEDULE).catch(nullIf('topic-damaged'));
  await queue.redrive(DAMAGED).catch(note);
  await queue.purge(DAMAGED).catch(note);
  await queue.stop();
  expect([...errors, ...keyspace.logged].filter(isCrash)).toEqual([]);
  expect(payloads.toSorted()).toEqual([1, 2, 3]);
}

const keyColumnsOf = ({ partition, clustering }: WideTable) => [...partition, ...clustering];

/** The cells of a row that a test may damage: those with a value, apart from the key. */
const columnsOf = (table: WideTable, row: Cells): readonly string[] =>
  row.topic === HEALTHY || row.version === 0
    ? []
    : Object.keys(row).filter((column) => row[column] !== null && !keyColumnsOf(table).includes(column));

const sample = new Keyspace();
await sample.run(fill(sample));
const CASES = [...new Set(STORED.map(wideTableOf))].flatMap((table) =>
  sample.data.rowsOf(table).flatMap((row, index) =>
    columnsOf(table, row).flatMap((column) => {
      const values = typeof row[column] === 'string' ? [null, '{}'] : [null];
      return values.map((value) => ({ table, index, column, value }));
    }),
  ),
);

test.each(CASES)('$column is $value in row $index of $table.name', async ({ table, index, column, value }) => {
  for (const isRepaired of [false, true]) {
    const keyspace = new Keyspace();
    await keyspace.run(fill(keyspace));
    const row = keyspace.data.rowsOf(table)[index]!;
    const cells = { ...Object.fromEntries(keyColumnsOf(table).map((name) => [name, row[name]!])), [column]: value };
    await keyspace.run(keyspace.damage(table, cells));
    if (isRepaired) await keyspace.run(keyspace.repair());
    await keyspace.run(expectUsable(keyspace));
  }
});

test('a damaged API key admits no caller, and neither locks out other keys nor opens the server', async () => {
  const keyspace = new Keyspace();
  const story = async (): Promise<void> => {
    const first = await keyspace.start();
    const [damaged, healthy] = [await first.keys.createKey(KEY), await first.keys.createKey(KEY)];
    await first.stop();
    await keyspace.damage(wideTableOf('apiKey'), { shard: 0, id: damaged.id, value: null });
    const queue = await keyspace.start();
    expect(await queue.keys.check(damaged.key)).toBeNull();
    expect(await queue.keys.check(healthy.key)).toMatchObject({ id: healthy.id });
    await queue.keys.revokeKey(healthy.id);
    expect(await queue.keys.hasAny()).toBe(true);
    expect((await queue.keys.listKeys()).keys).toMatchObject([{ id: damaged.id, name: 'damaged' }, { name: KEY.name }]);
    await queue.stop();
  };
  await keyspace.run(story());
});
