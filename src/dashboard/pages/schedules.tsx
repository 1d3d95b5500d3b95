/** Schedules, with their next runs, and how their last runs ended. */
import { CalendarClock, Check, Ellipsis, Minus, Pause as PauseIcon, Play, Trash2, X, Zap } from 'lucide-preact';
import type { ComponentChild } from 'preact';
import { useState } from 'preact/hooks';
import type { ScheduleInfo, SchedulePage, ScheduleSummary } from '../../api/queue.ts';
import { firingMetadata, type Run, scheduleInputOf } from '../../core/schedule.ts';
import { call, commandOf, path, serverNow, type WireTask, withQuery } from '../api.ts';
import { count, counted } from '../formatters.ts';
import { isGone, useLive } from '../live.ts';
import { Action } from '../parts/action-button.tsx';
import { Ago, Badge, Card, Empty, Icon, Missing, PageTitle, Table, TopicLink } from '../parts/basics.tsx';
import { to, toTask } from '../route.ts';

/** The number of schedules on a page. It is low, because showing one schedule's last runs takes six API calls. */
const LIMIT = 20;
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
                  {one.lastFiredFor === null ? (
                    <span class="quiet">
                      Not yet
                      <Missed of={one} />
                    </span>
                  ) : (
                    <Runs of={one} />
                  )}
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

const Missed = ({ of: { missed } }: { readonly of: ScheduleSummary }) =>
  missed > 0 ? <span class="error">, {count(missed)} missed</span> : null;

/** The last runs, the oldest first. */
function Runs({ of }: { readonly of: ScheduleSummary }) {
  const { topic, fired, lastFiredFor, lastRuns } = of;
  return (
    <>
      <div class="runs">
        {lastRuns.map((run) => (
          <RunBox key={run.task} topic={topic} run={run} isLast={run === lastRuns.at(-1)} />
        ))}
      </div>
      <small>
        {counted(fired, 'run')}, the last <Ago at={lastFiredFor!} />
        <Missed of={of} />
        {lastRuns.length === 0 && '. It went to another topic.'}
      </small>
    </>
  );
}

/** Shows the state of a run's task. If the task was deleted, shows the outcome that the schedule has recorded. */
function RunBox({ topic, run, isLast }: { readonly topic: string; readonly run: Run; readonly isLast: boolean }) {
  const live = useLive<WireTask>(path('topics', topic, 'tasks', run.task), isLast ? 0 : 30_000);
  if (live.data !== null) {
    const { id, state, enqueuedAt } = live.data;
    const label = `${state}, ${new Date(enqueuedAt).toLocaleString()}`;
    return (
      <a class={state} href={toTask(topic, id)} title={label} aria-label={label}>
        <Icon of={RUN_ICONS[state]} />
      </a>
    );
  }
  if (!isGone(live)) return <Box tone="unknown" label={live.error?.message ?? 'not read yet'} mark="?" />;
  const { outcome } = run;
  if (outcome !== null)
    return <Box tone={outcome} label={`${outcome}, no longer kept`} mark={<Icon of={RUN_ICONS[outcome]} />} />;
  return (
    <>
      <Box tone="unknown" label="deleted before its outcome was recorded" />
      {isLast && <Badge tone="neutral">Last run: outcome unknown</Badge>}
    </>
  );
}

const Box = ({
  tone,
  label,
  mark,
}: {
  readonly tone: string;
  readonly label: string;
  readonly mark?: ComponentChild;
}) => (
  <span class={tone} role="img" title={label} aria-label={label}>
    {mark}
  </span>
);

/** Shows the time of a schedule's next run. The user can expand it to see the next three runs. */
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

/** Fetches a schedule, and converts it to the body of a PUT that would leave it unchanged. */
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
    const metadata = { ...task.metadata, ...firingMetadata(name, serverNow()) };
    await call('POST', path('topics', topic, 'tasks'), { tasks: [{ ...task, metadata }] });
    return `Put a task of ${name} into ${topic}. It does not count as a run.`;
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
