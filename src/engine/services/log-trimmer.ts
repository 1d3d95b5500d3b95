/** The log trimmer deletes settled tasks when their retention is over. `scheduling/retention.ts` decides which. */
import type { Engine } from '../engine.ts';

/** Deletes at most `Store.trimRows` rows of each log of a topic. If more are due, the topic's timer fires again. */
export async function trimLogs(engine: Engine, name: string): Promise<void> {
  const { state, env, scheduler } = engine;
  await engine.step(name, () => {
    const topic = state.topics.get(name);
    if (topic === undefined) return;
    for (const log of topic.logs) scheduler.retention.trim(log, env.now());
    state.undo.afterDecision(() => scheduler.setTimers(topic));
  });
}
