/** Schedules, with their next runs, and how their last runs ended. */
import { CalendarClock, Check, Ellipsis, Minus, Pause as PauseIcon, Play, Trash2, X, Zap } from 'lucide-preact';
import { useState } from 'preact/hooks';
import type { ScheduleInfo, SchedulePage, ScheduleSummary, TaskPage, TopicInfo } from '../../api/queue.ts';
import { SCHEDULE_METADATA, scheduleInputOf } from '../../core/schedule.ts';
import { call, commandOf, path, serverNow, type WireTask, withQuery } from '../api.ts';
import { brief, count, counted } from '../format.ts';
import { useLive } from '../live.ts';
import { Action } from '../parts/action-button.tsx';
import { Ago, Badge, Card, Empty, Icon, Missing, PageTitle, Table, TopicLink } from '../parts/basics.tsx';
import { to, toTask } from '../route.ts';

/** A page is short, because the runs of each schedule cost four calls. */
const LIMIT = 20;
const RUNS_SHOWN = 6;
const FIRST_SCHEDULE = commandOf("schedule set nightly reports '0 3 * * *' '{}'");

export function Schedules({ query }: { readonly query: URLSearchParams }) {
  const live = useLive<SchedulePage>(withQuery(path('schedules'), { after: query.get('after'), limit: LIMIT }));
  if (live.data === null) return <Missing live={live} />;
  const { schedules, after } = live.data;
  return (
    <>
      <PageTitle title="Schedules" about="Each enqueues a task at the times of its cron pattern." />
      <Card note={after !== undefined && <a href={to(['schedules'], { after })}>Next page</a>}>
        {schedules.length === 0 ? (
          <Empty icon={CalendarClock} title="No schedules" command={FIRST_SCHEDULE} />
        ) : (
          <Table heads={['Schedule', 'Pattern', 'Next run', 'Last runs', '']}>
            {schedules.map((one) => (
              <tr key={one.name}>
                <th scope="row" class="task">
                  <span title={one.name}>{one.name}</span>
                  <small>
                    <TopicLink topic={one.topic} />
                  </small>
                </th>
                <td>
                  <code class="name">{one.pattern}</code>
                  <small class="below">{one.timeZone}</small>
                </td>
                <td data-label="Next run">
                  {one.nextAt === null ? (
                    <Badge tone="neutral">{one.paused ? 'Paused' : 'Never'}</Badge>
                  ) : (
                    <Next name={one.name} at={one.nextAt} />
                  )}
                </td>
                <td>
                  {one.lastFiredFor === null ? <span class="quiet">Not yet</span> : <Runs key={one.fired} of={one} />}
                  {one.refusal !== null && <p class="error">{one.refusal}</p>}
                </td>
                <td class="actions">
                  <RunNow name={one.name} />
                  <Pause name={one.name} isPaused={one.paused} />
                  <Delete name={one.name} />
                </td>
              </tr>
            ))}
          </Table>
        )}
      </Card>
    </>
  );
}

const RUN_ICONS = {
  done: Check,
  dead: X,
  expired: Minus,
  cancelled: Minus,
  ready: Ellipsis,
  delayed: Ellipsis,
  leased: Ellipsis,
};

/** The runs whose tasks the topic still keeps, the oldest first. */
function Runs({ of: { name, topic, fired, missed, lastFiredFor, lastTask } }: { readonly of: ScheduleSummary }) {
  const filters = { contains: `schedule:${name}:`, order: 'newest', limit: RUNS_SHOWN, preview: 'true' };
  const useRuns = (state: 'dead' | null) =>
    useLive<TaskPage>(withQuery(path('topics', topic, 'tasks'), { ...filters, state }), 30_000).data?.tasks ?? [];
  // Reads the last run by its id, because in a busy topic the search of the lists may stop before finding it.
  const last = useLive<WireTask>(lastTask === null ? null : path('topics', topic, 'tasks', lastTask));
  const isGone = last.error?.code.endsWith('-found') === true;
  // Dead letters need their own query. The list of all states has them last, and may be cut off before them.
  const runs = [
    ...new Map(
      [...useRuns(null), ...useRuns('dead'), ...(last.data ? [last.data] : [])].map((task) => [task.id, task]),
    ).values(),
  ]
    .filter(({ metadata }) => metadata[SCHEDULE_METADATA.name] === name)
    .sort((a, b) => a.enqueuedAt - b.enqueuedAt)
    .slice(-RUNS_SHOWN);
  const settings = useLive<TopicInfo>(path('topics', topic), 60_000).data?.settings;
  const isOlder = (at: number, keptMs: number): boolean => serverNow() - at > keptMs;
  // The absence of a dead letter says nothing about a run that is older than the retention of dead letters.
  const isNotDead = settings !== undefined && !isOlder(lastFiredFor!, settings.deadRetentionMs);
  const hasGaps =
    settings !== undefined && fired > runs.length && runs.some((run) => isOlder(run.enqueuedAt, settings.retentionMs));
  return (
    <>
      <div class="runs">
        {runs.map(({ id, state, enqueuedAt }) => {
          const label = `${state}, ${new Date(enqueuedAt).toLocaleString()}`;
          return (
            <a key={id} class={state} href={toTask(topic, id)} title={label} aria-label={label}>
              <Icon of={RUN_ICONS[state]} />
            </a>
          );
        })}
        {isGone && (
          <Badge tone="neutral">Last run: {isNotDead ? 'not among the dead letters' : 'outcome unknown'}</Badge>
        )}
      </div>
      <small>
        {counted(fired, 'run')}, the last <Ago at={lastFiredFor!} />
        {missed > 0 && <span class="error">, {count(missed)} missed</span>}
        {isGone && '. Its task is no longer kept.'}
        {lastTask === null && '. It went to another topic.'}
      </small>
      {hasGaps && <small class="below">Completed runs are shown only for {brief(settings.retentionMs)}.</small>}
    </>
  );
}

/** Shows the next three runs when it is opened. */
function Next({ name, at }: { readonly name: string; readonly at: number }) {
  const [isOpen, setOpen] = useState(false);
  const { data } = useLive<ScheduleInfo>(isOpen ? path('schedules', name) : null, 60_000);
  return (
    <details onToggle={({ currentTarget }) => setOpen(currentTarget.open)}>
      <summary>
        <Ago at={at} />
      </summary>
      {data?.next.map((time) => (
        <div key={time}>{new Date(time).toLocaleString()}</div>
      ))}
    </details>
  );
}

/** The input that sets the schedule again, unchanged. */
async function inputOf(name: string) {
  const info = await call<ScheduleInfo & { readonly payloadBase64?: string }>('GET', path('schedules', name));
  const { payload, ...input } = scheduleInputOf(info);
  const { payloadBase64 } = info;
  return { ...input, ...(payloadBase64 === undefined ? { payload } : { payloadBase64 }) };
}

function Pause({ name, isPaused }: { readonly name: string; readonly isPaused: boolean }) {
  const run = async (): Promise<string> => {
    await call('PUT', path('schedules', name), { ...(await inputOf(name)), paused: !isPaused });
    return isPaused ? `Resumed the schedule ${name}.` : `Paused the schedule ${name}.`;
  };
  return (
    <Action run={run} roles={['produce']} icon={isPaused ? Play : PauseIcon}>
      {isPaused ? 'Resume' : 'Pause'}
    </Action>
  );
}

function RunNow({ name }: { readonly name: string }) {
  const run = async (): Promise<string> => {
    const { topic, pattern: _p, timeZone: _z, catchUpMs: _c, ifUpdatedAt: _u, ...task } = await inputOf(name);
    await call('POST', path('topics', topic, 'tasks'), { tasks: [task] });
    return `Put a task of ${name} into ${topic}.`;
  };
  return (
    <Action run={run} roles={['produce']} icon={Zap}>
      Run now
    </Action>
  );
}

function Delete({ name }: { readonly name: string }) {
  const run = async (): Promise<string> => {
    await call('DELETE', path('schedules', name));
    return `Deleted the schedule ${name}.`;
  };
  const ask = (
    <p>
      Delete the schedule <b>{name}</b>? It enqueues no more tasks. Existing tasks stay.
    </p>
  );
  return (
    <Action run={run} roles={['produce', 'admin']} ask={ask} kind="danger" icon={Trash2}>
      Delete…
    </Action>
  );
}
