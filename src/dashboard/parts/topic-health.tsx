/** Warns if a topic refuses new tasks, its attempts fail, or its tasks expire. */
import { OctagonAlert, TriangleAlert } from 'lucide-preact';
import type { History, TaskPage, TopicInfo, TopicSnapshot } from '../../api/queue.ts';
import { path, withQuery } from '../api.ts';
import { count, counted, size, taskName } from '../formatters.ts';
import { useLive } from '../live.ts';
import { toTask, toTopic } from '../route.ts';
import { admin } from './actions.tsx';
import { Ago, Callout } from './basics.tsx';

interface Trouble {
  readonly title: string;
  readonly detail: string;
  readonly isSevere: boolean;
}

const REFUSED = 'New tasks are refused';
/** A quota of bytes counts as almost used up if less than this share is free. */
const LITTLE_ROOM = 0.1;

/** Explains why a topic refuses new tasks, or returns null. `snapshot` is null if the caller may not read it. */
export function refusalOf({ counts, settings }: TopicInfo, snapshot: TopicSnapshot | null): Trouble | null {
  const { maxWaiting, maxWaitingBytes } = settings;
  const waiting = counts.ready + counts.delayed;
  if (snapshot?.isStoreFull)
    return {
      title: REFUSED,
      detail: 'The store has reached its size limit, or too many writes wait for the database.',
      isSevere: true,
    };
  if (maxWaiting !== null && waiting >= maxWaiting) {
    const detail = `The topic is full: ${counted(maxWaiting, 'task')} can wait (maxWaiting).`;
    return { title: REFUSED, detail, isSevere: true };
  }
  if (snapshot === null || maxWaitingBytes === null || waiting === 0) return null;
  const { waitingBytes } = snapshot;
  const room = maxWaitingBytes - waitingBytes;
  const isSevere = room < waitingBytes / waiting;
  if (!isSevere && room >= LITTLE_ROOM * maxWaitingBytes) return null;
  const title = room <= 0 ? REFUSED : `New tasks of more than ${size(room)} are refused`;
  const detail = `The waiting tasks take ${size(waitingBytes)}, and the quota is ${size(maxWaitingBytes)} (maxWaitingBytes).`;
  return { title, detail, isSevere };
}

export const Refusal = ({ title, detail, isSevere }: Trouble) => (
  <Callout tone={isSevere ? 'dead' : 'leased'} icon={isSevere ? OctagonAlert : TriangleAlert} title={title}>
    <p>{detail}</p>
  </Callout>
);

export interface Attempts {
  readonly ended: number;
  readonly failed: number;
  /** The number of tasks that expired during the period of these attempts. */
  readonly expired: number;
}

/** The page judges a topic by about this many recent attempts. A longer window would hide a new problem. */
const ENOUGH_ATTEMPTS = 50;
const FAILING_SHARE = 0.25;

export const isFailing = ({ ended, failed }: Attempts): boolean => failed > 0 && failed >= FAILING_SHARE * ended;

export const isExpiring = ({ ended, expired }: Attempts): boolean =>
  expired > 0 && expired >= FAILING_SHARE * (ended + expired);

/**
 * Counts a topic's latest attempts within five minutes. Only busy topics have a history, so zero means "unknown".
 * @param topic null: read nothing
 */
export function useLatestAttempts(topic: string | null): Attempts {
  const history = useLive<History>(topic && withQuery(admin(topic, 'history'), { span: '5m' }), 10_000).data;
  let [ended, failed, expired] = [0, 0, 0];
  for (let step = (history?.at.length ?? 0) - 1; step >= 0 && ended < ENOUGH_ATTEMPTS; step--) {
    expired += history!.expired[step] ?? 0;
    failed += history!.failed[step] ?? 0;
    ended += (history!.failed[step] ?? 0) + (history!.completed[step] ?? 0);
  }
  return { ended, failed, expired };
}

export const failuresText = ({ ended, failed }: Attempts): string =>
  ended === 1
    ? `The latest recorded attempt ${failed === 0 ? 'succeeded' : 'failed'}.`
    : `${failed === 0 ? 'None' : failed === ended ? 'All' : count(failed)} of the latest ${count(ended)} recorded attempts failed.`;

export function Failures({ info, attempts }: { readonly info: TopicInfo; readonly attempts: Attempts }) {
  const isSevere = attempts.failed === attempts.ended;
  return (
    <Callout tone={isSevere ? 'dead' : 'leased'} icon={isSevere ? OctagonAlert : TriangleAlert} title="Attempts fail">
      <p>{failuresText(attempts)}</p>
      <NewestDeadLetter info={info} />
    </Callout>
  );
}

export const Expiries = ({ topic, attempts }: { readonly topic: string; readonly attempts: Attempts }) => (
  <Callout tone="leased" icon={TriangleAlert} title="Tasks expire">
    <p>
      <a href={toTopic(topic, { state: 'expired' })}>{counted(attempts.expired, 'task')} expired</a> lately, while
      workers ended {counted(attempts.ended, 'attempt')}. No worker completed them within their time to live (ttlMs).
    </p>
  </Callout>
);

export function NewestDeadLetter({ info: { topic, counts } }: { readonly info: TopicInfo }) {
  const newest = withQuery(path('topics', topic, 'tasks'), {
    state: 'dead',
    order: 'newest',
    limit: 1,
    preview: 'true',
  });
  const task = useLive<TaskPage>(counts.dead > 0 ? newest : null).data?.tasks[0];
  if (task === undefined) return null;
  return (
    <p>
      The newest dead letter, <a href={toTask(topic, task.id)}>{taskName(task)}</a>, failed <Ago at={task.settledAt!} />
      : <b>{task.reason ?? 'no reason given'}</b>
    </p>
  );
}
