/** Changes the settings of a topic, or of a prefix. */

import { checkSettings } from '../../api/check-settings.ts';
import type { SettingsPatch, TopicInfo } from '../../api/queue.ts';
import { checkTopics, isPrefix } from '../../core/names.ts';
import type { TopicSettings } from '../../core/settings.ts';
import type { PrefixRow, TopicRow } from '../../storage/tables.ts';
import type { Engine } from '../engine.ts';
import { infoOf, prefix } from '../queries/topic-info.ts';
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
  const changing = engine.execute(() => {
    // A pause may use the memory reserve, because an operator needs it most when memory is short.
    if (state.get('prefix', { prefix: name }) === null && (patch?.paused !== true || engine.memory.isFull))
      engine.memory.checkRoom('the settings of more prefixes');
    const own = patched(state.prefixes.ownOf(name), state.prefixes.settingsOf(name), patch);
    changePrefix(state, name, { settings: JSON.stringify(own) });
  });
  // Reschedules the prefix's topics even if the commit fails: the new settings applied until the rollback.
  await changing.finally(() => engine.topicScan.offer(name));
  return prefix(engine, name);
}

/** Applies a patch to the own settings of a topic or prefix. @param all the effective settings, inherited ones included */
function patched(own: Own, all: TopicSettings, patch: SettingsPatch): Own {
  const { paused, ...next } = { ...own, ...checkSettings(all, patch) };
  // `paused: false` is never stored, so a topic cannot override the pause of its prefix.
  return paused ? { ...next, paused } : next;
}

export function changePrefix(
  state: State,
  prefix: string,
  patch: Partial<Pick<PrefixRow, 'settings' | 'generation'>>,
): void {
  const row = state.get('prefix', { prefix });
  const { version, settings, generation } = row ?? { version: 0, settings: '{}', generation: 0 };
  state.put('prefix', row, { prefix, version: version + 1, settings, generation, ...patch });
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
