/**
 * A fault scenario injects one kind of fault while clients keep up a constant load. This file has the parts that all
 * scenarios share.
 */
import type { Clients } from './clients.ts';
import type { Verdict } from './history.ts';

export interface Measure {
  /** The enqueue rate of all clients together. */
  readonly tasksPerSecond: number;
  /** The number of tasks to enqueue before, during and after each fault. */
  readonly tasksPerPhase: number;
  /** The length of a pause of a node or a server. */
  readonly pauseMs: number;
  /** How often a server or a worker is killed. */
  readonly kills: number;
  /** The number of topics in the scenario `many-topics`. */
  readonly topics?: number;
  /** How long the scenario `random-faults` starts new faults. */
  readonly minutes?: number;
}

export interface Result extends Verdict {
  readonly scenario: string;
  readonly seconds: number;
  /** Further measurements, as text. */
  readonly notes: readonly string[];
}

export interface Scenario {
  /** The name that `--only` accepts. */
  readonly name: string;
  /** A short description of the fault. */
  readonly about: string;
}

/** The deadline for each phase. With a node down, a busy machine enqueues only about 20 tasks a second. */
export const PHASE_MS = 120_000;
export const DRAIN_MS = 120_000;

/** Runs `faults` between two phases of normal load, drains the queue, and returns the verdict. */
export async function underLoad(
  scenario: Scenario,
  measure: Measure,
  clients: Clients,
  faults: (note: (text: string) => void) => Promise<void>,
): Promise<Result> {
  const began = performance.now();
  const notes: string[] = [];
  try {
    await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
    await faults((text) => notes.push(text));
    await clients.acknowledge(measure.tasksPerPhase, PHASE_MS);
    await clients.drain(DRAIN_MS);
    for (const line of await clients.aboutOpen()) console.error(line);
  } finally {
    await clients.stop();
  }
  const seconds = Math.round((performance.now() - began) / 1_000);
  return { scenario: scenario.about, seconds, notes, ...clients.history.verdict() };
}

/** Describes the broken promises of a result. Returns null if all promises held. */
export function faultOf({ lost, phantom, twice, errors, acknowledged, enqueued }: Result): string | null {
  const faults = Object.entries({ lost, phantom, 'settled twice': twice, ...errors }).filter(([, count]) => count > 0);
  if (acknowledged < enqueued) faults.push(['never acknowledged', enqueued - acknowledged]);
  return faults.length === 0 ? null : faults.map(([what, count]) => `${what}: ${count}`).join(', ');
}

/** Formats durations in seconds. For several, gives the range and the median. */
export function shownMs(all: readonly number[]): string {
  const sorted = [...all].sort((a, b) => a - b);
  const seconds = (ms: number): string => (ms / 1_000).toFixed(ms < 10_000 ? 2 : 1);
  if (sorted.length === 1) return `${seconds(sorted[0]!)} s`;
  return `${seconds(sorted[0]!)} to ${seconds(sorted.at(-1)!)} s, median ${seconds(sorted[sorted.length >> 1]!)} s`;
}
