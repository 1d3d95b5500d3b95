/** A task's history lists its ended attempts. It must stay small, because the task's row stores it as JSON. */

import type { AttemptError } from './attempt-error.ts';
import { HISTORY, REASON_CHARACTERS } from './bounds.ts';
import { parseStored } from './json.ts';

export const ATTEMPT_OUTCOMES = [
  'done',
  'nack',
  'dead',
  'lapsed',
  'timed-out',
  'aborted',
  'released',
  'cancelled',
] as const;
export type AttemptOutcome = (typeof ATTEMPT_OUTCOMES)[number];

/** The reasons why a worker can lose its lease. `lease-lost` is the catch-all, and includes a lease that ran out. */
export const END_CAUSES = ['cancelled', 'purged', 'timed-out', 'aborted', 'lease-lost'] as const;
export type EndCause = (typeof END_CAUSES)[number];

/** An attempt that has ended. */
export interface PastAttempt {
  readonly attempt: number;
  readonly worker: string | null;
  readonly leasedAt: number;
  readonly endedAt: number;
  readonly outcome: AttemptOutcome;
  readonly reason: string | null;
  readonly error?: AttemptError;
}

/** How an attempt has ended. */
export interface Ending {
  readonly outcome: AttemptOutcome;
  readonly reason: string | null;
  readonly error?: AttemptError | null;
}

/** Parses a history. It omits unreadable attempts, because they must not keep a task from being retried or settled. */
export function parseHistory(text: string | null): readonly PastAttempt[] {
  const attempts = text === null ? null : parseStored(text);
  return Array.isArray(attempts) ? attempts.filter((past) => typeof past === 'object' && past !== null) : [];
}

/** Appends an ended attempt to the JSON history of its task, and keeps the history within its bounds. */
export function withAttempt(
  history: string | null,
  delivery: Pick<PastAttempt, 'attempt' | 'worker'> & { readonly leasedAt: number | null },
  ended: Ending & { readonly at: number },
): string | null {
  if (delivery.leasedAt === null) return history;
  const earlier = [...parseHistory(history)];
  if (earlier.length >= HISTORY.attempts) {
    // Drops the oldest released attempt, or else the oldest attempt. So frequent releases cannot evict the failures.
    const release = earlier.findIndex(({ outcome }) => outcome === 'released');
    earlier.splice(Math.max(0, release), 1);
  }
  const past: PastAttempt = {
    attempt: delivery.attempt + 1,
    worker: delivery.worker,
    leasedAt: delivery.leasedAt,
    endedAt: ended.at,
    outcome: ended.outcome,
    reason: ended.reason?.slice(0, REASON_CHARACTERS) ?? null,
    ...(ended.error && { error: ended.error }),
  };
  return withinSize([...earlier, past]);
}

/** Serializes attempts. To fit the size limit, it drops the oldest stacks first, then the oldest attempts. */
function withinSize(attempts: readonly PastAttempt[]): string {
  const texts = attempts.map((attempt) => JSON.stringify(attempt));
  const isTooLong = (): boolean => texts.reduce((sum, text) => sum + text.length + 1, 1) > HISTORY.characters;
  for (let index = 0; index < attempts.length - 1 && isTooLong(); index++) {
    const { error, ...attempt } = attempts[index]!;
    if (error?.stack !== undefined)
      texts[index] = JSON.stringify({ ...attempt, error: { ...error, stack: undefined } });
  }
  while (texts.length > 1 && isTooLong()) texts.shift();
  return `[${texts.join()}]`;
}

/**
 * The server appends this to `reason` when it times out an attempt itself. That suggests that the worker has died,
 * because a live worker reports its own time-outs.
 */
export const UNREPORTED = ', without a report of its worker';

/** Counts the attempts whose lease ran out without a report, as it does when a worker dies. */
export function lapsesOf(history: string | null): number {
  if (history === null || !(history.includes('"lapsed"') || history.includes(UNREPORTED))) return 0;
  return parseHistory(history).filter(
    ({ outcome, reason }) => outcome === 'lapsed' || (outcome === 'timed-out' && String(reason).endsWith(UNREPORTED)),
  ).length;
}
