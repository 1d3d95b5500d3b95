/** The schemas of topic settings, derived from the table in `core/settings.ts`. */
import Type, { type TSchema } from 'typebox';
import { TIERS } from '../../core/bounds.ts';
import * as Settings from '../../core/settings.ts';
import type { SettingsPatch } from '../queue.ts';
import { Nullable, OneOf, Strict, Time, Within } from './schema.ts';

function valueSchema(setting: Settings.Setting): TSchema {
  switch (setting.type) {
    case 'boolean':
      return Type.Boolean();
    case 'rate': {
      const { tasks, perMs, burst } = Settings.RATE_BOUNDS;
      return Strict({ tasks: Within(tasks), perMs: Within(perMs), burst: Within(burst) });
    }
    case 'bands': {
      const priority = Within({ min: Number.MIN_SAFE_INTEGER, max: Number.MAX_SAFE_INTEGER });
      return Type.Array(priority, { minItems: 1, maxItems: TIERS });
    }
    default:
      return Within(setting);
  }
}

function settingSchema(setting: Settings.Setting): TSchema {
  const schema = {
    ...valueSchema(setting),
    ...(setting.default === null ? {} : { default: setting.default }),
    description: Settings.describeSetting(setting),
    examples: [Settings.exampleOf(setting)],
  };
  return Settings.isNullable(setting) ? Nullable(schema) : Type.Unsafe(schema);
}

const properties = Object.fromEntries(Settings.SETTINGS.map(([name, setting]) => [name, settingSchema(setting)]));

export const TopicSettings = Type.Unsafe<Settings.TopicSettings>(
  Strict({ ...properties, purgedAt: Nullable(Time({ description: 'When the topic was last purged. Null: never.' })) }),
);

/** Also accepts `purgedAt`, so that a caller can send back the settings of an answer. */
export const SettingsBody = Type.Unsafe<SettingsPatch & { purgedAt?: number | null }>(
  Type.Partial(
    Strict({
      ...properties,
      unset: Type.Array(OneOf(Settings.SETTING_NAMES), {
        description: 'Settings that the topic takes from its prefix again, or from the defaults.',
        examples: [['maxInFlight']],
      }),
      purgedAt: Nullable(Time({ description: 'Accepted as an answer gave it, and ignored.' })),
    }),
    {
      minProperties: 1,
      description: 'The settings to change. Absent ones stay as they are; null removes a limit.',
      examples: [{ maxInFlight: 1, cooldownMs: 1000 }],
    },
  ),
);
