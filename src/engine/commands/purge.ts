/**
 * A purge cancels all tasks of a topic, or of all topics below a prefix.
 *
 * The era of a topic is its number of purges, and each task stores the era in which it was enqueued. The first commit
 * of a purge raises the era. From then on, workers get no task of an earlier era, and counts exclude them.
 * `finishPurge` then cancels those tasks in steps. If the server dies meanwhile, the next owner finishes the purge.
 *
 * That commit also stores the call's idempotency key. A retry with the same key only finishes the purge. Raising the
 * era again would cancel the tasks that were acknowledged since the first try.
 *
 * A purge can also free message ids. The row of each id stores the topic's generation, and an id from an older
 * generation counts as free. So raising the generation frees all ids with one write.
 */

import { type FullArgs, shardsOf } from '../../api/operations/index.ts';
import { QueueError } from '../../core/errors.ts';
import { checkIdempotencyKey } from '../../core/message-keys.ts';
import { checkTopics, isPrefix } from '../../core/names.ts';
import { DELAYED_TIER, type KeyOf } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { activeNames } from '../parking/active-names.ts';
import { withTopics } from '../parking/with-topics.ts';
import { existingTopic } from '../queries/topic-info.ts';
import { forAll } from '../state/cache-miss.ts';
import { stepsOf } from '../state/steps.ts';
import type { AnyTask } from '../state/task-id.ts';
import { isPurged } from '../state/task-row.ts';
import type { Log } from '../state/topic.ts';
import { cancelPurged } from '../state/transitions.ts';
import { isNotOwner, partlyDone, stopIfAborted } from '../store-errors.ts';
import { acrossTopics } from './across-topics.ts';
import { changeTopic } from './configure.ts';
import { changePrefix, withAllPrefixes } from './prefix-settings.ts';

/**
 * Purges a topic, or all topics of a prefix.
 * @param finishLater hands topics to the service that finishes interrupted purges
 * @throws QueueError with one of these codes:
 * - `topic-damaged`: a topic is damaged. The call first purges the other topics of the prefix
 * - `outcome-unknown`: the call has failed after it began to purge topics, or `options.signal` has aborted it
 */
export async function purgeTopics(
  engine: Engine,
  name: string,
  options: FullArgs<'purge'>[1],
  finishLater: (topics: readonly string[]) => void,
): Promise<void> {
  const { forget = false, signal } = options;
  const key = checkIdempotencyKey(options.idempotencyKey);
  const purgeTopic = async (topic: string, forget: boolean): Promise<void> => {
    await purge(engine, topic, forget, key).catch((error: unknown) => {
      if (error instanceof QueueError && error.code === 'outcome-unknown') finishLater([topic]);
      throw error;
    });
    // The purge is already durable. So if cancelling its tasks fails, the call succeeds, and a service finishes it.
    await finishPurge(engine, topic).catch(() => finishLater([topic]));
  };
  stopIfAborted(signal);
  if (!isPrefix(checkTopics(name))) return purgeTopic(name, forget);
  let hasBegun = false;
  const selectActive = async (names: readonly string[]): Promise<readonly string[]> => {
    // Includes topics that failed to load, so that the attempt to purge them reports their damage.
    const mayHaveTasks = (topic: string) => engine.owns('topic', { topic }) && !engine.state.topics.get(topic)?.isIdle;
    const topics = await withTopics(engine, names, () => names.filter(mayHaveTasks));
    stopIfAborted(signal);
    hasBegun ||= topics.length > 0;
    return topics;
  };
  const purgeInTurn = async (topic: string): Promise<void> => {
    if (engine.env.isTenantActive?.()) await engine.steps.turn(topic);
    stopIfAborted(signal);
    await purgeTopic(topic, false);
  };
  const purgeAll = async (deferDamage: (error: unknown) => void): Promise<void> => {
    for await (const names of activeNames(engine, { begin: name.slice(0, -1), shards: shardsOf(options) }))
      await engine.purges.inBatches(names, selectActive, (topic) => purgeInTurn(topic).catch(deferDamage));
  };
  // Rethrows `not-owner` even if some topics are purged, so that the cluster repeats the purge at the new owners.
  if (!hasFreedIds(engine, name, key)) await acrossTopics(engine, purgeAll, (error) => hasBegun && !isNotOwner(error));
  // Frees the message ids only after the topics are purged. In the other order, a new task could take a freed id in
  // between. The purge would then cancel that task, but its id would stay taken.
  if (!forget) return;
  stopIfAborted(signal);
  await freeMessageIds(engine, name, key).catch((error: unknown) => {
    throw hasBegun ? partlyDone(error) : error;
  });
}

/**
 * Raises the era of a topic. The caller must call `finishPurge` afterwards.
 * @param forget whether to free the message ids too
 * @param purgeKey the call's idempotency key. Nothing changes if the topic's last purge had the same key
 * @throws QueueError `topic-not-found`
 */
export async function purge(engine: Engine, name: string, forget: boolean, purgeKey: string | null): Promise<void> {
  const { state, env } = engine;
  await engine.execute(() => {
    const topic = existingTopic(engine, name);
    if (purgeKey !== null && topic.row?.purgeKey === purgeKey) return;
    const generation = (topic.row?.generation ?? 0) + Number(forget);
    const settings = { ...topic.own, purgedAt: env.now() };
    changeTopic(state, topic, settings, { era: topic.era + 1, purging: 1, generation, purgeKey });
  });
}

/** Frees the message ids of all topics below a prefix, unless the purge with this idempotency key has done so. */
export const freeMessageIds = (engine: Engine, prefix: string, purgeKey: string | null): Promise<void> =>
  withAllPrefixes(engine, () => {
    if (hasFreedIds(engine, prefix, purgeKey)) return;
    changePrefix(engine, prefix, { generation: engine.state.prefixes.generationOf(prefix) + 1, purgeKey }, true);
  });

/**
 * Whether a purge of the prefix with this idempotency key has already freed the message ids. If so, that purge is
 * complete, because freeing them is its last step.
 */
const hasFreedIds = ({ state }: Engine, prefix: string, purgeKey: string | null): boolean =>
  purgeKey !== null && state.prefixes.rowOf(prefix)?.purgeKey === purgeKey;

/** Cancels the tasks that a topic had before its last purge, unless another call has done so. */
export const finishPurge = (engine: Engine, name: string): Promise<void> =>
  engine.purges.inTurn(name, () => cancelAllPurged(engine, name));

async function cancelAllPurged(engine: Engine, name: string): Promise<void> {
  const { state } = engine;
  const { logs, era, isPurging } = await engine.execute(() => {
    const { logs, era, row } = state.topic(name);
    return { logs, era, isPurging: row?.purging === 1 };
  });
  if (!isPurging) return;
  const checkRollback = engine.commits.watchForRollback();
  for (const log of [...logs])
    await (log.tier === DELAYED_TIER ? cancelDelayed(engine, log) : cancelReady(engine, log));
  await engine.execute(() => {
    const topic = state.topic(name);
    if (topic.logs.some((log) => log.purgedReady + log.purgedDelayed + log.purgedLeased > 0)) checkRollback();
    if (topic.era === era && topic.row?.purging === 1) changeTopic(state, topic, topic.own, { purging: 0 });
  });
}

function cancelEarlier({ state, env }: Engine, tasks: readonly AnyTask[]): void {
  const earlier = tasks.filter((task) => isPurged(state.topic(task.topic), task));
  forAll(earlier, (row) => cancelPurged(state, row, env.now()));
}

async function cancelReady(engine: Engine, log: Log): Promise<void> {
  for (const places of stepsOf(log, engine.steps))
    await engine.inShrinkingSteps(log.topic.name, places, (some) =>
      cancelEarlier(engine, engine.state.all('task', some)),
    );
}

async function cancelDelayed(engine: Engine, log: Log): Promise<void> {
  let from: KeyOf<'delayed'> | null = { topic: log.topic.name, dueAt: log.wakeAt ?? 0, uid: '' };
  while (from !== null && log.delayed > 0) {
    const page = await engine.loader.readDelayedKeys(log, from);
    await engine.inShrinkingSteps(log.topic.name, page.keys, (some) =>
      cancelEarlier(engine, engine.state.all('delayed', some)),
    );
    from = page.next;
  }
}
