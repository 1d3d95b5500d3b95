/** The client's options accept durations, dates and rates as people write them. The queue gets plain numbers. */
import { invalid } from '../core/errors.ts';
import { isSettingName, type SettingName, TOPIC_SETTINGS } from '../core/settings.ts';
import { type Duration, parseDuration, parseRate, type Rate } from '../core/units.ts';

type SettingOf<Type> = { [N in SettingName]: (typeof TOPIC_SETTINGS)[N]['type'] extends Type ? N : never }[SettingName];

const settingType = (name: string) => (isSettingName(name) ? TOPIC_SETTINGS[name].type : null);

/**
 * Widens the fields of `Options`:
 * - `…Ms` also takes a `Duration` such as `'5m'`, a time takes a Date, and a rate takes `'100/m'`.
 * - The same holds inside a rate, and inside `ifOwn`.
 * - `payload` takes any type, because TypeScript refuses a value of an `interface` type as a `JsonValue`.
 * - An optional field takes `undefined`, even under `exactOptionalPropertyTypes`.
 */
export type WithUnits<Options> = {
  [K in keyof Options]:
    | Options[K]
    | (undefined extends Options[K] ? undefined : never)
    | (K extends `${string}Ms`
        ? Duration
        : K extends 'runAt' | SettingOf<'time'>
          ? Date
          : K extends SettingOf<'rate'>
            ? Rate | WithUnits<Options[K]>
            : K extends 'ifOwn'
              ? WithUnits<Options[K]>
              : K extends 'payload'
                ? unknown
                : never);
};

/**
 * Converts durations, dates and rates to numbers. It leaves all other values to the checks of their options.
 * @throws QueueError `invalid-input`
 */
export function withoutUnits<Options>(options: WithUnits<Options>): Options {
  let plain = options;
  if (typeof options !== 'object') return options as Options;
  for (const name in options) {
    const value = plainValue(name, options[name]);
    if (!Object.is(value, options[name])) plain = { ...plain, [name]: value };
  }
  return plain as Options;
}

/**
 * Converts a handler's delay to milliseconds. A negative number counts as 0, as `resetAt - Date.now()` can be one.
 * @throws QueueError `invalid-input`
 */
export const delayMsOf = (delay: number | Duration): number =>
  plainValue('delayMs', typeof delay === 'number' ? Math.max(0, delay) : delay) as number;

function plainValue(name: string, value: unknown): unknown {
  if (value instanceof Date && (name === 'runAt' || settingType(name) === 'time')) {
    if (Number.isNaN(value.getTime())) throw invalid(`/${name}`, String(value), 'a time', 'new Date(2030, 0, 31)');
    return value.getTime();
  }
  // Rounds up, because a delay that the caller computes with random jitter is often not an integer.
  if (typeof value === 'number' && name === 'delayMs') return Math.ceil(value);
  const isRate = settingType(name) === 'rate';
  if (typeof value === 'object' && (isRate || name === 'ifOwn')) return value && withoutUnits(value);
  if (typeof value !== 'string') return value;
  if (!isRate && !name.endsWith('Ms')) return value;
  const parsed = isRate ? parseRate(value) : parseDuration(value);
  if (parsed !== null) return parsed;
  throw isRate
    ? invalid(`/${name}`, value, 'a number of tasks in a time', '"100/m"')
    : invalid(`/${name}`, value, 'milliseconds, or a number with a unit (ms, s, m, h, d)', '"30s"');
}
