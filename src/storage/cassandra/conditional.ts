/**
 * A conditional write changes one partition only if some cells have the expected values. Cassandra calls it a
 * lightweight transaction.
 *
 * After a time-out, the outcome is unknown: the database may still apply the write. Repeating the identical write
 * resolves that. If the database refuses the repetition, a serial read tells whether the first attempt was applied.
 */
import { backoffMs } from '../../core/backoff.ts';
import { KNOBS } from '../../core/knobs.ts';
import { pause } from '../../core/runtime.ts';
import { OutcomeUnknownError, StoreUnavailableError } from '../store.ts';
import type { ConditionalMutation, Connection } from './wide-column.ts';

const RETRY = { backoffMs: 50, maxBackoffMs: 500 };

/**
 * Sends a conditional write, and repeats it until its outcome is certain. That can take as long as an outage.
 * @param wasApplied reads whether the row shows this write. If a retry after a time-out fails its condition, either an
 *   earlier attempt or another write has changed the row. `wasApplied` tells which. Without this callback, `writeIf`
 *   gives up after `KNOBS.giveUpMs`, and the database may still apply the write later
 * @param holds reads whether the write's condition is still true. After a time-out, `writeIf` calls it before each
 *   retry. If it returns false, `writeIf` sends nothing, and returns the result of `wasApplied`. Pass it for a large
 *   write: on a slow link, every attempt could time out, although the database has applied the first one
 * @returns whether the database applied the write
 * @throws StoreUnavailableError if it has given up, or if the connection was closed meanwhile
 * @throws OutcomeUnknownError if the connection was closed after an attempt that got no answer
 */
export async function writeIf(
  { database, runtime }: Connection,
  mutations: readonly ConditionalMutation[],
  wasApplied?: () => Promise<boolean>,
  holds?: () => Promise<boolean>,
): Promise<boolean> {
  const startedAt = runtime.monotonic();
  let isUnknown = false;
  for (let attempt = 1; ; await pause(runtime, backoffMs(attempt++, RETRY, runtime.random()))) {
    try {
      if (isUnknown && holds !== undefined && !(await holds())) return await wasApplied!();
      const outcome = await database.writeIf(mutations);
      if (outcome.kind !== 'unknown') return outcome.kind === 'applied' || (isUnknown && (await wasApplied!()));
      if (wasApplied === undefined)
        throw new StoreUnavailableError(`${database.name}: a conditional write got no answer`, {
          cause: outcome.error,
        });
      isUnknown = true;
      database.warn({ err: outcome.error, attempt }, 'failed to learn the outcome of a conditional write; will retry');
    } catch (error) {
      if (!(error instanceof StoreUnavailableError)) throw error;
      if (database.isClosed && isUnknown)
        throw new OutcomeUnknownError(`${database.name} was closed before a conditional write got an answer`);
      if (!isUnknown && (database.isClosed || runtime.monotonic() - startedAt > KNOBS.giveUpMs)) throw error;
      database.warn({ err: error, attempt }, 'failed to send a conditional write; will retry');
    }
  }
}
