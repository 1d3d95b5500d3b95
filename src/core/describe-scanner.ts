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
  const pass = describePass(lastPass, timeText);
  if (lastRepairAt === null) return `${pass}\nIt has made no repairs.`;
  const kinds = (Object.keys(REPAIRS) as (keyof typeof REPAIRS)[]).filter((kind) => repairs[kind] > 0);
  const counts = kinds.map((kind) => `${REPAIRS[kind]}: ${count(repairs[kind])}`);
  return [pass, `Its last repair was at ${timeText(lastRepairAt)}. All repairs:`, counts.join(', ')].join('\n');
}

/** On Cassandra, `lastPass` can include a part of the running pass. So the text does not call it the length of a pass. */
function describePass(lastPass: Scanner['lastPass'], timeText: (ms: number) => string): string {
  if (lastPass === null) return 'The completion scanner has not finished its first pass.';
  const { startedAt, finishedAt } = lastPass;
  const span = `${timeText(startedAt)} to ${timeText(finishedAt)} (${duration(finishedAt - startedAt)})`;
  return `The completion scanner read each checkpoint at least once\nfrom ${span}.`;
}
