/**
 * Backpressure on publishers of topics that are not resident, while topics overfill the memory (Q10). A topic with due
 * work cannot be evicted. Tasks with a short delay or time to live can create such topics faster than the services
 * clear them.
 *
 * The tenant that has caused this would also take all room that becomes free. So the waiting calls take turns by their
 * prefixes, and each turn admits one topic. Another tenant's small call then waits only for a few turns.
 */
import { QueueError } from '../../core/errors.ts';
import { pause } from '../../core/runtime.ts';
import type { Engine } from '../engine.ts';

/** The least time between two turns. So at most 100 topics a second enter during backpressure. */
const TURN_MS = 10;
const LONGEST_WAIT_MS = 5_000;

/** Whether enqueues must call `untilRoomFor`. */
export const hasBackpressure = ({ memory }: Engine): boolean => memory.isOverfull(true);

/**
 * Waits until the backpressure ends, or the call has had one turn for each of `names` that is not resident. Call it
 * before the first decision, so that the waiting call keeps no topic from being evicted.
 * @throws QueueError `busy` if the memory stays overfull; the errors of a commit
 */
export async function untilRoomFor(engine: Engine, names: readonly string[]): Promise<void> {
  const { state, memory, commits, env, steps, backpressure } = engine;
  const deadline = env.monotonic() + LONGEST_WAIT_MS;
  const takeTurn = async (): Promise<void> => {
    if (!hasBackpressure(engine)) return;
    if (engine.scheduler.waiters.isStopped) throw new QueueError('shutting-down');
    if (env.monotonic() > deadline)
      throw new QueueError('busy', 'Topics with due work fill the memory of the server; try again in a moment');
    // Starts a commit, because eviction runs only after commits.
    await commits.join();
    if (hasBackpressure(engine)) await pause(env, TURN_MS);
  };
  const topics = [...new Set(names)];
  for (let turns = 0; hasBackpressure(engine); turns++) {
    const missing = topics.filter((name) => !state.topics.has(name));
    // Ignores the turns at the hard limit, which the memory reaches if the services make no progress at all.
    if (missing.length <= (memory.isOverfull() ? 0 : turns)) return;
    await backpressure.run(missing[0]!, takeTurn);
    // Resumes the waiting calls one by one. Together they would stall the server, and overfill the memory further.
    await steps.turn();
  }
}
