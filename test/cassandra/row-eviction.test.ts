import { expect, test } from 'vitest';
import { deferred } from '../../src/engine/util/deferred.ts';
import { RowBuffer } from '../../src/storage/cassandra/row-buffer.ts';
import type { Change } from '../../src/storage/store.ts';
import { delayed, put } from '../storage/rows.ts';

// A hand-over waits until the buffer has no row of its shards, and those share partitions with the shards that stay busy.
test('a written row leaves the buffer while its partition is being written again', async () => {
  const buffer = new RowBuffer(() => 0, 2);
  const rows = [1, 2].map((dueAt) => ({ ...delayed('t'), dueAt }));
  const commitAndWrite = (index: number, written: Promise<void>): Promise<void> => {
    const commit = buffer.send([put('delayed', null, rows[index]!)], []);
    buffer.confirm(buffer.draft([commit], index, -1), index, index);
    return buffer.write(buffer.partition('delayed', rows[index]!)!, () => written);
  };
  const [read, secondWrite] = [deferred<void>(), deferred<void>()];
  const reading = buffer.during(() => read.promise);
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
  void buffer.write(buffer.partition('delayed', stuck)!, () => deferred<void>().promise);
  commit(1, [put('delayed', null, passing)]);
  commit(2, [{ table: 'delayed', before: passing, after: null }]);
  expect(buffer.entry('delayed', passing)!.key).not.toHaveProperty('payload');
  commit(3, []);
  expect([stuck, passing].map((row) => buffer.find('delayed', row))).toEqual([stuck, undefined]);
});
