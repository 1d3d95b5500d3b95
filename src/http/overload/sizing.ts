/** The sizes of the server's budgets, from its settings and the memory of the machine. */
import { totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';

export interface BudgetLimits {
  /** Bytes of requests and answers in progress. */
  readonly memoryBytes: number;
  /** Tasks being enqueued, leased tasks, and waits for results. */
  readonly tasks: number;
  readonly connections: number;
}

const GIB = 1024 ** 3;
const DEFAULTS: BudgetLimits = { memoryBytes: 4 * GIB, tasks: 100_000, connections: 1_024 };

/** Half of the memory of the machine, or of the container if that has less, in bytes. */
export function halfOfMemory(machineBytes = totalmem(), containerBytes = process.constrainedMemory()): number {
  // Without a container, `containerBytes` is 0 or larger than any machine.
  return Math.floor(Math.min(machineBytes, containerBytes || machineBytes) / 2);
}

/** Parsed bodies and answers live in the heap, and the engine needs the other half of it. */
const maxMemory = (): number => Math.min(halfOfMemory(), Math.floor(getHeapStatistics().heap_size_limit / 2));

/** The given limits, or their defaults. The memory is never more than half of the machine's, or half of the heap. */
export const limitsFrom = (given: Partial<BudgetLimits>, maxBytes = maxMemory()): BudgetLimits => ({
  tasks: given.tasks ?? DEFAULTS.tasks,
  connections: given.connections ?? DEFAULTS.connections,
  memoryBytes: Math.min(given.memoryBytes ?? DEFAULTS.memoryBytes, maxBytes),
});
