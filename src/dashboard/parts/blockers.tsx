/** Lists the blockers of a topic or a task, each with its remedy. */
import type { Blocker, SettingsPatch, TopicCursors, TopicInfo } from '../../api/queue.ts';
import { call, path, serverNow, type WireTask, withQuery } from '../api.ts';
import { brief, count, taskName } from '../format.ts';
import { useLive } from '../live.ts';
import { toTask } from '../route.ts';
import { Action } from './action-button.tsx';
import { admin, Cancel, changeSettings, EndAttempt, Redrive, Resume, SetTimeout } from './actions.tsx';
import { Ago } from './basics.tsx';
import { Consequences } from './settings.tsx';

/** Whether a blocker ends within a minute, so that it needs no remedy. */
const SOON_MS = 60_000;
export const isSoon = ({ until }: Pick<Blocker, 'until'>): boolean => until !== null && until < serverNow() + SOON_MS;

/** Only a few leases are listed, because each one costs an API call. */
const LEASES_SHOWN = 3;
/** An attempt that has run this long may hang. */
export const SLOW_MS = 60_000;

export const Blockers = ({ info, blockers }: { readonly info: TopicInfo; readonly blockers: readonly Blocker[] }) => (
  <>
    {blockers.map((one) => (
      <div key={one.code} class="stack">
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
        <div class="buttons">
          {one.leases[0] !== undefined && <EndIfSlow topic={info.topic} id={one.leases[0].id} />}
          <Remedy info={info} blocker={one} />
        </div>
      </div>
    ))}
  </>
);

/** Whether a worker has been running a task for so long that its handler may hang. */
export function useIsSlow(topic: string, id: string | undefined): boolean {
  const { data, isCurrent } = useLive<WireTask>(id === undefined ? null : path('topics', topic, 'tasks', id));
  return isCurrent && data?.state === 'leased' && serverNow() - data.attempts.at(-1)!.leasedAt > SLOW_MS;
}

const EndIfSlow = ({ topic, id }: { readonly topic: string; readonly id: string }) =>
  useIsSlow(topic, id) ? <EndAttempt topic={topic} id={id} /> : null;

/** A task that keeps other tasks waiting: how long its worker has had it, or why it failed. */
export function BlockingTask({ topic, id }: { readonly topic: string; readonly id: string }) {
  const task = useLive<WireTask>(path('topics', topic, 'tasks', id)).data;
  const last = task?.attempts.at(-1);
  if (task === null || last === undefined || task.state === 'done') return null;
  const link = <a href={toTask(topic, id)}>{taskName(task)}</a>;
  const runMs = serverNow() - last.leasedAt;
  return task.state === 'leased' ? (
    <p>
      <b>{last.worker ?? 'A worker'}</b> has been running {link} for <b>{brief(runMs)}</b>.
      {runMs > SLOW_MS && ' The handler may be hanging.'}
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
      return <Change info={info} patch={{ blockedUntil: null }} title="Unblock…" />;
    case 'in-flight-limit': {
      const maxInFlight = Math.max(settings.maxInFlight ?? 0, counts.leased) + 1;
      return (
        <>
          <SetTimeout info={info} />
          <Change info={info} patch={{ maxInFlight }} title={`Allow ${count(maxInFlight)} at a time…`} />
        </>
      );
    }
    case 'interval':
    case 'cooldown':
    case 'rate':
      // A limit that lets the next task out soon works as intended.
      return isSoon(blocker) ? null : (
        <Change info={info} patch={{ [LIMITS[code]]: null }} title="Remove this limit…" />
      );
    case 'in-order':
      if (leases.length > 0)
        return (
          <>
            <SetTimeout info={info} />
            <Cancel topic={topic} id={leases[0]!.id} title="Cancel the first task…" />
          </>
        );
      if (until !== null) return <TryNow topic={topic} />;
      return (
        <>
          <Redrive topic={topic} dead={counts.dead} />
          <Change info={info} patch={{ stopAtDead: false }} title="Stop waiting for dead letters…" />
        </>
      );
    // The page of the task has a button for this.
    case 'not-due':
      return null;
    default:
      return <p>{remedy}</p>;
  }
}

const Change = ({
  info,
  patch,
  title,
}: {
  readonly info: TopicInfo;
  readonly patch: SettingsPatch;
  readonly title: string;
}) => (
  <Action run={() => changeSettings(info, patch)} ask={<Consequences info={info} patch={patch} />}>
    {title}
  </Action>
);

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
