/** Lists the blockers of a topic or a task, each with its remedy. */
import type { Blocker, TopicCursors, TopicInfo } from '../../api/queue.ts';
import { call, path, useLive, withQuery } from '../api.ts';
import { Action, Ago, brief, count } from '../parts.tsx';
import { toTask } from '../route.ts';
import { admin, Cancel, Redrive, Resume } from './actions.tsx';
import type { WireTask } from './task-list.tsx';

/** Whether a blocker ends within a minute, so that it needs no remedy. */
const SOON_MS = 60_000;
export const isSoon = ({ until }: Pick<Blocker, 'until'>): boolean => until !== null && until < Date.now() + SOON_MS;

/** Only a few leases are listed, because each one costs an API call. */
const LEASES_SHOWN = 3;

interface Props {
  readonly info: TopicInfo;
  readonly blockers: readonly Blocker[];
}

export const Blockers = ({ info, blockers }: Props) => (
  <ul>
    {blockers.map((one) => (
      <li key={one.code}>
        <p>
          {one.detail}{' '}
          {one.until !== null && (
            <>
              This ends <Ago at={one.until} />.
            </>
          )}
        </p>
        {one.leases.slice(0, LEASES_SHOWN).map(({ id }) => (
          <BlockingTask key={id} topic={info.topic} id={id} />
        ))}
        {one.code === 'in-order' &&
          one.leases.length === 0 &&
          (one.until === null ? <DeadBlocker topic={info.topic} /> : <RetriedBlocker topic={info.topic} />)}
        <Remedy info={info} blocker={one} />
      </li>
    ))}
  </ul>
);

/** A task that keeps other tasks waiting: how long its worker has had it, or why it failed. */
function BlockingTask({ topic, id }: { readonly topic: string; readonly id: string }) {
  const task = useLive<WireTask>(path('topics', topic, 'tasks', id)).data;
  const last = task?.attempts.at(-1);
  if (task === null || last === undefined || task.state === 'done') return null;
  const link = <a href={toTask(topic, id)}>{task.messageId ?? id}</a>;
  return task.state === 'leased' ? (
    <p>
      <b>{last.worker ?? 'A worker'}</b> has held the task {link} for <b>{brief(Date.now() - last.leasedAt)}</b>. The
      lease ends <Ago at={task.leaseUntil!} />.
    </p>
  ) : (
    <p>
      The task {link} failed: <b>{task.reason ?? last.reason ?? 'no reason given'}</b>
    </p>
  );
}

function DeadBlocker({ topic }: { readonly topic: string }) {
  const newest = withQuery(path('topics', topic, 'tasks'), {
    state: 'dead',
    order: 'newest',
    limit: 1,
    preview: 'true',
  });
  const id = useLive<{ readonly tasks: readonly WireTask[] }>(newest).data?.tasks[0]?.id;
  return id === undefined ? null : <BlockingTask topic={topic} id={id} />;
}

function RetriedBlocker({ topic }: { readonly topic: string }) {
  const id = retriedTask(useLive<TopicCursors>(admin(topic, 'cursors')).data);
  return id === undefined ? null : <BlockingTask topic={topic} id={id} />;
}

/** The id of the task whose next attempt an ordered topic waits for. */
const retriedTask = (cursors: TopicCursors | null): string | undefined =>
  cursors?.priorities.find(({ oldestUnsettled }) => oldestUnsettled?.leaseUntil === null)?.oldestUnsettled?.task;

const LIMITS = { interval: 'minIntervalMs', cooldown: 'cooldownMs', rate: 'rate' } as const;

function Remedy({ info, blocker }: { readonly info: TopicInfo; readonly blocker: Blocker }) {
  const { topic, counts, settings, sources } = info;
  const { code, until, leases, remedy } = blocker;
  switch (code) {
    case 'paused':
      return <Resume topic={sources?.paused ?? topic} />;
    case 'blocked':
      return <Change topic={topic} change={{ blockedUntil: null }} title="Unblock" />;
    case 'in-flight-limit': {
      const maxInFlight = (settings.maxInFlight ?? 0) + 1;
      return <Change topic={topic} change={{ maxInFlight }} title={`Allow ${count(maxInFlight)} at a time`} />;
    }
    case 'interval':
    case 'cooldown':
    case 'rate':
      return <Change topic={topic} change={{ [LIMITS[code]]: null }} title="Remove this limit" />;
    case 'in-order':
      if (leases.length > 0) return <Cancel topic={topic} id={leases[0]!.id} title="Cancel the first task…" />;
      if (until !== null) return <TryNow topic={topic} />;
      return (
        <div class="buttons">
          <Redrive topic={topic} dead={counts.dead} />
          <Change topic={topic} change={{ stopAtDead: false }} title="Stop waiting for dead letters" />
        </div>
      );
    // The page of the task has a button for this.
    case 'not-due':
      return null;
    default:
      return <p class="quiet">{remedy}</p>;
  }
}

function Change(props: { readonly topic: string; readonly change: object; readonly title: string }) {
  const { topic, change, title } = props;
  const run = async (): Promise<string> => {
    await call('PUT', path('topics', topic), change);
    return `Changed the settings of ${topic}.`;
  };
  return <Action run={run}>{title}</Action>;
}

/** A button that retries the task at the head of an ordered topic at once. */
function TryNow({ topic }: { readonly topic: string }) {
  const run = async (): Promise<string> => {
    const id = retriedTask(await call<TopicCursors>('GET', admin(topic, 'cursors')));
    if (id !== undefined) await call('PATCH', path('topics', topic, 'tasks', id), { delayMs: 0 });
    return 'The task is ready now.';
  };
  return (
    <Action roles={['produce', 'admin']} run={run}>
      Try it again now
    </Action>
  );
}
