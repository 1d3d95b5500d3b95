/**
 * Measures how long this thread has waited for a processor, so that the key scheduler does not charge an API key for
 * other processes or threads. `process.threadCpuUsage` is too coarse for that: it advances in ticks of about 4 ms.
 */
import { openSync, readSync } from 'node:fs';

const buffer = Buffer.alloc(64);
/** Undefined: the file is not opened yet. Null: the system has no such file. */
let descriptor: number | null | undefined;

function openStatistics(): number | null {
  try {
    return openSync('/proc/thread-self/schedstat', 'r');
  } catch {
    return null;
  }
}

/**
 * The total time in milliseconds that this thread has spent in the kernel's run queue. It is the second field of
 * `schedstat` (Linux, Documentation/scheduler/sched-stats.rst). Always 0 on other systems.
 */
export function runQueueMs(): number {
  if (descriptor === undefined) descriptor = openStatistics();
  if (descriptor === null) return 0;
  const [, nanoseconds] = buffer.toString('latin1', 0, readSync(descriptor, buffer, 0, buffer.length, 0)).split(' ');
  return Number(nanoseconds) / 1e6 || 0;
}
