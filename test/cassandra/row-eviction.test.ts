import { expect, test } from 'vitest';
import { deferred } from '../../src/engine/util/deferred.ts';
import { RowBuffer } from '../../src/storage/cassandra/row-buffer.ts';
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
