/**
 * Backpressure on publishers while topics overfill the memory (Q10). A topic with due work cannot be evicted. Tasks
 * with a short delay or time to live can create such topics faster than the services clear them.
 */
import { QueueError } from '../../core/errors.ts';
import { pause } from '../../core/runtime.ts';
import type { Engine } from '../engine.ts';

const POLL_MS = 50;
const LONGEST_WAIT_MS = 5_000;

/**
 * Waits until the memory has room for more topics, unless all of `names` are resident. Call it before the first
 * decision, so that the waiting call keeps no topic from being evicted.
 * @throws QueueError `busy`; the errors of a commit
 */
export async function untilRoomFor(engine: Engine, names: readonly string[]): Promise<void> {
  const { state, memory, commits, env, steps } = engine;
  const deadline = env.monotonic() + LONGEST_WAIT_MS;
  while (memory.isOverfull(true) && !names.every((name) => state.topics.has(name))) {
    if (engine.scheduler.waiters.isStopped) throw new QueueError('shutting-down');
    if (env.monotonic() > deadline)
      throw new QueueError('busy', 'Topics with due work fill the memory of the server; try again in a moment');
    // Starts a commit to free memory, because eviction runs only after commits.
    await commits.join();
    if (memory.isOverfull(true)) await pause(env, POLL_MS);
    // Resumes the waiting calls one by one. Together they would stall the server, and overfill the memory further.
    await steps.turn();
  }
}
