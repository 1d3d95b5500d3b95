/** The schemas of topic settings, derived from the table in `core/settings.ts`. */
import { TIERS } from '../../core/bounds.ts';
import * as Settings from '../../core/settings.ts';
import { Flag, List, Nullable, OneOf, Optional, type Schema, Strict, Time, TRAITS, Within } from './schema.ts';

function valueSchema(setting: Settings.Setting): Schema {
  switch (setting.type) {
    case 'boolean':
      return Flag();
    case 'rate': {
      const { tasks, perMs, burst } = Settings.RATE_BOUNDS;
      return Strict({ tasks: Within(tasks), perMs: Within(perMs), burst: Within(burst) });
    }
    case 'bands': {
      const priority = Within({ min: Number.MIN_SAFE_INTEGER, max: Number.MAX_SAFE_INTEGER });
      return List(priority, undefined, { minItems: 1, maxItems: TIERS });
    }
    default:
      return Within(setting);
  }
}

function settingSchema(setting: Settings.Setting): Schema {
  const schema = {
    ...valueSchema(setting),
    ...(setting.default === null ? {} : { default: setting.default }),
    description: Settings.describeSetting(setting),
    examples: [Settings.exampleOf(setting)],
  };
  return Settings.isNullable(setting) ? Nullable(schema) : schema;
}

const fieldsOf = (wrap: (schema: Schema) => Schema) =>
  Object.fromEntries(Settings.SETTINGS.map(([name, setting]) => [name, wrap(settingSchema(setting))]));

export const TopicSettings = Strict({
  ...fieldsOf((schema) => schema),
  purgedAt: Nullable(Time('When the topic was last purged. Null: never.')),
}) as Schema<Settings.TopicSettings>;

type SettingsChange = Partial<Settings.SettingValues> & { readonly unset?: readonly Settings.SettingName[] };

export const SettingsPatch = Strict(
  {
    ...fieldsOf(Optional),
    unset: Optional(
      List(
        OneOf(Settings.SETTING_NAMES),
        'Settings that the topic takes from its prefix again, or from the defaults.',
        {
          maxItems: Settings.SETTING_NAMES.length,
          examples: [['maxInFlight']],
        },
      ),
    ),
    ifOwn: Optional({
      type: 'object',
      additionalProperties: {},
      maxProperties: Settings.SETTING_NAMES.length + 1,
      [TRAITS]: { typeText: "Omit<SettingsPatch, 'ifOwn' | 'purgedAt'>" },
      description:
        'A precondition, in the form of a change. Fails with `settings-conflict`, unless the topic itself sets these values, and none of the settings in `unset`.',
      examples: [{ unset: ['maxInFlight'] }],
    }),
    purgedAt: Optional(
      Nullable(
        Time(
          'Changes nothing. It must be null or the current value, so you can send back settings that you have read.',
        ),
      ),
    ),
  },
  'The settings to change. Absent ones stay as they are; null removes a limit.',
  { minProperties: 1, examples: [{ maxInFlight: 1, cooldownMs: 1000 }] },
) as Schema<SettingsChange & { readonly ifOwn?: SettingsChange; readonly purgedAt?: number | null }>;
