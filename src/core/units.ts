/** Durations and rates as people write them: `30s`, `100/m`. The command line and the client share this notation. */
import type { RateSettings } from './settings.ts';

const UNITS_MS = { d: 86_400_000, h: 3_600_000, min: 60_000, m: 60_000, s: 1000, ms: 1 } as const;
type Unit = keyof typeof UNITS_MS;

/** A number with a unit: `500ms`, `30s`, `5m`, `2h` or `1d`. */
export type Duration = `${number}${Unit}`;
/** A number of tasks per period: `10/s`, `500/m` or `1/30s`. */
export type Rate = `${number}/${Unit | Duration}`;

/** Parses a `Duration`. Returns milliseconds, or null for any other text. */
export function parseDuration(text: string): number | null {
  const match = /^(\d{1,12}(?:\.\d{1,3})?)(ms|s|min|m|h|d)$/.exec(text.trim());
  return match === null ? null : Math.round(Number(match[1]) * UNITS_MS[match[2] as Unit]);
}

/** Formats milliseconds for `parseDuration`, in the largest unit that leaves no remainder. */
export function durationText(ms: number): string {
  const [unit, size] = Object.entries(UNITS_MS).find((entry) => ms !== 0 && ms % entry[1] === 0) ?? ['ms', 1];
  return `${ms / size}${unit === 'min' ? 'm' : unit}`;
}

/** Parses a `Rate`. Returns null for any other text. */
export function parseRate(text: string): { -readonly [F in keyof RateSettings]: number } | null {
  const [, tasks, per = ''] = /^(\d{1,9})\/(.+)$/.exec(text) ?? [];
  const perMs = parseDuration(/^\d/.test(per) ? per : `1${per}`);
  return tasks === undefined || perMs === null ? null : { tasks: Number(tasks), perMs, burst: Number(tasks) };
}
