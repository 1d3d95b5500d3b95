import { DELAY_MS } from './bounds.ts';
import { refused } from './errors.ts';
import { optionalInteger } from './numbers.ts';

/** When a task is due, from `delayMs` or `runAt`. Null: neither is set. @throws QueueError `invalid-input` */
export function checkDue(
  input: { readonly delayMs?: number | undefined; readonly runAt?: number | undefined },
  now: number,
  path: string,
): number | null {
  const delayMs = optionalInteger(input.delayMs, `${path}/delayMs`, 0, DELAY_MS.max);
  const runAt = optionalInteger(input.runAt, `${path}/runAt`, 0, now + DELAY_MS.max);
  if (delayMs !== null && runAt !== null) {
    throw refused(`${path}/runAt`, 'runAt and delayMs cannot be combined; for example: {"delayMs": 60000}');
  }
  return delayMs !== null ? now + delayMs : runAt;
}
