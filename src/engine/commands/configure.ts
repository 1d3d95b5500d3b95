/** Changes the settings of a topic, or of a prefix. */

import { checkSettings } from '../../api/check-settings.ts';
import type { SettingsPatch, TopicInfo } from '../../api/queue.ts';
import { checkTopics, isPrefix } from '../../core/names.ts';
import type { TopicSettings } from '../../core/settings.ts';
import type { PrefixRow, TopicRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { activeNames } from '../parking/active-names.ts';
import { withTopics } from '../parking/with-topics.ts';
import { infoOf, prefix } from '../queries/topic-info.ts';
import { PREFIXES_VERSION } from '../state/prefixes.ts';
import type { State } from '../state/state.ts';
import type { Topic } from '../state/topic.ts';

type Own = Partial<TopicSettings>;

export async function configure(engine: Engine, name: string, patch: SettingsPatch): Promise<TopicInfo> {
  const { state } = engine;
  if (!isPrefix(checkTopics(name))) {
    return engine.execute(() => {
      const topic = state.topic(name);
      changeTopic(state, topic, patched(topic.own, topic.settings, patch), {});
      return infoOf(engine, topic);
    });
  }
  const before = state.prefixes.ownOf(name);
  const changing = engine.execute(() => {
    state.need('prefix', [{ prefix: name }, PREFIXES_VERSION]);
    const own = patched(state.prefixes.ownOf(name), state.prefixes.settingsOf(name), patch);
    changePrefix(engine, name, { settings: JSON.stringify(own) }, patch.paused === true);
  });
  // Recomputes the topics' timers even if the commit fails, because the new settings were in force until the rollback.
  await changing.finally(() => reschedulePrefix(engine, name, before));
  return prefix(engine, name);
}

/**
 * Applies the new settings of a prefix to its topics: their timers, readiness and index entries.
 * @param before the prefix's own settings before the change
 */
export async function reschedulePrefix(engine: Engine, name: string, before: Own): Promise<void> {
  const { state, feeder, topicScan } = engine;
  feeder.onSettingsChanged(name);
  await topicScan.reschedule(name);
  const after = state.prefixes.ownOf(name);
  // A log's index lane depends on `ordered`, and its timer on `retentionMs`. If this walk fails, each topic's entries
  // are corrected at its next load.
  if (after.ordered !== before.ordered || after.retentionMs !== before.retentionMs)
    correctEntries(engine, name).catch(() => {});
}

async function correctEntries(engine: Engine, prefix: string): Promise<void> {
  for await (const names of activeNames(engine, { begin: prefix.slice(0, -1) })) {
    if (engine.scheduler.waiters.isStopped) return;
    await withTopics(engine, names, (topics) => topics.forEach(engine.indexEntries.correct, engine.indexEntries));
    await engine.commits.join();
  }
}

/** Applies a patch to the own settings of a topic or prefix. @param all the effective settings, inherited ones included */
function patched(own: Own, all: TopicSettings, patch: SettingsPatch): Own {
  const { paused, ...next } = { ...own, ...checkSettings(all, patch) };
  // `paused: false` is never stored, so a topic cannot override the pause of its prefix.
  return paused ? { ...next, paused } : next;
}

/** @param isUrgent see `MemoryBudget.checkRoom` @throws QueueError `store-full` if a new row does not fit */
export function changePrefix(
  { state, memory }: Engine,
  prefix: string,
  patch: Partial<Pick<PrefixRow, 'settings' | 'generation'>>,
  isUrgent: boolean,
): void {
  const row = state.get('prefix', { prefix });
  if (row === null) memory.checkRoom('the settings of more prefixes', isUrgent);
  const { version, settings, generation } = row ?? { version: 0, settings: '{}', generation: 0 };
  state.put('prefix', row, { prefix, version: version + 1, settings, generation, ...patch });
  const marker = state.get('prefix', PREFIXES_VERSION);
  state.put('prefix', marker, {
    ...PREFIXES_VERSION,
    version: (marker?.version ?? 0) + 1,
    settings: '{}',
    generation: 0,
  });
}

export function changeTopic(
  state: State,
  { name, row }: Topic,
  settings: Own,
  patch: Partial<Pick<TopicRow, 'era' | 'purging' | 'generation'>>,
): void {
  const { version, ...before } = row ?? { version: 0, era: 0, purging: 0, generation: 0 };
  state.put('topic', row, {
    ...before,
    topic: name,
    version: version + 1,
    settings: JSON.stringify(settings),
    ...patch,
  });
}
