/** Validates a change of topic settings against the table in `core/settings.ts`. */
import { TIERS } from '../core/bounds.ts';
import { invalid } from '../core/errors.ts';
import { checkFields } from '../core/fields.ts';
import { integer } from '../core/numbers.ts';
import {
  isNullable,
  isSettingName,
  RATE_BOUNDS,
  type RateSettings,
  SETTING_NAMES,
  type Setting,
  type SettingName,
  TOPIC_SETTINGS,
  type TopicSettings,
} from '../core/settings.ts';
import type { SettingsPatch } from './queue.ts';

const PATCH_EXAMPLE = '{"leaseMs": 60000}';
const RATE_FIELDS: ReadonlySet<string> = new Set(Object.keys(RATE_BOUNDS));

/**
 * Validates a change of settings.
 * @param settings the settings in force before the change
 * @param inherited the values to which unset settings return
 * @returns the changed settings. The value of an unset setting is `undefined`
 * @throws QueueError `invalid-input`, also if the new values conflict with other settings
 */
export function checkSettings(
  settings: TopicSettings,
  inherited: TopicSettings,
  patch: SettingsPatch,
): Partial<TopicSettings> {
  const changes = checkChanges(patch, '');
  // Accepts an unchanged `purgedAt`, so that a caller can send back the settings that it has read.
  if (patch.purgedAt != null && patch.purgedAt !== settings.purgedAt)
    throw invalid('/purgedAt', patch.purgedAt, 'the current value, which only a purge changes', `${settings.purgedAt}`);
  const reverted = (patch.unset ?? []).filter(
    (name) => changes[name] === undefined && inherited[name] !== settings[name],
  );
  const newValues = Object.fromEntries([
    ...Object.entries(changes).filter(([, value]) => value !== undefined),
    ...reverted.map((name) => [name, inherited[name]]),
  ]);
  checkConflicts({ ...settings, ...newValues }, newValues);
  return changes;
}

/**
 * Validates each setting of a patch on its own. At the top level, it skips `ifOwn` and `purgedAt`.
 * @param path the JSON pointer of the patch in the input
 * @returns the changed settings. The value of an unset setting is `undefined`
 */
export function checkChanges(patch: SettingsPatch, path: string): Partial<TopicSettings> {
  if (typeof patch !== 'object' || patch === null || Array.isArray(patch)) {
    throw invalid(path, patch, 'an object of settings', PATCH_EXAMPLE);
  }
  const changes: Record<string, unknown> = {};
  for (const [name, value] of Object.entries(patch)) {
    const at = `${path}/${name}`;
    if (value === undefined || at === '/ifOwn' || at === '/purgedAt') continue;
    if (name === 'unset') for (const unset of checkNames(value, at)) changes[unset] = undefined;
    else if (isSettingName(name)) changes[name] = checkValue(TOPIC_SETTINGS[name], value, at);
    else throw invalid(at, name, `a setting (${SETTING_NAMES.join(', ')})`, PATCH_EXAMPLE);
  }
  // Refuses a setting that is both set and unset, because the result would depend on the order of the fields.
  const twice = patch.unset?.find((name) => patch[name] !== undefined);
  if (twice !== undefined) throw invalid(`${path}/unset`, twice, 'allowed together with a value for it', '[]');
  return changes;
}

/**
 * Refuses settings that conflict, such as `buckets` with `ordered`. It checks only pairs that the patch touches.
 * Otherwise a conflict inherited from a prefix would make every patch fail, even a pause.
 */
function checkConflicts(settings: TopicSettings, changes: Partial<TopicSettings>): void {
  const isChanged = (...names: readonly SettingName[]): boolean => names.some((name) => changes[name] !== undefined);
  const { buckets, backoffMs, maxBackoffMs } = settings;
  for (const other of ['bands', 'ordered'] as const) {
    if (!isChanged(other, 'buckets') || !settings[other] || !buckets) continue;
    const example = `{"${other}": ${TOPIC_SETTINGS[other].default}, "buckets": 4}`;
    throw invalid('/buckets', buckets, `allowed together with ${other}. Set only one of them`, example);
  }
  if (isChanged('backoffMs', 'maxBackoffMs') && maxBackoffMs < backoffMs) {
    throw invalid('/maxBackoffMs', maxBackoffMs, `at least backoffMs (${backoffMs})`, String(backoffMs * 60));
  }
}

function checkValue(setting: Setting, value: unknown, path: string): unknown {
  if (value === null && isNullable(setting)) return null;
  switch (setting.type) {
    case 'boolean':
      return checkBoolean(value, path);
    case 'rate':
      return checkRate(value, path, JSON.stringify(setting.example));
    case 'bands':
      return checkBands(value, path, JSON.stringify(setting.example));
    default:
      return integer(value, path, setting.min, setting.max);
  }
}

export function checkBoolean(value: unknown, path: string): boolean {
  if (typeof value !== 'boolean') throw invalid(path, value, 'true or false', 'true');
  return value;
}

function checkNames(names: unknown, path: string): readonly SettingName[] {
  if (Array.isArray(names) && names.every(isSettingName)) return names;
  throw invalid(path, names, 'a list of settings', '["maxInFlight"]');
}

function checkRate(value: unknown, path: string, example: string): RateSettings {
  if (typeof value !== 'object' || value === null) {
    throw invalid(path, value, 'an object of tasks, perMs and burst', example);
  }
  checkFields(value, path, 'a rate', RATE_FIELDS, example);
  const { tasks, perMs, burst } = value as Partial<RateSettings>;
  const check = (field: keyof RateSettings, given: unknown): number =>
    integer(given, `${path}/${field}`, RATE_BOUNDS[field].min, RATE_BOUNDS[field].max);
  return { tasks: check('tasks', tasks), perMs: check('perMs', perMs), burst: check('burst', burst) };
}

function checkBands(value: unknown, path: string, example: string): readonly number[] {
  if (!Array.isArray(value) || value.length < 1 || value.length > TIERS) {
    throw invalid(path, value, `an array of 1 to ${TIERS} integers, each where a band begins`, example);
  }
  for (const [index, from] of value.entries()) {
    integer(from, `${path}/${index}`, Number.MIN_SAFE_INTEGER, Number.MAX_SAFE_INTEGER);
    if (index > 0 && from <= value[index - 1]) {
      throw invalid(`${path}/${index}`, from, 'above the band before it', example);
    }
  }
  return value;
}
