/** Settings of a topic, as people type and read them: `leaseMs=30s`, `rate=10/s`. */

import type { JsonValue, SettingsPatch, TopicInfo } from '../api/queue.ts';
import { QueueError } from '../core/errors.ts';
import { DEFAULT_SETTINGS, type TopicSettings } from '../core/settings.ts';
import { safeText, time } from '../core/text.ts';
import { durationText, parseDuration, parseInstant } from './arguments.ts';
import { usage } from './failure.ts';
import { facts } from './output.ts';

type Settable = Exclude<keyof TopicSettings, 'purgedAt'>;

/** What each setting means, and an example of a value. */
const SETTINGS: Readonly<Record<Settable, readonly [about: string, example: string]>> = {
  leaseMs: ['how long a worker may keep a task without extending its lease', '30s'],
  maxAttempts: ['attempts before a task becomes a dead letter', '5'],
  maxRunMs: ['longest run of one attempt, extensions included', '1h'],
  backoffMs: ['pause before the second attempt. It doubles with each further one', '1s'],
  maxBackoffMs: ['longest pause between two attempts', '1h'],
  maxInFlight: ['most tasks that workers hold at the same time', '1'],
  minIntervalMs: ['shortest time between two leases', '1s'],
  cooldownMs: ['shortest time between the end of a task and the next lease', '1s'],
  rate: ['most leases in a time', '10/s'],
  blockedUntil: ['no leases before this time', '2030-01-31T08:00:00Z'],
  retentionMs: ['how long finished tasks can be looked up', '1h'],
  deadRetentionMs: ['how long dead letters are kept', '14d'],
  dedupWindowMs: ['how long a message id stays taken after its task has ended (null: for ever)', '1d'],
  bands: ['lowest value of each priority, if your priorities are not 0–9', '[1,101,1001]'],
  buckets: ['spread tasks over this many priorities, which are served in turn', '4'],
  ordered: ['true: a task is leased only when all before it are settled', 'true'],
  stopAtDead: ['true: a dead letter stops an ordered topic', 'true'],
  weight: ['turns of this topic when a lease covers several topics', '3'],
  tierShare: ['percentage of leases for the priority that has waited longest', '10'],
  maxWaiting: ['the most waiting tasks. The topic refuses more', '100000'],
  maxWaitingBytes: ['the most bytes of waiting tasks. The topic refuses more', '1073741824'],
  paused: ['true: no leases until false', 'true'],
};

const isSettable = (name: string): name is Settable => Object.hasOwn(SETTINGS, name);

/** For the help: every setting, its meaning and its default. */
export function settingsHelp(): string {
  const lines = Object.entries(SETTINGS).map(([name, [about, example]]): readonly [string, string] => {
    const value = shown(name, DEFAULT_SETTINGS[name as Settable] as JsonValue);
    return [`  ${name}`, `${about} (${value === 'null' ? `not set; e.g. ${example}` : `default ${value}`})`];
  });
  return `Settings:\n${facts(lines)}`;
}

/** The settings of a topic in the notation that `ebbmark set` takes, with the prefixes from which it has them. */
export const settingsText = (settings: TopicSettings, topic: string, sources: TopicInfo['sources'] = {}): string =>
  facts(
    Object.keys(SETTINGS).map((name) => {
      const value = shown(name, settings[name as Settable] as JsonValue);
      const source = sources[name] ?? topic;
      return [name, source === topic ? value : `${value} (by ${safeText(source)})`];
    }),
  );

function shown(name: string, value: JsonValue): string {
  if (typeof value === 'number' && name.endsWith('Ms')) return durationText(value);
  if (typeof value === 'number' && name === 'blockedUntil') return time(value);
  if (name === 'rate' && value !== null) {
    const { tasks, perMs, burst } = value as unknown as NonNullable<TopicSettings['rate']>;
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
    if (!isSettable(name)) {
      throw usage(
        `${JSON.stringify(change)} is not SETTING=VALUE; for example: maxInFlight=1\nSettings: ${Object.keys(SETTINGS).join(', ')}`,
      );
    }
    const value = change.slice(at + 1);
    if (value === 'default') unset.push(name);
    else patch[name] = parseValue(name, value);
  }
  return (unset.length === 0 ? patch : { ...patch, unset }) as SettingsPatch;
}

/** JSON, or a notation of the setting's own. A plain number of a duration is milliseconds, as in the API. */
function parseValue(name: Settable, text: string): JsonValue {
  try {
    return JSON.parse(text) as JsonValue;
  } catch {
    const value = name.endsWith('Ms')
      ? parseDuration(text)
      : name === 'blockedUntil'
        ? parseInstant(text)
        : name === 'rate'
          ? parseRate(text)
          : null;
    if (value !== null) return value;
  }
  const unit = name.endsWith('Ms') ? ' (a plain number is milliseconds)' : '';
  throw usage(`${name}: ${JSON.stringify(text)} is not a value; for example: ${name}=${SETTINGS[name][1]}${unit}`);
}

/** The server counts in milliseconds. Its errors say so to people who gave a plain number. */
export function withUnit(error: unknown, changes: readonly string[]): unknown {
  const plain = changes.find((change) => /^\w+Ms=\d+$/.test(change));
  if (!(error instanceof QueueError) || error.code !== 'invalid-input' || plain === undefined) return error;
  return usage(`${error.code}: ${error.detail}\n${plain} means milliseconds. Seconds are:  ${plain}s`);
}

/** `10/s`, `500/m`, `1/30s`. */
function parseRate(text: string): { tasks: number; perMs: number; burst: number } | null {
  const [, tasks, per = ''] = /^(\d{1,9})\/(.+)$/.exec(text) ?? [];
  const perMs = parseDuration(/^\d/.test(per) ? per : `1${per}`);
  return tasks === undefined || perMs === null ? null : { tasks: Number(tasks), perMs, burst: Number(tasks) };
}
