import { expect, test } from 'vitest';
import type { Write } from '../../src/storage/cassandra/record.ts';
import { RowBuffer } from '../../src/storage/cassandra/row-buffer.ts';
import type { TopicRow } from '../../src/storage/tables.ts';

const RECORDS = 4;
const row = (topic: string, version: number): TopicRow => ({
  topic,
  version,
  settings: '{}',
  era: 0,
  purging: 0,
  generation: 0,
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

test('a row stays for a read that began before its last write, also when an earlier read ends', async () => {
  const buffer = new RowBuffer(() => 0, 1);
  const ends: (() => void)[] = [];
  const read = () => buffer.during(() => new Promise<void>((resolve) => ends.push(resolve)));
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
