/** Handles errors for commands that change many topics in separate commits. */
import { StoreDamagedError } from '../../storage/store.ts';
import type { Engine } from '../engine.ts';
import { isDamageError } from '../state/state.ts';
import { partlyDone } from '../store-errors.ts';

/**
 * Runs a command on many topics. If one topic is damaged, the command continues with the others.
 * @param run must pass the error of each topic to `deferDamage`
 * @param isPartlyDone whether to report a failure as `outcome-unknown`, because some topics have changed
 * @throws QueueError `topic-damaged` at the end. `outcome-unknown` for any other failure after a change
 */
export async function acrossTopics(
  engine: Engine,
  run: (deferDamage: (error: unknown) => void) => Promise<void>,
  isPartlyDone: (error: unknown) => boolean,
): Promise<void> {
  let damage: unknown;
  try {
    await run((error) => {
      if (!isDamageError(error) && !(error instanceof StoreDamagedError)) throw error;
      damage ??= error;
    });
    // Commits even if nothing has changed. Only a commit proves that no other server has taken the topics over.
    await engine.execute(() => null);
  } catch (error) {
    throw isPartlyDone(error) ? partlyDone(error) : error;
  }
  if (damage !== undefined) throw damage;
}
