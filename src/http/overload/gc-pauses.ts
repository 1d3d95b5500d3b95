/** Records the latest pauses for garbage collection. Any key may have made the garbage, so no key pays for them. */
import { type PerformanceEntry, PerformanceObserver } from 'node:perf_hooks';

const KEPT_PAUSES = 32;

let pauses: readonly PerformanceEntry[] = [];
const observer = new PerformanceObserver((list) => {
  pauses = [...pauses, ...list.getEntries()].slice(-KEPT_PAUSES);
});

/** Starts the recording for the whole process. It is safe to repeat. */
export const recordGcPauses = (): void => observer.observe({ entryTypes: ['gc'] });

/** The total length of the pauses between two values of `performance.now`. Node reports a pause two turns late. */
export const gcMsBetween = (from: number, to: number): number =>
  pauses.reduce((sum, { startTime, duration }) => sum + (from <= startTime && startTime < to ? duration : 0), 0);
