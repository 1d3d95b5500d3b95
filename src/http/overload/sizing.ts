/** The sizes of the server's budgets, from its settings and the memory of the machine. */
import { totalmem } from 'node:os';
import { heapSize } from '../../heap-size.ts';

export interface BudgetLimits {
  /** The maximum total size of requests and answers in progress. */
  readonly memoryBytes: number;
  /** One limit for the sum of three counts: tasks being enqueued, leased tasks, and calls that wait for results. */
  readonly tasks: number;
  readonly connections: number;
}

const GIB = 1024 ** 3;
const DEFAULTS: BudgetLimits = { memoryBytes: 4 * GIB, tasks: 100_000, connections: 1_024 };

/** Half of the memory of the machine, or of the container if that has less, in bytes. */
export function halfOfMemory(machineBytes = totalmem(), containerBytes = process.constrainedMemory()): number {
  // Without a container, `containerBytes` is 0 or exceeds the machine's memory.
  return Math.floor(Math.min(machineBytes, containerBytes || machineBytes) / 2);
}

/**
 * The upper bound of the memory budget: half of the RAM, and at most half of the heap. The engine needs the other half.
 */
const maxMemory = (): number => Math.min(halfOfMemory(), Math.floor(heapSize() / 2));

/** The given limits, or their defaults. The memory is never more than half of the machine's, or half of the heap. */
export const limitsFrom = (given: Partial<BudgetLimits>, maxBytes = maxMemory()): BudgetLimits => ({
  tasks: given.tasks ?? DEFAULTS.tasks,
  connections: given.connections ?? DEFAULTS.connections,
  memoryBytes: Math.min(given.memoryBytes ?? DEFAULTS.memoryBytes, maxBytes),
});
