import type { MemoryTables } from '../../../src/storage/memory.ts';
import { type Content, contentBytes, type TaskRow } from '../../../src/storage/tables.ts';
import type { Scenario } from '../scenario.ts';

/** The size of an empty task (docs/settings.md). */
const TASK_BYTES = 120;

/**
 * Checks `maxWaitingBytes` (Q9). It counts only the waiting tasks that were never leased, because retries and redriven
 * dead letters may exceed the quota.
 */
export function exceededQuotas(tables: MemoryTables, { topics }: Scenario): readonly string[] {
  const rows = (['task', 'delayed'] as const).flatMap(
    (table) => tables.page(table, null, Number.POSITIVE_INFINITY) as readonly TaskRow[],
  );
  return topics.flatMap(({ name, patch: { maxWaitingBytes } }) => {
    if (maxWaitingBytes == null) return [];
    const bytes = rows
      .filter(({ topic, status, history }) => topic === name && status === 'ready' && history === null)
      .reduce((sum, row) => sum + sizeOf(row), 0);
    return bytes > maxWaitingBytes ? [`Q9: ${bytes} bytes wait in ${name}, and its quota is ${maxWaitingBytes}`] : [];
  });
}

const sizeOf = ({ payload, metadata, messageId }: TaskRow): number =>
  TASK_BYTES + storedBytes(payload) + storedBytes(metadata) + Buffer.byteLength(messageId ?? '');

/**
 * Returns a lower bound of a stored value's size. On Cassandra, binary data is stored as `=BASE64`, and is decoded
 * here. A large value is stored as `@NAME`, a reference to its chunks, and counts as 0.
 */
function storedBytes(value: Content | null): number {
  if (typeof value !== 'string' || !/^[=@]/.test(value)) return contentBytes(value);
  return value.startsWith('=') ? Buffer.from(value.slice(1), 'base64').length : 0;
}
