/**
 * Keeps a task that crashes its worker from using up the attempts of other tasks.
 *
 * A *suspect* is a task whose worker has died while it had the task (`LeasedTask.lapses`). It may have caused the
 * crash, or only have run beside the task that did. A suspect may get a *head start*: a time in which its process
 * starts no other suspect. So a further crash costs the other suspects no attempt. The head start is bounded (Q5),
 * because a suspect may run for ever, or wait for another suspect's result.
 *
 * The state belongs to the module, because a crash ends all subscribers of the process.
 */
import type { Delivery } from './delivery.ts';

/** A suspect that must wait is snoozed for one to two times this many milliseconds. */
const SNOOZE_MS = 1_000;
/** How long a running suspect keeps other suspects from starting. If `leaseMs` is shorter, that applies instead. */
const HEAD_START_MS = 30_000;
/**
 * Replaces `HEAD_START_MS` if the running or the waiting suspect is on its last attempt. It is long, because a crash
 * would dead-letter that task.
 */
const LAST_HEAD_START_MS = 3_600_000;

/** The suspects that this process has admitted, each with the time of its admission. */
const admitted = new Map<Delivery, number>();
const snoozes = new Set<Promise<void>>();

/**
 * Whether this process runs a suspect (a task whose earlier worker died) that may still make other suspects wait. It
 * first evicts from `admitted` each task that has ended, or has run for `LAST_HEAD_START_MS`.
 */
export function runsSuspect(): boolean {
  for (const [suspect, at] of admitted)
    if (suspect.hasEnded || performance.now() - at >= LAST_HEAD_START_MS) admitted.delete(suspect);
  return admitted.size > 0;
}

/**
 * Lets a suspect (a task whose earlier worker died) run, or snoozes it while another suspect must run alone. A snoozed
 * task waits in the queue, not in this process, so a crash here costs it no attempt.
 * @returns whether the task may run
 */
export function admitSuspect(delivery: Delivery, leaseMs: number): boolean {
  const now = performance.now();
  const headStartMs = (other: Delivery): number => {
    if (other.isLastAttempt || delivery.isLastAttempt) return LAST_HEAD_START_MS;
    // The new task waits for `other` only if both have lost a worker at least twice. One loss proves little, because a
    // crash hits every task of the worker.
    return other.lapses > 1 && delivery.lapses > 1 ? Math.min(leaseMs, HEAD_START_MS) : 0;
  };
  if (!runsSuspect() || [...admitted].every(([other, at]) => now - at >= headStartMs(other))) {
    admitted.set(delivery, now);
    return true;
  }
  const snooze = delivery.giveBack(Math.round(SNOOZE_MS * (1 + Math.random())));
  snoozes.add(snooze);
  void snooze.then(() => snoozes.delete(snooze));
  return false;
}

/**
 * Returns a promise that a suspect must await before it starts, or null for other tasks. It resolves when the pending
 * snoozes of other suspects have ended. Until then this worker still holds those tasks, so a crash would cost each an
 * attempt.
 */
export const clearanceOf = (delivery: Delivery): Promise<void> | null =>
  admitted.has(delivery) ? Promise.all(snoozes).then(() => {}) : null;
