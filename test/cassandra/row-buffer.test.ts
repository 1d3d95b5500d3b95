import { expect, test, vi } from 'vitest';
import { KNOBS } from '../../src/core/knobs.ts';
import { ReadPins } from '../../src/storage/cassandra/read-pins.ts';
import type { Write } from '../../src/storage/cassandra/record.ts';
import { RowBuffer } from '../../src/storage/cassandra/row-buffer.ts';
import type { Change } from '../../src/storage/store.ts';
import type { PrefixCountRow, TopicRow } from '../../src/storage/tables.ts';
import { delayed, put, task } from '../storage/rows.ts';
import { memoryKeyspace } from './memory-keyspace.ts';

const RECORDS = 4;
const row = (topic: string, version: number): TopicRow => ({
  topic,
  version,
  settings: '{}',
  era: 0,
  purging: 0,
  purgeKey: null,
  generation: 0,
});

test('a partition that waits for its write stays due when its rows move to a newer record', () => {
  const buffer = new RowBuffer(() => 0, 1);
  for (let record = 0; record <= RECORDS; record++) {
    const sent = buffer.send([{ table: 'topic', before: null, after: row(`t${record}`, 1) }], []);
    buffer.confirm(buffer.draft([sent], record + 1, record - RECORDS), record + 1, record);
  }
  expect([...buffer.due(-1, 1)].map(({ name }) => name)).toEqual(['0/t0', '0/t1']);
});

test('rows that cannot be written move to the record that overwrites theirs', async () => {
  const buffer = new RowBuffer(() => 0, 1);
  const records: (readonly Write[])[] = [];
  const commit = (before: TopicRow | null, after: TopicRow): void => {
    const time = 10 * (records.length + 1);
    const sent = buffer.send([{ table: 'topic', before, after }], []);
    const draft = buffer.draft([sent], time, records.length - RECORDS);
    buffer.confirm(draft, time, records.push(draft.writes) - 1);
  };
  const written: string[] = [];
  let release = (): void => {};
  const writeBehind = (): void => {
    for (const partition of buffer.due(Number.POSITIVE_INFINITY, 0)) {
      void buffer.write(partition, async () => {
        if (partition.name.endsWith('stuck')) await new Promise<void>((resolve) => (release = resolve));
        written.push(partition.name);
      });
    }
  };
  commit(null, row('stuck', 1));
  writeBehind();
  for (let version = 1; version <= 2 * RECORDS; version++) {
    commit(version === 1 ? null : row('fine', version - 1), row('fine', version));
    writeBehind();
    await Promise.resolve();
    const kept = records.slice(-RECORDS).flat();
    const stuck = kept.find((write) => write.kind === 'row' && write.cells.topic === 'stuck');
    expect(stuck, `after ${records.length} records`).toMatchObject({ time: 10, cells: { version: 1 } });
  }
  expect(new Set(written)).toEqual(new Set(['0/fine']));
  expect(buffer.find('topic', row('stuck', 0))).toEqual(row('stuck', 1));
  release();
  await new Promise((resolve) => setImmediate(resolve));
  expect(buffer.isEmpty).toBe(true);
  expect(buffer.find('topic', row('stuck', 0))).toBeUndefined();
});

/** Makes a change durable. */
function change(buffer: RowBuffer, before: TopicRow | null, after: TopicRow): void {
  const sent = buffer.send([{ table: 'topic', before, after }], []);
  buffer.confirm(buffer.draft([sent], after.version, -1), after.version, after.version);
}

const writeAll = (buffer: RowBuffer, meanwhile = (): void => {}) =>
  Promise.all([...buffer.due(Number.POSITIVE_INFINITY, 0)].map((one) => buffer.write(one, async () => meanwhile())));

test('a write that merges all changes of a new shard still deletes the timer partitions that they have passed', async () => {
  const buffer = new RowBuffer(() => 0, 1);
  let before: PrefixCountRow | null = null;
  for (const version of [1, 2, 3]) {
    const after = { prefix: '*', shard: 0, version, timersFrom: version * KNOBS.timerPeriodMs } as PrefixCountRow;
    const sent = buffer.send([{ table: 'prefixCount', before, after }], []);
    buffer.confirm(buffer.draft([sent], version, -1), version, version);
    before = after;
  }
  const [partition] = buffer.due(Number.POSITIVE_INFINITY, 0);
  await buffer.write(partition!, async (writes) => {
    expect(writes.flatMap((write) => (write.kind === 'passed' ? write.cells.period : []))).toEqual([1, 2]);
  });
});

test('a row stays for a read that began before its last write, also when an earlier read ends', async () => {
  const buffer = new RowBuffer(() => 0, 1);
  const ends: (() => void)[] = [];
  const read = () => buffer.during('topic', [{ topic: 't' }], () => new Promise<void>((resolve) => ends.push(resolve)));
  change(buffer, null, row('t', 1));
  const early = read();
  await writeAll(buffer);
  change(buffer, row('t', 1), row('t', 2));
  const late = read();
  await writeAll(buffer);
  ends[0]!();
  await early;
  expect(buffer.find('topic', row('t', 0))).toEqual(row('t', 2));
  ends[1]!();
  await late;
  expect([buffer.find('topic', row('t', 0)), buffer.bytes]).toEqual([undefined, 0]);
});

test('a slow read keeps no row of another topic or table (Q10)', async () => {
  const buffer = new RowBuffer(() => 0, 1);
  const slow = Promise.withResolvers<void>();
  const reads = [
    buffer.during('task', [{ topic: 'slow' }], () => slow.promise),
    buffer.during('schedule', null, () => slow.promise),
  ];
  const rows = [row('slow', 1), row('other', 1)];
  for (const one of rows) change(buffer, null, one);
  await writeAll(buffer);
  expect(rows.map((one) => buffer.find('topic', one))).toEqual([rows[0], undefined]);
  slow.resolve();
  await Promise.all(reads);
  expect(buffer.retainedBytes).toBe(0);
});

test('a slow read that keeps too many rows loses them and runs again, but a smaller one keeps its rows (Q10)', async () => {
  const [buffer, slow] = [new RowBuffer(() => 0, 1), Promise.withResolvers<void>()];
  const [largeRead, smallRead] = [vi.fn(() => slow.promise), vi.fn(() => slow.promise)];
  const reads = [
    buffer.during('topic', [{ topic: 'large' }], largeRead),
    buffer.during('topic', [{ topic: 'small' }], smallRead),
  ];
  change(buffer, null, row('small', 1));
  change(buffer, null, { ...row('large', 1), settings: 'x'.repeat(KNOBS.bufferPinBytes) });
  await writeAll(buffer);
  expect([buffer.find('topic', row('large', 1)), buffer.find('topic', row('small', 1))]).toEqual([
    undefined,
    row('small', 1),
  ]);
  slow.resolve();
  await Promise.all(reads);
  expect([largeRead.mock.calls.length, smallRead.mock.calls.length, buffer.retainedBytes]).toEqual([2, 1, 0]);
});

test.each(['oldest', 'newest'])(
  'many reads of one topic that end, the %s first, walk its rows once (Q10)',
  async (first) => {
    const buffer = new RowBuffer(() => 0, 1);
    const ends = Array.from({ length: 50 }, () => Promise.withResolvers<void>());
    const reads = ends.map(({ promise }) => buffer.during('topic', [{ topic: 't' }], () => promise));
    change(buffer, null, row('t', 1));
    await writeAll(buffer);
    const checks = vi.spyOn(ReadPins.prototype, 'keeps');
    for (const { resolve } of first === 'oldest' ? ends : ends.toReversed()) resolve();
    await Promise.all(reads);
    expect([checks.mock.calls.length, buffer.retainedBytes]).toEqual([1, 0]);
    checks.mockRestore();
  },
);

test('a new row still counts with its whole size after a write and a small change (Q10)', async () => {
  const buffer = new RowBuffer(() => 0, 1);
  const large = (version: number) => ({ ...row('t', version), settings: 'x'.repeat(100_000) });
  change(buffer, null, large(1));
  await writeAll(buffer, () => change(buffer, large(1), large(2)));
  change(buffer, large(2), large(3));
  expect(buffer.retainedBytes).toBeGreaterThan(100_000);
});

test('a read of a whole table keeps its rows of all topics', async () => {
  const buffer = new RowBuffer(() => 0, 1);
  await buffer.during('topic', null, async () => {
    change(buffer, null, row('t', 1));
    await writeAll(buffer);
    expect(buffer.find('topic', row('t', 1))).toEqual(row('t', 1));
  });
  expect(buffer.retainedBytes).toBe(0);
});

test('a record that takes over a write in flight also carries the changes after that write', () => {
  const buffer = new RowBuffer(() => 0, 1);
  const purging = { ...row('t', 2), purging: 1 };
  change(buffer, row('t', 1), purging);
  for (const one of buffer.due(Number.POSITIVE_INFINITY, 0)) void buffer.write(one, () => new Promise(() => {}));
  change(buffer, purging, row('t', 3));
  expect(buffer.draft([], 4, 3).writes).toMatchObject([
    { time: 2, cells: { purging: 1 } },
    { time: 3, cells: { purging: 0 } },
  ]);
});

test('a partition that changes during each of its writes does not fill the store', async () => {
  const buffer = new RowBuffer(() => 0, 1);
  change(buffer, null, row('t', 1));
  const { bytes } = buffer;
  for (let version = 1; version < 10; version++) {
    await writeAll(buffer, () => change(buffer, row('t', version), row('t', version + 1)));
  }
  expect(buffer.bytes).toBe(bytes);
});

// A hand-over waits until the buffer has no row of its shards, and those share partitions with the shards that stay busy.
test('a written row leaves the buffer while its partition is being written again', async () => {
  const buffer = new RowBuffer(() => 0, 2);
  const rows = [1, 2].map((dueAt) => ({ ...delayed('t'), dueAt }));
  const commitAndWrite = (index: number, written: Promise<void>): Promise<void> => {
    const commit = buffer.send([put('delayed', null, rows[index]!)], []);
    buffer.confirm(buffer.draft([commit], index, -1), index, index);
    return buffer.write(buffer.partition('delayed', rows[index]!)!, () => written);
  };
  const [read, secondWrite] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const reading = buffer.during('delayed', rows, () => read.promise);
  await commitAndWrite(0, Promise.resolve());
  const writing = commitAndWrite(1, secondWrite.promise);
  read.resolve();
  await reading;
  expect(rows.map((row) => buffer.find('delayed', row))).toEqual([undefined, rows[1]]);
  secondWrite.resolve();
  await writing;
  expect(buffer.retainedBytes).toBe(0);
});

test('a row that comes and goes behind a failing write keeps no payload, and leaves when a record carries that write', () => {
  const buffer = new RowBuffer(() => 0, 2);
  const [stuck, passing] = [delayed('t'), { ...delayed('t'), dueAt: 1 }];
  const commit = (record: number, changes: readonly Change[]): void =>
    buffer.confirm(buffer.draft([buffer.send(changes, [])], record, record - 3), record, record);
  commit(0, [put('delayed', null, stuck)]);
  void buffer.write(buffer.partition('delayed', stuck)!, () => Promise.withResolvers<void>().promise);
  commit(1, [put('delayed', null, passing)]);
  commit(2, [{ table: 'delayed', before: passing, after: null }]);
  expect(buffer.entry('delayed', passing)!.key).not.toHaveProperty('payload');
  commit(3, []);
  expect([stuck, passing].map((row) => buffer.find('delayed', row))).toEqual([stuck, undefined]);
});

// The row buffer keeps whole rows until the tables have their changes. Small changes of large tasks must not fill the heap (Q10).
test('reads of tasks and the readiness check wait while the tables take no writes and the buffer holds too many large tasks', async () => {
  const { keyspace, store } = await memoryKeyspace();
  const { database } = keyspace;
  const { write } = database;
  const recovery = Promise.withResolvers<void>();
  database.write = (...args) => recovery.promise.then(() => write(...args));
  const payload = new Uint8Array(1024 * 1024);
  const rows = Array.from({ length: 100 }, (_, id) => ({ ...task('t', id), payload }));
  await store.commit(
    rows.map((row) => put('task', row, { ...row, version: row.version + 1, status: 'done' })),
    [],
  );
  const events: string[] = [];
  const key = { topic: 'other', tier: 5, id: 0 };
  const reads = [store.read('task', [key]), store.readRange('task', key, 1), store.ping()].map((read) =>
    read.then(() => events.push('read')),
  );
  for (let turn = 0; turn < 20; turn++) await new Promise(setImmediate);
  events.push('recovery');
  recovery.resolve();
  await Promise.all(reads);
  expect(events).toEqual(['recovery', 'read', 'read', 'read']);
});
