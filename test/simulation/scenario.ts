/** A scenario is the configuration that a seed draws: topics, actors, load and fault rates. */
import type { SettingsPatch } from '../../src/api/queue.ts';
import type { Knobs } from '../../src/core/knobs.ts';
import { DEFAULT_SETTINGS, type TopicSettings } from '../../src/core/settings.ts';
import type { Random } from './random.ts';
import { type FaultRates, NO_FAULTS } from './world/faults.ts';
import { drawKnobs } from './world/knobs.ts';

export const STORES = ['sqlite', 'cassandra'] as const;
export type StoreKind = (typeof STORES)[number];

export const PROFILES = [
  'calm',
  'slow',
  'unavailable',
  'unknown',
  'crashes',
  'restarts',
  'moves',
  'links',
  'zombies',
  'pauses',
  'clocks',
  'all',
  'hours',
  'days',
  'schedules',
] as const;
export type Profile = (typeof PROFILES)[number];

/** The faults of `world/keyspace/nemesis.ts`. */
export type KeyspaceFault =
  | 'kill'
  | 'power cut'
  | 'stop'
  | 'join'
  | 'join and leave'
  | 'isolate'
  | 'outage'
  | 'no quorum'
  | 'slow tables'
  | 'link'
  | 'partition'
  | 'flap'
  | 'lost answers'
  | 'database clock'
  | 'interrupt move'
  | 'suspend'
  | 'freeze for a day';

export interface Scenario {
  readonly store: StoreKind;
  readonly profile: Profile;
  /** The number of servers at the start. */
  readonly servers: number;
  readonly shards: number;
  readonly knobs: Partial<Knobs>;
  /** A server's memory budget for topics. A topic takes 1,000 to 3,000 bytes. */
  readonly topicBytes: number;
  /** Sets these budgets for all servers. Undefined: each server picks random ones (`drawBudgets`). */
  readonly budgets?: { readonly cacheBytes: number; readonly spareTopics: number };
  /** The faults that `Nemesis`, the fault injector for Cassandra runs, chooses from. */
  readonly keyspaceFaults: readonly KeyspaceFault[];
  readonly keyspaceFaultEveryMs: number;
  /** Faults go on for this long after the last enqueue. */
  readonly afterLoadMs: number;
  /** The number of task ids in one segment of a log. */
  readonly segmentSize: number;
  readonly rates: FaultRates;
  readonly topics: readonly { readonly name: string; readonly patch: SettingsPatch }[];
  /** The prefixes that have limits. Their topics begin without limits of their own. */
  readonly prefixes: Scenario['topics'];
  readonly producers: number;
  readonly workers: number;
  readonly operators: number;
  /** Adds a worker that keeps extending the lease of one task. */
  readonly squatter: boolean;
  /** Adds a worker with a hostile API key. */
  readonly hoarder: boolean;
  /** Adds an actor that compares its own topics with the reference queue during the faults. */
  readonly comparesInFaults: boolean;
  /** The interval between lease extensions by the squatter, a worker that holds a task for a long time. */
  readonly squatEveryMs: number;
  /** The total number of tasks that the producers enqueue. */
  readonly tasks: number;
  /** The probability that a task is delayed. */
  readonly delayed: number;
  /** Producers never pause, and workers lease from all topics. The resulting backlog exposes unfair scheduling. */
  readonly saturated: boolean;
  /** Multiplies the number of tasks in each enqueue and lease call. */
  readonly batchFactor: number;
  /** The priorities that producers use for topics without bands. */
  readonly priorities: readonly number[];
  /** Multiplies the think times of all actors, so that a run can span hours. */
  readonly timeScale: number;
  /** The probability that a client disconnects before its answer arrives. */
  readonly disconnects: number;
  /** The probability that `yieldToEventLoop` makes its caller wait. On a real server, it does so only under load. */
  readonly yields: number;
  readonly restartMs: number;
  /** The mean interval between pauses of a server. 0 means never. */
  readonly pauseEveryMs: number;
  /** The mean length of a pause. */
  readonly pauseMs: number;
  readonly jumpEveryMs: number;
  readonly drift: number;
  readonly aheadMs: number;
  /** Topics have limits, and operators change them. */
  readonly limits: boolean;
  readonly schedule: PlannedSchedule | null;
}

/** A schedule with a topic of its own. */
export interface PlannedSchedule {
  readonly name: string;
  readonly topic: string;
  readonly pattern: string;
  /** The schedule fires at each multiple of this period. */
  readonly periodMs: number;
  /** The settings of the schedule's topic. */
  readonly patch: SettingsPatch;
  readonly seed: number;
}

/** Returns the initial settings of a topic. */
export const patchOf = ({ topics, schedule }: Scenario, topic: string): SettingsPatch =>
  topic === schedule?.topic ? schedule.patch : topics.find(({ name }) => name === topic)!.patch;

/** The initial settings of all topics, with their defaults. */
export function settingsOf({ topics, schedule }: Scenario): ReadonlyMap<string, TopicSettings> {
  const settings = new Map(topics.map(({ name, patch }) => [name, { ...DEFAULT_SETTINGS, ...patch }]));
  if (schedule !== null) settings.set(schedule.topic, { ...DEFAULT_SETTINGS, ...schedule.patch });
  return settings;
}

/** The names of all topics that get tasks. */
export const topicsOf = ({ topics, schedule }: Scenario): readonly string[] => [
  ...topics.map(({ name }) => name),
  ...(schedule === null ? [] : [schedule.topic]),
];

/** The profiles that run only on Cassandra. */
export const SHARED_PROFILES: readonly Profile[] = ['restarts', 'moves', 'links', 'zombies', 'days'];
/** On Cassandra, these profiles freeze all servers for minutes or days. The profile `all` has no such freezes. */
const LONG_PROFILES: readonly Profile[] = ['hours', 'days'];

const KEYSPACE_FAULTS: Readonly<Partial<Record<Profile, readonly KeyspaceFault[]>>> = {
  slow: ['slow tables', 'slow tables', 'slow tables', 'stop', 'join and leave', 'join and leave'],
  unavailable: ['isolate', 'isolate', 'outage', 'no quorum'],
  crashes: ['kill', 'power cut'],
  restarts: ['stop', 'stop', 'join'],
  moves: ['interrupt move', 'interrupt move', 'join', 'kill'],
  links: ['link', 'partition', 'flap', 'lost answers'],
  unknown: ['lost answers'],
  clocks: ['database clock'],
  hours: ['suspend', 'suspend', 'suspend', 'no quorum', 'lost answers', 'kill', 'stop'],
  days: ['freeze for a day', 'lost answers', 'join'],
};

const PROFILE_WEIGHTS: Readonly<Record<Profile, number>> = {
  calm: 20,
  slow: 8,
  unavailable: 12,
  unknown: 16,
  crashes: 16,
  restarts: 10,
  moves: 10,
  links: 14,
  zombies: 8,
  pauses: 5,
  clocks: 4,
  all: 20,
  hours: 4,
  days: 4,
  // Only `--profile schedules` selects this profile. It has the faults of `all`, and always a schedule.
  schedules: 0,
};

export const ALL_TOPICS_FIT = 2 ** 30;

/** The longest prefix of a topic: `a/*` for `a/x`, and `*` for `a`. */
export const prefixOf = (topic: string): string => topic.replace(/[^/]+$/, '*');

const ALL_PRIORITIES = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9];

/** Multipliers for the number of tasks in a call. Most exceed 1, so that a batch spans several segments of a log. */
const BATCH_FACTORS = [1, 6, 6, 6, 12, 12, 12, 24];
const SEGMENT_SIZES = [4, 6, 8, 12, 16, 24, 32, 48];
/** Most scenarios use few priorities, which makes their logs longer. */
const PRIORITIES = [[5], [5, 9], [5, 9], [0, 5, 9], [0, 5, 9], [0, 5, 9], ALL_PRIORITIES];

/** @param only the store or profile to use instead of a random one */
export function drawScenario(
  random: Random,
  only: { readonly store?: StoreKind; readonly profile?: Profile },
): Scenario {
  const drawn = random.pick(STORES);
  const store =
    only.store ?? (only.profile !== undefined && SHARED_PROFILES.includes(only.profile) ? 'cassandra' : drawn);
  const isShared = store === 'cassandra';
  const weights = Object.entries(PROFILE_WEIGHTS).filter(
    ([name]) => isShared || !SHARED_PROFILES.includes(name as Profile),
  );
  const drawnProfile = random.weighted<Profile>(Object.fromEntries(weights));
  const profile = only.profile ?? drawnProfile;
  const all = profile === 'all' || profile === 'schedules';
  // Clock faults weaken the checks on timing, so half of the runs with all faults leave them out.
  const hasClocks = random.chance(0.5);
  const has = (name: Profile): boolean => profile === name || (all && (name !== 'clocks' || hasClocks));
  const hours = profile === 'hours';
  const rate = (on: boolean, mean: number): number => (on ? random.between(mean / 3, mean * 2) : 0);
  const delayMs = random.pick([0.3, 1, 3]);
  const isFlaky = has('unavailable') && random.chance(isShared ? 0.5 : 1);
  // On SQLite, runs with clock faults also get crashes. A running server never lets its time go back, so only a restart
  // exposes it to a clock that was set back.
  const hasCrashes = has('crashes') || hours || (has('clocks') && !isShared);
  // Half of the `hours` runs on Cassandra also get writes with unknown outcomes. Only such long runs can test an
  // unknown outcome together with the end of a task's retention.
  const hasUnknown = has('unknown') || (hours && isShared && random.chance(0.5));
  const rates: FaultRates = {
    ...NO_FAULTS,
    delayMs,
    slow: rate(profile === 'slow' || (profile !== 'calm' && random.chance(isShared ? 0.4 : 1)), 0.02),
    slowMs: random.pick([20, 200, 1500]),
    unavailable: rate(isFlaky, 0.012),
    outage: rate(isFlaky, 0.0004),
    outageMs: 800,
    unknownBefore: rate(hasUnknown, 0.006),
    unknownAfter: rate(hasUnknown, 0.012),
    unknownLater: rate(hasUnknown, 0.006),
    laterMs: random.pick([20, 500, 4000]),
    crashes: random.int(2, 8),
    crashBefore: rate(hasCrashes, hours ? 0.0004 : 0.0015),
    crashAfter: rate(hasCrashes || has('zombies'), hours ? 0.0008 : 0.003),
  };
  // Runs with clock faults get limits more often, because most limits depend on the clock.
  const limits = random.chance(has('clocks') ? 0.7 : 0.3);
  const names = random.pick([['a'], ['a', 'b'], ['a/x', 'a/y', 'b'], ['a/x', 'a/y', 'b/x', 'b/y', 'c']]);
  return {
    store,
    profile,
    servers: isShared ? random.pick([1, 2, 2, 2, 3, 3, 3, 4, 5]) : 1,
    shards: isShared ? random.pick([2, 3, 5, 8]) : 1,
    knobs: drawKnobs(random.fork()),
    keyspaceFaults: PROFILES.filter(
      (name) => isShared && (LONG_PROFILES.includes(name) ? name === profile : has(name)),
    ).flatMap((name) => KEYSPACE_FAULTS[name] ?? []),
    keyspaceFaultEveryMs: random.pick([1_500, 4_000]),
    afterLoadMs: random.exponential(isShared && profile !== 'calm' ? 4_000 : 500),
    segmentSize: random.pick(SEGMENT_SIZES),
    rates,
    topics: names.map((name) => ({ name, patch: { ...drawSettings(random, limits), ...drawShares(random) } })),
    prefixes: [],
    producers: random.int(1, 4),
    workers: random.int(2, 4),
    operators: random.int(0, 2),
    squatter: random.chance(0.2),
    squatEveryMs: hours && !isShared ? 2_000 : 300,
    tasks: isShared ? random.int(60, 200) : random.int(100, 300),
    delayed: random.pick([0.14, 0.14, 0.5]),
    // Cassandra: slows the actors down, so that the load outlasts a failover of several seconds.
    // SQLite: slows them only in the profile `hours`, so that the run spans hours.
    timeScale: isShared
      ? random.pick(profile === 'calm' ? [1, 5] : [5, 15, 40])
      : hours
        ? random.pick([300, 1000, 4000])
        : 1,
    disconnects: profile === 'calm' ? 0 : random.pick([0, 0, 0.03]),
    restartMs: random.pick([5, 100, 1500]),
    pauseEveryMs: has('zombies') || profile === 'pauses' ? random.between(1500, 6000) : 0,
    pauseMs: profile === 'pauses' ? random.pick([800, 5_000, 12_000]) : 800,
    jumpEveryMs: has('clocks') ? 4000 : 0,
    drift: has('clocks') ? random.pick([0, 0.0005, -0.0005, 0.01]) : 0,
    // Servers on Cassandra use the database's clock, so their own clocks may be far off.
    aheadMs: isShared ? random.pick([0, 3_600_000]) : has('clocks') ? random.pick([300, 1500, 5000]) : 0,
    limits,
    saturated: random.chance(0.25),
    // The profile `days` gets no schedule. Its freezes can exceed a day, but a schedule makes up for at most one day of
    // missed firings. `firedOnce` would report the older firings as lost.
    schedule:
      (random.chance(0.5) && profile !== 'days') || profile === 'schedules' ? drawSchedule(random, hours) : null,
    batchFactor: random.pick(BATCH_FACTORS),
    priorities: random.pick(PRIORITIES),
    topicBytes: random.pick([0, 0, 3_000, 6_000, ALL_TOPICS_FIT, ALL_TOPICS_FIT]),
    hoarder: random.chance(0.25),
    // The reference queue needs clocks that do not jump.
    comparesInFaults: random.chance(0.4) && profile !== 'calm' && !LONG_PROFILES.includes(profile) && !has('clocks'),
    yields: random.pick([0, 0, 0.05, 0.3]),
  };
}

function drawSchedule(random: Random, hours: boolean): PlannedSchedule {
  const [pattern, periodMs] = hours
    ? (['0 */5 * * * *', 300_000] as const)
    : random.pick([['* * * * * *', 1_000] as const, ['*/3 * * * * *', 3_000] as const]);
  const patch = {
    leaseMs: random.pick([500, 1000]),
    maxAttempts: random.pick([2, 20]),
    backoffMs: 20,
    maxBackoffMs: 1000,
    retentionMs: 300_000,
    // Favour short dedup windows: a schedule must fire once even if its topic forgets message ids.
    dedupWindowMs: random.pick([0, 0, 300, null]),
  };
  return { name: 'tick', topic: 'z', pattern, periodMs, patch, seed: random.int(1, 2 ** 31) };
}

/** Draws the initial settings of a topic. */
function drawSettings(random: Random, limits: boolean): SettingsPatch {
  const leaseMs = random.pick([200, 500, 1000, 2500]);
  const backoff = random.pick([0, 20, 200]);
  return {
    leaseMs,
    maxAttempts: random.pick([1, 2, 3, 5, 20]),
    backoffMs: backoff,
    maxBackoffMs: Math.max(backoff, 1000),
    retentionMs: 300_000,
    dedupWindowMs: random.pick([0, 300, 3000, 86_400_000, null]),
    maxRunMs: random.chance(0.15) ? 3000 : null,
    ...(random.chance(0.1) ? { buckets: random.int(2, 4) } : random.chance(0.1) ? { bands: [1, 10, 100] } : {}),
    ...(limits ? drawLimits(random) : {}),
  };
}

/**
 * Makes some topics ordered. Pass a separate `random`, not that of `drawScenario`, so that these draws do not shift the
 * seed's other random values.
 */
export function withOrder(scenario: Scenario, random: Random): Scenario {
  const topics = scenario.topics.map(({ name, patch }) => {
    if (!random.chance(0.2)) return { name, patch };
    return { name, patch: { ...patch, buckets: null, ordered: true, stopAtDead: random.chance(0.3) } };
  });
  return { ...scenario, topics };
}

/** Gives some topics a quota of about 7 or 30 tasks. Pass a separate `random`, as for `withOrder`. */
export function withQuotas(scenario: Scenario, random: Random): Scenario {
  const topics = scenario.topics.map(({ name, patch }) => ({
    name,
    patch: random.chance(0.15) ? { ...patch, maxWaitingBytes: random.pick([1_000, 4_000]) } : patch,
  }));
  return { ...scenario, topics };
}

/**
 * Moves the limits from topics to their prefixes, in half of the runs that have limits. Pass a separate `random`, as
 * for `withOrder`.
 */
export function withPrefixLimits(scenario: Scenario, random: Random): Scenario {
  if (!scenario.limits || random.chance(0.5)) return scenario;
  const prefixes = new Map<string, SettingsPatch>();
  const topics = scenario.topics.map(({ name, patch }) => {
    // Sets no limits on the prefix `*`. Such limits would also hold back the private topics of actors like `Tenant`.
    if (prefixOf(name) === '*') return { name, patch };
    prefixes.set(prefixOf(name), drawLimits(random));
    const { maxInFlight: _inFlight, minIntervalMs: _interval, cooldownMs: _cooldown, rate: _rate, ...others } = patch;
    return { name, patch: others };
  });
  return { ...scenario, topics, prefixes: Array.from(prefixes, ([name, patch]) => ({ name, patch })) };
}

function drawShares(random: Random): SettingsPatch {
  return {
    ...(random.chance(0.2) ? { weight: random.int(2, 4) } : {}),
    ...(random.chance(0.1) ? { tierShare: random.pick([10, 50]) } : {}),
  };
}

export function drawLimits(random: Random): SettingsPatch {
  return {
    maxInFlight: random.chance(0.5) ? random.int(1, 4) : null,
    minIntervalMs: random.chance(0.25) ? random.pick([10, 50, 120]) : null,
    cooldownMs: random.chance(0.2) ? random.pick([10, 50]) : null,
    rate: random.chance(0.25) ? { tasks: random.int(1, 20), perMs: 500, burst: random.int(1, 10) } : null,
  };
}
