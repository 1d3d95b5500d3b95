/** Checks whether an action on tasks breaks the order or a limit of their topics, so that its button can warn first. */
import type { TaskInfo, TopicInfo } from '../api/queue.ts';
import { isPrefix } from '../core/names.ts';
import { call, path } from './api.ts';
import { count, counted, taskName } from './formatters.ts';
import type { ShownTask } from './task-changes.ts';

/** The maximum number of topics that `checkAction` reads. Each costs one API call. */
const CHECKED = 20;

export const SKIPS_A_TASK = 'later tasks will run, although an earlier one has not.';
export const REFUSES_TASKS = 'A full topic refuses new tasks.';
const UNCHECKED = 'The page has not checked all topics, so the following may not apply to any of them.';
const NEWER_PAYLOAD =
  'A producer can replace the payload of a waiting task that has a message id. This cancels the newest payload, even if the page has not shown it.';

/** A topic or a prefix, and the maximum number of its tasks that an action changes. No count means no limit. */
export interface Bound {
  readonly topic: string;
  readonly count?: number;
}

interface Risk {
  /** @param tasks the number of the topic's tasks that the action changes */
  readonly applies: (info: TopicInfo, tasks: number) => boolean;
  /**
   * The kind of topic at risk, such as "ordered topic". If some topics were not checked, the warning says "any ordered
   * topic". Null: the warning names only checked topics.
   */
  readonly kind: string | null;
  /** @param topics the topics at risk, in words */
  readonly warning: (topics: string) => string;
}

/** Whether a topic is ordered, and goes on with later tasks after one has become a dead letter. */
const goesOnAfterDead: Risk['applies'] = ({ settings }) => settings.ordered && !settings.stopAtDead;

const RISKS = {
  skipsTask: {
    applies: ({ settings }) => settings.ordered,
    kind: 'ordered topic',
    warning: (topics) => `This breaks the order of ${topics}: ${SKIPS_A_TASK}`,
  },
  startsEarly: {
    applies: ({ settings }) => settings.ordered,
    kind: 'ordered topic',
    warning: (topics) => `This can change the order of ${topics}: delayed tasks take their place when they start.`,
  },
  skipsAfterLastAttempt: {
    applies: goesOnAfterDead,
    kind: 'ordered topic',
    warning: (topics) => `If this is the last attempt, it breaks the order of ${topics}: ${SKIPS_A_TASK}`,
  },
  runsLate: {
    applies: goesOnAfterDead,
    kind: 'ordered topic',
    warning: (topics) => `This breaks the order of ${topics}: later tasks may have run already.`,
  },
  // `stopAtDead` normally keeps the order. But later tasks may have passed a dead letter before the setting was on.
  mayRunLate: {
    applies: ({ settings }) => settings.ordered && settings.stopAtDead,
    kind: null,
    warning: (topics) =>
      `If a task failed before “Stop at a dead letter” took effect, this breaks the order of ${topics}: later tasks may have run already.`,
  },
  overtakesDead: {
    applies: ({ settings, counts }, tasks) => settings.ordered && settings.stopAtDead && tasks < counts.dead,
    kind: null,
    warning: (topics) => `This can break the order of ${topics}: the other dead letters will run later.`,
  },
  // When an attempt is cut short, the server can lease the next task at once, although the old handler may still run.
  overlaps: {
    applies: ({ settings }) => settings.ordered || settings.maxInFlight !== null || settings.cooldownMs !== null,
    kind: 'topic with an order or a limit',
    warning: (topics) =>
      `This can break the order or a limit of ${topics}: the next attempt may start before the running handler has stopped.`,
  },
  // A redrive can exceed a quota. Always warns if `maxWaitingBytes` is set, because the dead letters' size is unknown.
  exceedsQuota: {
    applies: ({ settings: { maxWaiting, maxWaitingBytes }, counts: { ready, delayed, dead } }, tasks) =>
      maxWaitingBytes !== null || (maxWaiting !== null && ready + delayed + Math.min(dead, tasks) >= maxWaiting),
    kind: 'topic with a quota',
    warning: (topics) => `This can fill or exceed the quota of ${topics}. ${REFUSES_TASKS}`,
  },
  ignoresPriority: {
    applies: ({ settings }) => settings.ordered || settings.buckets !== null,
    kind: 'topic with an order or buckets',
    warning: (topics) => `This gives no precedence in ${topics}: an order and buckets ignore priorities.`,
  },
  staysInBand: {
    applies: ({ settings }) => settings.bands !== null && !settings.ordered,
    kind: 'topic with priority bands',
    warning: (topics) =>
      `Only a higher band gives precedence in ${topics}. With a priority of the same band, a ready task goes to the end of that band.`,
  },
} satisfies Record<string, Risk>;

const ACTIONS = {
  cancel: ['skipsTask'],
  cancelRunning: ['skipsTask', 'overlaps'],
  endAttempt: ['skipsAfterLastAttempt', 'overlaps'],
  setTimeout: ['overlaps'],
  redrive: ['runsLate', 'mayRunLate', 'overtakesDead', 'exceedsQuota'],
  startEarly: ['startsEarly'],
  prioritize: ['ignoresPriority', 'staysInBand'],
} as const satisfies Record<string, readonly (keyof typeof RISKS)[]>;

/**
 * Returns the warnings to show before an action, or an empty list if the action breaks nothing.
 * @param bounds the topics that the action changes; a topic may occur several times. A prefix can gain topics at any
 *   time, so it gets the warnings for all kinds of topic
 */
export async function checkAction(action: keyof typeof ACTIONS, bounds: readonly Bound[]): Promise<readonly string[]> {
  const tasks = new Map<string, number>();
  for (const { topic, count = Number.POSITIVE_INFINITY } of bounds) tasks.set(topic, (tasks.get(topic) ?? 0) + count);
  const read = (topic: string) => call<TopicInfo>('GET', path('topics', topic)).catch(() => null);
  const topics = [...tasks.keys()].filter((topic) => !isPrefix(topic));
  const infos = await Promise.all(topics.slice(0, CHECKED).map(read));
  const isChecked = infos.length === tasks.size && !infos.includes(null);
  const warnings = ACTIONS[action].flatMap((name) => {
    const { applies, kind, warning }: Risk = RISKS[name];
    const [first, ...others] = infos.filter((info) => info !== null && applies(info, tasks.get(info.topic)!));
    if (!isChecked && kind !== null) return warning(first ? `${first.topic} and any other ${kind}` : `any ${kind}`);
    if (!first) return [];
    return warning(others.length > 0 ? `${first.topic} and ${count(others.length)} more` : first.topic);
  });
  return isChecked ? warnings : [UNCHECKED, ...warnings];
}

/**
 * Warns that a time-out can make attempts overlap. A prefix always gets the warning, because its topics' limits are
 * unknown.
 */
export function checkTimeout(info: TopicInfo): string | false {
  const { applies, kind, warning } = RISKS.overlaps;
  return isPrefix(info.topic) ? warning(`any ${kind}`) : applies(info) && warning(info.topic);
}

/**
 * Returns the warnings for a cancel. Adds `NEWER_PAYLOAD` if a waiting task has a message id from its producer. The
 * producer may have used that id to replace the payload that the page shows.
 */
export async function checkCancel(tasks: readonly ShownTask[]): Promise<readonly string[]> {
  const warnings = await checkAction(tasks.some(({ state }) => state === 'leased') ? 'cancelRunning' : 'cancel', tasks);
  const isReplaceable = tasks.some(
    (one) => (one.state === 'ready' || one.state === 'delayed') && taskName(one) === one.messageId,
  );
  return isReplaceable ? [...warnings, NEWER_PAYLOAD] : warnings;
}

/** Returns the warnings for a retry of dead and delayed tasks. */
export async function checkRetry(tasks: readonly TaskInfo[]): Promise<readonly string[]> {
  const dead = tasks.filter(({ state }) => state === 'dead').map(({ topic }) => ({ topic, count: 1 }));
  const unstarted = tasks.filter(({ state, attempts }) => state === 'delayed' && attempts.length === 0);
  const warnings = [
    ...(await checkAction('redrive', dead)),
    unstarted.length > 0 && `This starts ${counted(unstarted.length, 'delayed task')} early that did not run before.`,
    ...(await checkAction('startEarly', unstarted)),
  ];
  return [...new Set(warnings)].filter((warning) => warning !== false);
}
