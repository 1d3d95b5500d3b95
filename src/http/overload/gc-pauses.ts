/** Records the latest garbage collection pauses, so that the key scheduler does not charge them to an API key. */
import { type PerformanceEntry, PerformanceObserver } from 'node:perf_hooks';

const KEPT_PAUSES = 32;

let pauses: readonly PerformanceEntry[] = [];
const observer = new PerformanceObserver((list) => {
  pauses = [...pauses, ...list.getEntries()].slice(-KEPT_PAUSES);
});

/** Starts the recording for the whole process. It is safe to repeat. */
export const recordGcPauses = (): void => observer.observe({ entryTypes: ['gc'] });

/** The total GC time between two values of `performance.now`. Pauses appear here two event loop turns late. */
export const gcMsBetween = (from: number, to: number): number =>
  pauses.reduce((sum, { startTime, duration }) => sum + (from <= startTime && startTime < to ? duration : 0), 0);
