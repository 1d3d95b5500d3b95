/**
 * Tests that a rollback restores all state. It aborts each decision of each command after every changed row, and at its end.
 * The cause is a cache miss, an error, or a refused commit.
 */
import { expect, test } from 'vitest';
import { checkLease } from '../../src/api/validate.ts';
import { cancel } from '../../src/engine/commands/cancel.ts';
import { configure } from '../../src/engine/commands/configure.ts';
import { enqueue } from '../../src/engine/commands/enqueue.ts';
import { lease } from '../../src/engine/commands/lease.ts';
import { finishPurge, freeMessageIds, purge } from '../../src/engine/commands/purge.ts';
import { redrive } from '../../src/engine/commands/redrive.ts';
import { reschedule } from '../../src/engine/commands/reschedule-task.ts';
import { settle } from '../../src/engine/commands/settle.ts';
import { Engine } from '../../src/engine/engine.ts';
import { promoteDelayed } from '../../src/engine/services/delayed-promoter.ts';
import { reapLeases } from '../../src/engine/services/lease-reaper.ts';
import { trimLogs } from '../../src/engine/services/log-trimmer.ts';
import { expireTasks } from '../../src/engine/services/task-expirer.ts';
import { CacheMiss } from '../../src/engine/state/cache-miss.ts';
import type { Prefix } from '../../src/engine/state/prefixes.ts';
import type { Topic } from '../../src/engine/state/topic.ts';
import { MemoryTables } from '../../src/storage/memory.ts';
import { COLUMNS } from '../../src/storage/row-accessors.ts';
import { VirtualClock } from '../../src/testing/virtual-clock.ts';
import { auditStore } from './support/audit.ts';
import { FaultyStore } from './support/server.ts';

const TOPIC = 'p/a';
const KEY = { id: '0123456789ab', limit: 1_000, share: 0.5 };

/** Copies all fields of a topic, its logs and its prefixes. So the comparison includes fields that are added later. */
function fieldsOf(topic: Topic) {
  const logs = topic.logs
    .filter((log) => log.isKnown)
    .map(({ topic: _topic, cached: _cached, rank: _rank, open, expiries, ...columns }) => ({
      ...columns,
      open: open && [...open].sort((a, b) => a - b).map((id) => [id, open.timeOf(id)]),
      retries: open?.nextRetries(100),
      unreadBlocks: expiries?.unread,
      expiries: expiries && [...expiries].map((block) => [block, expiries.timeOf(block)]),
    }));
  const prefixes = [];
  for (let prefix: Prefix | null = topic.prefix; prefix !== null; prefix = prefix.parent)
    prefixes.push({ ...prefix, parent: null, row: prefix.toRow(), settings: prefix.settings });
  // A rollback of a commit need not restore the topic's position in the round robin, or in the order of eviction.
  const positions = { rank: null, older: null, newer: null, lastCommit: null, commits: null };
  return { ...topic, ...positions, prefix: null, logs, prefixes };
}

class AbortingEngine extends Engine {
  aborts = 0;
  /** The effects that have reached the listeners. */
  readonly events: unknown[];
  readonly #store: FaultyStore;

  constructor(store: FaultyStore, env: Engine['env']) {
    const events: unknown[] = [];
    const [record, ignore] = [(event: unknown) => void events.push(event), () => {}];
    super(store, env, {
      ...{ tasksDue: ignore, delayedDue: ignore, waitingDue: ignore, trimsDue: ignore, schedulesDue: ignore },
      ...{ leaseEnded: record, settled: record, failed: record, changed: record, damaged: record },
      ...{ purgesDue: ignore, shardsDue: ignore, walksDue: ignore, emptyPrefixesDue: ignore, readFailed: ignore },
      ...{ canPostpone: () => false, shed: ignore },
    });
    this.events = events;
    this.#store = store;
  }

  override async execute<A>(decide: () => A): Promise<A> {
    const { state } = this;
    let rows: typeof state.changedRows = [];
    const dryRun = (): never => {
      decide();
      rows = [...state.changedRows];
      throw new CacheMiss([]);
    };
    for (let miss = state.attempt(dryRun); miss.requests.length > 0; miss = state.attempt(dryRun))
      await this.loader.load(miss.requests);
    // An aborted run may leave empty logs behind, which add to the topic's estimated size.
    for (const topic of state.topics.values()) state.residents.update(topic);
    // All task rows must have the same column order. A second order gives V8 a second hidden class, which slows down every
    // read.
    for (const { table, before, after } of rows)
      if (table === 'task' && before === null) expect(Object.keys(after!)).toEqual(COLUMNS.task.names);
    const stored = await Promise.all(
      rows.map(({ table, before, after }) => this.store.read(table, [(after ?? before)!])),
    );
    const dump = () => ({
      topics: [...state.topics.values()].map(fieldsOf),
      sums: state.prefixes.sums,
      leases: [...this.leases.all()].sort((a, b) => a.topic.localeCompare(b.topic) || a.tier - b.tier || a.id - b.id),
      totals: [this.leases.countOf(KEY.id), state.residents.bytes, state.residents.usedCount],
      counters: { ...this.counters, waits: this.metrics.wait.count, successes: this.metrics.ageAtSuccess.count },
    });
    const [before, events] = [dump(), this.events.length];
    const expectUnchanged = (): void => {
      this.aborts++;
      expect(dump()).toEqual(before);
      for (const [index, row] of rows.entries()) {
        const cached = state.peek(row.table as 'task', (row.after ?? row.before) as never);
        if (cached !== undefined) expect(cached).toEqual(stored[index]![0]);
      }
    };
    for (let point = 1; point <= rows.length + 1; point++) {
      expect(state.attempt(() => this.#abortAt(point, decide, new CacheMiss([])))).toBeInstanceOf(CacheMiss);
      expectUnchanged();
      expect(() => state.attempt(() => this.#abortAt(point, decide, new Error('abort')))).toThrow('abort');
      expectUnchanged();
    }
    expect(this.events).toHaveLength(events);
    this.#store.isFailing = true;
    await expect(super.execute(decide)).rejects.toThrow('the disk is full');
    this.#store.isFailing = false;
    expectUnchanged();
    return super.execute(decide);
  }

  /** Throws after the decision has changed `point` rows, or else at its end. */
  #abortAt(point: number, decide: () => unknown, reason: unknown): never {
    const { state } = this;
    const { put } = state;
    state.put = (...change) => {
      put.apply(state, change);
      if (state.changedRows.length === point) throw reason;
    };
    try {
      decide();
      throw reason;
    } finally {
      state.put = put;
    }
  }
}

test.each([
  ['plain', { weight: 3, tierShare: 50 }],
  ['limited', { rate: { tasks: 100, perMs: 1_000, burst: 100 }, cooldownMs: 1 }],
  ['ordered', { ordered: true }],
])('an aborted decision leaves nothing behind in a topic that is %s', async (_kind, settings) => {
  const clock = new VirtualClock(1_700_000_000_000, 1);
  const store = new FaultyStore(new MemoryTables(), clock.environment.now);
  const engine = new AbortingEngine(store, { ...clock.environment, soon: queueMicrotask });
  const pass = (ms: number) => clock.goTo(clock.now + ms, async () => {});
  const request = { ...checkLease({ max: 5, maxPerTopic: 5, worker: 'w', leaseMs: 1_000 }), key: KEY };
  const take = async () =>
    (await engine.execute(() => lease(engine, request)))!.map(({ task }) => ({ leaseId: task.leaseId }));

  await configure(engine, 'p/*', { retentionMs: 300_000 });
  await configure(engine, TOPIC, settings);
  // The first read of a topic's limits caches them without an undo entry.
  engine.state.topic(TOPIC).allowance(engine.limitClock);
  const plain = [1, 2, 3, 4, 5, 6].map((payload) => ({ payload, messageId: `m${payload}` }));
  const special = [{ delayMs: 2_000 }, { delayMs: 90_000 }, { ttlMs: 3_000 }, { ttlMs: 99_000 }];
  const tasks = [...plain, ...special.map((more) => ({ payload: 'x'.repeat(9_000), ...more }))];
  const ids = (await enqueue(engine, TOPIC, tasks, {})).map(({ id }) => id!);
  await enqueue(engine, TOPIC, [{ payload: 7, messageId: 'm6', onDuplicate: 'replace' }], {});
  const [a, b, c, d, e] = await take();
  await settle(engine, { ack: [a!], nack: [{ ...b!, dead: true }], release: [d!], progress: [{ ...c!, position: 1 }] });
  await settle(engine, { extend: [{ ...c!, leaseMs: 2_000 }], nack: [{ ...e!, delayMs: 500, payload: 8 }] });
  await pass(4_000);
  await expireTasks(engine, TOPIC);
  await reapLeases(engine, TOPIC);
  await promoteDelayed(engine, TOPIC);
  await redrive(engine, TOPIC, {});
  await reschedule(engine, TOPIC, ids[7]!, { priority: 9 });
  await cancel(engine, TOPIC, ids[5]!, {});
  await pass(10);
  await settle(engine, { ack: await take() });
  await purge(engine, TOPIC, true, 'key');
  await finishPurge(engine, TOPIC);
  await freeMessageIds(engine, 'p/*', 'key');
  await pass(400_000);
  await trimLogs(engine, TOPIC);

  expect(engine.aborts).toBeGreaterThan(150);
  expect(engine.counters).toMatchObject({ deadLettered: 1, expired: 1 });
  expect(engine.state.topic(TOPIC).isIdle).toBe(true);
  expect(await auditStore(store)).toEqual([]);
});
