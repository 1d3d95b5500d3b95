/**
 * The table of topic settings. The type, the defaults, the validation, the HTTP schema, the CLI, the dashboard's form
 * and the documentation derive from it. The build copies each `about` into the type declarations, so editors show it.
 */
import { LEASE_MS, MAX_ATTEMPTS, RUN_MS, TIERS } from './bounds.ts';

/** A token bucket: `tasks` leases in `perMs` milliseconds on average, and up to `burst` at once. */
export interface RateSettings {
  readonly tasks: number;
  readonly perMs: number;
  readonly burst: number;
}

/**
 * Maps each type of setting to its TypeScript type. A `duration` is in milliseconds, a `time` in milliseconds since
 * 1970.
 */
interface Values {
  count: number;
  duration: number;
  time: number;
  boolean: boolean;
  rate: RateSettings;
  bands: readonly number[];
}

/**
 * The definition of one setting. If its default is null, it needs an `example`. If it has another default, it accepts
 * null only with `nullable`.
 */
type Definition<T extends keyof Values> = { readonly type: T; readonly about: string } & (
  | { readonly default: Values[T]; readonly example?: Values[T]; readonly nullable?: true }
  | { readonly default: null; readonly example: Values[T] }
);

export type Setting =
  | (Definition<'count' | 'duration' | 'time'> & { readonly min: number; readonly max: number })
  | Definition<'boolean'>
  | Definition<'rate'>
  | Definition<'bands'>;

const HOUR_MS = 3_600_000;
const DAY_MS = 24 * HOUR_MS;
const LONGEST_MS = 3650 * DAY_MS;
/**
 * The bounds of retention settings. Below the minimum, a task could be deleted before a retrying caller asks for it.
 */
const RETENTION_MS = { min: 300_000, max: LONGEST_MS };

/** The bounds of the fields of a `rate`. */
export const RATE_BOUNDS = {
  tasks: { min: 1, max: 1_000_000 },
  perMs: { min: 1, max: DAY_MS },
  burst: { min: 1, max: 1_000_000 },
} as const;

// biome-ignore format: two lines for each setting keep the table readable
export const TOPIC_SETTINGS = {
  leaseMs: { type: 'duration', ...LEASE_MS, default: 30_000,
    about: 'How long a lease lasts, unless the worker asks for another duration. The subscribers of the clients always ask: set the lease time in their options.' },
  maxAttempts: { type: 'count', ...MAX_ATTEMPTS, default: 15,
    about: 'After this many failed attempts, a task becomes a dead letter. With the default back-off, they take 1.5 to 3 hours.' },
  maxRunMs: { type: 'duration', ...RUN_MS, default: null, example: HOUR_MS,
    about: 'The time-out of one attempt. The attempt then fails, and the signal of its handler aborts. Null: no limit.' },
  backoffMs: { type: 'duration', min: 0, max: DAY_MS, default: 1_000,
    about: 'The delay before the second attempt. It doubles with each further attempt.' },
  maxBackoffMs: { type: 'duration', min: 0, max: 30 * DAY_MS, default: HOUR_MS,
    about: 'The longest delay between two attempts.' },
  maxInFlight: { type: 'count', min: 1, max: 1_000_000, default: null, example: 1,
    about: 'How many tasks workers can hold at the same time. Null: no limit.' },
  minIntervalMs: { type: 'duration', min: 1, max: DAY_MS, default: null, example: 1_000,
    about: 'The shortest time between two leases. Null: no limit.' },
  cooldownMs: { type: 'duration', min: 1, max: DAY_MS, default: null, example: 1_000,
    about: 'The shortest time from the end of one lease to the next lease. Null: no limit.' },
  rate: { type: 'rate', default: null, example: { tasks: 10, perMs: 1_000, burst: 10 },
    about: 'Workers get `tasks` in `perMs` on average, and up to `burst` at once after a pause. Null: no limit.' },
  // The maximum is in the year 9999, because the date types of some languages end there.
  blockedUntil: { type: 'time', min: 0, max: Date.UTC(9999, 11, 31), default: null, example: Date.UTC(2030, 0, 31, 8),
    about: 'Workers get no tasks before this time. Null: not blocked.' },
  retentionMs: { type: 'duration', ...RETENTION_MS, default: HOUR_MS,
    about: 'How long the queue keeps a settled task and its result; at least five minutes. A shorter value also applies to tasks that are settled already, unless an unsettled task comes before them. A longer one does not.' },
  deadRetentionMs: { type: 'duration', ...RETENTION_MS, default: 14 * DAY_MS,
    about: 'How long the queue keeps a dead letter. A change applies only to later dead letters.' },
  dedupWindowMs: { type: 'duration', min: 0, max: LONGEST_MS, default: DAY_MS, nullable: true,
    about: 'How long a message id stays taken after its task is settled. Null: for ever. A longer time may not apply to tasks that are settled already.' },
  bands: { type: 'bands', default: null, example: [1, 101, 1001],
    about: 'Allows priorities outside 0–9. Each number is the lowest priority of a band, in ascending order. Tasks of one band are equally urgent. Null: priorities 0–9.' },
  buckets: { type: 'count', min: 1, max: TIERS, default: null, example: 4,
    about: 'Ignores priorities, and spreads the tasks over this many logs, which are leased round robin. For a lease with `priorities`, the logs are the priorities from 0 up. A lease in the order of priority ranks the topic by its highest log. Null: off.' },
  ordered: { type: 'boolean', default: false, example: true,
    about: 'Whether a task is leased only when all tasks before it are settled. Ignores priorities. A failed task keeps its place, and the topic waits for its next attempt.' },
  stopAtDead: { type: 'boolean', default: false, example: true,
    about: 'Whether a dead letter stops an `ordered` topic until you redrive or cancel it.' },
  weight: { type: 'count', min: 1, max: 1_000, default: 1, example: 3,
    about: 'The share of the topic when workers serve several topics: 2 gets twice as many tasks as 1. It counts among the topics of one server.' },
  tierShare: { type: 'count', min: 1, max: 50, default: null, example: 10,
    about: 'The percentage of leases for the priority that has waited longest, so that low priorities do not starve. Null: the highest priority always comes first.' },
  maxWaiting: { type: 'count', min: 1, max: 1_000_000_000, default: null, example: 100_000,
    about: 'How many ready and delayed tasks the topic can hold. It refuses further tasks with `topic-full`, but never a retry. Null: no quota.' },
  maxWaitingBytes: { type: 'count', min: 1, max: Number.MAX_SAFE_INTEGER, default: null, example: 1024 ** 3,
    about: 'How many bytes of ready and delayed tasks the topic can hold. A task counts its payload, metadata, message id and earlier attempts, and 120 bytes more. Null: no quota.' },
  paused: { type: 'boolean', default: false, example: true,
    about: 'Whether workers get no tasks.' },
} as const satisfies Record<string, Setting>;

type Table = typeof TOPIC_SETTINGS;
export type SettingName = keyof Table;

/** The settings that a caller can change. */
export type SettingValues = {
  readonly [Name in keyof Table]:
    | Values[Table[Name]['type']]
    | (Table[Name] extends { default: null } | { nullable: true } ? null : never);
};

/** The settings of a topic. `DEFAULT_SETTINGS` has the defaults. */
export interface TopicSettings extends SettingValues {
  /** When the topic was last purged, in milliseconds since 1970. Null: never. Only a purge sets it. */
  readonly purgedAt: number | null;
}

/** All settings as pairs of name and definition, in the order of the table. */
export const SETTINGS = Object.entries(TOPIC_SETTINGS) as readonly (readonly [SettingName, Setting])[];
export const SETTING_NAMES: readonly SettingName[] = SETTINGS.map(([name]) => name);

export const DEFAULT_SETTINGS = Object.fromEntries([
  ...SETTINGS.map(([name, setting]) => [name, setting.default]),
  ['purgedAt', null],
]) as TopicSettings;

export const isSettingName = (name: string): name is SettingName => Object.hasOwn(TOPIC_SETTINGS, name);
export const isNullable = (setting: Setting): boolean => setting.default === null || 'nullable' in setting;
export const exampleOf = (setting: Setting): Values[keyof Values] => setting.example ?? setting.default!;

const UNITS: Partial<Record<keyof Values, string>> = {
  duration: ' In milliseconds.',
  time: ' In milliseconds since 1970.',
};

/** Returns the description of a setting with its unit added, for APIs that take plain numbers. */
export const describeSetting = ({ about, type }: Setting): string => about.replace(/(?= Null: )|$/, UNITS[type] ?? '');

/**
 * The settings that apply if the stored ones cannot be parsed. They pause the topic, because the unreadable settings
 * may have had limits that leases would now break.
 */
export const FALLBACK_SETTINGS = { paused: true } as const;

/** Parses the stored settings of a topic or prefix. Null: the text is not a JSON object, or a value is unusable. */
export function parseSettings(text: string): Partial<TopicSettings> | null {
  try {
    const own: unknown = JSON.parse(text);
    if (typeof own !== 'object' || own === null || Array.isArray(own)) return null;
    // Checks only known settings, because a newer server may have stored others.
    const known = Object.entries(own).filter(([name]) => isSettingName(name));
    return known.every(([name, value]) => isUsable(TOPIC_SETTINGS[name as SettingName], value)) ? own : null;
  } catch {
    return null;
  }
}

/** Checks the basic shape of a stored setting. It is less strict than the validation of a caller's input. */
function isUsable(setting: Setting, value: unknown): boolean {
  if (value === null) return isNullable(setting);
  if (setting.type === 'boolean') return typeof value === 'boolean';
  if (setting.type === 'bands') return Array.isArray(value) && value.length > 0 && value.length <= TIERS;
  if (setting.type === 'rate') return Object.keys(RATE_BOUNDS).every((field) => Object(value)[field] >= 1);
  return typeof value === 'number' && value >= setting.min;
}
