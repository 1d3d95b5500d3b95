/** Changes the settings of a topic, or of a prefix. */

import { checkChanges, checkSettings } from '../../api/check-settings.ts';
import type { SettingsPatch, TopicInfo } from '../../api/queue.ts';
import { QueueError } from '../../core/errors.ts';
import { checkTopics, isPrefix } from '../../core/names.ts';
import { SETTING_NAMES, type TopicSettings } from '../../core/settings.ts';
import type { TopicRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { infoOf, prefix } from '../queries/topic-info.ts';
import type { State } from '../state/state.ts';
import type { Topic } from '../state/topic.ts';
import { failAfterChange, toQueueError } from '../store-errors.ts';
import { changePrefix, nextChange, reschedulePrefix, withAllPrefixes } from './prefix-settings.ts';

type Own = Partial<TopicSettings>;

export async function configure(engine: Engine, name: string, patch: SettingsPatch): Promise<TopicInfo> {
  const { state } = engine;
  if (!isPrefix(checkTopics(name))) {
    return engine.execute(() => {
      const topic = state.topic(name);
      // A full store refuses only new topics, so that an operator can still pause existing ones.
      if (!topic.isKnown && engine.store.isFull()) throw new QueueError('store-full');
      changeTopic(state, topic, patched(topic.own, topic.settings, state.prefixes.inheritedBy(name), patch), {});
      return infoOf(engine, topic);
    });
  }
  const changing = withAllPrefixes(engine, () => {
    const before = state.prefixes.ownOf(name);
    const own = patched(before, state.prefixes.settingsOf(name), state.prefixes.inheritedBy(name), patch);
    // The index entries of a prefix's topics depend on `ordered` and `retentionMs`. If one of them changes, a new
    // revision makes the prefix walker correct the entries.
    const movesEntries = own.ordered !== before.ordered || own.retentionMs !== before.retentionMs;
    const revision = movesEntries ? nextChange(engine) : state.prefixes.revisionOf(name);
    changePrefix(engine, name, { settings: JSON.stringify(own), revision }, patch.paused === true);
  });
  // Recomputes the timers of the prefix's topics even if `changing` rejects, because the commit may still succeed.
  await engine.topicScan.whileRescheduling(name, () => changing.finally(() => reschedulePrefix(engine, name)));
  return prefix(engine, name).catch((error: unknown) => failAfterChange(toQueueError(error)));
}

/**
 * Applies a patch to the own settings of a topic or prefix.
 * @param all the effective settings, inherited ones included
 * @throws QueueError `invalid-input`, `settings-conflict`
 */
function patched(own: Own, all: TopicSettings, inherited: TopicSettings, patch: SettingsPatch): Own {
  const next = merged(own, checkSettings(all, inherited, patch));
  if (patch.ifOwn === undefined) return next;
  const changed = differences(own, merged(own, checkChanges(patch.ifOwn, '/ifOwn')));
  // Refuses the patch if the settings are not those that the caller expects (`ifOwn`). A patch that changes nothing is
  // always accepted, so that a caller can repeat a successful call.
  if (changed.length > 0 && differences(own, next).length > 0)
    throw new QueueError('settings-conflict', `Another call has changed ${changed.join(', ')} meanwhile.`);
  return next;
}

const differences = (a: Own, b: Own): readonly string[] =>
  SETTING_NAMES.filter((name) => JSON.stringify(a[name]) !== JSON.stringify(b[name]));

function merged(own: Own, changes: Own): Own {
  const { paused, ...next } = { ...own, ...changes };
  // `paused: false` is never stored, so a topic cannot override the pause of its prefix.
  return paused ? { ...next, paused } : next;
}

export function changeTopic(
  state: State,
  { name, row }: Topic,
  settings: Own,
  patch: Partial<Pick<TopicRow, 'era' | 'purging' | 'generation' | 'purgeKey'>>,
): void {
  const { version, ...before } = row ?? { version: 0, era: 0, purging: 0, generation: 0, purgeKey: null };
  state.put('topic', row, {
    ...before,
    topic: name,
    version: version + 1,
    settings: JSON.stringify(settings),
    ...patch,
  });
}
