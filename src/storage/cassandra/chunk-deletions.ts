/**
 * A chunk deletion removes large content that no row refers to any more. Without it, a task would keep all earlier
 * values of its payload and progress.
 *
 * These deletions are tracked apart from the rows. Example: a payload changes from A to B to C within a second. The
 * write-behind writes only C. But the chunks of B went straight to the tables, so they still need a deletion.
 */
import { KNOBS } from '../../core/knobs.ts';
import type { Task } from '../tables.ts';
import { CONTENTS, hasParts, type Row } from './partition-layout.ts';
import { type Deletion, keyOf } from './record.ts';
import { chunksOf, type Entry } from './row-buffer-entries.ts';

/**
 * Returns deletions for the chunks that a row no longer needs once it becomes `after`.
 * @param time the timestamp of the record that holds the change
 */
export function chunkDeletions(entry: Entry, after: Row | null, time: number): readonly Deletion[] {
  const { table, key, durable, chunks } = entry;
  if (!hasParts(table) || (durable === null && chunks.length === 0)) return [];
  const [old, task] = [durable as Task | null, after as Task | null];
  // A row that was read from the tables does not show whether its values are stored in chunks. So any value of at least
  // `leastBytes`, the lowest threshold for chunking, is assumed to have chunks.
  const leastBytes = Math.min(KNOBS.largeBytes, KNOBS.largeInLargeRecordBytes, KNOBS.writeAheadBytes);
  const replaced = CONTENTS.filter(
    (column) => (old?.[column]?.length ?? 0) >= leastBytes && old![column] !== task?.[column],
  );
  if (task === null) {
    return replaced.length + chunks.length === 0
      ? []
      : [{ kind: 'gone', table, cells: keyOf(table, key), time: time - 1 }];
  }
  return replaced.map((column) => {
    // Dates the deletion 1 µs before the new value's chunks. Cassandra then deletes only the older chunks.
    const sparedFrom = chunksOf(entry, column, task[column])?.time ?? time;
    return { kind: 'replaced', table, cells: { ...keyOf(table, key), column }, time: sparedFrom - 1 };
  });
}
