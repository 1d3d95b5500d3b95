/** Finds out whether an action breaks the order of an ordered topic, so that its button can warn first. */
import type { TaskInfo, TopicInfo, TopTopics } from '../api/queue.ts';
import { call, path, withQuery } from './api.ts';
import { count, counted } from './format.ts';

/** Each topic costs a call, so a check reads only this many. */
const CHECKED = 20;

export const SKIPS_A_TASK = 'later tasks will run, although an earlier one has not.';

interface Risk {
  readonly applies: (settings: TopicInfo['settings']) => boolean;
  /** @param topics the ordered topics, in words */
  readonly warning: (topics: string) => string;
}

/** Whether a topic is ordered, and goes on with later tasks after one has become a dead letter. */
const goesOnAfterDead: Risk['applies'] = ({ ordered, stopAtDead }) => ordered && !stopAtDead;

const RISKS = {
  cancel: {
    applies: ({ ordered }) => ordered,
    warning: (topics) => `This breaks the order of ${topics}: ${SKIPS_A_TASK}`,
  },
  redrive: {
    applies: goesOnAfterDead,
    warning: (topics) => `This breaks the order of ${topics}: later tasks may have run already.`,
  },
  endAttempt: {
    applies: goesOnAfterDead,
    warning: (topics) => `If this is the last attempt, it breaks the order of ${topics}: ${SKIPS_A_TASK}`,
  },
  prioritize: {
    applies: ({ ordered, buckets }) => ordered || buckets !== null,
    warning: (topics) => `This gives no precedence in ${topics}: an order and buckets ignore priorities.`,
  },
} satisfies Record<string, Risk>;

/**
 * @param isAll whether `topics` lists all topics that the action affects
 * @returns the warning, which also mentions any unchecked topics. Null: the action breaks no order
 */
export async function checkOrder(action: keyof typeof RISKS, topics: readonly string[], isAll = true) {
  const { applies, warning } = RISKS[action];
  const names = [...new Set(topics)];
  const read = (topic: string) => call<TopicInfo>('GET', path('topics', topic)).catch(() => null);
  const infos = await Promise.all(names.slice(0, CHECKED).map(read));
  const [first, ...others] = infos.flatMap((info) => (info !== null && applies(info.settings) ? [info.topic] : []));
  const isChecked = isAll && names.length <= CHECKED && !infos.includes(null);
  if (first === undefined) return isChecked ? null : warning('any topic that is ordered');
  const rest = !isChecked
    ? ' and any other ordered topic'
    : others.length > 0
      ? ` and ${count(others.length)} more`
      : '';
  return warning(first + rest);
}

/** Checks a retry of dead and delayed tasks. A debounced task without a due time waits for a running one. */
export async function checkRetry(tasks: readonly TaskInfo[]): Promise<string | null> {
  const dead = tasks.filter(({ state }) => state === 'dead').map(({ topic }) => topic);
  const unstarted = tasks.filter(({ state, attempts }) => state === 'delayed' && attempts.length === 0);
  const warnings = [
    await checkOrder('redrive', dead),
    unstarted.length > 0 && `This starts ${counted(unstarted.length, 'delayed task')} early that did not run before.`,
    unstarted.some(({ dueAt }) => dueAt === null) && 'A debounced task may then run beside the one that it waits for.',
  ];
  return warnings.filter(Boolean).join(' ') || null;
}

/** Checks a redrive of all dead letters of a topic, or of a prefix such as `crawl/*`. */
export async function checkRedrive(scope: string): Promise<string | null> {
  if (!scope.endsWith('*')) return checkOrder('redrive', [scope]);
  const ranking = withQuery(path('admin', 'topics'), { prefix: scope.slice(0, -1), sort: 'dead', limit: CHECKED + 1 });
  const top = await call<TopTopics>('GET', ranking).catch(() => null);
  if (top === null) return checkOrder('redrive', [], false);
  const listed = top.topics.reduce((sum, { counts }) => sum + counts.dead, 0);
  const isAll = !top.isSampled || (!top.isLowerBound && listed >= top.counts.dead);
  return checkOrder(
    'redrive',
    top.topics.map(({ topic }) => topic),
    isAll,
  );
}
