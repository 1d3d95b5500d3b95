/** Settings of a topic, as people type and read them: `leaseMs=30s`, `rate=10/s`. */

import type { JsonValue, SettingsPatch, TopicInfo } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import {
  exampleOf,
  isSettingName,
  type RateSettings,
  SETTING_NAMES,
  SETTINGS,
  type Setting,
  type SettingName,
  TOPIC_SETTINGS,
  type TopicSettings,
} from '../core/settings.ts';
import { safeText, time } from '../core/text.ts';
import { durationText, parseDuration, parseRate } from '../core/units.ts';
import { parseInstant } from './arguments.ts';
import { usage } from './failure.ts';
import { facts } from './output.ts';

/** Lists each setting with its meaning and its default. */
export function settingsHelp(): string {
  const lines = SETTINGS.map(([name, setting]): readonly [string, string] => {
    const value = format(setting, exampleOf(setting));
    const note = setting.default === null ? `not set; e.g. ${value}` : `default ${format(setting, setting.default)}`;
    return [`  ${name}`, `${setting.about} (${note})`];
  });
  return `Settings:\n${facts(lines)}`;
}

/** Lists a topic's settings in the notation of `ebbmark set`. An inherited value shows the prefix that has set it. */
export const settingsText = (settings: TopicSettings, topic: string, sources: TopicInfo['sources'] = {}): string =>
  facts(
    SETTINGS.map(([name, setting]) => {
      const value = format(setting, settings[name]);
      const source = sources[name] ?? topic;
      return [name, source === topic ? value : `${value} (by ${safeText(source)})`];
    }),
  );

function format({ type }: Setting, value: TopicSettings[SettingName]): string {
  if (typeof value === 'number' && type === 'duration') return durationText(value);
  if (typeof value === 'number' && type === 'time') return time(value);
  if (type === 'rate' && value !== null) {
    const { tasks, perMs, burst } = value as RateSettings;
    const unit = durationText(perMs);
    if (tasks === burst && /^1\D/.test(unit)) return `${tasks}/${unit.slice(1)}`;
  }
  return JSON.stringify(value);
}

/** Reads `NAME=VALUE` changes. */
export function parseChanges(changes: readonly string[]): SettingsPatch {
  const patch: Record<string, unknown> = {};
  const unset: string[] = [];
  for (const change of changes) {
    const at = change.indexOf('=');
    const name = change.slice(0, Math.max(0, at));
    if (!isSettingName(name)) {
      throw usage(
        `${JSON.stringify(change)} is not SETTING=VALUE; for example: maxInFlight=1\nSettings: ${SETTING_NAMES.join(', ')}`,
      );
    }
    const value = change.slice(at + 1);
    if (value === 'default') unset.push(name);
    else patch[name] = parseValue(name, value);
  }
  return (unset.length === 0 ? patch : { ...patch, unset }) as SettingsPatch;
}

/** Types of settings that have a notation besides JSON. Each parser returns null for any other text. */
const NOTATIONS: Partial<Record<Setting['type'], (text: string) => JsonValue>> = {
  duration: parseDuration,
  time: parseInstant,
  rate: parseRate,
};

/** Parses JSON, or the notation of the setting's type. A plain number for a duration is milliseconds, as in the API. */
function parseValue(name: SettingName, text: string): JsonValue {
  const setting: Setting = TOPIC_SETTINGS[name];
  try {
    return JSON.parse(text) as JsonValue;
  } catch {
    const value = NOTATIONS[setting.type]?.(text) ?? null;
    if (value !== null) return value;
  }
  const unit = setting.type === 'duration' ? ' (a plain number is milliseconds)' : '';
  const example = format(setting, exampleOf(setting));
  throw usage(`${name}: ${JSON.stringify(text)} is not a value; for example: ${name}=${example}${unit}`);
}

/** Adds a hint to the server's error if the user gave a duration without a unit. */
export function withUnit(error: unknown, changes: readonly string[]): unknown {
  const plain = changes.find((change) => /^\w+Ms=\d+$/.test(change));
  if (!(error instanceof QueueError) || error.code !== 'invalid-input' || plain === undefined) return error;
  return usage(`${error.code}: ${error.detail}\n${plain} means milliseconds. Seconds are:  ${plain}s`);
}
