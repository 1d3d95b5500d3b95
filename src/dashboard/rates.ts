import { useRef } from 'preact/hooks';

/** Rates are averages over this time. */
const WINDOW_MS = 30_000;

/** The growth of numbers per second between two answers. Null before the second answer. */
export function useRates(values: Readonly<Record<string, number>> | null, at: number): (name: string) => number | null {
  const samples = useRef<{ readonly at: number; readonly values: Readonly<Record<string, number>> }[]>([]);
  if (values !== null && samples.current.at(-1)?.at !== at) {
    samples.current = [...samples.current.filter((sample) => at - sample.at <= WINDOW_MS), { at, values }];
  }
  const [first, last] = [samples.current[0], samples.current.at(-1)];
  return (name) => {
    const [before, after] = [first?.values[name], last?.values[name]];
    if (before === undefined || after === undefined || first === last) return null;
    return Math.max(0, ((after - before) * 1000) / (last!.at - first!.at));
  };
}

/** `0`, `0.4`, `17`, `1,204`. */
export const rate = (perSecond: number | null): string =>
  perSecond === null ? '–' : perSecond.toLocaleString('en-US', { maximumFractionDigits: perSecond < 10 ? 1 : 0 });
