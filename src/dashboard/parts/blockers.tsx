/** Lists the blockers of a topic or a task, each with its remedy. */
import { Hourglass } from 'lucide-preact';
import type { Blocker, Explanation, SettingsPatch, TaskPage, TopicCursors, TopicInfo } from '../../api/queue.ts';
import { path, serverNow, type WireTask, withQuery } from '../api.ts';
import { brief, count, taskName } from '../formatters.ts';
import { useLive } from '../live.ts';
import { toTask } from '../route.ts';
import { retry } from '../task-changes.ts';
import { Action } from './action-button.tsx';
import { admin, Cancel, EndAttempt, Redrive, Resume, SetTimeout } from './actions.tsx';
import { Ago, Callout } from './basics.tsx';
import { Consequences, changeSettings } from './setting-changes.tsx';

/** A blocker that ends within this time needs no remedy. */
const SOON_MS = 60_000;
export const isSoon = ({ until }: Pick<Blocker, 'until'>): boolean => until !== null && until < serverNow() + SOON_MS;

/** Only a few leases are listed, because each one costs an API call. */
const LEASES_SHOWN = 3;
/** After this running time, the dashboard suspects that an attempt is stuck. */
const SLOW_MS = 60_000;
/** Whether an attempt that began at `leasedAt` has run for longer than `SLOW_MS`. */
export const isLongAgo = (leasedAt: number | undefined): boolean =>
  leasedAt !== undefined && serverNow() - leasedAt > SLOW_MS;

interface Props {
  readonly info: TopicInfo;
  readonly blocker: Blocker;
}

export function Blockers({ info, blockers }: { readonly info: TopicInfo; readonly blockers: readonly Blocker[] }) {
  // Hides `in-flight-limit` while an ordered topic waits for a running task. A higher `maxInFlight` would not help.
  const waitsInOrder = blockers.some(({ code, leases }) => code === 'in-order' && leases.length > 0);
  const shown = blockers.filter(({ code }) => !(waitsInOrder && code === 'in-flight-limit'));
  return (
    <>
      {shown.map((one) => (
        <Cause key={one.code} info={info} blocker={one} />
      ))}
    </>
  );
}

/** Warns that the topic's longest-running task may hang, and offers remedies. Hidden if a blocker lists leases. */
export function SlowTask({ info, why }: { readonly info: TopicInfo; readonly why: Explanation }) {
  const { running, blockers, servable, hasWorkers } = why;
  const isShown = isLongAgo(running?.oldestAt) && blockers.every(({ leases }) => leases.length === 0);
  const task = useOpenTask(info.topic, isShown ? running!.oldest : undefined);
  if (!isSlow(task)) return null;
  return (
    <Callout tone="leased" icon={Hourglass} title="A task takes long">
      <BlockingTask task={task} />
      {servable && hasWorkers === false && (
        <p>No worker has asked for more tasks within the last minute: all are busy or gone.</p>
      )}
      <div class="buttons">
        <EndAttempt task={task!} />
        <SetTimeout info={info} />
      </div>
    </Callout>
  );
}

/** Shows one blocker. It reads the blocking task once, so that the buttons act on the task that the text names. */
function Cause({ info, blocker }: Props) {
  const { detail, until, leases } = blocker;
  const task = useOpenTask(info.topic, useBlockingId(info.topic, blocker));
  return (
    <div class="stack">
      <p>
        {detail}{' '}
        {until !== null && until > serverNow() + 1_000 && (
          <>
            This ends <Ago at={until} />.
          </>
        )}
      </p>
      <BlockingTask task={task} />
      {leases.slice(1, LEASES_SHOWN).map(({ id }) => (
        <OtherLease key={id} topic={info.topic} id={id} />
      ))}
      <div class="buttons">
        {isSlow(task) && <EndAttempt task={task!} />}
        <Remedy info={info} blocker={blocker} task={task} />
      </div>
    </div>
  );
}

const OtherLease = ({ topic, id }: { readonly topic: string; readonly id: string }) => (
  <BlockingTask task={useOpenTask(topic, id)} />
);

/**
 * Finds the id of the task that causes a blocker: the first task in `leases`. If no task is leased, an ordered topic
 * waits for a dead letter or a retry, so this hook fetches that task's id.
 */
function useBlockingId(topic: string, { code, until, leases }: Blocker): string | undefined {
  const waitsFor = code !== 'in-order' || leases.length > 0 ? 'lease' : until === null ? 'dead' : 'retry';
  const newest = withQuery(path('topics', topic, 'tasks'), {
    state: 'dead',
    order: 'newest',
    limit: 1,
    preview: 'true',
  });
  const dead = useLive<TaskPage>(waitsFor === 'dead' ? newest : null).data;
  const cursors = useLive<TopicCursors>(waitsFor === 'retry' ? admin(topic, 'cursors') : null).data;
  const retried = cursors?.priorities.find(({ oldestUnsettled }) => oldestUnsettled?.leaseUntil === null);
  return leases[0]?.id ?? dead?.tasks[0]?.id ?? retried?.oldestUnsettled?.task;
}

/** Reads a blocking task. Returns it if it is unsettled or a dead letter. Returns null otherwise, and while loading. */
function useOpenTask(topic: string, id: string | undefined): WireTask | null {
  const task = useLive<WireTask>(id === undefined ? null : path('topics', topic, 'tasks', id)).data;
  return task?.settledAt === null || task?.state === 'dead' ? task : null;
}

/** Whether a worker has been running a task for so long that its handler may hang. */
const isSlow = (task: WireTask | null): boolean =>
  task?.state === 'leased' && isLongAgo(task.attempts.at(-1)!.leasedAt);

/** A task that keeps other tasks waiting: how long its worker has had it, or how its last attempt ended. */
function BlockingTask({ task }: { readonly task: WireTask | null }) {
  const last = task?.attempts.at(-1);
  if (task === null || last === undefined) return null;
  const link = <a href={toTask(task.topic, task.id)}>{taskName(task)}</a>;
  const worker = <b>{last.worker ?? 'A worker'}</b>;
  return task.state === 'leased' ? (
    <p>
      {worker} has been running {link} for <b>{brief(serverNow() - last.leasedAt)}</b>.
      {isSlow(task) && ' The handler may be hanging.'}
    </p>
  ) : last.outcome === 'released' ? (
    <p>
      {worker} gave {link} back.
    </p>
  ) : (
    <p>
      The task {link} failed: <b>{task.reason ?? last.reason ?? 'no reason given'}</b>
    </p>
  );
}

const LIMITS = { interval: 'minIntervalMs', cooldown: 'cooldownMs', rate: 'rate' } as const;

function Remedy({ info, blocker, task }: Props & { readonly task: WireTask | null }) {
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
      // Offers no removal if the limit admits the next task within a minute: it is working as intended.
      return isSoon(blocker) ? null : (
        <Change info={info} patch={{ [LIMITS[code]]: null }} title="Remove this limit…" />
      );
    case 'in-order':
      if (leases.length > 0)
        return (
          <>
            <SetTimeout info={info} />
            {task !== null && <Cancel task={task} title="Cancel the first task…" />}
          </>
        );
      if (until !== null) return task?.state === 'delayed' ? <TryNow task={task} /> : null;
      return (
        <>
          <Redrive topic={topic} dead={counts.dead} />
          <Change info={info} patch={{ stopAtDead: false }} title="Stop waiting for dead letters…" />
        </>
      );
    // Offers no remedy, because the task's page already has a "Run now" button.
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
const TryNow = ({ task }: { readonly task: WireTask }) => (
  <Action roles={['produce', 'admin']} run={() => retry(task).then(() => 'The task is ready now.')}>
    Try it again now
  </Action>
);
