/**
 * A suspect is a task whose workers have died while they had it (`LeasedTask.suspect`). It may have caused the crashes,
 * or only have run beside the task that did. A process runs one suspect at a time, so that a further crash does not use
 * up an attempt of the other suspects.
 *
 * The state belongs to the module, because a crash ends all subscribers of the process.
 */
import type { Delivery } from './delivery.ts';

/** A suspect that must wait is snoozed for one to two times this many milliseconds. */
const SNOOZE_MS = 1_000;

let current: Delivery | null = null;
const snoozes = new Set<Promise<void>>();

/**
 * Admits a suspect, or snoozes it if this process already has one. It must not wait here, because a crash caused by the
 * first suspect would cost it an attempt too.
 * @returns whether the suspect was admitted
 */
export function admitSuspect(delivery: Delivery): boolean {
  if (current === null || current.hasEnded) {
    current = delivery;
    return true;
  }
  const snooze = delivery.giveBack(Math.round(SNOOZE_MS * (1 + Math.random())));
  snoozes.add(snooze);
  void snooze.then(() => snoozes.delete(snooze));
  return false;
}

/** Resolves when the other suspects are back in the queue, so that this task may start. Null: it may start at once. */
export const clearanceOf = (delivery: Delivery): Promise<void> | null =>
  delivery === current ? Promise.all(snoozes).then(() => {}) : null;
