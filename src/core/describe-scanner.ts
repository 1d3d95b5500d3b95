/** Describes the completion scanner in short lines, for the command line and the dashboard. */
import { count, duration } from './text.ts';

const REPAIRS = {
  stalledTasks: 'stalled tasks',
  completionCursors: 'completion cursors',
  indexEntries: 'index entries',
  timers: 'timers',
  wakeUps: 'wake-ups',
};

interface Scanner {
  readonly lastPass: { readonly startedAt: number; readonly finishedAt: number } | null;
  readonly repairs: Readonly<Record<keyof typeof REPAIRS, number>>;
  readonly lastRepairAt: number | null;
}

export function describeScanner(
  { lastPass, repairs, lastRepairAt }: Scanner,
  timeText: (ms: number) => string,
): string {
  const pass =
    lastPass === null
      ? 'The completion scanner has not finished its first pass.'
      : `The completion scanner finished its last pass at ${timeText(lastPass.finishedAt)}, after ${duration(lastPass.finishedAt - lastPass.startedAt)}.`;
  if (lastRepairAt === null) return `${pass}\nIt has made no repairs.`;
  const kinds = (Object.keys(REPAIRS) as (keyof typeof REPAIRS)[]).filter((kind) => repairs[kind] > 0);
  const counts = kinds.map((kind) => `${REPAIRS[kind]}: ${count(repairs[kind])}`);
  return [pass, `Its last repair was at ${timeText(lastRepairAt)}. All repairs:`, counts.join(', ')].join('\n');
}
