import { HISTORY_ATTEMPTS, REASON_BYTES } from './bounds.ts';

export type AttemptOutcome = 'done' | 'nack' | 'dead' | 'lapsed' | 'released' | 'cancelled';

/** An attempt that has ended. */
export interface PastAttempt {
  readonly attempt: number;
  readonly worker: string | null;
  readonly leasedAt: number;
  readonly endedAt: number;
  readonly outcome: AttemptOutcome;
  readonly reason: string | null;
}

export const parseHistory = (text: string | null): readonly PastAttempt[] =>
  text === null ? [] : (JSON.parse(text) as PastAttempt[]);

/** Appends an ended attempt to the JSON history of its task, and drops the oldest attempts beyond HISTORY_ATTEMPTS. */
export function withAttempt(
  history: string | null,
  delivery: Pick<PastAttempt, 'attempt' | 'worker'> & { readonly leasedAt: number | null },
  ended: { readonly at: number; readonly outcome: AttemptOutcome; readonly reason: string | null },
): string | null {
  if (delivery.leasedAt === null) return history;
  const past: PastAttempt = {
    attempt: delivery.attempt + 1,
    worker: delivery.worker,
    leasedAt: delivery.leasedAt,
    endedAt: ended.at,
    outcome: ended.outcome,
    reason: ended.reason?.slice(0, REASON_BYTES) ?? null,
  };
  return JSON.stringify([...parseHistory(history), past].slice(-HISTORY_ATTEMPTS));
}
