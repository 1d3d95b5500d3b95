/** The size of the heap, from which all memory budgets follow (Q10). */
import { getHeapStatistics } from 'node:v8';

const MIB = 1024 * 1024;
const FLAG = /--max[-_]old[-_]space[-_]size=(\d+)/g;

/**
 * The bytes that long-lived objects may take. V8's `heap_size_limit` overstates them, because it includes the young
 * generation: `--max-old-space-size=256` gives 352 MiB.
 */
export function heapSize(): number {
  const options = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ');
  const flagBytes = Number([...options.matchAll(FLAG)].at(-1)?.[1]) * MIB;
  return Math.min(getHeapStatistics().heap_size_limit, flagBytes || Number.POSITIVE_INFINITY);
}
