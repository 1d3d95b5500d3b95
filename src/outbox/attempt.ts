/**
 * An attempt is one run of a handler that `Outbox.once` has wrapped. Committing its transaction records the task as
 * completed for good. So the transaction must roll back if the handler gives its task back (`fail`, `release` or
 * `snooze`), or if the task's signal is aborted.
 */
import { isError } from '../client/nack.ts';
import type { Task } from '../client/task.ts';
import { intercepted } from '../transaction/handle.ts';

const GIVES_BACK: ReadonlySet<unknown> = new Set<keyof Task>(['fail', 'release', 'snooze']);
/**
 * Methods that a handler must not call, because a rollback cannot undo their effects in the queue. The values are
 * advice for the error message.
 */
const REFUSED: ReadonlyMap<unknown, string> = new Map<keyof Task, string>([
  ['success', 'return the result'],
  ['saveProgress', 'publish a task for the next part'],
]);

/** Thrown to roll back the transaction of a handler that has called `fail`, `release` or `snooze`. */
export class GivenBack extends Error {
  /** The result of the handler's call of `fail`, `release` or `snooze`. */
  readonly settlement: unknown;

  constructor(settlement: unknown) {
    super('the handler has given its task back');
    this.settlement = settlement;
  }
}

/**
 * Runs a handler, and throws if its transaction must roll back.
 * @throws GivenBack, the handler's error, or the abort reason of the task's signal
 */
export async function attempt<K extends object, R>(task: K, handler: (task: K) => R): Promise<Awaited<R>> {
  let givenBack = null as GivenBack | null;
  const answer = await handler(
    intercepted(task, (method, args, call) => {
      const advice = REFUSED.get(method);
      if (advice !== undefined) {
        throw new Error(
          `${String(method)}() is not allowed in once, because the transaction may still fail; ${advice}`,
        );
      }
      const settlement = call(...args);
      if (GIVES_BACK.has(method)) givenBack ??= new GivenBack(settlement);
      return settlement;
    }),
  );
  if (givenBack !== null) throw givenBack;
  (task as Partial<Task>).signal?.throwIfAborted();
  if (isError(answer)) throw answer;
  return answer;
}
